//! Verifies ID tokens (OpenID Connect Core 1.0, section 3.1.3.7).

use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use swarm_api::IdentityProvider;

use super::claims::Claims;

/// Seconds by which the clocks of a provider and a manager may differ.
pub(super) const LEEWAY_SECS: u64 = 60;
/// Only public-key signatures. With HMAC, the provider's public key would be the signing key.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

/// Reason why a token is rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum TokenError {
    #[error("the ID token is invalid: {0}")]
    Invalid(#[from] jsonwebtoken::errors::Error),
    #[error(
        "the ID token is signed with {0:?}, which is not allowed: choose a key at the provider"
    )]
    Algorithm(Algorithm),
    #[error("the ID token is not signed with a key of the provider")]
    UnknownKey,
    #[error("the ID token was issued to another application")]
    OtherParty,
    #[error("the ID token belongs to another attempt to sign in")]
    Nonce,
}

impl TokenError {
    /// Returns whether newer keys could verify the token. A token need not name its key.
    pub fn may_need_new_key(&self) -> bool {
        match self {
            Self::UnknownKey => true,
            Self::Invalid(error) => matches!(error.kind(), ErrorKind::InvalidSignature),
            Self::Algorithm(_) | Self::OtherParty | Self::Nonce => false,
        }
    }
}

/// Returns the issuer that a token claims to have, to select the provider that verifies it.
pub(super) fn unverified_issuer(token: &str) -> Option<String> {
    let claims: Claims = insecure_decode_claims(token).ok()?;
    claims.text("iss").map(str::to_owned)
}

/// Verifies the signature, issuer, audience and lifetime of a token. The tokens of CI jobs have no
/// `nonce`.
pub(super) fn verify(
    token: &str,
    provider: &IdentityProvider,
    keys: &JwkSet,
    nonce: Option<&str>,
) -> Result<Claims, TokenError> {
    let header = jsonwebtoken::decode_header(token)?;
    if !ALGORITHMS.contains(&header.alg) {
        return Err(TokenError::Algorithm(header.alg));
    }
    let key = match (&header.kid, keys.keys.as_slice()) {
        (Some(id), _) => keys.find(id),
        (None, [only]) => Some(only),
        (None, _) => None,
    };
    let key = DecodingKey::from_jwk(key.ok_or(TokenError::UnknownKey)?)?;

    let mut validation = Validation::new(header.alg);
    validation.set_required_spec_claims(&["iss", "aud", "sub", "exp"]);
    validation.set_issuer(&[&provider.issuer]);
    validation.set_audience(&[&provider.audience]);
    validation.validate_nbf = true;
    validation.leeway = LEEWAY_SECS;
    let claims = jsonwebtoken::decode::<Claims>(token, &key, &validation)?.claims;

    if nonce.is_some() {
        if claims.text("azp").is_some_and(|party| party != provider.audience) {
            return Err(TokenError::OtherParty);
        }
        if claims.text("nonce") != nonce {
            return Err(TokenError::Nonce);
        }
    }
    Ok(claims)
}
