//! OCI and Docker manifests and indexes, and the [`Image`] type built from a manifest and its
//! config. Performs no I/O.
//!
//! The `oci-spec` crate's types are not used because they reject documents that Docker accepts,
//! such as descriptors without a media type.

mod search;
mod variant;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

pub(super) use self::search::{MAX_SEARCHED_DOCUMENTS, ManifestSearch};
use super::config::{ConfigFile, History, ImageConfig, host_architecture, or_default};
use super::digest;
use super::error::{ImageError, Limit, Result};
use super::json::parse_like_go;
use crate::excerpt;

/// Media type of an OCI manifest.
pub const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(super) const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// Media type of an OCI image configuration.
pub const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
pub(super) const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
pub(super) const DOCKER_MANIFEST_LIST: &str =
    "application/vnd.docker.distribution.manifest.list.v2+json";
pub(super) const LAYER_TAR: &str = "application/vnd.oci.image.layer.v1.tar";
pub(super) const LAYER_GZIP: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
pub(super) const LAYER_ZSTD: &str = "application/vnd.oci.image.layer.v1.tar+zstd";

/// Accepted config media types. Older tools omit the type or use a generic one.
const CONFIG_MEDIA_TYPES: [&str; 5] = [
    OCI_CONFIG,
    "application/vnd.docker.container.image.v1+json",
    "",
    "application/octet-stream",
    "application/json",
];

/// Operating systems that can be specified without an architecture.
const OPERATING_SYSTEMS: [&str; 5] = ["linux", "windows", "darwin", "macos", "freebsd"];
/// Architectures that can be specified without an OS. Each canonical name is followed by its
/// aliases.
const ARCHITECTURES: [&[&str]; 9] = [
    &["amd64", "x86_64", "x86-64"],
    &["arm64", "aarch64"],
    &["arm", "armhf", "armel"],
    &["386", "i386"],
    &["riscv64"],
    &["ppc64le"],
    &["s390x"],
    &["loong64"],
    &["mips64le"],
];

/// Annotation with which BuildKit marks the attestations in an index.
const REFERENCE_TYPE_ANNOTATION: &str = "vnd.docker.reference.type";

/// Maximum number of available platforms listed in a platform mismatch error.
const MAX_REPORTED_PLATFORMS: usize = 20;
/// Maximum number of layers per image. Matches the kernel's limit on overlayfs lower directories.
pub(super) const MAX_LAYERS: usize = 500;

/// OCI content descriptor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    #[serde(default)]
    pub media_type: String,
    pub digest: String,
    #[serde(default)]
    pub size: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "or_default")]
    pub annotations: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
}

impl Descriptor {
    pub(super) fn new(media_type: &str, digest: String, size: u64) -> Self {
        Self {
            media_type: media_type.to_owned(),
            digest,
            size,
            platform: None,
            annotations: BTreeMap::new(),
            artifact_type: None,
        }
    }

    /// Returns the descriptor of `content`.
    pub fn of(media_type: &str, content: &[u8]) -> Self {
        Self::new(media_type, digest::from_bytes(content), content.len() as u64)
    }

    /// Returns whether this index entry is an image. Attestations and other artifacts use the
    /// platform `unknown`, or declare their type.
    pub(super) fn is_image(&self) -> bool {
        if let Some(platform) = &self.platform {
            return platform.os != "unknown";
        }

        let artifact_type = self.artifact_type.as_deref().unwrap_or_default();
        CONFIG_MEDIA_TYPES.contains(&artifact_type)
            && !self.annotations.contains_key(REFERENCE_TYPE_ANNOTATION)
    }

    /// Returns whether this index entry can be another index. The media type is optional.
    pub(super) fn may_be_index(&self) -> bool {
        ![OCI_MANIFEST, DOCKER_MANIFEST].contains(&self.media_type.as_str())
    }
}

/// Image manifest: the config and the layers, base layer first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Manifest {
    pub schema_version: u32,
    #[serde(default)]
    pub media_type: Option<String>,
    pub config: Descriptor,
    #[serde(default, deserialize_with = "or_default")]
    pub layers: Vec<Descriptor>,
}

