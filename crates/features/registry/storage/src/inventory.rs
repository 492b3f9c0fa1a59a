//! A snapshot of the storage. The registry keeps running while it is read.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::time::SystemTime;

use crate::document::Document;
use crate::error::{Result, StorageError};
use crate::files::Files;
use crate::layout::{self, Entry, repository_path};

/// Maximum number of directory entries and references in a snapshot, which bounds its memory.
const MAX_ENTRIES: usize = 2_000_000;
/// Maximum size of a manifest that the registry accepts, in bytes.
const MAX_MANIFEST_SIZE: u64 = 4 << 20;
/// Maximum size of a link in bytes.
const MAX_LINK_SIZE: u64 = 256;
/// Maximum length of a repository name.
const MAX_NAME_LEN: usize = 255;

#[derive(Debug, Default)]
pub struct Inventory {
    pub blobs: BTreeMap<String, Blob>,
    pub repositories: BTreeMap<String, Repository>,
}

/// A blob, or a link to one.
#[derive(Debug, Clone, Copy)]
pub struct Blob {
    pub size: u64,
    pub written_at: SystemTime,
    pub is_hidden: bool,
}

#[derive(Debug, Default)]
pub struct Repository {
    pub layers: BTreeMap<String, Blob>,
    pub manifests: BTreeMap<String, Manifest>,
    /// A name occurs twice if the tag was pushed again after its removal.
    pub tags: Vec<Tag>,
    /// Time of the last write to an unfinished upload or tag.
    pub uploaded_at: Option<SystemTime>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Visible,
    Hidden,
    /// Deleted through the registry's API, which leaves the directory of the link.
    Deleted,
}

#[derive(Debug)]
pub struct Manifest {
    pub state: State,
    pub pushed_at: SystemTime,
    /// `None` if the format is unknown.
    pub document: Option<Document>,
}

#[derive(Debug)]
pub struct Tag {
    pub name: String,
    pub digest: String,
    pub pushed_at: SystemTime,
    pub is_hidden: bool,
    /// When the tag was last pushed with each digest.
    pub history: BTreeMap<String, SystemTime>,
}

impl Manifest {
    pub fn references(&self) -> &[String] {
        self.document.as_ref().map_or(&[], |document| &document.references)
    }

    pub fn subject(&self) -> Option<&str> {
        self.document.as_ref()?.subject.as_deref()
    }
}

impl Inventory {
    /// Reads the entries in the order in which a push writes them, so that a push in progress is
    /// seen in one of its stages.
    pub fn read(files: &Files) -> Result<Self> {
        let mut reader = Reader { files, entries: 0 };
        let mut inventory = Self { blobs: reader.blobs()?, ..Self::default() };

        // Repositories nest: the directory of `shop` can contain that of `shop/web`. The entries
        // that belong to a repository itself start with an underscore.
        let mut pending = reader.list(layout::REPOSITORIES)?;
        while let Some(name) = pending.pop() {
            let mut is_repository = false;
            for entry in reader.list(&repository_path(&name, ""))? {
                if entry.starts_with('_') {
                    is_repository = true;
                    continue;
                }
                let nested = format!("{name}/{entry}");
                if nested.len() <= MAX_NAME_LEN {
                    pending.push(nested);
                }
            }

            if is_repository {
                let repository = reader.repository(&name)?;
                inventory.repositories.insert(name, repository);
            }
        }

        Ok(inventory)
    }

    /// Returns the total size of the blobs with `digests`.
    pub fn size<'a>(&self, digests: impl IntoIterator<Item = &'a str>) -> u64 {
        let blobs = digests.into_iter().filter_map(|digest| self.blobs.get(digest));
        blobs.fold(0, |total: u64, blob| total.saturating_add(blob.size))
    }

    pub fn total_size(&self) -> u64 {
        self.size(self.blobs.keys().map(String::as_str))
    }
}

struct Reader<'a> {
    files: &'a Files,
    entries: usize,
}

