//! Loads images from archives in the format of `docker save`, in the OCI layout, or in both at once.
//!
//! An archive may come from a pipe, so it is read once from front to back. Small documents stay in memory; everything else
//! goes to temporary files and is hashed on the way. Only then are the documents parsed and the needed files moved into the
//! store. A docker archive has no OCI manifest. The one made here depends on the archive's content alone, so that the image
//! has the same digest on every node.

mod docker;
mod layout;

pub(super) use self::docker::store_manifest;

use std::collections::{BTreeMap, HashMap};
use std::io::Read;

use tar::EntryType;
use tokio::io::AsyncRead;
use tokio_util::io::SyncIoBridge;

use super::blobs::{MAX_BLOB, StagedBlob};
use super::compression::{self, Compression};
use super::config::ConfigFile;
use super::digest::{self, HashingReader};
use super::entries;
use super::error::{ImageError, IoContext, Result};
use super::json::{MAX_JSON, parse_json};
use super::{ImageStore, Inner, Names};
use crate::excerpt::excerpt;

/// Most files of an archive. Real archives have far fewer.
const MAX_FILES: usize = 20_000;
/// Bytes of the longest name in an archive: the kernel's limit for paths.
const MAX_NAME_LEN: usize = 4096;
/// Most images of an archive, and most names in it.
const MAX_IMAGES: usize = 1000;
/// Most links that lead to one file.
const MAX_LINK_HOPS: usize = 8;
/// Most bytes of documents that are read for one archive: all of its names may lead to the same large ones. Those of real
/// archives have some megabytes in all.
const MAX_DOCUMENT_BYTES: u64 = 256 << 20;
/// Documents that are parsed. They are kept in memory.
const DOCUMENTS: [&str; 3] = ["manifest.json", "index.json", "oci-layout"];

/// A name that was loaded from an archive. An image without a name has one entry as well.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedImage {
    /// Familiar `name:tag`.
    pub reference: Option<String>,
    /// Digest of the manifest.
    pub digest: String,
    /// Digest of the configuration.
    pub id: String,
}

impl ImageStore {
    /// Loads every image of an archive, which may be compressed in any usual way.
    pub async fn load(&self, archive: impl Read + Send + 'static) -> Result<Vec<LoadedImage>> {
        self.load_archive(archive, true).await
    }

    async fn load_archive(
        &self,
        archive: impl Read + Send + 'static,
        with_names: bool,
    ) -> Result<Vec<LoadedImage>> {
        let inner = self.inner.clone();
        let contents = super::blocking(move || ArchiveContents::read(&inner, archive)).await?;
        self.with_catalog_lock(move |inner| contents.load(inner, with_names)).await
    }

    /// Does the same as [`Self::load`] with an asynchronous stream. Unless `with_names` is set, the names in the archive are
    /// ignored, so that an untrusted archive cannot replace a tag.
    pub async fn load_stream(
        &self,
        archive: impl AsyncRead + Send + Unpin + 'static,
        with_names: bool,
    ) -> Result<Vec<LoadedImage>> {
        self.load_archive(SyncIoBridge::new(archive), with_names).await
    }
}

/// The entries of an archive by their names.
#[derive(Default)]
struct ArchiveContents {
    documents: BTreeMap<String, Vec<u8>>,
    files: HashMap<String, StagedBlob>,
    links: HashMap<String, String>,
}

