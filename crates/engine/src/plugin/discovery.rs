//! Finds plugins in directories: sockets (`NAME.sock`), files that contain a URL (`NAME.spec`) and
//! JSON files (`NAME.json`). Each can also be in a subdirectory, as in `NAME/NAME.sock`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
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

/// A spec file that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {source}")]
pub(super) struct InvalidSpecFile {
    path: PathBuf,
    source: SpecError,
}

#[derive(Debug, thiserror::Error)]
enum SpecError {
    #[error(
        "invalid address \"{}\": expected a unix://, tcp://, http:// or https:// URL",
        sanitize(.0)
    )]
    InvalidAddress(String),
    #[error("TLSConfig requires an https:// or tcp:// address")]
    UnusedTls,
    #[error("{}", sanitize(&.0.to_string()))]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Returns the address of each plugin, or the reason that its spec file is invalid. Performs
/// blocking I/O.
pub(super) fn scan(dirs: &[PathBuf]) -> BTreeMap<String, Result<Address, InvalidSpecFile>> {
    let mut names = BTreeSet::new();
    for dir in dirs {
        // The directories usually do not exist.
        let Ok(entries) = fs::read_dir(dir) else { continue };
        for entry in entries.take(MAX_ENTRIES).flatten() {
            if let Some(file_name) = entry.file_name().to_str() {
                names.insert(plugin_name(file_name).to_owned());
            }
        }
    }

    let mut plugins = BTreeMap::new();
    for name in names {
        if !is_local_driver(&name)
            && let Some(address) = find(dirs, &name)
        {
            plugins.insert(name, address);
        }
    }
    plugins
}

fn plugin_name(file_name: &str) -> &str {
    match file_name.rsplit_once('.') {
        Some((name, extension)) if EXTENSIONS.contains(&extension) => name,
        _ => file_name,
    }
}

/// Returns the address from the file of the plugin `name` that takes precedence.
fn find(dirs: &[PathBuf], name: &str) -> Option<Result<Address, InvalidSpecFile>> {
    for extension in EXTENSIONS {
        let file = format!("{name}.{extension}");
        for path in dirs.iter().flat_map(|dir| [dir.join(&file), dir.join(name).join(&file)]) {
            let Ok(metadata) = fs::metadata(&path) else { continue };

            if extension == "sock" && metadata.file_type().is_socket() {
                return Some(Ok(Address::Unix(path)));
            }
            if extension != "sock" && metadata.is_file() {
                return Some(read_spec(&path).map_err(|source| InvalidSpecFile { path, source }));
            }
        }
    }
    None
}

fn read_spec(path: &Path) -> Result<Address, SpecError> {
    let mut text = String::new();
    File::open(path)?.take(MAX_SPEC_SIZE).read_to_string(&mut text)?;

    if path.extension().is_some_and(|extension| extension == "spec") {
        return parse_address(text.trim(), TlsConfig::default());
    }
    let spec: JsonSpec = serde_json::from_str(&text)?;
    parse_address(&spec.address, spec.tls.unwrap_or_default())
}

/// Parses the URL of a plugin. `tcp://` uses TLS if the configuration names a certificate.
fn parse_address(text: &str, tls: TlsConfig) -> Result<Address, SpecError> {
    let invalid = || SpecError::InvalidAddress(text.to_owned());

    let (scheme, rest) = text.split_once("://").ok_or_else(invalid)?;
    let scheme = match (scheme, tls.has_certificates()) {
        ("unix", false) if rest.starts_with('/') => return Ok(Address::Unix(rest.into())),
        ("tcp" | "http", false) => "http",
        ("https", _) | ("tcp", true) => "https",
        ("unix" | "http", true) => return Err(SpecError::UnusedTls),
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
        assert_eq!(*found["a.b"].as_ref().unwrap(), Address::Unix(path("run/a.b.sock")));
        assert_eq!(
            *found["nested"].as_ref().unwrap(),
            Address::Unix(path("run/nested/nested.sock"))
        );
        assert_eq!(*found["unix"].as_ref().unwrap(), Address::Unix("/u.sock".into()));
        for (name, expected) in [("plain", "http://127.0.0.1:81/"), ("tls", "https://host:82/")] {
            assert!(
                matches!(&found[name], Ok(Address::Tcp { url, .. }) if url.as_str() == expected)
            );
        }
        assert!(
            found["bad"].as_ref().unwrap_err().to_string().contains("bad.spec: invalid address")
        );
    }
}
