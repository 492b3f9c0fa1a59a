//! Loads images from the `index.json` of an OCI layout, which newer Docker archives also contain.
//!
//! Manifests are stored unchanged, so an image retains its registry digest. Used only by the
//! archive loader.

use std::collections::HashSet;

use serde_json::{Map, Value};
use swarm_reference::ImageRef;

use super::{
    ArchiveContents, DocumentReader, LayerInfoCache, NamedManifest, blob_name, check_count,
    check_layers, docker,
};
use crate::Inner;
use crate::config::ConfigFile;
use crate::error::{ImageError, Result};
use crate::index::MAX_INDEX_ENTRIES;
use crate::manifest::{Descriptor, Document, Index, Manifest, Platform};
use crate::names::Names;

/// Maximum nesting depth: an index may reference indexes that reference manifests.
const MAX_DEPTH: usize = 3;
/// Annotation with the full image name, written by BuildKit and containerd.
const IMAGE_NAME_ANNOTATION: &str = "io.containerd.image.name";
/// Annotation with either a tag or a full image name.
const REF_NAME_ANNOTATION: &str = "org.opencontainers.image.ref.name";

/// Stores the blobs of every image in the layout. For a multi-platform image, the tags are assigned
/// to the image for this platform, and the other platforms are stored too if all of them are
/// present. With `platforms`, only the images for those are stored.
pub(super) fn store_images(
    contents: &mut ArchiveContents,
    inner: &Inner,
    platforms: &[Platform],
) -> Result<Vec<NamedManifest>> {
    let target = Platform::host();
    let index: Index = contents.parse_document("index.json")?;
    check_count("the number of images in the archive", index.manifests.len())?;
    let docker_entries = if contents.documents.contains_key("manifest.json") {
        docker::manifest_entries(contents)?
    } else {
        Vec::new()
    };

    let mut layout = LayoutLoader {
        contents,
        inner,
        reader: DocumentReader::new(inner),
        stored: HashSet::new(),
        layer_cache: LayerInfoCache::new(),
    };
    let mut images: Vec<StoredImage> = Vec::new();
    for entry in index.manifests.iter().filter(|entry| entry.is_image()) {
        let Some(entry) = &layout.narrow(entry, platforms)? else { continue };
        let Resolved { digest, manifest, parent_index } = layout.resolve(entry, &target, 1)?;
        let is_native = layout.store_image(&digest, &manifest)?.is_compatible_with(&target);

        // `manifest.json` has further tags. It identifies an image by its configuration file.
        let mut names = annotated_names(entry);
        let config = blob_name(&manifest.config.digest)?;
        for item in docker_entries.iter().filter(|item| item.config() == config) {
            names.tags.extend(item.tags()?.tags);
        }

        if let Some((index_digest, index)) = parent_index
            && !names.tags.is_empty()
            && layout.store_index(&index)?
        {
            names.set_index(index_digest);
        }

        // An image with several tags can have one entry for each.
        let existing = images
            .iter_mut()
            .find(|image| image.digest == digest && image.names.index_digest == names.index_digest);
        match existing {
            Some(image) => {
                image.names.tags.extend(names.tags);
                image.names.digests.extend(names.digests);
            }
            None => images.push(StoredImage { digest, names, is_native }),
        }
    }

    // Sort the native image last so that it receives any tag shared with other images.
    images.sort_by_key(|image| image.is_native);
    Ok(images.into_iter().map(|image| (image.digest, image.names)).collect())
}

/// An image whose blobs have been moved into the store.
struct StoredImage {
    /// Digest of the manifest.
    digest: String,
    names: Names,
    /// Whether the image is compatible with the target platform.
    is_native: bool,
}

/// The manifest to which an entry of `index.json` leads.
struct Resolved {
    digest: String,
    manifest: Manifest,
    /// The digest and content of the entry, if it is an index.
    parent_index: Option<(String, Index)>,
}

struct LayoutLoader<'a> {
    contents: &'a mut ArchiveContents,
    inner: &'a Inner,
    reader: DocumentReader<'a>,
    stored: HashSet<String>,
    layer_cache: LayerInfoCache,
}

