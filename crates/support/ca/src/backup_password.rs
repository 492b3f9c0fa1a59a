//! Passwords of backup repositories. Each is derived from the target's password, so a node that
//! backs up one volume cannot read the backups of another.

use aws_lc_rs::hmac;

use crate::{RecoveryKey, UnlockKey, WrapKey};

/// Returns HMAC-SHA-256 of `repository`, the path within the target, in hexadecimal. The guide
/// documents this derivation for use without a cluster, so it must not change.
pub fn repository_password(target_password: &str, repository: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, target_password.as_bytes());
    hex::encode(hmac::sign(&key, repository.as_bytes()))
}

/// Returns the key of the cluster snapshots in a repository. It takes the place of the cluster's
/// recovery key, which would be lost together with the cluster.
pub fn uploaded_snapshot_key(repository_password: &str) -> RecoveryKey {
    RecoveryKey::new(derive_key(repository_password, "cluster snapshot"))
}

/// Returns the key of the stack archives in a repository. They pass through a manager's disk, which
/// must never have secrets in plain text.
pub fn stack_archive_key(repository_password: &str) -> WrapKey {
    WrapKey::from(&UnlockKey::new(derive_key(repository_password, "stack archive")))
}

fn derive_key(repository_password: &str, purpose: &str) -> [u8; 32] {
    let key = hmac::Key::new(hmac::HMAC_SHA256, repository_password.as_bytes());

    let mut bytes = [0; 32];
    bytes.copy_from_slice(hmac::sign(&key, purpose.as_bytes()).as_ref());
    bytes
}

#[cfg(test)]
mod tests {
    /// Test case 2 of RFC 4231.
    #[test]
    fn matches_hmac_sha256() {
        assert_eq!(
            super::repository_password("Jefe", "what do ya want for nothing?"),
            "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"
        );
    }
}
