//! Test fixtures: in-memory archives and temporary stores.

use std::path::Path;
use std::time::{Duration, Instant};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tar::{EntryType, Header};

use crate::digest::from_bytes;
use crate::{ImageStore, LoadedImage, RegistryAccess};

/// Tar builder that writes names and link targets without validation.
#[derive(Default)]
pub(crate) struct RawTar(Vec<u8>);

impl RawTar {
    pub(crate) fn entry(mut self, kind: EntryType, name: &str, link: &str, content: &[u8]) -> Self {
        self.push(header(kind, name, link, content.len() as u64), content);
        self
    }

    pub(crate) fn file(self, name: &str, content: &[u8]) -> Self {
        self.entry(EntryType::Regular, name, "", content)
    }

    pub(crate) fn dir(self, name: &str) -> Self {
        self.entry(EntryType::Directory, name, "", b"")
    }

    pub(crate) fn symlink(self, name: &str, target: &str) -> Self {
        self.entry(EntryType::Symlink, name, target, b"")
    }

    pub(crate) fn hard_link(self, name: &str, target: &str) -> Self {
        self.entry(EntryType::Link, name, target, b"")
    }

    /// Appends a PAX header for the next entry.
    pub(crate) fn pax(self, pairs: &[(&str, &[u8])]) -> Self {
        let mut records = Vec::new();
        for (key, value) in pairs {
            let rest = 3 + key.len() + value.len();
            let mut length = rest;
            while length != rest + length.to_string().len() {
                length = rest + length.to_string().len();
            }
            records.extend(format!("{length} {key}=").bytes());
            records.extend(*value);
            records.push(b'\n');
        }
        self.entry(EntryType::XHeader, "PaxHeaders/next", "", &records)
    }

    pub(crate) fn with_header(mut self, mut header: Header, content: &[u8]) -> Self {
        header.set_cksum();
        self.push(header, content);
        self
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.0.extend([0; 1024]);
        self.0
    }

    fn push(&mut self, header: Header, content: &[u8]) {
        self.0.extend(header.as_bytes());
        self.0.extend(content);
        self.0.resize(self.0.len().next_multiple_of(512), 0);
    }
}

/// Creates a root-owned header without validating the name.
pub(crate) fn header(kind: EntryType, name: &str, link: &str, size: u64) -> Header {
    let mut header = Header::new_ustar();
    header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
    header.set_entry_type(kind);
    header.set_mode(if kind == EntryType::Directory { 0o755 } else { 0o644 });
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(1_000_000_000);
    header.set_size(size);
    header.set_cksum();
    header
}

/// Builds a single-image Docker archive. Each element of `layers` pairs the uncompressed tar with
/// the bytes stored in the archive.
pub(crate) fn docker_archive(tag: &str, layers: &[(Vec<u8>, Vec<u8>)]) -> Vec<u8> {
    let diff_ids: Vec<String> = layers.iter().map(|(plain, _)| from_bytes(plain)).collect();
    let config = serde_json::json!({
        "architecture": "amd64",
        "os": "linux",
        "config": { "Cmd": ["sh"], "Env": ["A=1"], "Volumes": null },
        "rootfs": { "type": "layers", "diff_ids": diff_ids },
    })
    .to_string();
    let names: Vec<String> = (0..layers.len()).map(|n| format!("{n}/layer.tar")).collect();
    let manifest = serde_json::json!([
        { "Config": "config.json", "RepoTags": [tag], "Layers": names },
    ]);
    let mut archive = RawTar::default().file("config.json", config.as_bytes());
    for (name, (_, stored)) in names.iter().zip(layers) {
        archive = archive.file(name, stored);
    }
    archive.file("manifest.json", manifest.to_string().as_bytes()).finish()
}

/// Creates a store in a temporary directory.
pub(crate) async fn temp_store() -> (tempfile::TempDir, ImageStore) {
    let dir = tempfile::tempdir().unwrap();
    let store =
        ImageStore::open(dir.path().join("images"), RegistryAccess::default()).await.unwrap();
    (dir, store)
}

/// A store on a tmpfs, which is unmounted on drop. Requires root.
pub(crate) struct SmallStore {
    pub dir: tempfile::TempDir,
    pub images: ImageStore,
}

impl SmallStore {
    pub(crate) async fn new(mebibytes: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = format!("size={mebibytes}m");
        mount(Some("tmpfs"), dir.path(), Some("tmpfs"), MsFlags::empty(), Some(&*options)).unwrap();

        let images =
            ImageStore::open(dir.path().join("images"), RegistryAccess::default()).await.unwrap();
        Self { dir, images }
    }
}

impl Drop for SmallStore {
    fn drop(&mut self) {
        let _ = umount2(self.dir.path(), MntFlags::MNT_DETACH);
    }
}

/// Loads an image with one uncompressed layer.
pub(crate) async fn load_image(store: &ImageStore, tag: &str, layer: &[u8]) -> LoadedImage {
    let archive = docker_archive(tag, &[(layer.to_vec(), layer.to_vec())]);
    store.load(std::io::Cursor::new(archive)).await.unwrap().remove(0)
}

/// Counts the entries in a directory.
pub(crate) fn count_entries(dir: &Path) -> usize {
    std::fs::read_dir(dir).unwrap().count()
}

/// Polls `condition`, and panics if it does not hold within 30 seconds.
pub(crate) async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
