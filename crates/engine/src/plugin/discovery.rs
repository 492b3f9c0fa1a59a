//! Finds plugins in directories: sockets (`NAME.sock`), files that contain a URL (`NAME.spec`) and JSON files (`NAME.json`).
//! Each can also be in a subdirectory, as in `NAME/NAME.sock`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use swarm_http_client::Url;

use super::error::sanitize;
use super::is_local_driver;
use super::transport::{Address, TlsConfig};

/// File name extensions, in order of precedence.
const EXTENSIONS: [&str; 3] = ["sock", "spec", "json"];
/// Maximum number of entries read from a directory.
const MAX_ENTRIES: usize = 256;
/// Maximum size of a spec file in bytes.
const MAX_SPEC_SIZE: u64 = 64 << 10;

/// Contents of a `.json` file. The plugin is named after the file, as in Docker.
#[derive(Deserialize)]
struct JsonSpec {
    #[serde(rename = "Addr", alias = "addr")]
    address: String,
    #[serde(rename = "TLSConfig")]
    tls: Option<TlsConfig>,
}

/// Returns the address of each plugin, or the reason that its spec file is invalid. Performs blocking I/O.
pub(super) fn scan(dirs: &[PathBuf]) -> BTreeMap<String, Result<Address, String>> {
    // The directories usually do not exist.
    let entries = dirs.iter().flat_map(fs::read_dir).flat_map(|dir| dir.take(MAX_ENTRIES));
    let file_names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let names: BTreeSet<String> = file_names.map(|name| plugin_name(&name).to_owned()).collect();
    let names = names.into_iter().filter(|name| !is_local_driver(name));
    names.filter_map(|name| find(dirs, &name).map(|address| (name, address))).collect()
}

fn plugin_name(file_name: &str) -> &str {
    let parts = file_name.rsplit_once('.').filter(|(_, extension)| EXTENSIONS.contains(extension));
    parts.map_or(file_name, |(name, _)| name)
}

fn find(dirs: &[PathBuf], name: &str) -> Option<Result<Address, String>> {
    EXTENSIONS.iter().find_map(|extension| {
        let file = format!("{name}.{extension}");
        let mut paths = dirs.iter().flat_map(|dir| [dir.join(&file), dir.join(name).join(&file)]);
        paths.find_map(|path| {
            let kind = fs::metadata(&path).ok()?.file_type();
            match *extension {
                "sock" => kind.is_socket().then_some(Ok(Address::Unix(path))),
                _ => kind.is_file().then(|| {
                    read_spec(&path).map_err(|reason| format!("{}: {reason}", path.display()))
                }),
            }
        })
    })
}

fn read_spec(path: &Path) -> Result<Address, String> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(MAX_SPEC_SIZE).read_to_string(&mut text));
    read.map_err(|error| error.to_string())?;
    if path.extension().is_some_and(|extension| extension == "spec") {
        return parse_address(text.trim(), TlsConfig::default());
    }
    let spec: JsonSpec = serde_json::from_str(&text).map_err(|e| sanitize(&e.to_string()))?;
    parse_address(&spec.address, spec.tls.unwrap_or_default())
}

/// Parses the URL of a plugin. `tcp://` uses TLS if the configuration names a certificate.
fn parse_address(text: &str, tls: TlsConfig) -> Result<Address, String> {
    let invalid = || {
        let text = sanitize(text);
        format!("invalid address \"{text}\": expected a unix://, tcp://, http:// or https:// URL")
    };
    let (scheme, rest) = text.split_once("://").ok_or_else(invalid)?;
    let scheme = match (scheme, tls.has_certificates()) {
        ("unix", false) if rest.starts_with('/') => return Ok(Address::Unix(rest.into())),
        ("tcp" | "http", false) => "http",
        ("https", _) | ("tcp", true) => "https",
        ("unix" | "http", true) => {
            return Err("TLSConfig requires an https:// or tcp:// address".to_owned());
        }
        _ => return Err(invalid()),
    };
    let url = Url::parse(&format!("{scheme}://{rest}")).map_err(|_| invalid())?;
    Ok(Address::Tcp { url, tls })
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn finds_sockets_and_spec_files() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for dir in ["run/nested", "etc"] {
            fs::create_dir_all(path(dir)).unwrap();
        }
        for socket in ["run/a.b.sock", "run/nested/nested.sock", "run/local.sock"] {
            UnixListener::bind(path(socket)).unwrap();
        }
        for (file, text) in [
            ("run/file.sock", ""),
            ("etc/a.b.spec", "unix:///hidden.sock"),
            ("etc/plain.spec", "tcp://127.0.0.1:81\n"),
            ("etc/bad.spec", "ftp://host"),
            ("etc/tls.json", r#"{"Addr":"tcp://host:82","TLSConfig":{"CAFile":"/ca.pem"}}"#),
            ("etc/unix.json", r#"{"Name":"other","Addr":"unix:///u.sock","TLSConfig":null}"#),
        ] {
            fs::write(path(file), text).unwrap();
        }
        let found = scan(&[path("etc"), path("missing"), path("run")]);
        assert!(found.keys().eq(["a.b", "bad", "nested", "plain", "tls", "unix"]), "{found:?}");
        assert_eq!(found["a.b"], Ok(Address::Unix(path("run/a.b.sock"))));
        assert_eq!(found["nested"], Ok(Address::Unix(path("run/nested/nested.sock"))));
        assert_eq!(found["unix"], Ok(Address::Unix("/u.sock".into())));
        for (name, expected) in [("plain", "http://127.0.0.1:81/"), ("tls", "https://host:82/")] {
            assert!(
                matches!(&found[name], Ok(Address::Tcp { url, .. }) if url.as_str() == expected)
            );
        }
        assert!(found["bad"].as_ref().unwrap_err().contains("bad.spec: invalid address"));
    }
}
