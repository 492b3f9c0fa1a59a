//! Node key rotation. A node generates a new key whenever the cluster secret is rotated, and
//! retains the previous key until the other nodes have received the new one. The preshared key of
//! two nodes is determined by their key epochs, so no negotiation is needed.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::key::{KEY_LEN, PrivateKey, PublicKey, SharedKey};

/// Minimum time to retain the previous key while the managers distribute the new one.
pub const ROTATION_OVERLAP: Duration = Duration::from_secs(60);
/// Maximum number of keys per node. Matches the number of secrets that the managers retain.
const MAX_KEYS: usize = 3;

/// A key that belongs to this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyringEntry {
    /// The private key.
    pub private: PrivateKey,
    /// Epoch of the newest secret when the key was generated.
    pub epoch: u64,
    /// Creation time, in seconds since the Unix epoch.
    pub created_at: u64,
}

/// A node's public key and its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeKey {
    /// The public key.
    pub public: PublicKey,
    /// Epoch of the newest secret when the key was generated.
    pub epoch: u64,
}

/// The cluster secret for one epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secret {
    /// Incremented each time the secret is rotated.
    pub epoch: u64,
    /// The secret bytes.
    pub secret: zeroize::Zeroizing<[u8; KEY_LEN]>,
}

/// Key rotation progress of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epochs {
    /// Epoch of the newest secret.
    pub newest: u64,
    /// Lowest key epoch in the cluster, considering only each node's newest key.
    pub slowest_node: u64,
}

/// This node's keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Keyring {
    /// Keys, newest first.
    pub keys: Vec<KeyringEntry>,
}

impl KeyringEntry {
    /// Returns the public key and its epoch.
    pub fn node_key(&self) -> NodeKey {
        NodeKey { public: self.private.public(), epoch: self.epoch }
    }
}

impl Keyring {
    /// Generates a new key if there is a new secret. Drops the previous keys once
    /// [`ROTATION_OVERLAP`] has elapsed and all other nodes have rotated too. Waiting for the other
    /// nodes keeps a node connected even if it cannot reach a manager. `now` is in seconds since
    /// the Unix epoch. Returns whether the keyring changed.
    pub fn rotate(
        &mut self,
        epochs: Epochs,
        now: u64,
        random: impl FnOnce() -> [u8; KEY_LEN],
    ) -> bool {
        let newest = self.keys.first();
        if newest.is_none_or(|key| key.epoch < epochs.newest) {
            let private = PrivateKey::new(random());
            self.keys.insert(0, KeyringEntry { private, epoch: epochs.newest, created_at: now });
            self.keys.truncate(MAX_KEYS);
            return true;
        }

        let have_peers_rotated = newest.is_some_and(|key| epochs.slowest_node >= key.epoch);
        if self.keys.len() > 1 && self.is_distributed(now) && have_peers_rotated {
            self.keys.truncate(1);
            return true;
        }
        false
    }

    /// Returns whether enough time has passed for all connected nodes to receive the newest key.
    pub fn is_distributed(&self, now: u64) -> bool {
        self.keys.first().is_some_and(|key| now >= key.created_at + ROTATION_OVERLAP.as_secs())
    }
}

/// Returns the preshared key for two node keys. It is derived from the secret of the older key's
/// epoch, which both nodes have. Returns `None` if that secret has been discarded.
pub fn shared_key(secrets: &[Secret], local: NodeKey, peer: NodeKey) -> Option<SharedKey> {
    let epoch = local.epoch.min(peer.epoch);
    let secret = secrets.iter().find(|secret| secret.epoch == epoch)?;
    Some(SharedKey::derive(&secret.secret, &local.public, &peer.public))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(epoch: u64) -> Secret {
        Secret { epoch, secret: [epoch as u8; KEY_LEN].into() }
    }

    #[test]
    fn rotates_on_new_epoch_and_drops_old_key() {
        let mut keyring = Keyring::default();
        let progress = |newest, slowest_node| Epochs { newest, slowest_node };
        assert!(keyring.rotate(progress(1, 1), 100, || [1; KEY_LEN]));
        assert!(
            !keyring.rotate(progress(1, 1), 10_000, || [2; KEY_LEN])
                && keyring.is_distributed(10_000)
        );
        assert!(keyring.rotate(progress(2, 1), 10_000, || [3; KEY_LEN]));
        let epochs = |keyring: &Keyring| keyring.keys.iter().map(|k| k.epoch).collect::<Vec<_>>();
        assert_eq!(epochs(&keyring), [2, 1]);
        assert!(!keyring.rotate(progress(2, 2), 10_059, || [4; KEY_LEN]));
        assert!(
            !keyring.rotate(progress(2, 1), 10_060, || [4; KEY_LEN]),
            "old key should be retained while a peer has not rotated"
        );
        assert!(keyring.rotate(progress(2, 2), 10_060, || [4; KEY_LEN]));
        assert_eq!(epochs(&keyring), [2]);
    }

    #[test]
    fn shared_key_matches_across_epochs() {
        let [a, b] = [1, 2].map(|n| PrivateKey::new([n; KEY_LEN]).public());
        let key = |public, epoch| NodeKey { public, epoch };
        let (early, late) = (vec![secret(1)], vec![secret(2), secret(1)]);
        let from_b = shared_key(&early, key(b, 1), key(a, 2));
        assert!(from_b.is_some() && from_b == shared_key(&late, key(a, 2), key(b, 1)));
        assert!(shared_key(&late, key(a, 2), key(b, 2)) != from_b);
        assert!(shared_key(&[secret(3), secret(2)], key(a, 1), key(b, 3)).is_none());
    }
}
