//! Verifies ID tokens (OpenID Connect Core 1.0, section 3.1.3.7), and applies rules to their claims.

use std::collections::{BTreeMap, BTreeSet};

use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde::Deserialize;
use serde_json::Value;
use swarm_api::{ClientRole, IdentityProvider, SignInRule};

/// Seconds by which the clocks of a provider and a manager may differ.
pub(super) const LEEWAY_SECS: u64 = 60;
/// Only public-key signatures. With HMAC, the provider's public key would be the signing key.
const ALGORITHMS: [Algorithm; 7] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

/// Reason why a token is rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum TokenError {
    #[error("the ID token is invalid: {0}")]
    Invalid(#[from] jsonwebtoken::errors::Error),
    #[error("the ID token is signed with {0:?}, which is not allowed")]
    Algorithm(Algorithm),
    #[error("the ID token is not signed with a key of the provider")]
    UnknownKey,
    #[error("the ID token was issued to another application")]
    OtherParty,
    #[error("the ID token belongs to another attempt to sign in")]
    Nonce,
}

/// The claims of a verified token.
#[derive(Deserialize)]
pub(super) struct Claims {
    pub sub: String,
    /// Expiry in seconds since the Unix epoch.
    pub exp: u64,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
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

impl Claims {
    /// Returns the name for the audit log: the email address, or else the subject.
    pub fn display_name(&self) -> &str {
        self.verified_email().unwrap_or(&self.sub)
    }

    /// Returns the highest role of the matching rules. An operator gets the stacks of all of them.
    pub fn access(&self, rules: &[SignInRule]) -> Option<(ClientRole, Vec<String>)> {
        let mut roles = Vec::new();
        let mut stacks = BTreeSet::new();
        for rule in rules {
            if rule.claims.iter().all(|(name, value)| self.has(name, value)) {
                roles.extend(ClientRole::from_name(&rule.role));
                stacks.extend(rule.stacks.iter().cloned());
            }
        }

        let by_rank = [ClientRole::Admin, ClientRole::Operator, ClientRole::Viewer];
        let role = by_rank.into_iter().find(|role| roles.contains(role))?;
        if role != ClientRole::Operator {
            stacks.clear();
        }
        Some((role, stacks.into_iter().collect()))
    }

    fn has(&self, name: &str, expected: &str) -> bool {
        match name {
            "sub" => self.sub == expected,
            "email" => self.verified_email() == Some(expected),
            _ => self.others.get(name).is_some_and(|value| contains(value, expected)),
        }
    }

    /// At many providers, people can enter any address in their profile.
    fn verified_email(&self) -> Option<&str> {
        self.text("email").filter(|_| self.others.get("email_verified") == Some(&Value::Bool(true)))
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.others.get(name)?.as_str()
    }
}

fn contains(value: &Value, expected: &str) -> bool {
    match value {
        Value::String(text) => text == expected,
        Value::Array(items) => items.iter().any(|item| contains(item, expected)),
        Value::Number(number) => expected.parse::<serde_json::Number>().is_ok_and(|n| n == *number),
        Value::Bool(flag) => expected.parse::<bool>() == Ok(*flag),
        Value::Null | Value::Object(_) => false,
    }
}
