//! Test registry: runs Debian's docker-registry on a lab host and pushes images to it. A second
//! port serves the same images with TLS and basic authentication.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::command::Outcome;
use crate::external::{BackgroundProcess, find_on_path};
use crate::wait::eventually;

/// Registry address. It is on the host's loopback interface so that pulls do not require TLS.
pub const REGISTRY_ADDR: &str = "127.0.0.1:5000";
const TIMEOUT: Duration = Duration::from_secs(10);
/// Port that requires authentication.
const AUTH_PORT: u16 = 5443;
/// Entry in htpasswd format for user "user" with password "pass".
const HTPASSWD: &str = "user:$2y$05$tZGoHlaHBFyyAqQn7X97GujvGhxPKfpKEOAPaN72rBNhovkAuNxIW\n";

/// A running registry. Stopped on drop.
pub struct Registry<'a> {
    cluster: &'a Cluster,
    node: String,
    _server: BackgroundProcess,
    storage: tempfile::TempDir,
}

/// A TLS endpoint that serves a registry's images to authenticated clients. Stopped on drop.
pub struct AuthRegistry {
    _server: BackgroundProcess,
    /// `HOST:PORT`, as used in image references.
    pub address: String,
    /// Self-signed server certificate.
    pub certificate_pem: String,
}

impl<'a> Registry<'a> {
    /// Starts a registry on `node`.
    pub fn start(cluster: &'a Cluster, node: &str) -> Self {
        find_on_path("docker-registry");
        let storage = tempfile::tempdir().expect("failed to create temp directory");
        let server =
            serve(cluster, node, storage.path(), "", &format!("addr: \"{REGISTRY_ADDR}\""));
        let registry = Self { cluster, node: node.to_owned(), _server: server, storage };
        eventually("the registry responds", || registry.request("GET", "/v2/", "", &[]).map(drop));
        registry
    }

    /// Starts the authenticated endpoint, which accepts user "user" with password "pass".
    pub fn start_auth_endpoint(&self) -> AuthRegistry {
        let address = self.cluster.address(&self.node);
        let registry = format!("{address}:{AUTH_PORT}");

        let key = rcgen::KeyPair::generate().expect("failed to generate key");
        let mut certificate = rcgen::CertificateParams::new([address.clone()])
            .expect("address should be a valid subject name");
        // Mark the certificate as a CA, like `openssl req -x509` does.
        certificate.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let certificate_pem =
            certificate.self_signed(&key).expect("failed to sign certificate").pem();

        let write_file = |name: &str, text: &str| {
            let path = self.storage.path().join(name);
            fs::write(&path, text).expect("failed to write file");
            path.display().to_string()
        };
        let http = format!(
            "addr: \"{registry}\", tls: {{certificate: {}, key: {}}}",
            write_file("tls.crt", &certificate_pem),
            write_file("tls.key", &key.serialize_pem()),
        );
        let auth =
            format!("auth: {{htpasswd: {{realm: r, path: {}}}}}", write_file("users", HTPASSWD));
        let server = serve(self.cluster, &self.node, self.storage.path(), &auth, &http);

        let connect = || TcpStream::connect(&registry).map_err(|error| error.to_string());
        eventually("the authenticated registry is listening", || {
            self.cluster
                .lab()
                .run_in_netns(&self.node, connect)
                .expect("host should be up")
                .map(drop)
        });
        AuthRegistry { _server: server, address: registry, certificate_pem }
    }

    /// Pushes the image in a Docker archive as `name:tag` and returns its reference.
    pub fn push(&self, archive: &Path, name: &str, tag: &str) -> String {
        let dir = tempfile::tempdir().expect("failed to create temp directory");
        Outcome::run(Command::new("tar").arg("-C").arg(dir.path()).arg("-xf").arg(archive)).ok();
        let manifest =
            fs::read(dir.path().join("manifest.json")).expect("failed to read manifest.json");
        let manifest: serde_json::Value =
            serde_json::from_slice(&manifest).expect("manifest should be valid JSON");

        let upload_file = |file: &serde_json::Value, media_type: &str| {
            let file = file.as_str().expect("file name should be a string");
            let data = fs::read(dir.path().join(file)).expect("archive should contain the blob");
            // Files in the archive are named after their digests.
            let digest = format!("sha256:{}", file.split('.').next().unwrap_or_default());
            self.upload_blob(name, &digest, &data);
            serde_json::json!({ "mediaType": media_type, "size": data.len(), "digest": digest })
        };
        let config =
            upload_file(&manifest[0]["Config"], "application/vnd.docker.container.image.v1+json");
        let layer =
            upload_file(&manifest[0]["Layers"][0], "application/vnd.oci.image.layer.v1.tar");

        let media_type = "application/vnd.oci.image.manifest.v1+json";
        let body = serde_json::json!({
            "schemaVersion": 2, "mediaType": media_type, "config": config, "layers": [layer],
        });
        let path = format!("/v2/{name}/manifests/{tag}");
        self.request("PUT", &path, media_type, body.to_string().as_bytes())
            .expect("failed to upload manifest");
        format!("{REGISTRY_ADDR}/{name}:{tag}")
    }