impl Manifest {
    /// Creates an OCI manifest. Field order is fixed, so identical content always produces the same
    /// digest.
    pub(super) fn oci(config: Descriptor, layers: Vec<Descriptor>) -> Self {
        Self { schema_version: 2, media_type: Some(OCI_MANIFEST.to_owned()), config, layers }
    }

    /// Fails if the manifest describes a non-image artifact, such as a Helm chart.
    pub(super) fn check_config_type(&self) -> Result<()> {
        let media_type = self.config.media_type.as_str();
        if CONFIG_MEDIA_TYPES.contains(&media_type) {
            return Ok(());
        }
        let message =
            format!("not a container image: config media type is {}", excerpt(media_type));
        Err(ImageError::Unsupported(message))
    }

    /// Returns the config and layer descriptors.
    pub(super) fn blobs(&self) -> impl Iterator<Item = &Descriptor> {
        std::iter::once(&self.config).chain(&self.layers)
    }
}

/// Image index: a list of per-platform manifests or nested indexes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Index {
    #[serde(default)]
    pub schema_version: u32,
    #[serde(default)]
    pub media_type: Option<String>,
    pub manifests: Vec<Descriptor>,
}

impl Index {
    /// Selects the first of the [candidates](Self::candidates).
    pub(super) fn select(&self, name: &str, target: &Platform) -> Result<&Descriptor> {
        let candidates = self.candidates(target);
        let Some(entry) = candidates.into_iter().next() else {
            return Err(self.mismatch_error(name, target));
        };

        digest::hex_part(&entry.digest)?;
        Ok(entry)
    }

    /// Returns the entries that `target` can run, newest variant first. As in Docker, images
    /// without a platform match any target, and come last.
    fn candidates(&self, target: &Platform) -> Vec<&Descriptor> {
        let mut entries: Vec<&Descriptor> = self.manifests.iter().collect();
        entries.retain(|entry| match &entry.platform {
            Some(platform) => platform.is_compatible_with(target),
            None => entry.is_image(),
        });

        // The sort is stable, so the first of equal entries wins.
        entries.sort_by_key(|entry| {
            let platform = entry.platform.as_ref();
            Reverse(platform.map(|platform| (platform == target, platform.level_within(target))))
        });
        entries
    }

    /// Returns the error for an index without a candidate.
    fn mismatch_error(&self, name: &str, target: &Platform) -> ImageError {
        if self.manifests.is_empty() {
            return ImageError::Invalid(format!("manifest list {name} is empty"));
        }

        ImageError::NoMatchingPlatform {
            reference: name.to_owned(),
            requested: target.to_string(),
            available: self.describe_platforms(),
        }
    }

    /// Lists the platforms of the first entries for an error message.
    fn describe_platforms(&self) -> String {
        let mut platforms = Vec::new();
        for entry in self.manifests.iter().take(MAX_REPORTED_PLATFORMS) {
            platforms.push(match &entry.platform {
                Some(platform) => excerpt(platform.to_string()),
                None => "unknown".to_owned(),
            });
        }
        platforms.join(", ")
    }
}

/// Manifest or index.
pub(super) enum Document {
    Manifest(Manifest),
    Index(Index),
}

impl Document {
    /// Parses either document type, detecting it from its fields because the media type is
    /// optional.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Kind {
            schema_version: Option<u64>,
            manifests: Option<IgnoredAny>,
        }

        let Kind { schema_version: schema, manifests } = parse_like_go(bytes, "manifest")?;
        if schema != Some(2) {
            return Err(ImageError::Unsupported(match schema {
                Some(n) => format!("manifest schema version {n}, expected 2"),
                None => "manifest has no schema version".to_owned(),
            }));
        }

        if manifests.is_some() {
            return Ok(Self::Index(parse_like_go(bytes, "image index")?));
        }

        let manifest: Manifest = parse_like_go(bytes, "manifest")?;
        for blob in manifest.blobs() {
            digest::hex_part(&blob.digest)?;
        }
        if manifest.layers.len() > MAX_LAYERS {
            let subject = "number of layers".to_owned();
            return Err(ImageError::LimitExceeded {
                subject,
                limit: Limit::Count(MAX_LAYERS as u64),
            });
        }

        Ok(Self::Manifest(manifest))
    }
}

