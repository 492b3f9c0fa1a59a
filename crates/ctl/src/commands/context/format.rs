//! Docker-compatible context format: `meta.json` and TLS files, in a directory or tar archive. Contexts can be exchanged
//! with `docker context import` and `export`.

use std::io::{Cursor, Read};
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};
use tar::{Archive, Builder, Header};

/// Name of the context metadata file.
pub const META_FILE: &str = "meta.json";
/// Name of the root CA certificate file.
pub const CA_FILE: &str = "ca.pem";
/// Name of the client certificate file.
pub const CERT_FILE: &str = "cert.pem";
/// Name of the client key file.
pub const KEY_FILE: &str = "key.pem";
/// Archive directory for the TLS files, named after Docker's endpoint.
const TLS_DIR: &str = "tls/docker";
/// Maximum size of an archive entry in bytes. A certificate chain is only a few kilobytes.
const MAX_FILE_SIZE: u64 = 1 << 20;

/// PEM-encoded client credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// Root CA certificates for verifying nodes.
    pub ca: String,
    pub certificate: String,
    pub key: String,
}

/// Named set of cluster endpoints and credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Context {
    pub name: String,
    pub description: String,
    /// Equivalent daemon endpoints, such as `tcp://m1:2376`.
    pub hosts: Vec<String>,
    pub tls_files: Option<TlsFiles>,
}

impl TlsFiles {
    /// Reads the files from a directory, using Docker's file names.
    pub fn read(dir: &Path) -> Result<Self> {
        let read_file = |name: &str| {
            let path = dir.join(name);
            std::fs::read_to_string(&path)
                .with_context(|| format!("failed to read {}", path.display()))
        };
        Ok(Self {
            ca: read_file(CA_FILE)?,
            certificate: read_file(CERT_FILE)?,
            key: read_file(KEY_FILE)?,
        })
    }

    /// Returns the name and content of each file.
    pub fn entries(&self) -> [(&'static str, &str); 3] {
        [(CA_FILE, &self.ca), (CERT_FILE, &self.certificate), (KEY_FILE, &self.key)]
    }
}

impl Context {
    /// Returns the content of `meta.json`. Docker supports only one host per context, so the full list is stored under
    /// an additional `swarm` endpoint, which Docker ignores.
    pub fn to_meta(&self) -> Value {
        let mut endpoints = json!({ "swarm": { "Hosts": self.hosts } });
        if let Some(host) = self.hosts.iter().find(|host| !host.starts_with("unix:")) {
            endpoints["docker"] = json!({ "Host": host, "SkipTLSVerify": false });
        }
        let metadata = json!({ "Description": self.description });
        json!({ "Name": self.name, "Metadata": metadata, "Endpoints": endpoints })
    }

    /// Creates a context from metadata written by [`Self::to_meta`] or by Docker.
    pub fn from_meta(name: &str, meta: &Value, tls_files: Option<TlsFiles>) -> Self {
        let endpoints = &meta["Endpoints"];
        let swarm_hosts = endpoints["swarm"]["Hosts"].as_array().into_iter().flatten();
        let mut hosts: Vec<String> =
            swarm_hosts.filter_map(|h| h.as_str().map(str::to_owned)).collect();
        if hosts.is_empty() {
            hosts.extend(endpoints["docker"]["Host"].as_str().map(str::to_owned));
        }
        let description = meta["Metadata"]["Description"].as_str().unwrap_or_default();
        Self { name: name.to_owned(), description: description.to_owned(), hosts, tls_files }
    }

    /// Serializes the context as a tar archive.
    pub fn to_archive(&self) -> Result<Vec<u8>> {
        let mut archive = Builder::new(Vec::new());
        let meta = self.to_meta().to_string();
        let files = self.tls_files.iter().flat_map(TlsFiles::entries);
        let files = files.map(|(name, text)| (format!("{TLS_DIR}/{name}"), text));
        for (name, text) in [(META_FILE.to_owned(), meta.as_str())].into_iter().chain(files) {
            let mut header = Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o600);
            archive.append_data(&mut header, name, text.as_bytes())?;
        }
        Ok(archive.into_inner()?)
    }

    /// Parses a context archive and names the context `name`.
    pub fn from_archive(name: &str, data: &[u8]) -> Result<Self> {
        let (mut meta, mut contents) = (None, [const { String::new() }; 3]);
        for entry in Archive::new(Cursor::new(data)).entries()? {
            let entry = entry.context("invalid context archive")?;
            let path = entry.path()?.into_owned();
            let mut text = String::new();
            if !entry.header().entry_type().is_file() {
                continue;
            }
            entry.take(MAX_FILE_SIZE).read_to_string(&mut text)?;
            let file = path.strip_prefix(TLS_DIR).ok().and_then(Path::to_str);
            match [CA_FILE, CERT_FILE, KEY_FILE].iter().position(|name| file == Some(name)) {
                Some(index) => contents[index] = text,
                None if path == Path::new(META_FILE) => meta = Some(serde_json::from_str(&text)?),
                None => {}
            }
        }
        let Some(meta) = meta else { bail!("invalid context archive: missing {META_FILE}") };
        let [ca, certificate, key] = contents;
        let has_files = !key.is_empty();
        Ok(Self::from_meta(name, &meta, has_files.then_some(TlsFiles { ca, certificate, key })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_round_trips() {
        let text = str::to_owned;
        let files = TlsFiles { ca: text("root"), certificate: text("cert"), key: text("key") };
        let hosts = vec![text("tcp://m1:2376"), text("tcp://m2:2376")];
        let context = Context {
            name: text("prod"),
            description: text("production"),
            hosts,
            tls_files: Some(files),
        };
        let actual = Context::from_archive("prod", &context.to_archive().unwrap()).unwrap();
        assert!(actual == context);
        assert_eq!(context.to_meta()["Endpoints"]["docker"]["Host"], "tcp://m1:2376");
        for invalid in [&b""[..], b"text", &[0; 2048]] {
            assert!(Context::from_archive("x", invalid).is_err());
        }
    }

    #[test]
    fn reads_docker_context_with_single_host() {
        let meta = json!({"Name": "a", "Endpoints": {"docker": {"Host": "ssh://root@m1"}}});
        assert_eq!(Context::from_meta("b", &meta, None).hosts, ["ssh://root@m1"]);
    }
}
