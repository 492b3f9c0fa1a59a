//! Signing keys: limits, lookup and the selection of the keys that sign an image.

use crate::generated::TrustKey;

/// Maximum size of a key file and of its password, in bytes.
pub const MAX_KEY_FILE_SIZE: usize = 16 << 10;
/// Maximum number of keys of a cluster or of one verification. Every node receives the public keys.
pub const MAX_KEYS: usize = 64;
/// Maximum size of a Sigstore trusted root, in bytes. Every node receives that of the policy.
pub const MAX_TRUSTED_ROOT_SIZE: usize = 128 << 10;

/// Error returned if a key cannot be selected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("key {0:.64} not found: see 'swarmctl trust key ls'")]
    NotFound(String),
    #[error("key {0} cannot sign, because the cluster has only its public key")]
    PublicOnly(String),
    #[error(
        "the cluster has no key that signs automatically: select a key with --key, or create one \
         with 'swarmctl trust key create NAME'"
    )]
    NoDefault,
}

/// Returns the key with this name.
pub fn find_key<'a>(keys: &'a [TrustKey], name: &str) -> Result<&'a TrustKey, KeyError> {
    keys.iter().find(|key| key.name == name).ok_or_else(|| KeyError::NotFound(name.to_owned()))
}

/// Returns the signing key with this name, or the keys that sign automatically if `name` is empty.
pub fn signing_keys<'a>(keys: &'a [TrustKey], name: &str) -> Result<Vec<&'a TrustKey>, KeyError> {
    if name.is_empty() {
        let selected: Vec<_> = keys.iter().filter(|key| key.auto_sign).collect();
        return if selected.is_empty() { Err(KeyError::NoDefault) } else { Ok(selected) };
    }
    match find_key(keys, name)? {
        key if key.has_private_key => Ok(vec![key]),
        _ => Err(KeyError::PublicOnly(name.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_named_or_automatic_keys() {
        let key = |name: &str, has_private_key, auto_sign| TrustKey {
            name: name.into(),
            has_private_key,
            auto_sign,
            ..TrustKey::default()
        };
        let keys =
            [key("ci", true, true), key("release", true, false), key("vendor", false, false)];
        assert_eq!(signing_keys(&keys, ""), Ok(vec![&keys[0]]));
        assert_eq!(signing_keys(&keys, "release"), Ok(vec![&keys[1]]));
        assert_eq!(signing_keys(&keys, "vendor"), Err(KeyError::PublicOnly("vendor".into())));
        assert_eq!(signing_keys(&keys, "other"), Err(KeyError::NotFound("other".into())));
        assert_eq!(signing_keys(&keys[1..], ""), Err(KeyError::NoDefault));
    }
}