/// Target operating system and CPU architecture of an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Platform {
    #[serde(default)]
    pub os: String,
    #[serde(default)]
    pub architecture: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
}

impl Platform {
    /// Returns the host platform.
    pub fn host() -> Self {
        let (architecture, variant) = host_architecture();
        Self {
            os: "linux".to_owned(),
            architecture: architecture.to_owned(),
            variant: variant.map(str::to_owned),
        }
    }

    /// Returns whether an image built for `self` runs on `target`. A missing variant matches any
    /// variant.
    pub fn is_compatible_with(&self, target: &Self) -> bool {
        let is_same_architecture = canonical_architecture(&self.architecture)
            == canonical_architecture(&target.architecture);
        let is_variant_supported = self.variant == target.variant
            || self.variant.is_none()
            || target.variant.is_none()
            || self.level_within(target).is_some();

        self.os == target.os && is_same_architecture && is_variant_supported
    }
}

impl std::str::FromStr for Platform {
    type Err = ImageError;

    /// Parses `os/architecture[/variant]`, or only an OS or architecture. The missing component
    /// defaults to the host's.
    fn from_str(text: &str) -> Result<Self> {
        const UNKNOWN: &str = "unknown operating system or architecture";

        let lower = text.to_ascii_lowercase();
        let parts: Vec<&str> = lower.split('/').collect();
        if !parts.first().is_some_and(|part| is_platform_component(part)) {
            return Err(invalid_platform(text, "the first part is an invalid OS component"));
        }
        if !parts.iter().all(|part| is_platform_component(part)) {
            return Err(invalid_platform(text, UNKNOWN));
        }

        let host = Self::host();
        let (os, architecture, variant) = match parts[..] {
            [os] if OPERATING_SYSTEMS.contains(&os) => {
                (os, host.architecture.as_str(), host.variant)
            }
            [arch] if ARCHITECTURES.iter().any(|aliases| aliases.contains(&arch)) => {
                ("linux", arch, None)
            }
            [os, arch] => (os, arch, None),
            [os, arch, variant] => (os, arch, Some(variant.to_owned())),
            _ => return Err(invalid_platform(text, UNKNOWN)),
        };

        let architecture = canonical_architecture(architecture).to_owned();
        Ok(Self { os: os.to_owned(), architecture, variant })
    }
}

fn is_platform_component(part: &str) -> bool {
    !part.is_empty()
        && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
}

fn invalid_platform(text: &str, reason: &str) -> ImageError {
    ImageError::InvalidPlatform(format!("\"{}\": {reason}", excerpt(text)))
}

/// Resolves an alias such as `x86_64` to the OCI name of the architecture.
fn canonical_architecture(name: &str) -> &str {
    ARCHITECTURES.iter().find(|aliases| aliases.contains(&name)).map_or(name, |aliases| aliases[0])
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        if let Some(variant) = &self.variant {
            write!(f, "/{variant}")?;
        }
        Ok(())
    }
}

/// Image layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layer {
    /// Digest of the stored, possibly compressed, blob.
    pub digest: String,
    /// Blob size in bytes.
    pub size: u64,
    /// Digest of the uncompressed tar.
    pub diff_id: String,
    /// OCI chain ID, which identifies this layer together with its ancestors.
    pub chain_id: String,
}

impl Layer {
    /// Computes a layer's chain ID from its parent's chain ID and its own diff ID.
    pub fn compute_chain_id(parent: Option<&str>, diff_id: &str) -> String {
        match parent {
            None => diff_id.to_owned(),
            Some(parent) => digest::from_bytes(format!("{parent} {diff_id}").as_bytes()),
        }
    }
}

/// Locally stored image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// Manifest digest. Services are pinned to this value.
    pub digest: String,
    /// Config digest, displayed to users as the image ID.
    pub id: String,
    /// Sorted `name:tag` references in familiar form.
    pub repo_tags: Vec<String>,
    /// Sorted `name@digest` references in familiar form.
    pub repo_digests: Vec<String>,
    pub config: ImageConfig,
    pub platform: Platform,
    /// Total stored size of all blobs in bytes.
    pub size: u64,
    /// Creation time in RFC 3339 format, if specified in the config.
    pub created: Option<String>,
    /// Layers, base layer first.
    pub layers: Vec<Layer>,
    /// Build history, oldest entry first.
    pub history: Vec<History>,
}

