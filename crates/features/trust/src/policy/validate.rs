//! Validation of a new rule.

use prost::Message;
use swarm_access::error::ApiError;
use swarm_api::image::signing::MAX_TRUSTED_ROOT_SIZE;
use swarm_api::image::trust::normalize_prefix;
use swarm_api::{KeylessIdentity, TrustMode, TrustRule, VulnerabilitySeverity};

use crate::KeyCodec;

/// Maximum encoded size of a rule in bytes.
const MAX_RULE_SIZE: usize = 2 << 10;

/// Validates `rule` and returns its stored form.
pub fn normalize(mut rule: TrustRule) -> Result<TrustRule, ApiError> {
    if rule.encoded_len() > MAX_RULE_SIZE {
        return Err(invalid(&format!("the rule exceeds {MAX_RULE_SIZE} bytes")));
    }

    rule.prefix = normalize_prefix(&rule.prefix).map_err(|e| ApiError::Invalid(e.to_string()))?;
    if TrustMode::try_from(rule.mode).is_err() {
        return Err(invalid("invalid mode: expected enforce or warn"));
    }
    if rule.max_severity.is_some_and(|value| VulnerabilitySeverity::try_from(value).is_err()) {
        return Err(invalid("invalid maximum severity"));
    }

    if rule.deny && (rule.requires_signature() || rule.max_severity.is_some()) {
        return Err(invalid(
            "a rule that denies all images cannot have signers or a maximum severity",
        ));
    }
    if rule.allow_local && (rule.deny || rule.requires_signature()) {
        return Err(invalid("--allow-local conflicts with --deny, --key and --identity"));
    }
    if rule.allow_incomplete && rule.max_severity.is_none() {
        return Err(invalid("--allow-incomplete applies to scans: add --max-severity"));
    }
    if rule.require_repository && !rule.requires_signature() {
        return Err(invalid("--require-repository applies to signatures: add --key or --identity"));
    }
    for keyless in &rule.identities {
        identity(keyless)?;
    }

    rule.keys.sort();
    rule.keys.dedup();
    Ok(rule)
}

fn invalid(message: &str) -> ApiError {
    ApiError::Invalid(message.to_owned())
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && !text.contains(|c: char| c.is_whitespace() || c.is_control())
}

fn identity(KeylessIdentity { issuer, subject }: &KeylessIdentity) -> Result<(), ApiError> {
    let host = issuer.strip_prefix("https://").or_else(|| issuer.strip_prefix("http://"));
    if !host.is_some_and(is_word) || issuer.contains('*') {
        return Err(ApiError::Invalid(format!(
            "invalid issuer {issuer:?}: expected the exact URL of an OpenID Connect issuer, such \
             as https://token.actions.githubusercontent.com"
        )));
    }
    if !is_word(subject) {
        let message = format!("invalid identity {subject:?}: expected an email address or a URI");
        return Err(ApiError::Invalid(message));
    }
    Ok(())
}

/// Validates a Sigstore trusted root. An empty one selects the public instance.
pub fn trusted_root(codec: &dyn KeyCodec, root: &[u8]) -> Result<(), ApiError> {
    if root.len() > MAX_TRUSTED_ROOT_SIZE {
        let message = format!("the trusted root exceeds {MAX_TRUSTED_ROOT_SIZE} bytes");
        return Err(ApiError::Invalid(message));
    }
    codec.validate_trusted_root(root).map_err(|error| ApiError::Invalid(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_rules() {
        let valid = || TrustRule { prefix: "GHCR.io/team/".into(), ..TrustRule::default() };
        let keyless = |issuer: &str, subject: &str| TrustRule {
            identities: vec![KeylessIdentity { issuer: issuer.into(), subject: subject.into() }],
            ..valid()
        };
        assert_eq!(normalize(valid()).unwrap().prefix, "ghcr.io/team");
        assert!(normalize(keyless("https://issuer.example", "*@example.com")).is_ok());
        for rule in [
            TrustRule::default(),
            TrustRule { prefix: "ghcr.io/team/web:1".into(), ..valid() },
            TrustRule { require_repository: true, ..valid() },
            TrustRule { allow_local: true, keys: vec!["release".into()], ..valid() },
            TrustRule { mode: 7, ..valid() },
            TrustRule { max_severity: Some(9), ..valid() },
            TrustRule { deny: true, keys: vec!["release".into()], ..valid() },
            TrustRule { keys: vec!["k".repeat(MAX_RULE_SIZE)], ..valid() },
            keyless("issuer.example", "a@example.com"),
            keyless("https://*.example", "a@example.com"),
            keyless("https://issuer.example", ""),
        ] {
            assert!(matches!(normalize(rule.clone()), Err(ApiError::Invalid(_))), "{rule:?}");
        }
    }
}
