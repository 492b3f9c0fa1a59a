//! Loads images from a Docker archive, in which `manifest.json` lists the files of each image.

use serde::Deserialize;

use super::{
    ArchiveContents, DocumentReader, LayerInfoCache, NamedManifest, check_count, check_layers,
};
use crate::config::ConfigFile;
use crate::error::{ImageError, Result};
use crate::manifest::{Descriptor, Manifest, OCI_CONFIG};
use crate::names::Names;
use crate::{Inner, NewImage};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ManifestEntry {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    #[serde(default)]
    layers: Option<Vec<String>>,
}

impl ManifestEntry {
    /// Returns the normalized tags.
    pub(super) fn tags(&self) -> Result<Names> {
        let mut names = Names::default();
        for tag in self.repo_tags.iter().flatten() {
            names.tags.extend(NewImage::named(tag).names()?.tags);
        }
        Ok(names)
    }

    /// Returns the configuration's file name, which contains its digest in archives with an OCI
    /// layout.
    pub(super) fn config(&self) -> &str {
        &self.config
    }
}

/// Parses `manifest.json` and validates the number of images and tags before they are processed.
pub(super) fn manifest_entries(contents: &ArchiveContents) -> Result<Vec<ManifestEntry>> {
    let items: Vec<ManifestEntry> = contents.parse_document("manifest.json")?;
    check_count("the number of images in the archive", items.len())?;

    let tag_count: usize =
        items.iter().filter_map(|item| item.repo_tags.as_ref()).map(Vec::len).sum();
    check_count("the number of tags in the archive", tag_count)?;

    Ok(items)
}

/// Stores the blobs of every image in the archive and generates their manifests.
pub(super) fn store_images(
    contents: &mut ArchiveContents,
    inner: &Inner,
) -> Result<Vec<NamedManifest>> {
    let items = manifest_entries(contents)?;
    let mut reader = DocumentReader::new(inner);
    let mut layer_cache = LayerInfoCache::new();

    let mut images = Vec::with_capacity(items.len());
    for item in items {
        let (config_digest, config_size) = contents.store_file(inner, &item.config)?;
        let config = ConfigFile::parse(&reader.read(&config_digest)?)?;

        let mut layers = Vec::new();
        for name in item.layers.iter().flatten() {
            layers.push(contents.store_file(inner, name)?);
        }
        let digests: Vec<String> = layers.iter().map(|(digest, _)| digest.clone()).collect();
        let compressions = check_layers(inner, &config, &digests, &mut layer_cache)?;

        let mut descriptors = Vec::new();
        for ((digest, size), compression) in layers.into_iter().zip(compressions) {
            descriptors.push(Descriptor::new(compression.layer_media_type(), digest, size));
        }
        let config = Descriptor::new(OCI_CONFIG, config_digest, config_size);
        let digest = store_manifest(inner, &Manifest::oci(config, descriptors))?;
        contents.added.insert(digest.clone());
        images.push((digest, item.tags()?));
    }
    Ok(images)
}

/// Stores a manifest and returns its digest.
pub(crate) fn store_manifest(inner: &Inner, manifest: &Manifest) -> Result<String> {
    let bytes = serde_json::to_vec(manifest)
        .map_err(|e| ImageError::Invalid(format!("failed to serialize manifest: {e}")))?;
    Ok(inner.blobs.put_bytes(&bytes)?.0)
}
