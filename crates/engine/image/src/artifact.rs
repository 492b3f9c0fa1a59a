//! Manifests as stored in a registry, and the manifests of artifacts such as signatures. Performs
//! no I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::config::or_default;
use super::error::{ImageError, Result};
use super::json::parse_json;
use super::manifest::{Descriptor, OCI_INDEX, OCI_MANIFEST};

/// A manifest or index with its exact content, which determines its digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteManifest {
    pub descriptor: Descriptor,
    pub content: Bytes,
}

/// The fields that determine the media type of a manifest or index.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Header {
    media_type: Option<String>,
    manifests: Option<serde::de::IgnoredAny>,
}

impl RemoteManifest {
    /// Describes the content of a manifest or index. Fails if it is not a JSON object.
    pub fn parse(content: Bytes) -> Result<Self> {
        let header: Header = parse_json(&content, "manifest")?;
        let default_type = if header.manifests.is_some() { OCI_INDEX } else { OCI_MANIFEST };
        let media_type = header.media_type.as_deref().unwrap_or(default_type);
        Ok(Self { descriptor: Descriptor::of(media_type, &content), content })
    }

    pub(super) fn encode(document: &impl Serialize) -> Result<Self> {
        let content =
            serde_json::to_vec(document).map_err(|error| ImageError::Invalid(error.to_string()))?;
        Self::parse(content.into())
    }

    /// Parses the content as the manifest of an artifact or image. Fails for an index.
    pub fn artifact(&self) -> Result<Artifact> {
        parse_json(&self.content, "artifact manifest")
    }
}

/// OCI manifest with the fields that artifacts use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Artifact {
    pub schema_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    pub config: Descriptor,
    #[serde(default, deserialize_with = "or_default")]
    pub layers: Vec<Descriptor>,
    /// The manifest that the artifact refers to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Descriptor>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

impl Artifact {
    /// Creates an OCI manifest without a subject.
    pub fn new(config: Descriptor, layers: Vec<Descriptor>) -> Self {
        Self {
            schema_version: 2,
            media_type: Some(OCI_MANIFEST.to_owned()),
            artifact_type: None,
            config,
            layers,
            subject: None,
            annotations: BTreeMap::new(),
        }
    }

    /// Serializes the manifest.
    pub fn to_manifest(&self) -> Result<RemoteManifest> {
        RemoteManifest::encode(self)
    }
}
