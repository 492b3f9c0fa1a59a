//! The images of this node and their names, kept in `images.json` under the store's root.
//!
//! The file is replaced atomically, so that a name moves from one image to another in one step. The store checks that all
//! content of an image is present before it records the image here.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use super::digest;
use super::error::{ImageError, IoContext, Result};
use super::json::parse_json;
use super::reference::Reference;

/// Minimum length of an id prefix that selects an untagged image which an operator supplied. An operator could otherwise search
/// for an id that begins with a name such as `db`.
const MIN_UNTRUSTED_PREFIX: usize = 12;

/// One image and its names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// Digest of the manifest.
    pub digest: String,
    /// Digest of the configuration.
    pub id: String,
    /// Familiar `name:tag`s. A tag belongs to at most one image.
    #[serde(default)]
    pub tags: BTreeSet<String>,
    /// Familiar `name@digest`s it was pulled as. The digest may be that of an index.
    #[serde(default)]
    pub digests: BTreeSet<String>,
    /// Repositories in which it had a tag that has since moved to another image. Services remain pinned to such images.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_repositories: BTreeSet<String>,
    /// Stacks whose restricted tasks have received its complete content from a source that they may use.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stacks: BTreeSet<String>,
}

impl Record {
    /// Digests among the names, which may be those of indexes.
    pub(super) fn pinned_digests(&self) -> impl Iterator<Item = &str> {
        self.digests.iter().filter_map(|name| name.split_once('@')).map(|(_, digest)| digest)
    }

    /// Returns whether this is the digest of its manifest, or of an index that it was pulled through.
    pub(super) fn has_digest(&self, digest: &str) -> bool {
        self.digest == digest || self.pinned_digests().any(|pinned| pinned == digest)
    }
}

/// A familiar name without its tag or digest.
pub(super) fn repository(name: &str) -> &str {
    let name = name.split_once('@').map_or(name, |(name, _)| name);
    match name.rsplit_once(':') {
        // A colon before a slash belongs to the registry's port.
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => name,
    }
}

/// All records, immutable once published.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Records {
    pub images: Vec<Record>,
    /// Familiar `name:tag`s that stand for several platforms, with the digests of their indexes. The image for this machine has
    /// the name as well.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lists: BTreeMap<String, String>,
}

impl Records {
    /// Finds an image by name, by `name@digest`, by digest or id, or by the beginning of an id.
    pub(super) fn find(&self, name: &str) -> Result<&Record> {
        let not_found = || ImageError::NotFound(name.to_owned());
        if name.starts_with("sha256:") {
            let exact = self.images.iter().find(|image| image.id == name || image.has_digest(name));
            return exact.map_or_else(|| self.find_prefix(name), Ok);
        }
        match Reference::parse(name) {
            Ok(Reference { digest: Some(digest), .. }) => {
                self.images.iter().find(|image| image.has_digest(&digest)).ok_or_else(not_found)
            }
            Ok(reference) => match self.find_tag(&reference.familiar()) {
                Some(image) => Ok(image),
                None => self.find_prefix(name),
            },
            Err(error) => Err(error),
        }
    }

    /// The image that has the familiar `name:tag`.
    pub(super) fn find_tag(&self, familiar: &str) -> Option<&Record> {
        self.images.iter().find(|image| image.tags.contains(familiar))
    }

    fn find_prefix(&self, name: &str) -> Result<&Record> {
        let prefix = name.strip_prefix("sha256:").unwrap_or(name);
        let has_prefix =
            |digest: &str| digest::hex_part(digest).is_ok_and(|hex| hex.starts_with(prefix));
        let is_short = name.len() < MIN_UNTRUSTED_PREFIX && prefix == name;
        let is_match = |image: &&Record| {
            let is_untrusted = image.tags.is_empty() && !image.stacks.is_empty();
            !(is_short && is_untrusted) && (has_prefix(&image.id) || has_prefix(&image.digest))
        };
        let is_valid = !prefix.is_empty() && digest::is_hex(prefix);
        let mut candidates = self.images.iter().filter(is_match).filter(|_| is_valid);
        let first = candidates.next().ok_or_else(|| ImageError::NotFound(name.to_owned()))?;
        // One configuration may have several manifests: compressed and not, say.
        match candidates.find(|other| other.id != first.id) {
            None => Ok(first),
            Some(second) => Err(ImageError::Ambiguous {
                prefix: name.to_owned(),
                first: first.id.clone(),
                second: second.id.clone(),
            }),
        }
    }

