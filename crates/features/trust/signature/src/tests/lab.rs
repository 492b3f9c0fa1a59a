//! A registry and an image store in a network namespace without a route out.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;
use nix::sched::{CloneFlags, unshare};
use serde_json::json;
use swarm_api::ImageEvidence;
use swarm_image::{
    Artifact, ImageStore, OCI_CONFIG, RegistryAccess, RemoteManifest, Repository, RepositoryAccess,
};
use swarm_reference::ImageRef;

use super::policy_with;
use crate::{PublicKey, Signer};

pub const REGISTRY: &str = "127.0.0.1:5000";
pub const PASSWORD: &str = "correct horse";
const START_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Lab {
    pub store: ImageStore,
    registry: Child,
    dir: tempfile::TempDir,
}

impl Lab {
    /// Moves the calling thread, and thereby the threads and processes that it starts, to a new
    /// network namespace.
    pub async fn start() -> Self {
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace requires root");
        assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
        let dir = tempfile::tempdir().unwrap();
        let storage = json!({ "filesystem": { "rootdirectory": dir.path() } });
        let config = json!({ "version": "0.1", "storage": storage, "http": { "addr": REGISTRY } });
        fs::write(dir.path().join("registry.yml"), config.to_string()).unwrap();
        let store = ImageStore::open(dir.path().join("store"), RegistryAccess::default());
        let store = store.await.unwrap();
        let mut command = Command::new("docker-registry");
        command.args(["serve", "registry.yml"]).current_dir(&dir);
        let registry = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let registry = registry.expect("failed to start docker-registry: run cargo xtask setup");
        let (lab, start) = (Self { store, registry, dir }, Instant::now());
        while TcpStream::connect(REGISTRY).is_err() {
            assert!(start.elapsed() < START_TIMEOUT, "docker-registry does not listen");
            std::thread::yield_now();
        }
        lab
    }

    /// Returns a path in the working directory of cosign.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the root of the registry's storage.
    pub fn storage(&self) -> PathBuf {
        self.path("docker/registry/v2")
    }

    pub async fn repository(&self, image: &ImageRef) -> Repository {
        self.store.repository(image, None, None, RepositoryAccess::Push).await.unwrap()
    }

    /// Pushes an image whose content depends only on `architecture`.
    pub async fn push(&self, image: &ImageRef, architecture: &str) -> RemoteManifest {
        let repository = self.repository(image).await;
        let config = json!({ "os": "linux", "architecture": architecture }).to_string();
        let config = repository.put_blob(OCI_CONFIG, config.into()).await.unwrap();
        let manifest = Artifact::new(config, Vec::new()).to_manifest().unwrap();
        repository.put_manifest(image.tag.as_ref().unwrap(), &manifest).await.unwrap();
        manifest
    }

    /// Pushes an index with two platforms.
    pub async fn push_index(&self, image: &ImageRef) -> RemoteManifest {
        let mut entries = Vec::new();
        for architecture in ["amd64", "arm64"] {
            let mut entry = json!(self.push(image, architecture).await.descriptor);
            entry["platform"] = json!({ "os": "linux", "architecture": architecture });
            entries.push(entry);
        }
        let index = json!({ "schemaVersion": 2, "manifests": entries }).to_string();
        let index = RemoteManifest::parse(Bytes::from(index)).unwrap();
        let repository = self.repository(image).await;
        repository.put_manifest(image.tag.as_ref().unwrap(), &index).await.unwrap();
        index
    }

    pub async fn sign(&self, image: &ImageRef, signer: &impl Signer) {
        crate::sign(&self.store, image, None, None, signer).await.unwrap();
    }

    pub async fn verify(&self, image: &ImageRef, keys: &[&PublicKey]) -> ImageEvidence {
        crate::try_verify(&self.store, image, None, None, &policy_with(keys)).await.unwrap()
    }

    /// Runs cosign with this major version. The arguments are separated by spaces.
    pub fn try_cosign(&self, version: u8, args: &str) -> Output {
        let program = format!("../../../../target/clients/cosign{version}/usr/bin/cosign");
        let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join(program));
        command.args(args.split_whitespace()).current_dir(&self.dir).env_clear();
        command.env("HOME", self.dir.path()).env("COSIGN_PASSWORD", PASSWORD);
        command.output().expect("failed to start cosign: run cargo xtask setup")
    }

    pub fn cosign(&self, version: u8, args: &str) {
        let output = self.try_cosign(version, args);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "cosign{version} {args}: {stderr}");
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let _ = self.registry.kill();
        let _ = self.registry.wait();
    }
}

/// Returns the tag `1` in a repository of the registry.
pub fn image(repository: &str) -> ImageRef {
    ImageRef::parse(&format!("{REGISTRY}/{repository}:1")).unwrap()
}