impl ArchiveContents {
    fn read(inner: &Inner, archive: impl Read) -> Result<Self> {
        let malformed = |e| entries::malformed("image archive", &e);
        let plain = compression::decompress_any(archive).map_err(malformed)?;
        let (mut contents, mut count) = (Self::default(), 0);
        entries::for_each(plain, "image archive", |entry| {
            count += 1;
            if count > MAX_FILES {
                let subject = "the number of files in the image archive".to_owned();
                return Err(ImageError::LimitExceeded { subject, limit: MAX_FILES as u64 });
            }
            let name = normalize(&entry_name(&entry.path_bytes())?);
            let target = entry.link_name_bytes().map(|target| entry_name(&target)).transpose()?;
            match entry.header().entry_type() {
                EntryType::Regular | EntryType::Continuous => {
                    contents.add_file(inner, name, entry)?;
                }
                EntryType::Symlink => {
                    let dir = name.rsplit_once('/').map_or("", |(dir, _)| dir);
                    let target = format!("{dir}/{}", target.unwrap_or_default());
                    contents.links.insert(name, normalize(&target));
                }
                EntryType::Link => {
                    contents.links.insert(name, normalize(&target.unwrap_or_default()));
                }
                _ => {}
            }
            Ok(())
        })?;
        Ok(contents)
    }

    fn add_file(&mut self, inner: &Inner, name: String, content: &mut impl Read) -> Result<()> {
        let subject = format!("\"{}\" of the image archive", excerpt(&name));
        if DOCUMENTS.contains(&name.as_str()) {
            let mut bytes = Vec::new();
            content
                .take(MAX_JSON + 1)
                .read_to_end(&mut bytes)
                .context(|| format!("read {subject}"))?;
            if bytes.len() as u64 > MAX_JSON {
                return Err(ImageError::LimitExceeded { subject, limit: MAX_JSON });
            }
            self.documents.insert(name, bytes);
        } else {
            let staged = inner.blobs.stage(content, &subject)?;
            self.files.insert(name, staged);
        }
        Ok(())
    }

    /// The caller must hold the store's `changes` lock.
    fn load(mut self, inner: &Inner, with_names: bool) -> Result<Vec<LoadedImage>> {
        let images = if self.documents.contains_key("index.json") {
            layout::images(&mut self, inner)?
        } else if self.documents.contains_key("manifest.json") {
            docker::images(&mut self, inner)?
        } else {
            return Err(ImageError::Invalid(
                "the archive holds neither manifest.json nor index.json; a plain root file system \
                 is imported, not loaded"
                    .to_owned(),
            ));
        };
        let mut loaded = Vec::new();
        for (digest, names) in images {
            let names = if with_names { names } else { Names::default() };
            check_count("the number of names of an image", names.tags.len())?;
            let image = inner.record(&digest, &names)?;
            let to_loaded = |reference| LoadedImage {
                reference,
                digest: image.digest.clone(),
                id: image.id.clone(),
            };
            if names.tags.is_empty() {
                loaded.push(to_loaded(None));
            } else {
                loaded.extend(names.tags.into_iter().map(|tag| to_loaded(Some(tag))));
            }
        }
        Ok(loaded)
    }

    /// Parses a document, which must be in the archive.
    fn document<T: for<'de> serde::Deserialize<'de>>(&self, name: &str) -> Result<T> {
        parse_json(self.documents.get(name).map(Vec::as_slice).unwrap_or_default(), name)
    }

    /// Follows links from `name` to the name of a file.
    fn resolve_links(&self, name: &str) -> Result<String> {
        let mut name = normalize(name);
        for _ in 0..MAX_LINK_HOPS {
            match self.links.get(&name) {
                Some(target) => name.clone_from(target),
                None => return Ok(name),
            }
        }
        let name = excerpt(name);
        Err(ImageError::Invalid(format!("\"{name}\" of the image archive is a loop of links")))
    }

    /// Moves a file into the content store, unless that was done before.
    fn store_file(&mut self, inner: &Inner, name: &str) -> Result<(String, u64)> {
        let name = self.resolve_links(name)?;
        let staged = self.files.remove(&name).ok_or_else(|| {
            let name = excerpt(&name);
            ImageError::Invalid(format!("the image archive lacks \"{name}\", which it refers to"))
        })?;
        inner.blobs.commit(staged)
    }
}

/// Reads documents that the store has kept, until they are too many.
struct DocumentReader<'a> {
    inner: &'a Inner,
    remaining: u64,
}

impl<'a> DocumentReader<'a> {
    fn new(inner: &'a Inner) -> Self {
        Self { inner, remaining: MAX_DOCUMENT_BYTES }
    }

