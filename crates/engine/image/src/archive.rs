//! Loads images from `docker save` archives, OCI layout archives, and archives that combine both
//! formats.
//!
//! An archive may come from a pipe, so it is read in a single pass. Small documents are held in
//! memory, and all other files are hashed while they are written to temporary files. The documents
//! are then parsed and the required files are moved into the store. A Docker archive has no OCI
//! manifest, so one is generated from the archive content alone, which results in the same digest
//! on every node.

mod docker;
mod layout;
mod legacy;

pub(super) use self::docker::store_manifest;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::Read;

use tar::EntryType;
use tokio::io::AsyncRead;
use tokio::task::spawn_blocking;
use tokio_util::io::SyncIoBridge;

use super::blobs::{MAX_BLOB_SIZE, StagedBlob};
use super::compression::{self, Compression};
use super::config::ConfigFile;
use super::digest::{self, HashingReader};
use super::entries;
use super::error::{ImageError, IoContext, Limit, Result};
use super::json::{MAX_JSON_SIZE, parse_like_go};
use super::names::Names;
use super::{ImageStore, Inner, Platform};
use crate::excerpt;

/// Maximum number of files in an archive. Real archives have far fewer.
const MAX_FILES: usize = 20_000;
/// Maximum length of an entry name in bytes, matching the kernel's path limit.
const MAX_NAME_LEN: usize = 4096;
/// Maximum number of images in an archive, and maximum number of tags.
const MAX_IMAGES: usize = 1000;
/// Maximum length of a link chain.
const MAX_LINK_HOPS: usize = 8;
/// Maximum total size in bytes of the JSON documents read for one archive. A total limit is needed
/// because many tags can reference the same large document. Real archives need a few megabytes.
const MAX_DOCUMENT_BYTES: u64 = 256 << 20;
/// Top-level documents that are held in memory and parsed.
const TOP_LEVEL_DOCUMENTS: [&str; 4] =
    ["manifest.json", "index.json", "oci-layout", "repositories"];

/// An image loaded from an archive. There is one entry per tag, or a single entry if the image has
/// no tags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedImage {
    /// Reference in the familiar `name:tag` form.
    pub reference: Option<String>,
    /// Digest of the manifest.
    pub digest: String,
    /// Digest of the configuration.
    pub id: String,
    /// ID of another image that had the reference before.
    pub replaced_id: Option<String>,
}

/// Options for loading an archive.
#[derive(Clone, Debug, Default)]
pub struct LoadOptions {
    /// Whether to ignore the tags in the archive, so that an untrusted archive cannot replace a
    /// tag.
    pub ignore_tags: bool,
    /// Unless this is empty, images for other platforms are skipped.
    pub platforms: Vec<Platform>,
}

impl ImageStore {
    /// Loads all images from an archive, which may use any common compression format.
    pub async fn load(&self, archive: impl Read + Send + 'static) -> Result<Vec<LoadedImage>> {
        self.load_archive(archive, LoadOptions::default()).await
    }

    async fn load_archive(
        &self,
        archive: impl Read + Send + 'static,
        options: LoadOptions,
    ) -> Result<Vec<LoadedImage>> {
        let inner = self.inner.clone();
        let contents = spawn_blocking(move || ArchiveContents::read(&inner, archive)).await??;
        self.with_catalog_lock(move |inner| contents.load(inner, &options)).await
    }

    /// Like [`Self::load`], for an asynchronous stream.
    pub async fn load_stream(
        &self,
        archive: impl AsyncRead + Send + Unpin + 'static,
        options: LoadOptions,
    ) -> Result<Vec<LoadedImage>> {
        self.load_archive(SyncIoBridge::new(archive), options).await
    }
}

/// Archive entries by name.
#[derive(Default)]
struct ArchiveContents {
    documents: BTreeMap<String, Vec<u8>>,
    files: HashMap<String, StagedBlob>,
    links: HashMap<String, String>,
    /// Digest and size of the files that have been moved into the store.
    stored: HashMap<String, (String, u64)>,
    /// Digests of the generated manifests, and of the files that the store did not have before.
    added: BTreeSet<String>,
}

