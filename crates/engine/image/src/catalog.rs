//! Catalog of local images and their names, stored in `images.json` under the store root.
//!
//! The file is replaced atomically, so moving a name between images is a single operation. The
//! store verifies that an image's content is complete before adding the image to the catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use swarm_reference::{ImageRef, strip_tag};

use super::digest;
use super::error::{ImageError, IoContext, Result};
use super::json::parse_json;

/// Minimum length of an ID prefix that can select an untagged image pulled for a client with the
/// operator role. Without this limit, such a client could craft an image with an ID that starts
/// with a name such as `db`, and that image would be used for the name.
const MIN_UNTRUSTED_PREFIX_LEN: usize = 12;

/// Catalog entry for an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ImageRecord {
    /// Manifest digest.
    pub digest: String,
    /// Config digest.
    pub id: String,
    /// Tags in familiar `name:tag` form. Each tag belongs to at most one image.
    pub tags: BTreeSet<String>,
    /// Familiar `name@digest` references used to pull the image. The digest may identify an index.
    pub digests: BTreeSet<String>,
    /// Repositories in which the image had a tag that has since moved to another image. Services
    /// can still be pinned to this image.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_repositories: BTreeSet<String>,
    /// Stacks for which a restricted task fetched the complete image from a permitted source.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stacks: BTreeSet<String>,
    /// Repositories from which the image was pulled. Unlike names, users can neither add nor remove
    /// them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub pulled_from: BTreeSet<String>,
    /// Whether the image was already in the store when it was first pulled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub predates_pull: bool,
}

impl ImageRecord {
    /// Returns the digests from the `name@digest` references, which may identify indexes.
    pub(super) fn pinned_digests(&self) -> impl Iterator<Item = &str> {
        self.digests.iter().filter_map(|name| name.split_once('@')).map(|(_, digest)| digest)
    }

    /// Returns whether the image has a `name@digest` reference in the repository of `tag`.
    pub(super) fn has_repo_digest(&self, tag: &str) -> bool {
        self.digests.iter().any(|name| strip_tag(name) == strip_tag(tag))
    }

    /// Returns whether `digest` identifies the image's manifest or an index used to pull the image.
    pub(super) fn has_digest(&self, digest: &str) -> bool {
        self.digest == digest || self.pinned_digests().any(|pinned| pinned == digest)
    }

    /// Returns whether the hex digits of the ID or the manifest digest start with `prefix`.
    fn has_prefix(&self, prefix: &str) -> bool {
        digest::has_hex_prefix(&self.id, prefix) || digest::has_hex_prefix(&self.digest, prefix)
    }

    /// Returns whether the image is untagged and was fetched for a restricted task. See
    /// [`MIN_UNTRUSTED_PREFIX_LEN`].
    fn is_untrusted(&self) -> bool {
        self.tags.is_empty() && !self.stacks.is_empty()
    }

    /// Takes over the names and the provenance of `existing`, an earlier record of the same image.
    fn merge(&mut self, existing: &mut Self) {
        let is_first_pull = existing.pulled_from.is_empty() && !self.pulled_from.is_empty();
        self.predates_pull = existing.predates_pull || is_first_pull;

        self.tags.append(&mut existing.tags);
        self.digests.append(&mut existing.digests);
        self.former_repositories.append(&mut existing.former_repositories);
        self.stacks.append(&mut existing.stacks);
        self.pulled_from.append(&mut existing.pulled_from);
    }
}

/// Catalog snapshot. Immutable once published.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Records {
    pub images: Vec<ImageRecord>,
    /// Maps each multi-platform `name:tag` to its index digest. The image for the host platform
    /// carries the same tag.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lists: BTreeMap<String, String>,
    /// The tagged builds of other nodes that this one keeps: digests by node ID and tag.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub spares: BTreeMap<String, BTreeMap<String, String>>,
}

impl Records {
    /// Finds an image by name, `name@digest`, digest, ID or ID prefix.
    pub(super) fn find(&self, name: &str) -> Result<&ImageRecord> {
        if name.starts_with("sha256:") {
            let exact = self.images.iter().find(|image| image.id == name || image.has_digest(name));
            return match exact {
                Some(image) => Ok(image),
                None => self.find_by_id_prefix(name),
            };
        }

        match ImageRef::parse(name) {
            Ok(ImageRef { digest: Some(digest), .. }) => {
                let image = self.images.iter().find(|image| image.has_digest(&digest));
                image.ok_or_else(|| ImageError::NotFound(name.to_owned()))
            }
            Ok(reference) => match self.find_by_tag(&reference.tagged_name()) {
                Some(image) => Ok(image),
                None => self.find_by_id_prefix(name),
            },
            Err(_) if swarm_reference::is_image_id(name) => self.find_by_id_prefix(name),
            Err(error) => Err(error.into()),
        }
    }