impl LayoutLoader<'_> {
    /// Returns an entry with the same names that leads only to the images for `platforms`, or `None`
    /// if there are none. No platforms mean all.
    fn narrow(&mut self, entry: &Descriptor, platforms: &[Platform]) -> Result<Option<Descriptor>> {
        if platforms.is_empty() {
            return Ok(Some(entry.clone()));
        }

        let mut manifests = Vec::new();
        for platform in platforms {
            let Resolved { digest, manifest, .. } = self.resolve(entry, platform, 1)?;
            let is_match = self.store_image(&digest, &manifest)?.is_compatible_with(platform);
            if is_match && !manifests.contains(&digest) {
                manifests.push(digest);
            }
        }
        if manifests.is_empty() {
            return Ok(None);
        }

        let digest = self.inner.combine_manifests(&manifests)?;
        Ok(Some(Descriptor { digest, ..entry.clone() }))
    }

    /// Follows indexes to the manifest for `target`, falling back to the first image. Also returns
    /// the outermost index and its digest.
    fn resolve(&mut self, entry: &Descriptor, target: &Platform, depth: usize) -> Result<Resolved> {
        if depth > MAX_DEPTH {
            return Err(ImageError::Invalid("indexes are nested too deeply".to_owned()));
        }

        self.store_blob(&entry.digest)?;
        let mut digest = entry.digest.clone();
        let mut bytes = self.reader.read(&digest)?;
        if let Some(repaired) = add_schema_version(&bytes) {
            (digest, _) = self.inner.blobs.put_bytes(&repaired)?;
            bytes = repaired;
        }

        match Document::parse(&bytes)? {
            Document::Manifest(manifest) => Ok(Resolved { digest, manifest, parent_index: None }),
            Document::Index(index) => {
                let selected = match index.select(&entry.digest, target) {
                    Ok(selected) => selected,
                    Err(error) => {
                        index.manifests.iter().find(|entry| entry.is_image()).ok_or(error)?
                    }
                };
                let resolved = self.resolve(selected, target, depth + 1)?;
                Ok(Resolved { parent_index: Some((digest, index)), ..resolved })
            }
        }
    }

    /// Stores all content below an index. Returns `false` if any is missing, as in a
    /// single-platform archive.
    fn store_index(&mut self, index: &Index) -> Result<bool> {
        let mut pending = index.manifests.clone();
        let mut visited = 0;
        let mut blobs = Vec::new();

        while let Some(entry) = pending.pop() {
            visited += 1;
            if visited > MAX_INDEX_ENTRIES || !self.is_available(&entry.digest) {
                return Ok(false);
            }

            self.store_blob(&entry.digest)?;
            match Document::parse(&self.reader.read(&entry.digest)?) {
                Ok(Document::Index(nested)) => pending.extend(nested.manifests),
                Ok(Document::Manifest(manifest)) => {
                    blobs.extend(manifest.blobs().map(|blob| blob.digest.clone()));
                }
                Err(_) => return Ok(false),
            }
        }
        if !blobs.iter().all(|digest| self.is_available(digest)) {
            return Ok(false);
        }

        for digest in &blobs {
            self.store_blob(digest)?;
        }
        Ok(true)
    }

    /// Returns whether the blob is in the store or in the archive.
    fn is_available(&self, digest: &str) -> bool {
        self.inner.blobs.has(digest)
            || blob_name(digest).is_ok_and(|name| self.contents.files.contains_key(&name))
    }

    /// Stores and verifies an image's blobs, and returns its platform.
    fn store_image(&mut self, digest: &str, manifest: &Manifest) -> Result<Platform> {
        manifest.check_config_type()?;
        for blob in manifest.blobs() {
            self.store_blob(&blob.digest)?;
        }

        let config = ConfigFile::parse(&self.reader.read(&manifest.config.digest)?)
            .map_err(|e| ImageError::Invalid(format!("{digest}: {e}")))?;
        let layers: Vec<String> =
            manifest.layers.iter().map(|layer| layer.digest.clone()).collect();
        check_layers(self.inner, &config, &layers, &mut self.layer_cache)?;

        let ConfigFile { os, architecture, variant, .. } = config;
        Ok(Platform { os, architecture, variant })
    }

    /// Moves a blob from the archive into the store. Its file name must match its digest.
    fn store_blob(&mut self, digest: &str) -> Result<()> {
        if self.stored.contains(digest) || self.inner.blobs.has(digest) {
            return Ok(());
        }

        let name = blob_name(digest)?;
        if let Some(staged) = self.contents.files.get(&name) {
            let subject = format!("\"{name}\" in the image archive");
            crate::blobs::verify_digest(&subject, digest, &staged.digest)?;
        }

        self.contents.store_file(self.inner, &name)?;
        self.stored.insert(digest.to_owned());
        Ok(())
    }
}

