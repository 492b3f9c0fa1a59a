//! Pull tests against a real registry (Debian's `docker-registry`) on loopback and against
//! misbehaving servers.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use swarm_http_client::header::{CONTENT_TYPE, LOCATION};
use swarm_http_client::{Client, Method, Options, Url};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::ImageError;
use crate::digest::from_bytes;
use crate::manifest::{
    DOCKER_MANIFEST, Index, LAYER_GZIP, LAYER_TAR, OCI_CONFIG, OCI_INDEX, OCI_MANIFEST,
};
use crate::tests::fixture::{RawTar, count_entries, temp_store};

mod errors;
mod interruptions;
mod overlap;
mod public_registries;
mod simulated_registry;

/// An `htpasswd` entry for user "user" with password "pass".
const HTPASSWD: &str = "user:$2y$05$tZGoHlaHBFyyAqQn7X97GujvGhxPKfpKEOAPaN72rBNhovkAuNxIW\n";

/// Registry process that is killed on drop.
pub(super) struct RegistryProcess {
    child: Child,
    port: u16,
    _dir: tempfile::TempDir,
}

impl RegistryProcess {
    /// Starts the registry.
    pub(super) async fn start(with_password: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // Another process may claim the port before the registry binds it. In that case the
        // registry exits; retry with a new port.
        for _ in 0..5 {
            let port = free_port();
            let mut child = spawn_registry(dir.path(), port, with_password)
                .expect("failed to start docker-registry: run cargo xtask setup");
            let deadline = Instant::now() + Duration::from_secs(20);
            while child.try_wait().unwrap().is_none() {
                if TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.is_ok() {
                    return Self { child, port, _dir: dir };
                }
                assert!(
                    Instant::now() < deadline,
                    "timed out waiting for docker-registry to listen"
                );
                tokio::task::yield_now().await;
            }
        }
        panic!("docker-registry exited during startup");
    }

    pub(super) fn image_name(&self, path: &str) -> String {
        format!("127.0.0.1:{}/{path}", self.port)
    }
}

impl Drop for RegistryProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn free_port() -> u16 {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port()
}

fn spawn_registry(dir: &Path, port: u16, with_password: bool) -> std::io::Result<Child> {
    let data = dir.join("data");
    let passwords = dir.join("htpasswd");
    std::fs::write(&passwords, HTPASSWD)?;
    let mut config = format!(
        "version: 0.1\nstorage:\n  filesystem:\n    rootdirectory: {}\n\
         http:\n  addr: 127.0.0.1:{port}\n",
        data.display()
    );
    if with_password {
        let path = passwords.display();
        config.push_str(&format!("auth:\n  htpasswd:\n    realm: test\n    path: {path}\n"));
    }
    std::fs::write(dir.join("config.yml"), config)?;
    Command::new("docker-registry")
        .arg("serve")
        .arg(dir.join("config.yml"))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
}

/// Image pushed to the test registry.
pub(super) struct PushedImage {
    manifest: Vec<u8>,
    pub digest: String,
    layer: Vec<u8>,
}

/// Pushes a single-layer image with one file containing `content`.
pub(super) async fn push(
    name: &str,
    architecture: &str,
    content: &[u8],
    gzip: bool,
) -> PushedImage {
    let tar = RawTar::default().file("content", content).finish();
    push_layer(name, architecture, &tar, gzip).await
}

async fn push_layer(name: &str, architecture: &str, tar: &[u8], gzip: bool) -> PushedImage {
    let layer = if gzip {
        let mut gz = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut gz, tar).unwrap();
        gz.finish().unwrap()
    } else {
        tar.to_owned()
    };
    let config = serde_json::json!({
        "architecture": architecture, "os": "linux", "config": { "Cmd": [architecture] },
        "rootfs": { "type": "layers", "diff_ids": [from_bytes(tar)] },
    })
    .to_string()
    .into_bytes();
    let kind = if gzip { LAYER_GZIP } else { LAYER_TAR };
    let config_entry = Descriptor::new(OCI_CONFIG, from_bytes(&config), config.len() as u64);
    let layer_entry = Descriptor::new(kind, from_bytes(&layer), layer.len() as u64);
    let mut manifest = Manifest::oci(config_entry, vec![layer_entry]);
    if gzip {
        manifest.media_type = Some(DOCKER_MANIFEST.to_owned());
    }
    for blob in [&config, &layer] {
        push_blob(name, blob).await;
    }
    let manifest_bytes = serde_json::to_vec(&manifest).unwrap();
    push_manifest(name, &manifest_bytes, manifest.media_type.as_deref().unwrap()).await;
    PushedImage { digest: from_bytes(&manifest_bytes), manifest: manifest_bytes, layer }
}

