//! Makes images from files that are on this node: their configuration, and what is written down about where they come from.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::archive::store_manifest;
use super::config::{ConfigFile, ImageConfig};
use super::error::{ImageError, Result};
use super::manifest::{Descriptor, Image, Manifest, OCI_CONFIG, Platform};
use super::reference::Reference;
use super::{ImageStore, Inner, Names};

/// What a new image says of itself, beside its files.
#[derive(Clone, Debug, Default)]
pub struct NewImage {
    /// Its name, which is taken from the image that had it. An image may also have none.
    pub name: Option<String>,
    pub config: ImageConfig,
    pub origin: Origin,
    /// The time in RFC 3339. Without it, the image has the same digest wherever it is made.
    pub created: Option<String>,
    /// What it runs on. The default is this machine's.
    pub platform: Option<Platform>,
}

impl NewImage {
    /// One with this name.
    pub fn named(name: &str) -> Self {
        Self { name: Some(name.to_owned()), ..Self::default() }
    }

    /// The names that it gets. Fails if its name cannot be one.
    pub(super) fn names(&self) -> Result<Names> {
        let Some(name) = &self.name else { return Ok(Names::default()) };
        let reference = Reference::parse(name)?;
        if reference.digest.is_some() {
            let reason = "the name of a new image cannot have a digest".to_owned();
            return Err(ImageError::InvalidReference { reference: name.clone(), reason });
        }
        Ok(Names { tags: [reference.familiar()].into(), ..Names::default() })
    }
}

/// Who made an image, and of what. Only people read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub author: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub comment: String,
    /// The id of the container whose files it has.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub container: String,
    /// What that container ran.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub container_config: Value,
    /// The id of that container's image.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub parent: String,
}

/// The document of an image's configuration.
#[derive(Serialize)]
struct ConfigDocument<'a> {
    #[serde(flatten)]
    config: &'a ConfigFile,
    #[serde(flatten)]
    origin: &'a Origin,
}

impl ImageStore {
    /// Where an image comes from, as far as it says so.
    pub async fn origin(&self, image: &Image) -> Result<Origin> {
        let id = image.id.clone();
        let bytes = self.with_inner(move |inner| inner.blobs.read_json(&id)).await?;
        Ok(serde_json::from_slice(&bytes).unwrap_or_default())
    }
}

impl Inner {
    /// Stores the configuration and the manifest of an image whose layers are stored. Returns the digests of the manifest and of
    /// the configuration. The image is not in the catalog yet.
    pub(super) fn store_documents(
        &self,
        config: &ConfigFile,
        origin: &Origin,
        layers: Vec<Descriptor>,
    ) -> Result<(String, String)> {
        let bytes = serde_json::to_vec(&ConfigDocument { config, origin })
            .map_err(|e| ImageError::Invalid(format!("configuration cannot be written: {e}")))?;
        let (id, size) = self.blobs.put_bytes(&bytes)?;
        let manifest = Manifest::oci(Descriptor::new(OCI_CONFIG, id.clone(), size), layers);
        Ok((store_manifest(self, &manifest)?, id))
    }
}