    /// Finds the image tagged with the familiar `name:tag`.
    pub(super) fn find_by_tag(&self, familiar: &str) -> Option<&ImageRecord> {
        self.images.iter().find(|image| image.tags.contains(familiar))
    }

    /// Finds the only image whose ID or manifest digest starts with `name`.
    fn find_by_id_prefix(&self, name: &str) -> Result<&ImageRecord> {
        let prefix = name.strip_prefix("sha256:").unwrap_or(name);
        if prefix.is_empty() || !digest::is_hex(prefix) {
            return Err(ImageError::NotFound(name.to_owned()));
        }

        let allows_untrusted =
            name.starts_with("sha256:") || name.len() >= MIN_UNTRUSTED_PREFIX_LEN;
        let mut candidates = self.images.iter().filter(|image| {
            image.has_prefix(prefix) && (allows_untrusted || !image.is_untrusted())
        });
        let first = candidates.next().ok_or_else(|| ImageError::NotFound(name.to_owned()))?;

        // Several manifests can share a config, for example with compressed and uncompressed
        // layers.
        match candidates.find(|other| other.id != first.id) {
            None => Ok(first),
            Some(second) => Err(ImageError::Ambiguous {
                prefix: name.to_owned(),
                first: first.id.clone(),
                second: second.id.clone(),
            }),
        }
    }

    /// Adds an image or merges its names into an existing record, moving tags from other images as
    /// needed. Returns the merged record.
    pub(super) fn add(&mut self, mut record: ImageRecord) -> &ImageRecord {
        for image in &mut self.images {
            for tag in &record.tags {
                let had_tag = image.tags.remove(tag);
                if had_tag && image.digest != record.digest {
                    image.former_repositories.insert(strip_tag(tag).to_owned());
                }
            }
        }
        self.lists.retain(|tag, _| !record.tags.contains(tag));

        match self.images.iter().position(|image| image.digest == record.digest) {
            Some(index) => {
                record.merge(&mut self.images[index]);
                self.images[index] = record;
                &self.images[index]
            }
            None => {
                self.images.push(record);
                &self.images[self.images.len() - 1]
            }
        }
    }
}

/// Persistent image catalog with an in-memory snapshot.
#[derive(Debug)]
pub(super) struct Catalog {
    path: PathBuf,
    current: RwLock<Arc<Records>>,
}

impl Catalog {
    /// Loads the catalog. A corrupt file is quarantined and treated as missing.
    pub(super) fn open(root: &Path) -> Result<Self> {
        let path = root.join("images.json");
        let records = match fs::read(&path) {
            Ok(bytes) => {
                parse_json(&bytes, "image catalog").or_else(|error| quarantine(&path, &error))?
            }
            Err(e) if e.kind() == ErrorKind::NotFound => Records::default(),
            Err(e) => return Err(e).context(|| format!("read {}", path.display())),
        };
        Ok(Self { path, current: RwLock::new(Arc::new(records)) })
    }

    /// Returns whether the catalog file is missing, either because the store is new or because the
    /// file was lost.
    pub(super) fn is_missing(&self) -> bool {
        !self.path.exists()
    }

    /// Returns the current snapshot.
    pub(super) fn records(&self) -> Arc<Records> {
        self.current.read().clone()
    }

    /// Persists `records`, then replaces the current snapshot. Callers must serialize updates.
    pub(super) fn publish(&self, records: Records) -> Result<()> {
        let bytes = serde_json::to_vec_pretty(&records)
            .map_err(|e| ImageError::Invalid(format!("failed to serialize image catalog: {e}")))?;
        swarm_disk::write_atomic(&self.path, 0o600, &bytes)
            .context(|| format!("write {}", self.path.display()))?;

        *self.current.write() = Arc::new(records);
        Ok(())
    }
}

/// Renames a corrupt catalog file and returns an empty catalog.
fn quarantine(path: &Path, error: &ImageError) -> Result<Records> {
    let quarantine_path = path.with_extension("corrupt");
    tracing::warn!(%error, "quarantined corrupt image catalog {}", path.display());
    swarm_disk::rename(path, &quarantine_path).context(|| format!("rename {}", path.display()))?;
    Ok(Records::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(seed: &str, tags: &[&str]) -> ImageRecord {
        ImageRecord {
            digest: digest::from_bytes(format!("m{seed}").as_bytes()),
            id: digest::from_bytes(format!("c{seed}").as_bytes()),
            tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
            ..ImageRecord::default()
        }
    }

    #[test]
    fn operator_image_does_not_match_short_prefix() {
        let id = format!("sha256:db{}", "0".repeat(62));
        let mut records = Records::default();
        records.add(ImageRecord {
            id: id.clone(),
            stacks: ["shop".into()].into(),
            ..record("1", &[])
        });
        assert!(matches!(records.find("db"), Err(ImageError::NotFound(_))));
        // A config digest must not be accepted as a manifest digest.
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