/// Returns a valid version of a manifest or index that has no schema version. Docker loads such
/// archives, but registries would reject the original document.
fn add_schema_version(document: &[u8]) -> Option<Vec<u8>> {
    let mut fields: Map<String, Value> = serde_json::from_slice(document).ok()?;
    let previous = fields.insert("schemaVersion".to_owned(), 2.into());
    if previous.is_some_and(|version| version != 0) {
        return None;
    }
    serde_json::to_vec(&fields).ok()
}

/// Returns the image name from the annotations. A bare tag without a repository is ignored.
fn annotated_names(entry: &Descriptor) -> Names {
    match annotated_reference(entry) {
        Some(reference) => Names { tags: [reference.tagged_name()].into(), ..Names::default() },
        None => Names::default(),
    }
}

/// Returns `None` unless the annotations contain a valid reference without a digest.
fn annotated_reference(entry: &Descriptor) -> Option<ImageRef> {
    let ref_name = entry.annotations.get(REF_NAME_ANNOTATION);
    let full_name = match entry.annotations.get(IMAGE_NAME_ANNOTATION) {
        Some(name) => name,
        None => ref_name.filter(|name| name.contains(['/', ':']))?,
    };
    let reference = ImageRef::parse(full_name).ok()?;
    if reference.digest.is_some() {
        return None;
    }

    // Some tools update only the OCI annotation when they retag an image, so its tag takes
    // precedence.
    if let Some(tag) = ref_name
        && !tag.contains(['/', ':', '@'])
        && let Ok(retagged) = ImageRef::parse(&format!("{}:{tag}", reference.familiar_name()))
    {
        return Some(retagged);
    }
    Some(reference)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_only_a_missing_schema_version() {
        for incomplete in ["{}", r#"{"schemaVersion":0}"#] {
            let repaired = add_schema_version(incomplete.as_bytes()).unwrap();
            assert_eq!(repaired, br#"{"schemaVersion":2}"#);
        }
        for unchanged in [r#"{"schemaVersion":2}"#, r#"{"schemaVersion":1}"#, "["] {
            assert_eq!(add_schema_version(unchanged.as_bytes()), None);
        }
    }

    #[test]
    fn derives_image_name_from_annotations() {
        let tag_for = |annotations: &[(&str, &str)]| {
            let mut entry = Descriptor::new("", String::new(), 0);
            let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
            entry.annotations = annotations.iter().map(owned).collect();
            annotated_names(&entry).tags.pop_first().unwrap_or_default()
        };
        assert_eq!(
            tag_for(&[
                (IMAGE_NAME_ANNOTATION, "docker.io/library/app:1"),
                (REF_NAME_ANNOTATION, "1")
            ]),
            "app:1"
        );
        assert_eq!(
            tag_for(&[
                (IMAGE_NAME_ANNOTATION, "docker.io/library/app:1"),
                (REF_NAME_ANNOTATION, "new")
            ]),
            "app:new"
        );
        assert_eq!(tag_for(&[(REF_NAME_ANNOTATION, "r.example/app:2")]), "r.example/app:2");
        for invalid in ["1", "Grüße/x:1", "a/b:c+d", "x:1@y"] {
            assert_eq!(tag_for(&[(REF_NAME_ANNOTATION, invalid)]), "", "{invalid}");
        }
    }
}