    /// Pushes a plugin directory, which contains `config.json` and `rootfs`, as `name:latest` and
    /// returns its reference.
    pub fn push_plugin(&self, dir: &Path, name: &str) -> String {
        let layer = tempfile::NamedTempFile::new().expect("failed to create temp file");
        let mut tar = Command::new("tar");
        Outcome::run(tar.arg("-C").arg(dir.join("rootfs")).arg("-cf").arg(layer.path()).arg("."))
            .ok();

        let upload_file = |path: &Path, media_type: &str| {
            let sum = Outcome::run(Command::new("sha256sum").arg(path)).ok();
            let digest = format!("sha256:{}", sum.split(' ').next().unwrap_or_default());
            let data = fs::read(path).expect("failed to read blob");
            self.upload_blob(name, &digest, &data);
            serde_json::json!({ "mediaType": media_type, "size": data.len(), "digest": digest })
        };
        let config = upload_file(&dir.join("config.json"), "application/vnd.docker.plugin.v1+json");
        let layer = upload_file(layer.path(), "application/vnd.oci.image.layer.v1.tar");

        let media_type = "application/vnd.docker.distribution.manifest.v2+json";
        let body = serde_json::json!({
            "schemaVersion": 2, "mediaType": media_type, "config": config, "layers": [layer],
        });
        let path = format!("/v2/{name}/manifests/latest");
        self.request("PUT", &path, media_type, body.to_string().as_bytes())
            .expect("failed to upload manifest");
        format!("{REGISTRY_ADDR}/{name}:latest")
    }

    /// Returns the directory that contains `blobs` and `repositories`.
    pub fn data_dir(&self) -> PathBuf {
        self.storage.path().join("data/docker/registry/v2")
    }

    pub(crate) fn upload_blob(&self, name: &str, digest: &str, data: &[u8]) {
        let start = self.request("POST", &format!("/v2/{name}/blobs/uploads/"), "", &[]);
        let head = start.expect("failed to start upload");

        // The registry responds with the URL for the data, which already has a query.
        let location = head
            .lines()
            .find(|line| line.to_ascii_lowercase().starts_with("location:"))
            .expect("response should have a Location header");
        let location = location.split_once(": ").expect("malformed header").1;
        let path = location.trim_start_matches(&format!("http://{REGISTRY_ADDR}"));
        let path = format!("{path}&digest={digest}");
        self.request("PUT", &path, "application/octet-stream", data)
            .expect("failed to upload blob");
    }

    /// Sends an HTTP request and returns the raw response. Fails on I/O errors and non-2xx
    /// statuses.
    pub(crate) fn request(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: &[u8],
    ) -> Result<String, String> {
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: {REGISTRY_ADDR}\r\nConnection: \
             close\r\nContent-Type: \
             {content_type}\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );

        let exchange = || -> std::io::Result<String> {
            let mut stream = TcpStream::connect(REGISTRY_ADDR)?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream.write_all(head.as_bytes())?;
            stream.write_all(body)?;
            let mut response = Vec::new();
            stream.read_to_end(&mut response)?;
            Ok(String::from_utf8_lossy(&response).into_owned())
        };

        let response =
            self.cluster.lab().run_in_netns(&self.node, exchange).expect("host should be up");
        let response = response.map_err(|error| error.to_string())?;
        let status = response.split(' ').nth(1).unwrap_or_default();
        if status.starts_with('2') { Ok(response) } else { Err(response) }
    }
}

/// Starts docker-registry on `node`. `http_config` and `extra_config` are YAML fragments for its
/// configuration file.
fn serve(
    cluster: &Cluster,
    node: &str,
    storage: &Path,
    extra_config: &str,
    http_config: &str,
) -> BackgroundProcess {
    let config = storage.join(format!("config-{}.yml", extra_config.len()));
    let text = format!(
        "version: 0.1\nlog: {{level: error, accesslog: {{disabled: true}}}}\nhttp: \
         {{{http_config}}}\n\
         storage: {{filesystem: {{rootdirectory: {}}}}}\n{extra_config}\n",
        storage.join("data").display()
    );
    fs::write(&config, text).expect("failed to write registry config");
    let mut command = cluster.lab().command(node, "docker-registry").expect("host should be up");
    BackgroundProcess::start(command.arg("serve").arg(&config))
}
