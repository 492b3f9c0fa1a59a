//! The format of cosign 3: a Sigstore bundle with a signed in-toto statement, stored as an OCI
//! referrer.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sigstore_verify::types::{
    Bundle, DsseEnvelope, DsseSignature, KeyId, MediaType, PublicKeyIdentifier, SignatureContent,
    VerificationMaterial, VerificationMaterialContent, pae,
};
use swarm_image::{Artifact, Descriptor};

use super::{Claim, ClaimedImage};
use crate::error::Rejection;
use crate::key::PublicKey;
use crate::subject::Subject;

pub(crate) const MEDIA_TYPE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";
/// Common prefix of the media types of all bundle versions.
pub(crate) const MEDIA_TYPE_PREFIX: &str = "application/vnd.dev.sigstore.bundle";
/// Media type of the configuration of an artifact that has none.
pub(crate) const EMPTY_MEDIA_TYPE: &str = "application/vnd.oci.empty.v1+json";
const STATEMENT_MEDIA_TYPE: &str = "application/vnd.in-toto+json";
const STATEMENT_TYPE: &str = "https://in-toto.io/Statement/v1";
/// Distinguishes a signature from an attestation, which does not imply that its signer approves the
/// image.
const PREDICATE_TYPE: &str = "https://sigstore.dev/cosign/sign/v1";
const PREDICATE_ANNOTATION: &str = "dev.sigstore.bundle.predicateType";
const CONTENT_ANNOTATION: &str = "dev.sigstore.bundle.content";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Statement {
    #[serde(rename = "_type")]
    kind: String,
    subject: Vec<Resource>,
    predicate_type: String,
    #[serde(skip_deserializing)]
    predicate: swarm_image::Empty,
}

#[derive(Serialize, Deserialize)]
struct Resource {
    #[serde(default)]
    name: String,
    digest: Digests,
    #[serde(default, skip_serializing)]
    annotations: Option<Annotations>,
}

#[derive(Serialize, Deserialize)]
struct Digests {
    #[serde(default)]
    sha256: String,
}

/// Values of `cosign sign --annotations`.
#[derive(Deserialize)]
struct Annotations {
    #[serde(rename = "docker-reference")]
    reference: Option<String>,
}

/// Returns the statement for `subject`. Unlike that of cosign, it names the repository.
fn statement(subject: &Subject) -> serde_json::Result<Vec<u8>> {
    let digest = Digests { sha256: subject.digest.trim_start_matches("sha256:").to_owned() };
    serde_json::to_vec(&Statement {
        kind: STATEMENT_TYPE.to_owned(),
        subject: vec![Resource { name: subject.signed_name(), digest, annotations: None }],
        predicate_type: PREDICATE_TYPE.to_owned(),
        predicate: Default::default(),
    })
}

/// Returns the message that is signed for `subject`.
pub(crate) fn message(subject: &Subject) -> serde_json::Result<Vec<u8>> {
    Ok(pae(STATEMENT_MEDIA_TYPE, &statement(subject)?))
}

/// Returns the bundle for a signature of [`message`].
pub(crate) fn encode(
    subject: &Subject,
    key: &PublicKey,
    signature: &[u8],
) -> serde_json::Result<Vec<u8>> {
    let signature = DsseSignature::new(signature.into(), KeyId::new(""));
    let envelope = DsseEnvelope::new(STATEMENT_MEDIA_TYPE, statement(subject)?.into(), signature);

    let key = VerificationMaterialContent::PublicKey(PublicKeyIdentifier::new(key.hint()));
    let material = VerificationMaterial::new(key);
    let content = SignatureContent::DsseEnvelope(envelope);
    serde_json::to_vec(&Bundle::new(MediaType::Bundle0_3, material, content))
}

/// Returns the manifest that attaches a bundle to an image.
pub(crate) fn artifact(config: Descriptor, bundle: Descriptor, image: Descriptor) -> Artifact {
    let annotations =
        [(CONTENT_ANNOTATION, "dsse-envelope"), (PREDICATE_ANNOTATION, PREDICATE_TYPE)];
    Artifact {
        artifact_type: Some(MEDIA_TYPE.to_owned()),
        subject: Some(image),
        annotations: annotations.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        ..Artifact::new(config, vec![bundle])
    }
}

/// Returns whether the annotations of a manifest declare it to be an attestation.
pub(crate) fn is_attestation(annotations: &BTreeMap<String, String>) -> bool {
    annotations.get(PREDICATE_ANNOTATION).is_some_and(|kind| kind != PREDICATE_TYPE)
}

pub(super) fn parse(content: &[u8]) -> Result<Claim, Rejection> {
    let bundle: Bundle = serde_json::from_slice(content).map_err(Rejection::malformed)?;
    let SignatureContent::DsseEnvelope(envelope) = &bundle.content else {
        return Err(Rejection::malformed("bundle contains no DSSE envelope"));
    };
    if envelope.payload_type != STATEMENT_MEDIA_TYPE {
        return Err(Rejection::malformed("bundle contains no in-toto statement"));
    }

    let statement: Statement =
        serde_json::from_slice(envelope.payload.as_bytes()).map_err(Rejection::malformed)?;
    if statement.predicate_type != PREDICATE_TYPE {
        return Err(Rejection::Attestation(statement.predicate_type));
    }

    Ok(Claim {
        message: envelope.pae(),
        signature: envelope.signature.sig.as_bytes().to_vec(),
        images: statement.subject.into_iter().map(claimed_image).collect(),
        keyless: bundle.signing_certificate().is_some().then(|| Ok(bundle.clone())),
    })
}

fn claimed_image(resource: Resource) -> ClaimedImage {
    // In in-toto, `_` stands for a resource without a name.
    let name = Some(resource.name).filter(|name| !name.is_empty() && name != "_");
    let annotation = resource.annotations.and_then(|annotations| annotations.reference);
    let digest = format!("sha256:{}", resource.digest.sha256);
    ClaimedImage { digest, repository: annotation.or(name) }
}