impl ArchiveContents {
    fn read(inner: &Inner, archive: impl Read) -> Result<Self> {
        let decompressed = compression::decompress_any(archive)
            .map_err(|error| entries::read_error("image archive", &error))?;

        let mut contents = Self::default();
        let mut count = 0;
        entries::for_each(decompressed, "image archive", |entry| {
            count += 1;
            if count > MAX_FILES {
                let subject = "the number of files in the image archive".to_owned();
                return Err(ImageError::LimitExceeded {
                    subject,
                    limit: Limit::Count(MAX_FILES as u64),
                });
            }

            let name = normalize_name(&entry_name(&entry.metadata.path)?);
            let target = entry_name(&entry.metadata.link_target)?;
            match entry.metadata.kind {
                EntryType::Regular | EntryType::Continuous => {
                    contents.add_file(inner, name, entry)?;
                }
                EntryType::Symlink => {
                    let dir = name.rsplit_once('/').map_or("", |(dir, _)| dir);
                    let target = format!("{dir}/{target}");
                    contents.links.insert(name, normalize_name(&target));
                }
                EntryType::Link => {
                    contents.links.insert(name, normalize_name(&target));
                }
                _ => {}
            }
            Ok(())
        })?;

        Ok(contents)
    }

    fn add_file(&mut self, inner: &Inner, name: String, content: &mut impl Read) -> Result<()> {
        let subject = format!("\"{}\" in the image archive", excerpt(&name));
        if TOP_LEVEL_DOCUMENTS.contains(&name.as_str()) {
            let mut bytes = Vec::new();
            content
                .take(MAX_JSON_SIZE + 1)
                .read_to_end(&mut bytes)
                .context(|| format!("read {subject}"))?;
            if bytes.len() as u64 > MAX_JSON_SIZE {
                return Err(ImageError::LimitExceeded {
                    subject,
                    limit: Limit::Bytes(MAX_JSON_SIZE),
                });
            }
            self.documents.insert(name, bytes);
        } else {
            let staged = inner.blobs.stage(content, &subject)?;
            self.files.insert(name, staged);
        }
        Ok(())
    }

    /// Moves the archive's images into the store. The caller must hold the store's `catalog_lock`.
    fn load(mut self, inner: &Inner, options: &LoadOptions) -> Result<Vec<LoadedImage>> {
        let loaded = self.register_images(inner, options);

        // Blobs are stored before they are checked, so a rejected or skipped image leaves some.
        inner.remove_unreferenced(&self.added)?;
        loaded
    }

    fn register_images(
        &mut self,
        inner: &Inner,
        options: &LoadOptions,
    ) -> Result<Vec<LoadedImage>> {
        let images = if self.documents.contains_key("index.json") {
            layout::store_images(self, inner, &options.platforms)?
        } else if self.documents.contains_key("manifest.json") {
            docker::store_images(self, inner)?
        } else if self.documents.contains_key("repositories") {
            legacy::store_images(self, inner)?
        } else {
            return Err(ImageError::Invalid(
                "the archive contains neither manifest.json nor index.json; use import instead \
                 of load for a plain root filesystem"
                    .to_owned(),
            ));
        };

        let mut loaded = Vec::new();
        for (digest, names) in images {
            if !options.platforms.is_empty() {
                let platform = inner.verify_complete(&digest, &names)?.platform;
                if !options.platforms.iter().any(|wanted| platform.is_compatible_with(wanted)) {
                    continue;
                }
            }

            let names = if options.ignore_tags { Names::default() } else { names };
            loaded.extend(register(inner, &digest, names)?);
        }
        Ok(loaded)
    }

    /// Parses a document, which must be in the archive.
    fn parse_document<T: for<'de> serde::Deserialize<'de>>(&self, name: &str) -> Result<T> {
        parse_like_go(self.documents.get(name).map(Vec::as_slice).unwrap_or_default(), name)
    }

    /// Resolves links from `name` to the name of a regular file.
    fn resolve_links(&self, name: &str) -> Result<String> {
        let mut name = normalize_name(name);
        for _ in 0..MAX_LINK_HOPS {
            match self.links.get(&name) {
                Some(target) => name.clone_from(target),
                None => return Ok(name),
            }
        }

        let name = excerpt(name);
        Err(ImageError::Invalid(format!(
            "too many levels of links for \"{name}\" in the image archive"
        )))
    }

    /// Moves a staged file into the blob store, once even if images share it. Returns its digest
    /// and size.
    fn store_file(&mut self, inner: &Inner, name: &str) -> Result<(String, u64)> {
        let name = self.resolve_links(name)?;
        if let Some(blob) = self.stored.get(&name) {
            return Ok(blob.clone());
        }

        let staged = self.files.remove(&name).ok_or_else(|| {
            let name = excerpt(&name);
            ImageError::Invalid(format!(
                "referenced file \"{name}\" is missing from the image archive"
            ))
        })?;

        if !inner.blobs.has(&staged.digest) {
            self.added.insert(staged.digest.clone());
        }
        let blob = inner.blobs.commit(staged)?;
        self.stored.insert(name, blob.clone());
        Ok(blob)
    }
}

