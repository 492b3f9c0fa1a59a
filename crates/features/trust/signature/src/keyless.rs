//! Verification of signatures with short-lived certificates. Needs no network access.

use sigstore_verify::trust_root::{SIGSTORE_PRODUCTION_TRUSTED_ROOT, TrustedRoot};
use sigstore_verify::types::{Artifact, Bundle, Sha256Hash, SignatureContent};
use sigstore_verify::{VerificationPolicy, Verifier};
use swarm_api::KeylessIdentity;

use crate::error::{Rejection, Result, SignatureError};

/// The certificate authorities, logs and timestamp authorities of a Sigstore instance.
pub(crate) struct Authorities {
    verifier: Verifier,
    policy: VerificationPolicy,
}

/// Fails if `json` is not a usable Sigstore `trusted_root.json`.
pub fn validate_trusted_root(json: &[u8]) -> Result<()> {
    Authorities::new(json).map(drop)
}

impl Authorities {
    /// Loads a trusted root. If `json` is empty, it loads that of the public Sigstore instance.
    pub(crate) fn new(json: &[u8]) -> Result<Self> {
        let invalid = SignatureError::InvalidTrustedRoot;
        let json = str::from_utf8(json).map_err(|error| invalid(error.to_string()))?;
        let json = if json.is_empty() { SIGSTORE_PRODUCTION_TRUSTED_ROOT } else { json };
        let root = TrustedRoot::from_json(json).map_err(|error| invalid(error.to_string()))?;
        if root.certificate_authorities.is_empty() {
            return Err(invalid("no certificate authority".to_owned()));
        }

        let verifier = Verifier::new(&root).map_err(|error| invalid(error.to_string()))?;

        // A private instance may run without logs. The signing time must then come from a timestamp
        // authority.
        let mut policy = VerificationPolicy::any_identity();
        if root.tlogs.is_empty() {
            policy = policy.skip_tlog_unsafe();
        }
        if root.ctlogs.is_empty() {
            policy = policy.skip_sct();
        }
        Ok(Self { verifier, policy })
    }

    /// Returns the owner of the certificate if the bundle is a valid signature of `message`, which
    /// names `digest`.
    pub(crate) fn verify(
        &self,
        bundle: &Bundle,
        message: &[u8],
        digest: &str,
    ) -> Result<KeylessIdentity, Rejection> {
        let artifact = if matches!(bundle.content, SignatureContent::DsseEnvelope(_)) {
            let hash = Sha256Hash::from_hex(digest.trim_start_matches("sha256:"));
            Artifact::from_digest(hash.map_err(Rejection::malformed)?)
        } else {
            Artifact::from_blob(message)
        };

        let result = self
            .verifier
            .verify(artifact, bundle, &self.policy)
            .map_err(|error| Rejection::Keyless(error.to_string()))?;

        let Some((issuer, subject)) = result.issuer().zip(result.identity()) else {
            return Err(Rejection::Keyless("certificate has no issuer or identity".to_owned()));
        };
        Ok(KeylessIdentity { issuer: issuer.to_owned(), subject: subject.as_str().to_owned() })
    }
}
