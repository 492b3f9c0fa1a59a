//! Configuration and provenance metadata for images created from local files.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_reference::ImageRef;

use super::archive::store_manifest;
use super::config::{ConfigFile, ImageConfig};
use super::error::{ImageError, Result};
use super::manifest::{Descriptor, Image, Manifest, OCI_CONFIG, Platform};
use super::names::Names;
use super::{ImageStore, Inner};

/// Metadata for a new image.
#[derive(Clone, Debug, Default)]
pub struct NewImage {
    /// Optional name. If another image has this name, the name moves to the new image.
    pub name: Option<String>,
    pub config: ImageConfig,
    pub origin: Origin,
    /// Creation time in RFC 3339 format. If omitted, the image digest is reproducible across nodes.
    pub created: Option<String>,
    /// Target platform. Defaults to the host platform.
    pub platform: Option<Platform>,
}

impl NewImage {
    /// Creates default metadata with the specified name.
    pub fn named(name: &str) -> Self {
        Self { name: Some(name.to_owned()), ..Self::default() }
    }

    /// Returns the names to assign. Fails if the name is invalid or contains a digest.
    pub(super) fn names(&self) -> Result<Names> {
        let Some(name) = &self.name else { return Ok(Names::default()) };
        let reference = ImageRef::parse(name)?;
        if reference.digest.is_some() {
            let reason = "new image name must not contain a digest".to_owned();
            return Err(ImageError::InvalidReference { reference: name.clone(), reason });
        }

        Ok(Names { tags: [reference.tagged_name()].into(), ..Names::default() })
    }
}

/// Image provenance. Informational only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub author: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub comment: String,
    /// ID of the container from which the image was created.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub container: String,
    /// Configuration of the source container.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub container_config: Value,
    /// Version of the Docker daemon that created the image.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub docker_version: String,
    /// ID of the source container's image.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub parent: String,
}

/// Serialized form of an image config.
#[derive(Serialize)]
struct ConfigDocument<'a> {
    #[serde(flatten)]
    config: &'a ConfigFile,
    #[serde(flatten)]
    origin: &'a Origin,
}

impl ImageStore {
    /// Returns the provenance recorded in the image config, if any.
    pub async fn origin(&self, image: &Image) -> Result<Origin> {
        let id = image.id.clone();
        let bytes = self.with_inner(move |inner| inner.blobs.read_json(&id)).await?;
        Ok(serde_json::from_slice(&bytes).unwrap_or_default())
    }

    /// Returns the repositories from which this node has pulled the image, with their registries.
    /// Unlike the names and the config, no user or image can set them.
    pub fn source_repositories(&self, image: &Image) -> BTreeSet<String> {
        let catalog = self.inner.catalog.records();
        let records = catalog.images.iter().filter(|record| record.digest == image.digest);

        let names = records.flat_map(|record| &record.pulled_from);
        let references = names.filter_map(|name| ImageRef::parse(name).ok());
        references.map(|source| format!("{}/{}", source.registry, source.repository)).collect()
    }
}

impl Inner {
    /// Stores the config and manifest for existing layers and returns the manifest and config
    /// digests. Does not add the image to the catalog.
    pub(super) fn store_documents(
        &self,
        config: &ConfigFile,
        origin: &Origin,
        layers: Vec<Descriptor>,
    ) -> Result<(String, String)> {
        let bytes = serde_json::to_vec(&ConfigDocument { config, origin })
            .map_err(|e| ImageError::Invalid(format!("failed to serialize image config: {e}")))?;
        let (id, size) = self.blobs.put_bytes(&bytes)?;

        let manifest = Manifest::oci(Descriptor::new(OCI_CONFIG, id.clone(), size), layers);
        Ok((store_manifest(self, &manifest)?, id))
    }
}