async fn push_blob(name: &str, blob: &[u8]) {
    let (repository, _) = repository_url_and_tag(name);
    let client = Client::new(&repository, Options::default()).unwrap();
    let start = client.post(format!("{repository}/blobs/uploads/")).send().await.unwrap();
    let location = start.headers()[LOCATION].to_str().unwrap();
    let url = Url::parse_with_params(location, [("digest", from_bytes(blob))]).unwrap();
    let response = client.request(Method::PUT, url).body(blob.to_vec()).send().await.unwrap();
    assert!(response.status().is_success(), "{}", response.status());
}

async fn push_manifest(name: &str, bytes: &[u8], media_type: &str) {
    let (repository, tag) = repository_url_and_tag(name);
    let client = Client::new(&repository, Options::default()).unwrap();
    let request = client.request(Method::PUT, format!("{repository}/manifests/{tag}"));
    let request = request.header(CONTENT_TYPE, media_type).body(bytes.to_vec());
    let response = request.send().await.unwrap();
    assert!(response.status().is_success(), "{}", response.status());
}

/// Returns the repository URL and tag for an image name.
fn repository_url_and_tag(name: &str) -> (String, String) {
    let ImageRef { registry, repository, tag, .. } = ImageRef::parse(name).unwrap();
    (format!("http://{registry}/v2/{repository}"), tag.unwrap())
}

async fn pull(store: &ImageStore, name: &str) -> crate::Result<Image> {
    store.pull(name, PullOptions::default(), |_| ()).await
}

/// Returns deterministic, incompressible bytes.
fn random_bytes(length: usize) -> Vec<u8> {
    let mut state = 1_u64;
    let mut next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    (0..length).map(|_| next()).collect()
}

#[tokio::test]
#[ignore = "needs root, docker-registry"]
async fn pulls_and_unpacks_by_tag_and_digest() {
    let registry = RegistryProcess::start(false).await;
    let name = registry.image_name("team/app:1");
    let pushed = push(&name, "amd64", b"hello", true).await;
    let (_dir, images) = temp_store().await;
    let steps = Mutex::new(Vec::new());
    let on_progress = |progress: PullProgress| steps.lock().push(progress.step);
    let image = images.pull(&name, PullOptions::default(), on_progress).await.unwrap();
    assert_eq!((&image.digest, &image.repo_tags), (&pushed.digest, &vec![name.clone()]));
    assert_eq!(steps.lock().last(), Some(&PullStep::Unpacking));
    let dirs = images.layer_dirs(&image).await.unwrap();
    assert_eq!(std::fs::read(dirs[0].join("content")).unwrap(), b"hello");

    let (_dir, by_digest) = temp_store().await;
    let pinned = format!("{}@{}", registry.image_name("team/app:other"), pushed.digest);
    assert_eq!(pull(&by_digest, &pinned).await.unwrap().digest, pushed.digest);
    assert_eq!(by_digest.get(&pinned).await.unwrap().id, image.id);
    assert!(
        by_digest.get(&registry.image_name("team/app:other")).await.is_err(),
        "pull by digest should not create a tag"
    );
}

#[tokio::test]
#[ignore = "needs root, docker-registry"]
async fn failed_unpack_leaves_no_tag_or_blobs() {
    let registry = RegistryProcess::start(false).await;
    let name = registry.image_name("app:1");
    let good = push(&name, "amd64", b"good", false).await;
    let (dir, images) = temp_store().await;
    pull(&images, &name).await.unwrap();
    let blobs = dir.path().join("images/blobs/sha256");
    let before = count_entries(&blobs);
    let malicious = RawTar::default().file("../evil", b"x").finish();
    push_layer(&name, "amd64", &malicious, false).await;
    let error = pull(&images, &name).await.unwrap_err();
    assert!(matches!(error, ImageError::UnsafeEntry { .. }), "{error}");
    assert_eq!(images.get(&name).await.unwrap().digest, good.digest);
    assert_eq!((images.list().await.unwrap().len(), count_entries(&blobs)), (1, before));
}