/// Adds a stored image to the catalog.
fn register(inner: &Inner, digest: &str, names: Names) -> Result<Vec<LoadedImage>> {
    check_count("the number of tags of an image", names.tags.len())?;

    let before = inner.catalog.records();
    let image = inner.register_image(digest, &names)?;

    let untagged =
        LoadedImage { reference: None, digest: image.digest, id: image.id, replaced_id: None };
    if names.tags.is_empty() {
        return Ok(vec![untagged]);
    }

    let mut loaded = Vec::new();
    for tag in names.tags {
        let replaced = before.find_by_tag(&tag).filter(|previous| previous.id != untagged.id);
        let replaced_id = replaced.map(|previous| previous.id.clone());
        loaded.push(LoadedImage { reference: Some(tag), replaced_id, ..untagged.clone() });
    }
    Ok(loaded)
}

/// Reads documents from the blob store, up to a total size limit.
struct DocumentReader<'a> {
    inner: &'a Inner,
    remaining_bytes: u64,
}

impl<'a> DocumentReader<'a> {
    fn new(inner: &'a Inner) -> Self {
        Self { inner, remaining_bytes: MAX_DOCUMENT_BYTES }
    }

    fn read(&mut self, digest: &str) -> Result<Vec<u8>> {
        let bytes = self.inner.blobs.read_json(digest)?;
        let Some(remaining_bytes) = self.remaining_bytes.checked_sub(bytes.len() as u64) else {
            let subject = "the total size of the documents in the image archive".to_owned();
            return Err(ImageError::LimitExceeded {
                subject,
                limit: Limit::Bytes(MAX_DOCUMENT_BYTES),
            });
        };

        self.remaining_bytes = remaining_bytes;
        Ok(bytes)
    }
}

/// Maps a layer digest to its uncompressed digest and compression format. Avoids rereading layers
/// that are shared by multiple images in an archive.
type LayerInfoCache = HashMap<String, (String, Compression)>;

/// Verifies each layer against the configuration's diff IDs and returns the compression format of
/// each layer.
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
        super::blobs::verify_digest(&format!("the uncompressed layer {digest}"), diff_id, &actual)?;

        layer_cache.insert(digest.clone(), (actual, compression));
        compressions.push(compression);
    }
    Ok(compressions)
}

/// Returns a layer's uncompressed digest and its compression format.
fn inspect_layer(inner: &Inner, digest: &str) -> Result<(String, Compression)> {
    let context = || format!("read layer {digest}");
    let (file, _) = inner.blobs.open_blob(digest)?;
    let (decompressed, compression) = compression::decompress(file).context(context)?;

    let actual = match compression {
        Compression::None => digest.to_owned(),
        _ => HashingReader::new(decompressed, MAX_BLOB_SIZE).finish().context(context)?.0,
    };
    Ok((actual, compression))
}

/// Decodes an entry name after validating its length.
fn entry_name(raw: &[u8]) -> Result<String> {
    if raw.len() > MAX_NAME_LEN {
        let subject = format!("the length of the name \"{}\" in the image archive", excerpt(raw));
        return Err(ImageError::LimitExceeded {
            subject,
            limit: Limit::Bytes(MAX_NAME_LEN as u64),
        });
    }
    Ok(String::from_utf8_lossy(raw).into_owned())
}

/// Fails if `count` exceeds [`MAX_IMAGES`].
fn check_count(subject: &str, count: usize) -> Result<()> {
    if count > MAX_IMAGES {
        let subject = subject.to_owned();
        return Err(ImageError::LimitExceeded { subject, limit: Limit::Count(MAX_IMAGES as u64) });
    }
    Ok(())
}

/// Removes `.`, `..` and repeated slashes from a name. The result is only used as a map key, never
/// as a filesystem path.
fn normalize_name(name: &str) -> String {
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

/// Returns the archive path of a blob.
pub(super) fn blob_name(digest: &str) -> Result<String> {
    Ok(format!("blobs/sha256/{}", digest::hex_part(digest)?))
}

/// A manifest digest and the names to assign to it.
type NamedManifest = (String, Names);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::temp_store;

    #[tokio::test]
    async fn limits_total_size_of_documents_read() {
        let (_dir, store) = temp_store().await;
        let (digest, _) = store.inner.blobs.put_bytes(&[b' '; 1000]).unwrap();
        let mut reader = DocumentReader { inner: &store.inner, remaining_bytes: 2500 };
        let errors: Vec<_> = (0..1000).filter_map(|_| reader.read(&digest).err()).collect();
        assert_eq!(errors.len(), 998);
        assert!(
            errors[0].to_string().starts_with("the total size of the documents"),
            "{}",
            errors[0]
        );
    }
}