impl Reader<'_> {
    fn count(&mut self, entries: usize) -> Result<()> {
        self.entries += entries;
        if self.entries > MAX_ENTRIES { Err(StorageError::TooLarge(MAX_ENTRIES)) } else { Ok(()) }
    }

    fn list(&mut self, path: &str) -> Result<Vec<String>> {
        let names = self.files.list(path)?;
        self.count(names.len())?;
        Ok(names)
    }

    fn digests(&mut self, path: &str) -> Result<Vec<String>> {
        Ok(self.list(path)?.iter().filter_map(|name| layout::to_digest(name)).collect())
    }

    fn blobs(&mut self) -> Result<BTreeMap<String, Blob>> {
        let mut blobs = BTreeMap::new();
        for prefix in self.list(layout::BLOBS)? {
            for digest in self.digests(&format!("{}/{prefix}", layout::BLOBS))? {
                if let Some(blob) = stat(self.files, &Entry::blob(&digest))? {
                    blobs.insert(digest, blob);
                }
            }
        }
        Ok(blobs)
    }

    fn repository(&mut self, name: &str) -> Result<Repository> {
        let mut repository = Repository::default();

        let uploads = repository_path(name, layout::UPLOADS);
        for upload in self.list(&uploads)? {
            for path in [format!("{uploads}/{upload}"), format!("{uploads}/{upload}/data")] {
                repository.uploaded_at = repository.uploaded_at.max(written_at(self.files, &path)?);
            }
        }

        for digest in self.digests(&repository_path(name, layout::LAYERS))? {
            if let Some(link) = stat(self.files, &Entry::layer(name, &digest))? {
                repository.layers.insert(digest, link);
            }
        }

        for digest in self.digests(&repository_path(name, layout::REVISIONS))? {
            if let Some(manifest) = self.manifest(name, &digest)? {
                repository.manifests.insert(digest, manifest);
            }
        }

        for tag in self.list(&repository_path(name, layout::TAGS))? {
            self.add_tag(&mut repository, &Entry::tag(name, &tag).visible, &tag, false)?;
        }
        let entries = self.list(&repository_path(name, layout::MANIFESTS))?;
        for tag in entries.iter().filter_map(|entry| entry.strip_suffix(layout::HIDDEN_SUFFIX)) {
            self.add_tag(&mut repository, &Entry::tag(name, tag).hidden, tag, true)?;
        }

        Ok(repository)
    }

    fn manifest(&mut self, repository: &str, digest: &str) -> Result<Option<Manifest>> {
        let entry = Entry::manifest(repository, digest);
        let (state, pushed_at) = match stat(self.files, &entry)? {
            Some(link) if link.is_hidden => (State::Hidden, Some(link.written_at)),
            Some(link) => (State::Visible, Some(link.written_at)),
            None => (State::Deleted, written_at(self.files, &entry.dir.unwrap_or_default())?),
        };

        let blob = Entry::blob(digest);
        let bytes = match self.files.read(&blob.visible, MAX_MANIFEST_SIZE)? {
            None => self.files.read(&blob.hidden, MAX_MANIFEST_SIZE)?,
            bytes => bytes,
        };

        let document = bytes.and_then(|bytes| Document::parse(&bytes));
        self.count(document.as_ref().map_or(0, |document| document.references.len()))?;
        Ok(pushed_at.map(|pushed_at| Manifest { state, pushed_at, document }))
    }

    fn add_tag(
        &mut self,
        repository: &mut Repository,
        dir: &str,
        name: &str,
        is_hidden: bool,
    ) -> Result<()> {
        let Some((digest, pushed_at)) = read_tag(self.files, dir)? else {
            // The registry is writing the link.
            let link_time = written_at(self.files, &format!("{dir}/current/link"))?;
            let time = link_time.max(written_at(self.files, dir)?);
            repository.uploaded_at = repository.uploaded_at.max(time);
            return Ok(());
        };

        let mut history = BTreeMap::from([(digest.clone(), pushed_at)]);
        let history_dir = format!("{dir}/{}", layout::TAG_HISTORY);
        for earlier in self.digests(&history_dir)?.into_iter().filter(|entry| *entry != digest) {
            let link = format!("{history_dir}/{}/link", layout::hex(&earlier));
            if let Some(time) = written_at(self.files, &link)? {
                history.insert(earlier, time);
            }
        }

        repository.tags.push(Tag { name: name.to_owned(), digest, pushed_at, is_hidden, history });
        Ok(())
    }
}

/// Returns the digest of the tag in `dir`, and when it was pushed.
pub fn read_tag(files: &Files, dir: &str) -> Result<Option<(String, SystemTime)>> {
    let link = format!("{dir}/current/link");
    let text = files.read(&link, MAX_LINK_SIZE)?.and_then(|bytes| String::from_utf8(bytes).ok());
    let digest = text.filter(|text| layout::is_digest(text));
    let pushed_at = written_at(files, &link)?;
    Ok(digest.zip(pushed_at))
}

pub fn written_at(files: &Files, path: &str) -> Result<Option<SystemTime>> {
    Ok(files.metadata(path)?.as_ref().map(modified))
}

/// Returns the visible file of `entry` or, if that is missing, the hidden one.
fn stat(files: &Files, entry: &Entry) -> Result<Option<Blob>> {
    for (path, is_hidden) in [(&entry.visible, false), (&entry.hidden, true)] {
        if let Some(metadata) = files.metadata(path)? {
            return Ok(Some(Blob {
                size: metadata.len(),
                written_at: modified(&metadata),
                is_hidden,
            }));
        }
    }
    Ok(None)
}

fn modified(metadata: &Metadata) -> SystemTime {
    // Linux always provides the time.
    metadata.modified().unwrap_or(SystemTime::UNIX_EPOCH)
}