#[tokio::test]
#[ignore = "needs root, docker-registry"]
async fn selects_platform_from_index() {
    let registry = RegistryProcess::start(false).await;
    let mut manifests = Vec::new();
    for architecture in ["riscv64", "amd64", "arm64"] {
        let name = registry.image_name(&format!("multi:{architecture}"));
        let pushed = push(&name, architecture, architecture.as_bytes(), false).await;
        let size = pushed.manifest.len() as u64;
        let mut entry = Descriptor::new(OCI_MANIFEST, pushed.digest, size);
        let (os, architecture) = ("linux".to_owned(), architecture.to_owned());
        entry.platform = Some(Platform { os, architecture, variant: None });
        manifests.push(entry);
    }
    let index = Index { schema_version: 2, media_type: Some(OCI_INDEX.to_owned()), manifests };
    let bytes = serde_json::to_vec(&index).unwrap();
    let name = registry.image_name("multi:all");
    push_manifest(&name, &bytes, OCI_INDEX).await;

    let (_dir, images) = temp_store().await;
    let image = pull(&images, &name).await.unwrap();
    assert_eq!(image.config.cmd, [Platform::host().architecture]);
    let pinned = format!("{name}@{}", from_bytes(&bytes));
    assert_eq!(images.get(&pinned).await.unwrap().id, image.id);
    assert_eq!(images.commit(&pinned, &from_bytes(&bytes), None).await.unwrap().id, image.id);

    let sparc = Platform { os: "linux".into(), architecture: "sparc64".into(), variant: None };
    let options = PullOptions { platform: Some(sparc), ..PullOptions::default() };
    let error = images.pull(&name, options, |_| ()).await.unwrap_err().to_string();
    let reason =
        "has no image for platform linux/sparc64; available platforms: linux/riscv64, linux/amd64";
    assert!(error.contains(reason), "{error}");
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn missing_image_returns_not_found() {
    let registry = RegistryProcess::start(false).await;
    let existing = registry.image_name("app:1");
    push(&existing, "amd64", b"x", false).await;
    let (_dir, images) = temp_store().await;
    let unknown_digest = format!("{}@{}", registry.image_name("app"), from_bytes(b"wrong"));
    for name in
        [registry.image_name("nobody/nothing:1"), registry.image_name("app:2"), unknown_digest]
    {
        let error = pull(&images, &name).await.unwrap_err();
        assert!(matches!(error, ImageError::NotInRegistry { .. }), "{error}");
        let start = format!("image not found: {name}: registry 127.0.0.1:{}", registry.port);
        assert!(error.to_string().starts_with(&start), "{error}");
    }
    for name in ["team/UPPER", "a b", ""] {
        let error = pull(&images, name).await.unwrap_err();
        assert!(matches!(error, ImageError::InvalidReference { .. }), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs root, docker-registry"]
async fn validates_basic_auth_credentials() {
    let registry = RegistryProcess::start(true).await;
    let (_dir, images) = temp_store().await;
    let name = registry.image_name("app:1");
    let with_password = |password: &str| {
        let (user, password) = ("user".to_owned(), password.to_owned());
        let auth = Some(RegistryAuth::Basic { user, password });
        PullOptions { auth, ..PullOptions::default() }
    };
    for options in [PullOptions::default(), with_password("wrong")] {
        let error = images.pull(&name, options, |_| ()).await.unwrap_err();
        assert!(matches!(error, ImageError::Unauthorized { .. }), "{error}");
        assert!(error.to_string().contains(&name), "{error}");
    }
    let log_in = async |password: &str| {
        let auth = with_password(password).auth.unwrap();
        images.log_in(&format!("127.0.0.1:{}", registry.port), &auth).await
    };
    log_in("pass").await.unwrap();
    let error = log_in("wrong").await.unwrap_err().to_string();
    assert!(error.ends_with("invalid username or password"), "{error}");
    let error = images.pull(&name, with_password("pass"), |_| ()).await.unwrap_err();
    assert!(matches!(error, ImageError::NotInRegistry { .. }), "{error}");
    assert!(!format!("{:?}", with_password("hidden")).contains("hidden"));
}

#[tokio::test]
async fn distinguishes_unreachable_and_hung_registry() {
    let (_dir, images) = temp_store().await;
    let name = format!("127.0.0.1:{}/app:1", free_port());
    let error = pull(&images, &name).await.unwrap_err();
    assert!(matches!(error, ImageError::Unreachable { .. }), "{error}");
    assert!(error.to_string().contains("onnection refused"), "{error}");

    let hung = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let name = format!("{}/app:1", hung.local_addr().unwrap());
    let response_timeout = Some(Duration::from_millis(200));
    let options = PullOptions { response_timeout, ..PullOptions::default() };
    let error = images.pull(&name, options, |_| ()).await.unwrap_err();
    assert!(matches!(error, ImageError::Timeout { .. }), "{error}");
}

/// Starts a server that responds to every request with `head` followed by an infinite body of
/// spaces, sleeping for `delay` between chunks. Returns its address and a counter of bytes sent.
async fn spawn_endless_server(head: &'static str, delay: Duration) -> (String, Arc<AtomicUsize>) {
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let registry = listener.local_addr().unwrap().to_string();
    let (host, sent) = (registry.clone(), Arc::new(AtomicUsize::new(0)));
    let bytes_sent = sent.clone();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let head = head.replace("REGISTRY", &host);
            tokio::spawn(respond_endlessly(client, head, delay, sent.clone()));
        }
    });
    (registry, bytes_sent)
}

async fn respond_endlessly(
    mut client: TcpStream,
    head: String,
    delay: Duration,
    sent: Arc<AtomicUsize>,
) {
    let mut request = [0; 4096];
    let length = client.read(&mut request).await.unwrap_or(0);
    // Close TLS connections so that the client falls back to plain HTTP.
    if !request[..length].starts_with(b"GET ") {
        return;
    }
    let is_for_token = request.starts_with(b"GET /token");
    let head = if is_for_token { "HTTP/1.1 200 OK\r\n" } else { &head };
    let chunk = if delay.is_zero() { vec![b' '; 64 << 10] } else { vec![b' '] };
    let mut outcome = client.write_all(format!("{head}\r\n").as_bytes()).await;
    while outcome.is_ok() {
        tokio::time::sleep(delay).await;
        outcome = client.write_all(&chunk).await;
        sent.fetch_add(chunk.len(), Ordering::SeqCst);
    }
}

#[tokio::test]
async fn limits_size_of_endless_responses() {
    /// Maximum document size plus an allowance for socket buffers.
    const MAX_BYTES: usize = 32 << 20;
    let (_dir, images) = temp_store().await;
    for (head, expected) in [
        ("HTTP/1.1 200 OK\r\n", "exceeds the limit"),
        ("HTTP/1.1 501 Oh\r\n", "status 501"),
        (
            "HTTP/1.1 307 Go\r\nlocation: /again\r\ncontent-length: 0\r\nconnection: close\r\n",
            "too many redirects",
        ),
        (
            "HTTP/1.1 401 No\r\nwww-authenticate: Bearer realm=\"http://REGISTRY/token\"\r\n",
            "token response exceeds",
        ),
    ] {
        let (registry, bytes_sent) = spawn_endless_server(head, Duration::ZERO).await;
        let error = pull(&images, &format!("{registry}/app:1")).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        let bytes_sent = bytes_sent.load(Ordering::SeqCst);
        assert!(bytes_sent < MAX_BYTES, "{expected}: {bytes_sent} bytes");
    }
}

#[tokio::test]
async fn times_out_on_trickling_registry() {
    let (_dir, images) = temp_store().await;
    let (registry, _) =
        spawn_endless_server("HTTP/1.1 200 OK\r\n", Duration::from_millis(20)).await;
    let response_timeout = Some(Duration::from_millis(1500));
    let options = PullOptions { response_timeout, ..PullOptions::default() };
    let error = images.pull(&format!("{registry}/app:1"), options, |_| ()).await.unwrap_err();
    assert!(matches!(error, ImageError::Timeout { .. }), "{error}");
}