    /// Adds an image, or names to a known image. A tag is taken from the image that had it. Returns the image with all its
    /// names.
    pub(super) fn add(&mut self, mut new: Record) -> &Record {
        for image in &mut self.images {
            let moved = image.tags.intersection(&new.tags).filter(|_| image.digest != new.digest);
            let moved: Vec<String> = moved.map(|tag| repository(tag).to_owned()).collect();
            image.former_repositories.extend(moved);
            image.tags.retain(|tag| !new.tags.contains(tag));
        }
        self.lists.retain(|tag, _| !new.tags.contains(tag));
        let index = self.images.iter().position(|image| image.digest == new.digest);
        let index = index.unwrap_or(self.images.len());
        if let Some(existing) = self.images.get_mut(index) {
            new.tags.append(&mut existing.tags);
            new.digests.append(&mut existing.digests);
            new.former_repositories.append(&mut existing.former_repositories);
            new.stacks.append(&mut existing.stacks);
            *existing = new;
        } else {
            self.images.push(new);
        }
        &self.images[index]
    }
}

/// The records in memory and on disk.
#[derive(Debug)]
pub(super) struct Catalog {
    path: PathBuf,
    current: RwLock<Arc<Records>>,
}

impl Catalog {
    /// Loads the records. A file that cannot be understood is set aside, and then counts as missing.
    pub(super) fn open(root: &Path) -> Result<Self> {
        let path = root.join("images.json");
        let records = match fs::read(&path) {
            Ok(bytes) => {
                parse_json(&bytes, "list of images").or_else(|error| quarantine(&path, &error))?
            }
            Err(e) if e.kind() == ErrorKind::NotFound => Records::default(),
            Err(e) => return Err(e).context(|| format!("read {}", path.display())),
        };
        Ok(Self { path, current: RwLock::new(Arc::new(records)) })
    }

    /// Whether there is no file of records: the store is new, or has lost it.
    pub(super) fn is_missing(&self) -> bool {
        !self.path.exists()
    }

    /// The records as they are now.
    pub(super) fn records(&self) -> Arc<Records> {
        self.current.read().clone()
    }

    /// Makes `records` durable, then visible. Callers change them one at a time.
    pub(super) fn publish(&self, records: Records) -> Result<()> {
        let context = || format!("write {}", self.path.display());
        let bytes = serde_json::to_vec_pretty(&records)
            .map_err(|e| ImageError::Invalid(format!("image records: {e}")))?;
        swarm_disk::write_atomic(&self.path, 0o600, &bytes).context(context)?;
        *self.current.write() = Arc::new(records);
        Ok(())
    }
}

fn quarantine(path: &Path, error: &ImageError) -> Result<Records> {
    let quarantine_path = path.with_extension("damaged");
    tracing::warn!(%error, "{} is damaged and was set aside", path.display());
    swarm_disk::rename(path, &quarantine_path).context(|| format!("rename {}", path.display()))?;
    Ok(Records::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(seed: &str, tags: &[&str]) -> Record {
        Record {
            digest: digest::from_bytes(format!("m{seed}").as_bytes()),
            id: digest::from_bytes(format!("c{seed}").as_bytes()),
            tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
            ..Record::default()
        }
    }

    #[test]
    fn operator_image_does_not_match_short_prefix() {
        let id = format!("sha256:db{}", "0".repeat(62));
        let mut records = Records::default();
        records.add(Record { id: id.clone(), stacks: ["shop".into()].into(), ..record("1", &[]) });
        assert!(matches!(records.find("db"), Err(ImageError::NotFound(_))));
        // A configuration blob must not stand in for the manifest with the same digest.
        assert!(matches!(records.find(&format!("app@{id}")), Err(ImageError::NotFound(_))));
        assert_eq!(records.find("db0000000000").unwrap().id, id);
    }

    #[test]
    fn tag_moves_to_most_recent_image() {
        let mut records = Records::default();
        records.add(record("1", &["web:1", "web:latest"]));
        records.add(record("2", &["web:latest"]));
        assert_eq!(records.find("web").unwrap().digest, record("2", &[]).digest);
        assert_eq!(records.find("web:1").unwrap().digest, record("1", &[]).digest);
    }

    #[test]
    fn finds_by_name_digest_id_and_prefix() {
        let mut records = Records::default();
        let image = record("1", &["web:1"]);
        records.add(image.clone());
        let hex = image.id.strip_prefix("sha256:").unwrap();
        for text in [
            "web:1",
            "docker.io/library/web:1",
            &image.id,
            &image.digest,
            hex,
            &hex[..6],
            &format!("web@{}", image.digest),
            &format!("other.example/web:9@{}", image.digest),
        ] {
            assert_eq!(records.find(text).unwrap(), &image, "{text}");
        }
        assert_eq!(records.find("nope").unwrap_err().to_string(), "image not found: nope");
        assert!(matches!(records.find("web@x"), Err(ImageError::InvalidReference { .. })));
        assert!(matches!(records.find("sha256:"), Err(ImageError::NotFound(_))));
    }

    #[test]
    fn rejects_ambiguous_prefix() {
        let mut records = Records::default();
        for n in 0..40 {
            records.add(record(&n.to_string(), &[]));
        }
        let shared = (0..16)
            .map(|digit| format!("{digit:x}"))
            .find(|p| matches!(records.find(p), Err(ImageError::Ambiguous { .. })));
        assert!(shared.is_some());
    }
}
