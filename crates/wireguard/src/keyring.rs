//! A node's own keys over time. A node makes a new key whenever the cluster's secret is replaced, and keeps the one before
//! until the other nodes know the new one. Which key two nodes share follows from the epochs of their keys, so they need not
//! negotiate it. Pure.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::key::{LENGTH, PrivateKey, PublicKey, SharedKey};

/// How long the previous key is kept at least: the other nodes learn of the new one through the managers.
pub const OVERLAP: Duration = Duration::from_secs(60);
/// Most keys of a node, as many as the managers keep secrets.
const MAX_KEYS: usize = 3;

/// One of a node's own keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OwnKey {
    /// The private half.
    pub private: PrivateKey,
    /// Epoch of the secret that was the newest when the key was made.
    pub epoch: u64,
    /// When it was made, in seconds since 1970.
    pub created_at: u64,
}

/// The public half of a node's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeKey {
    /// The key itself.
    pub public: PublicKey,
    /// Epoch of the secret that was the newest when the key was made.
    pub epoch: u64,
}

/// The cluster's secret of one epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secret {
    /// Rises by one each time the secret is replaced.
    pub epoch: u64,
    /// The secret itself.
    pub secret: zeroize::Zeroizing<[u8; LENGTH]>,
}

/// The epochs that the cluster has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epochs {
    /// Of the newest secret.
    pub newest: u64,
    /// Of the newest key of the node that is furthest behind.
    pub slowest_node: u64,
}

/// A node's own keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Keyring {
    /// The newest key comes first.
    pub keys: Vec<OwnKey>,
}

impl OwnKey {
    /// The public half.
    pub fn node_key(&self) -> NodeKey {
        NodeKey { public: self.private.public(), epoch: self.epoch }
    }
}

impl Keyring {
    /// Makes a new key if there is a new secret. Drops the previous key after [`OVERLAP`], when all other nodes have a new key as
    /// well: a node that reaches no manager keeps its connections. Returns whether anything has changed.
    pub fn rotate(
        &mut self,
        epochs: Epochs,
        now: u64,
        random: impl FnOnce() -> [u8; LENGTH],
    ) -> bool {
        let before = self.keys.len();
        let newest = self.keys.first();
        if newest.is_none_or(|key| key.epoch < epochs.newest) {
            let private = PrivateKey::new(random());
            self.keys.insert(0, OwnKey { private, epoch: epochs.newest, created_at: now });
            self.keys.truncate(MAX_KEYS);
            return true;
        }
        if self.is_distributed(now) && newest.is_some_and(|key| epochs.slowest_node >= key.epoch) {
            self.keys.truncate(1);
        }
        self.keys.len() != before
    }

    /// Whether all nodes that reach a manager know the newest key by now.
    pub fn is_distributed(&self, now: u64) -> bool {
        self.keys.first().is_some_and(|key| now >= key.created_at + OVERLAP.as_secs())
    }
}

/// The key that the holders of two keys share. It is derived from the secret of the older key's epoch, which both nodes know.
/// None if that secret was forgotten.
pub fn shared_key(secrets: &[Secret], local: NodeKey, peer: NodeKey) -> Option<SharedKey> {
    let epoch = local.epoch.min(peer.epoch);
    let secret = secrets.iter().find(|s| s.epoch == epoch)?;
    Some(SharedKey::derive(&secret.secret, &local.public, &peer.public))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(epoch: u64) -> Secret {
        Secret { epoch, secret: [epoch as u8; LENGTH].into() }
    }

    #[test]
    fn rotates_on_new_epoch_and_drops_old_key() {
        let mut keyring = Keyring::default();
        let progress = |newest, slowest_node| Epochs { newest, slowest_node };
        assert!(keyring.rotate(progress(1, 1), 100, || [1; LENGTH]));
        assert!(
            !keyring.rotate(progress(1, 1), 10_000, || [2; LENGTH])
                && keyring.is_distributed(10_000)
        );
        assert!(keyring.rotate(progress(2, 1), 10_000, || [3; LENGTH]));
        let epochs = |keyring: &Keyring| keyring.keys.iter().map(|k| k.epoch).collect::<Vec<_>>();
        assert_eq!(epochs(&keyring), [2, 1]);
        assert!(!keyring.rotate(progress(2, 2), 10_059, || [4; LENGTH]));
        assert!(
            !keyring.rotate(progress(2, 1), 10_060, || [4; LENGTH]),
            "a node has only the old key"
        );
        assert!(keyring.rotate(progress(2, 2), 10_060, || [4; LENGTH]));
        assert_eq!(epochs(&keyring), [2]);
    }

    #[test]
    fn shared_key_matches_across_epochs() {
        let [a, b] = [1, 2].map(|n| PrivateKey::new([n; LENGTH]).public());
        let key = |public, epoch| NodeKey { public, epoch };
        let (early, late) = (vec![secret(1)], vec![secret(2), secret(1)]);
        let from_b = shared_key(&early, key(b, 1), key(a, 2));
        assert!(from_b.is_some() && from_b == shared_key(&late, key(a, 2), key(b, 1)));
        assert!(shared_key(&late, key(a, 2), key(b, 2)) != from_b);
        assert!(shared_key(&[secret(3), secret(2)], key(a, 1), key(b, 3)).is_none());
    }
}
