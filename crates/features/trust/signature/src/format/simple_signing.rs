//! The format of cosign 2: the layer is the signed payload, and its annotations contain the
//! signature.

use serde::{Deserialize, Serialize};
use sigstore_verify::crypto::sha256;
use sigstore_verify::types::{
    Bundle, CanonicalizedBody, CertificateContent, DerCertificate, HashAlgorithm, InclusionPromise,
    KindVersion, LogId, LogIndex, LogKeyId, MediaType, MessageDigest, MessageSignature,
    Rfc3161Timestamp, Sha256Hash, SignatureBytes, SignatureContent, SignedTimestamp,
    TimestampToken, TransparencyLogEntry, VerificationMaterial, VerificationMaterialContent,
};
use swarm_image::Descriptor;

use super::{Claim, ClaimedImage, SignatureLayer};
use crate::error::Rejection;
use crate::subject::Subject;

pub(crate) const MEDIA_TYPE: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
/// Artifact type of these signatures if they are stored as referrers.
pub(crate) const ARTIFACT_TYPE: &str = "application/vnd.dev.cosign.artifact.sig.v1+json";
const PAYLOAD_TYPE: &str = "cosign container image signature";
const SIGNATURE_ANNOTATION: &str = "dev.cosignproject.cosign/signature";
const CERTIFICATE_ANNOTATION: &str = "dev.sigstore.cosign/certificate";
const LOG_ANNOTATION: &str = "dev.sigstore.cosign/bundle";
const TIMESTAMP_ANNOTATION: &str = "dev.sigstore.cosign/rfc3161timestamp";

/// Early cosign releases capitalized the field names.
#[derive(Serialize, Deserialize)]
struct Payload {
    #[serde(alias = "Critical")]
    critical: Critical,
    #[serde(skip_deserializing)]
    optional: (),
}

#[derive(Serialize, Deserialize)]
struct Critical {
    #[serde(alias = "Identity")]
    identity: Identity,
    #[serde(alias = "Image")]
    image: Image,
    #[serde(rename = "type", alias = "Type")]
    kind: String,
}

#[derive(Serialize, Deserialize)]
struct Identity {
    #[serde(rename = "docker-reference")]
    reference: String,
}

#[derive(Serialize, Deserialize)]
struct Image {
    #[serde(rename = "docker-manifest-digest", alias = "Docker-manifest-digest")]
    digest: String,
}

/// The promise of a transparency log to include the signature.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LogPromise {
    signed_entry_timestamp: SignedTimestamp,
    payload: LogEntry,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LogEntry {
    body: CanonicalizedBody,
    integrated_time: i64,
    log_index: u64,
    #[serde(rename = "logID")]
    log_id: String,
}

#[derive(Deserialize)]
struct Timestamp {
    #[serde(rename = "SignedRFC3161Timestamp")]
    token: TimestampToken,
}

/// Image configuration of a signature manifest. Some registries reject one that does not list the
/// layers.
#[derive(Serialize)]
struct Config<'a> {
    architecture: &'a str,
    os: &'a str,
    rootfs: RootFs<'a>,
}

#[derive(Serialize)]
struct RootFs<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    diff_ids: Vec<&'a str>,
}

/// Returns the message that is signed for `subject`.
pub(crate) fn payload(subject: &Subject) -> serde_json::Result<Vec<u8>> {
    let critical = Critical {
        identity: Identity { reference: subject.signed_name() },
        image: Image { digest: subject.digest.clone() },
        kind: PAYLOAD_TYPE.to_owned(),
    };
    serde_json::to_vec(&Payload { critical, optional: () })
}

/// Returns the descriptor of the layer for a payload and its signature.
pub(crate) fn layer(payload: &[u8], signature: &[u8]) -> Descriptor {
    let signature = SignatureBytes::from_bytes(signature).to_base64();
    let annotations = [(SIGNATURE_ANNOTATION.to_owned(), signature)].into();
    Descriptor { annotations, ..Descriptor::of(MEDIA_TYPE, payload) }
}

