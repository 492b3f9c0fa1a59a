//! The parts of manifests and indexes that garbage collection depends on.

use serde::Deserialize;

use crate::layout::is_digest;

/// Media type of the payload of a cosign 2 signature.
const SIMPLE_SIGNING: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
/// Prefix of the media types of Sigstore bundles.
const BUNDLE: &str = "application/vnd.dev.sigstore.bundle";
/// Predicate type of a bundle that is a signature and not an attestation.
const SIGNATURE_PREDICATE: &str = "https://sigstore.dev/cosign/sign/v1";

#[derive(Deserialize)]
struct Json {
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
    manifests: Option<Vec<Descriptor>>,
    subject: Option<Descriptor>,
    annotations: Option<Annotations>,
}

#[derive(Deserialize)]
struct Descriptor {
    #[serde(rename = "mediaType", default)]
    media_type: String,
    digest: String,
}

#[derive(Deserialize)]
struct Annotations {
    #[serde(rename = "dev.sigstore.bundle.predicateType")]
    predicate_type: Option<String>,
}

/// A manifest or index.
#[derive(Debug, Default)]
pub struct Document {
    /// Digests of the config, layers and index entries. The entries of a build cache index are
    /// layers.
    pub references: Vec<String>,
    /// Digest of the manifest to which this one is attached.
    pub subject: Option<String>,
    /// Whether it is a cosign signature, as opposed to an image or an attestation.
    pub is_signature: bool,
}

impl Document {
    /// Returns `None` if the format is unknown, in which case the document may reference anything.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let json: Json = serde_json::from_slice(bytes).ok()?;
        if json.config.is_none() && json.manifests.is_none() {
            return None;
        }

        let predicate = json.annotations.and_then(|annotations| annotations.predicate_type);
        let is_attestation = predicate.is_some_and(|predicate| predicate != SIGNATURE_PREDICATE);
        let is_signature = json.layers.iter().flatten().any(|layer| {
            let media_type = &layer.media_type;
            media_type == SIMPLE_SIGNING || (media_type.starts_with(BUNDLE) && !is_attestation)
        });

        let lists = json.layers.into_iter().chain(json.manifests).flatten();
        let references: Vec<String> = lists.chain(json.config).map(|entry| entry.digest).collect();
        let subject = json.subject.map(|subject| subject.digest).filter(|text| is_digest(text));
        let is_known = references.iter().all(|digest| is_digest(digest));
        is_known.then_some(Self { references, subject, is_signature })
    }
}
