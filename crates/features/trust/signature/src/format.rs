//! The two formats of signatures, and their common representation. Performs no I/O.

pub(crate) mod bundle;
pub(crate) mod simple_signing;

use std::collections::BTreeMap;

use bytes::Bytes;
use sigstore_verify::types::Bundle;

use crate::error::Rejection;

/// Layer of an artifact that contains one signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignatureLayer {
    pub media_type: String,
    pub annotations: BTreeMap<String, String>,
    pub content: Bytes,
}

/// A signature that was parsed but not verified.
pub(crate) struct Claim {
    /// The signed bytes.
    pub message: Vec<u8>,
    pub signature: Vec<u8>,
    /// The images that the message names.
    pub images: Vec<ClaimedImage>,
    /// The certificate and the proof of the signing time, if the signature has a certificate.
    pub keyless: Option<Result<Bundle, Rejection>>,
}

/// An image as named in a signed message.
pub(crate) struct ClaimedImage {
    pub digest: String,
    /// `None` for cosign 3, which signs only the digest.
    pub repository: Option<String>,
}

/// Returns whether layers of this media type can contain a signature.
pub(crate) fn is_signature_type(media_type: &str) -> bool {
    media_type == simple_signing::MEDIA_TYPE || media_type.starts_with(bundle::MEDIA_TYPE_PREFIX)
}

impl SignatureLayer {
    pub(crate) fn parse(&self) -> Result<Claim, Rejection> {
        if self.media_type == simple_signing::MEDIA_TYPE {
            simple_signing::parse(self)
        } else {
            bundle::parse(&self.content)
        }
    }
}