/// Returns the image configuration for a manifest with these layers.
pub(crate) fn config(layers: &[Descriptor]) -> serde_json::Result<Vec<u8>> {
    let diff_ids = layers.iter().map(|layer| layer.digest.as_str()).collect();
    let rootfs = RootFs { kind: "layers", diff_ids };
    serde_json::to_vec(&Config { architecture: "", os: "", rootfs })
}

pub(super) fn parse(layer: &SignatureLayer) -> Result<Claim, Rejection> {
    let payload: Payload = serde_json::from_slice(&layer.content).map_err(Rejection::malformed)?;
    let Critical { identity, image, kind } = payload.critical;
    if kind != PAYLOAD_TYPE {
        return Err(Rejection::Malformed(format!("unknown payload type {kind}")));
    }

    let signature = annotation(layer, SIGNATURE_ANNOTATION)
        .ok_or_else(|| Rejection::malformed("signature annotation is missing"))?;
    let signature = SignatureBytes::from_base64(signature.trim()).map_err(Rejection::malformed)?;

    let certificate = annotation(layer, CERTIFICATE_ANNOTATION);
    Ok(Claim {
        message: layer.content.to_vec(),
        keyless: certificate.map(|certificate| to_bundle(layer, certificate, signature.clone())),
        signature: signature.into_bytes(),
        images: vec![ClaimedImage { digest: image.digest, repository: Some(identity.reference) }],
    })
}

fn annotation<'a>(layer: &'a SignatureLayer, name: &str) -> Option<&'a str> {
    layer.annotations.get(name).map(String::as_str).filter(|value| !value.is_empty())
}

/// Converts a keyless signature to a bundle. The certificate chain is omitted, because the trusted
/// root contains it.
fn to_bundle(
    layer: &SignatureLayer,
    certificate: &str,
    signature: SignatureBytes,
) -> Result<Bundle, Rejection> {
    let certificate = DerCertificate::from_pem(certificate).map_err(Rejection::malformed)?;
    let certificate = CertificateContent::new(certificate);
    let mut material =
        VerificationMaterial::new(VerificationMaterialContent::Certificate(certificate));

    if let Some(promise) = annotation(layer, LOG_ANNOTATION) {
        material.tlog_entries.push(log_entry(promise)?);
    }
    if let Some(timestamp) = annotation(layer, TIMESTAMP_ANNOTATION) {
        let Timestamp { token } = serde_json::from_str(timestamp).map_err(Rejection::malformed)?;
        material.timestamp_verification_data.rfc3161_timestamps.push(Rfc3161Timestamp::new(token));
    }

    // Version 0.1 requires the promise of a log, and later versions require a proof of inclusion
    // instead.
    let version =
        if material.tlog_entries.is_empty() { MediaType::Bundle0_3 } else { MediaType::Bundle0_1 };
    let digest =
        MessageDigest::new(HashAlgorithm::Sha2256, sha256(&layer.content).as_slice().into());
    let signature = MessageSignature::new(signature).with_message_digest(digest);
    Ok(Bundle::new(version, material, SignatureContent::MessageSignature(signature)))
}

fn log_entry(annotation: &str) -> Result<TransparencyLogEntry, Rejection> {
    let LogPromise { signed_entry_timestamp, payload } =
        serde_json::from_str(annotation).map_err(Rejection::malformed)?;
    let index = LogIndex::new(payload.log_index).map_err(Rejection::malformed)?;
    let log_id = Sha256Hash::from_hex(&payload.log_id).map_err(Rejection::malformed)?;
    let log_id = LogId::new(LogKeyId::from_bytes(log_id.as_slice()));

    let time =
        jiff::Timestamp::from_second(payload.integrated_time).map_err(Rejection::malformed)?;
    Ok(TransparencyLogEntry::new(index, log_id, KindVersion::HashedRekordV001, payload.body)
        .with_integrated_time(time)
        .with_inclusion_promise(InclusionPromise::new(signed_entry_timestamp)))
}
