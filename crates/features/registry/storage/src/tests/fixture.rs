//! A storage directory that is written as the registry writes it.

use std::cell::Cell;
use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use swarm_api::{
    RegistryGarbage, RegistryImage, RegistryImageName, RegistryImageUse, RetentionRule,
};
use tempfile::TempDir;

use crate::layout::{self, Entry, repository_path};
use crate::{Storage, Untagged, sweep};

/// Size of a layer in bytes, which exceeds that of all manifests of a test.
pub const LAYER_SIZE: u64 = 100_000;

pub struct Registry {
    pub dir: TempDir,
    /// Advances by a second with each write.
    pub now: Cell<SystemTime>,
    pub uses: Vec<RegistryImageUse>,
    pub rules: Vec<RetentionRule>,
    pub untagged: Untagged,
    next_digest: Cell<u64>,
}

pub fn name(repository: &str, tag: &str, digest: &str) -> RegistryImageName {
    RegistryImageName { repository: repository.into(), tag: tag.into(), digest: digest.into() }
}

impl Registry {
    pub fn new() -> Self {
        let now = Cell::new(SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000));
        let (dir, next_digest) = (TempDir::new().unwrap(), Cell::new(0));
        Self {
            dir,
            now,
            uses: Vec::new(),
            rules: Vec::new(),
            untagged: Untagged::Remove,
            next_digest,
        }
    }

    pub fn advance(&self, duration: Duration) {
        self.now.set(self.now.get() + duration);
    }

    pub fn write(&self, path: &str, content: &[u8]) {
        self.advance(Duration::from_secs(1));
        let path = self.dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        for path in path.ancestors().take(2) {
            File::open(path).unwrap().set_modified(self.now.get()).unwrap();
        }
    }

    pub fn blob(&self, content: &[u8]) -> String {
        let digest =
            format!("sha256:{:064x}", self.next_digest.replace(self.next_digest.get() + 1));
        self.write(&Entry::blob(&digest).visible, content);
        digest
    }

    pub fn link(&self, repository: &str, layer: &str) {
        self.write(&Entry::layer(repository, layer).visible, layer.as_bytes());
    }

    pub fn layer(&self, repository: &str) -> String {
        let digest = self.blob(&vec![0; LAYER_SIZE as usize]);
        self.link(repository, &digest);
        digest
    }

    pub fn manifest(&self, repository: &str, document: &Value) -> String {
        let digest = self.blob(document.to_string().as_bytes());
        self.write(&Entry::manifest(repository, &digest).visible, digest.as_bytes());
        digest
    }

    pub fn tag(&self, repository: &str, tag: &str, digest: &str) {
        let dir = Entry::tag(repository, tag).visible;
        let history = format!("{dir}/{}/{}/link", layout::TAG_HISTORY, layout::hex(digest));
        self.write(&history, digest.as_bytes());
        self.write(&format!("{dir}/current/link"), digest.as_bytes());
    }

    /// Pushes a manifest that references `layer`, with a tag unless it is empty.
    pub fn push_with(&self, repository: &str, tag: &str, layer: &str) -> String {
        let digest = self.manifest(repository, &json!({"config": {"digest": layer}}));
        if !tag.is_empty() {
            self.tag(repository, tag, &digest);
        }
        digest
    }

    pub fn push(&self, repository: &str, tag: &str) -> String {
        self.push_with(repository, tag, &self.layer(repository))
    }

    pub fn push_index(&self, repository: &str, tag: &str, entries: &[&String]) -> String {
        let entries: Vec<Value> = entries.iter().map(|digest| json!({"digest": digest})).collect();
        let digest = self.manifest(repository, &json!({"manifests": entries}));
        self.tag(repository, tag, &digest);
        digest
    }

    /// Attaches a signature with one layer, as a referrer with the fallback tag.
    pub fn sign(&self, repository: &str, subject: &str) -> String {
        let media_type = "application/vnd.dev.sigstore.bundle.v0.3+json";
        let layer = json!({"mediaType": media_type, "digest": self.layer(repository)});
        let document = json!({"config": layer, "layers": [layer], "subject": {"digest": subject}});
        let digest = self.manifest(repository, &document);
        self.push_index(repository, &subject.replace(':', "-"), &[&digest]);
        digest
    }

    pub fn start_upload(&self, repository: &str) {
        self.write(&format!("{}/1/data", repository_path(repository, layout::UPLOADS)), b"");
    }

    pub fn add_use(&mut self, repository: &str, tag: &str, digest: &str) {
        let image = Some(name(repository, tag, digest));
        self.uses.push(RegistryImageUse { image, users: vec!["service web".into()] });
    }

    pub fn storage(&self) -> Storage {
        Storage::open(self.dir.path(), Path::new(""), self.uses.clone()).unwrap()
    }

    pub fn images(&self) -> Vec<RegistryImage> {
        self.storage().list().unwrap().images
    }

    pub fn tags(&self) -> Vec<String> {
        self.images().into_iter().map(|image| image.name.unwrap().tag).collect()
    }

    pub fn expire(&self, dry_run: bool) -> RegistryGarbage {
        self.storage().expire(&self.rules, self.untagged, dry_run, self.now.get()).unwrap()
    }

    /// Runs a sweep that calls `concurrently` while the garbage is hidden, and returns the number
    /// of deleted layers.
    pub fn sweep(&self, concurrently: impl FnOnce()) -> u64 {
        let before = self.stored_layers();
        let response = sweep::run(&self.storage().files, &self.uses, self.now.get(), concurrently);
        let deleted = response.unwrap().garbage.unwrap().freed_bytes / LAYER_SIZE;
        assert_eq!(self.stored_layers(), before - deleted);
        deleted
    }

    pub fn collect(&self) -> u64 {
        self.expire(false);
        self.sweep(|| ())
    }

    fn stored_layers(&self) -> u64 {
        self.storage().list().unwrap().stored_bytes / LAYER_SIZE
    }

    /// Returns whether the registry can serve a manifest and everything that it references.
    pub fn serves(&self, repository: &str, digest: &str) -> bool {
        let path = |entry: Entry| self.dir.path().join(entry.visible);
        let Ok(bytes) = fs::read(path(Entry::blob(digest))) else { return false };
        match crate::document::Document::parse(&bytes) {
            Some(document) => {
                path(Entry::manifest(repository, digest)).exists()
                    && document.references.iter().all(|child| self.serves(repository, child))
            }
            None => path(Entry::layer(repository, digest)).exists(),
        }
    }
}