    fn read(&mut self, digest: &str) -> Result<Vec<u8>> {
        let bytes = self.inner.blobs.read_json(digest)?;
        let remaining = self.remaining.checked_sub(bytes.len() as u64);
        self.remaining = remaining.ok_or_else(|| {
            let subject = "the length of all documents of the image archive".to_owned();
            ImageError::LimitExceeded { subject, limit: MAX_DOCUMENT_BYTES }
        })?;
        Ok(bytes)
    }
}

/// What layers were found to hold, by their digests: the digest of the uncompressed content, and how it is compressed. Images
/// of one archive may share layers, each of which takes long to read.
type LayerInfoCache = HashMap<String, (String, Compression)>;

/// Checks that each layer is what the configuration says, and tells how each is compressed.
fn check_layers(
    inner: &Inner,
    config: &ConfigFile,
    layers: &[String],
    layer_cache: &mut LayerInfoCache,
) -> Result<Vec<Compression>> {
    let diff_ids = &config.rootfs.diff_ids;
    if diff_ids.len() != layers.len() {
        return Err(ImageError::Invalid(format!(
            "the archive has {} layers but its configuration has {}",
            layers.len(),
            diff_ids.len()
        )));
    }
    let mut compressions = Vec::with_capacity(layers.len());
    for (digest, diff_id) in layers.iter().zip(diff_ids) {
        let (actual, compression) = match layer_cache.get(digest) {
            Some(cached) => cached.clone(),
            None => inspect_layer(inner, digest)?,
        };
        super::blobs::verify(&format!("the uncompressed layer {digest}"), diff_id, &actual)?;
        layer_cache.insert(digest.clone(), (actual, compression));
        compressions.push(compression);
    }
    Ok(compressions)
}

fn inspect_layer(inner: &Inner, digest: &str) -> Result<(String, Compression)> {
    let context = || format!("read layer {digest}");
    let (file, _) = inner.blobs.open_blob(digest)?;
    let (plain, compression) = compression::decompress(file).context(context)?;
    let actual = match compression {
        Compression::None => digest.to_owned(),
        _ => HashingReader::new(plain, MAX_BLOB).finish().context(context)?.0,
    };
    Ok((actual, compression))
}

/// Checks the length of a name from the archive.
fn entry_name(raw: &[u8]) -> Result<String> {
    if raw.len() > MAX_NAME_LEN {
        let subject = format!("the length of the name \"{}\" in the image archive", excerpt(raw));
        return Err(ImageError::LimitExceeded { subject, limit: MAX_NAME_LEN as u64 });
    }
    Ok(String::from_utf8_lossy(raw).into_owned())
}

fn check_count(subject: &str, count: usize) -> Result<()> {
    let over_limit =
        || ImageError::LimitExceeded { subject: subject.to_owned(), limit: MAX_IMAGES as u64 };
    if count > MAX_IMAGES { Err(over_limit()) } else { Ok(()) }
}

/// Removes `.`, `..` and doubled slashes from a name. The result is a key of a map, never a path on the disk.
fn normalize(name: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in name.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            other => parts.push(other),
        }
    }
    parts.join("/")
}

/// The name that a blob has in the archive.
fn blob_name(digest: &str) -> Result<String> {
    Ok(format!("blobs/sha256/{}", digest::hex_part(digest)?))
}

/// An image and the names it gets.
type NamedManifest = (String, Names);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::tests::fixture::store;

    #[tokio::test]
    async fn limits_total_size_of_documents_read() {
        let (_dir, store) = store().await;
        let (digest, _) = store.inner.blobs.put_bytes(&[b' '; 1000]).unwrap();
        let mut reader = DocumentReader { inner: &store.inner, remaining: 2500 };
        let errors: Vec<_> = (0..1000).filter_map(|_| reader.read(&digest).err()).collect();
        assert_eq!(errors.len(), 998);
        assert!(errors[0].to_string().starts_with("the length of all documents"), "{}", errors[0]);
    }
}