impl Image {
    /// Builds an image from a manifest and its config. Fails if their layer counts differ.
    pub(super) fn build(digest: &str, manifest: &Manifest, config: ConfigFile) -> Result<Self> {
        let diff_ids = config.rootfs.diff_ids;
        if diff_ids.len() != manifest.layers.len() {
            return Err(ImageError::Invalid(format!(
                "manifest {digest} has {} layers but its configuration has {}",
                manifest.layers.len(),
                diff_ids.len()
            )));
        }

        let mut parent_chain_id: Option<String> = None;
        let mut layers = Vec::with_capacity(diff_ids.len());
        for (descriptor, diff_id) in manifest.layers.iter().zip(diff_ids) {
            let chain_id = Layer::compute_chain_id(parent_chain_id.as_deref(), &diff_id);
            parent_chain_id = Some(chain_id.clone());
            layers.push(Layer {
                digest: descriptor.digest.clone(),
                size: descriptor.size,
                diff_id,
                chain_id,
            });
        }

        Ok(Self {
            digest: digest.to_owned(),
            id: manifest.config.digest.clone(),
            repo_tags: Vec::new(),
            repo_digests: Vec::new(),
            config: config.config,
            platform: Platform {
                os: config.os,
                architecture: config.architecture,
                variant: config.variant,
            },
            size: manifest.blobs().fold(0, |sum, blob| blob.size.saturating_add(sum)),
            created: config.created,
            layers,
            history: config.history,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::config::RootFs;
    use super::*;

    #[test]
    fn rejects_old_manifest_schema() {
        let error = Document::parse(br#"{"schemaVersion":1}"#).err().unwrap();
        assert_eq!(error.to_string(), "unsupported image: manifest schema version 1, expected 2");
    }

    #[test]
    fn rejects_non_image_config_type() {
        let config = |kind: &str| Descriptor::new(kind, digest::from_bytes(b"a"), 1);
        Manifest::oci(config(OCI_CONFIG), Vec::new()).check_config_type().unwrap();
        let chart = config("application/vnd.cncf.helm.config.v1+json");
        let error = Manifest::oci(chart, Vec::new()).check_config_type().unwrap_err().to_string();
        assert!(error.contains("helm.config"), "{error}");
    }

    #[test]
    fn parses_partial_platform() {
        let parse = |text: &str| text.parse::<Platform>().map(|platform| platform.to_string());
        assert_eq!(parse("linux/arm64/v8").unwrap(), "linux/arm64/v8");
        assert_eq!(parse("Linux/x86_64").unwrap(), "linux/amd64");
        assert_eq!(parse("aarch64").unwrap(), "linux/arm64");
        assert_eq!(parse("linux").unwrap(), Platform::host().to_string());
        for invalid in ["foobar", "linux/", "a/b/c/d", "linux/a b"] {
            let error = parse(invalid).unwrap_err().to_string();
            assert!(error.contains("unknown operating system or architecture"), "{error}");
        }
        for invalid in ["", " ", "/amd64"] {
            assert!(parse(invalid).unwrap_err().to_string().contains("invalid OS component"));
        }
    }

    #[test]
    fn chain_id_includes_parent_layers() {
        let (a, b) = (digest::from_bytes(b"a"), digest::from_bytes(b"b"));
        let blob = |d: &str| Descriptor::new(LAYER_TAR, d.to_owned(), 1);
        let manifest = Manifest::oci(blob(&a), vec![blob(&a), blob(&b)]);
        let config = ConfigFile {
            architecture: "amd64".into(),
            os: "linux".into(),
            variant: None,
            created: None,
            config: ImageConfig::default(),
            rootfs: RootFs { kind: "layers".into(), diff_ids: vec![a.clone(), b.clone()] },
            history: Vec::new(),
        };
        let image = Image::build(&a, &manifest, config).unwrap();
        assert_eq!(image.layers[0].chain_id, a);
        assert_eq!(image.layers[1].chain_id, digest::from_bytes(format!("{a} {b}").as_bytes()));
    }
}
