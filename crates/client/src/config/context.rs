//! Docker-compatible context format: `meta.json` and TLS files, in a directory or tar archive.
//! Contexts can be exchanged with `docker context import` and `export`.

use std::io::{self, Cursor, Read};
use std::path::Path;

use serde::{Deserialize, Serialize};
use tar::{Archive, Builder, Header};

use super::error::{ConfigError, Result};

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

/// Content of `meta.json`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Meta {
    name: String,
    metadata: Option<Metadata>,
    endpoints: MetaEndpoints,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Metadata {
    description: String,
}

/// Docker supports only one host per context, so the full list is stored under an additional
/// endpoint, which Docker ignores.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct MetaEndpoints {
    swarm: SwarmEndpoint,
    #[serde(skip_serializing_if = "Option::is_none")]
    docker: Option<DockerEndpoint>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SwarmEndpoint {
    hosts: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DockerEndpoint {
    host: Option<String>,
    #[serde(rename = "SkipTLSVerify")]
    skip_tls_verify: bool,
}

impl Meta {
    pub(super) fn to_json(&self) -> Result<String> {
        serde_json::to_string(self).map_err(|error| ConfigError::invalid(META_FILE, error))
    }
}

impl TlsFiles {
    /// Reads the files from a directory, using Docker's file names.
    pub fn read(dir: &Path) -> Result<Self> {
        Ok(Self {
            ca: read_file(dir, CA_FILE)?,
            certificate: read_file(dir, CERT_FILE)?,
            key: read_file(dir, KEY_FILE)?,
        })
    }

    /// Returns the name and content of each file.
    pub fn entries(&self) -> [(&'static str, &str); 3] {
        [(CA_FILE, &self.ca), (CERT_FILE, &self.certificate), (KEY_FILE, &self.key)]
    }
}

impl Context {
    /// Returns the content of `meta.json`.
    pub fn to_meta(&self) -> Meta {
        let remote_host = self.hosts.iter().find(|host| !host.starts_with("unix:"));
        let docker = remote_host
            .map(|host| DockerEndpoint { host: Some(host.clone()), skip_tls_verify: false });

        Meta {
            name: self.name.clone(),
            metadata: Some(Metadata { description: self.description.clone() }),
            endpoints: MetaEndpoints { swarm: SwarmEndpoint { hosts: self.hosts.clone() }, docker },
        }
    }

    /// Creates a context from metadata written by [`Self::to_meta`] or by Docker.
    pub(super) fn from_meta(name: &str, meta: Meta, tls_files: Option<TlsFiles>) -> Self {
        let mut hosts = meta.endpoints.swarm.hosts;
        if hosts.is_empty() {
            hosts.extend(meta.endpoints.docker.and_then(|docker| docker.host));
        }

        let description = meta.metadata.unwrap_or_default().description;
        Self { name: name.to_owned(), description, hosts, tls_files }
    }

    /// Returns the path and content of each file in the context's archive.
    pub fn archive_entries(&self) -> Result<Vec<(String, String)>> {
        let mut entries = vec![(META_FILE.to_owned(), self.to_meta().to_json()?)];
        for (name, text) in self.tls_files.iter().flat_map(TlsFiles::entries) {
            entries.push((format!("{TLS_DIR}/{name}"), text.to_owned()));
        }
        Ok(entries)
    }

    /// Serializes the context as a tar archive.
    pub fn to_archive(&self) -> Result<Vec<u8>> {
        let mut archive = Builder::new(Vec::new());
        for (name, text) in self.archive_entries()? {
            let mut header = Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o600);
            archive.append_data(&mut header, name, text.as_bytes()).map_err(invalid_archive)?;
        }

        archive.into_inner().map_err(invalid_archive)
    }

    /// Parses a context archive and names the context `name`.
    pub fn from_archive(name: &str, data: &[u8]) -> Result<Self> {
        Self::read_archive(name, data).map_err(invalid_archive)
    }

    fn read_archive(name: &str, data: &[u8]) -> io::Result<Self> {
        let mut meta = None;
        let mut tls =
            TlsFiles { ca: String::new(), certificate: String::new(), key: String::new() };

        for entry in Archive::new(Cursor::new(data)).entries()? {
            let entry = entry?;
            let path = entry.path()?.into_owned();
            if !entry.header().entry_type().is_file() {
                continue;
            }

            let mut text = String::new();
            entry.take(MAX_FILE_SIZE).read_to_string(&mut text)?;

            if path == Path::new(META_FILE) {
                meta = Some(serde_json::from_str(&text)?);
            } else if let Ok(tls_file) = path.strip_prefix(TLS_DIR) {
                match tls_file.to_str() {
                    Some(CA_FILE) => tls.ca = text,
                    Some(CERT_FILE) => tls.certificate = text,
                    Some(KEY_FILE) => tls.key = text,
                    _ => {}
                }
            }
        }

        let meta = meta.ok_or_else(|| io::Error::other(format!("missing {META_FILE}")))?;
        let tls_files = if tls.key.is_empty() { None } else { Some(tls) };
        Ok(Self::from_meta(name, meta, tls_files))
    }
}

fn read_file(dir: &Path, name: &str) -> Result<String> {
    let path = dir.join(name);
    std::fs::read_to_string(&path).map_err(ConfigError::io("read", &path))
}

fn invalid_archive(error: io::Error) -> ConfigError {
    ConfigError::invalid("invalid context archive", error)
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
        let meta = context.to_meta().to_json().unwrap();
        assert!(
            meta.contains(r#""docker":{"Host":"tcp://m1:2376","SkipTLSVerify":false}"#),
            "{meta}"
        );
        for invalid in [&b""[..], b"text", &[0; 2048]] {
            assert!(Context::from_archive("x", invalid).is_err());
        }
    }

    #[test]
    fn reads_docker_context_with_single_host() {
        let meta = r#"{"Name": "a", "Endpoints": {"docker": {"Host": "ssh://root@m1"}}}"#;
        let meta = serde_json::from_str(meta).unwrap();
        assert_eq!(Context::from_meta("b", meta, None).hosts, ["ssh://root@m1"]);
    }
}
