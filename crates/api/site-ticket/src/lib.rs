//! Signs and verifies the tickets with which browsers open the routes that require sign-in.
//!
//! Only managers can sign, because the key is derived from the private key of the root CA. It needs
//! no storage, and `swarmctl cluster ca --rotate` replaces it. This crate checks only signatures:
//! the caller decides whether a ticket is current, and whether it is meant for the caller.
#![forbid(unsafe_code)]

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;
use swarm_api::{Cluster, SiteTicket};

/// Separates the key from other keys that may be derived from the same secret.
const KEY_PURPOSE: &[u8] = b"swarm site tickets v1";
const SIGNATURE_LEN: usize = 64;

/// The managers' key for tickets.
pub struct Signer(Ed25519KeyPair);

impl Signer {
    /// Returns the key of a cluster, or `None` if `cluster` lacks the key of its root CA.
    pub fn of(cluster: &Cluster) -> Option<Self> {
        let root_ca = cluster.root_ca.as_ref().filter(|root_ca| !root_ca.key_pem.is_empty())?;
        // A recovered state lacks the later revocations, so a recovery must end all tickets.
        Self::derive(&format!("{}{}", root_ca.key_pem, cluster.recovery_id))
    }

    /// Returns the key that belongs to `secret`, or `None` if `secret` is empty.
    pub fn derive(secret: &str) -> Option<Self> {
        if secret.is_empty() {
            return None;
        }
        let seed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), KEY_PURPOSE);
        Ed25519KeyPair::from_seed_unchecked(seed.as_ref()).ok().map(Self)
    }

    /// Returns the key for [`verify`].
    pub fn public_key(&self) -> &[u8] {
        self.0.public_key().as_ref()
    }

    /// Returns the ticket with its signature, in characters that URLs and cookies allow.
    pub fn sign(&self, ticket: &SiteTicket) -> String {
        let message = ticket.encode_to_vec();
        let signature = self.0.sign(&message);
        URL_SAFE_NO_PAD.encode([signature.as_ref(), message.as_slice()].concat())
    }
}

/// Returns the ticket in `signed`, or `None` unless the owner of `public_key` has signed it.
pub fn verify(public_key: &[u8], signed: &[u8]) -> Option<SiteTicket> {
    let bytes = URL_SAFE_NO_PAD.decode(signed).ok()?;
    let (signature, message) = bytes.split_at_checked(SIGNATURE_LEN)?;
    UnparsedPublicKey::new(&ED25519, public_key).verify(message, signature).ok()?;
    SiteTicket::decode(message).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_unchanged_tickets_of_its_key() {
        let signer = Signer::derive("a").unwrap();
        let ticket = SiteTicket { name: "ann".into(), ..SiteTicket::default() };
        let signed = signer.sign(&ticket).into_bytes();
        assert_eq!(verify(Signer::derive("a").unwrap().public_key(), &signed), Some(ticket));

        assert_eq!(verify(Signer::derive("b").unwrap().public_key(), &signed), None);
        assert_eq!(verify(&[], &signed), None);
        for index in 0..signed.len() {
            let mut changed = signed.clone();
            changed[index] = if changed[index] == b'A' { b'Q' } else { b'A' };
            assert_eq!(verify(signer.public_key(), &changed), None, "{index}");
            assert_eq!(verify(signer.public_key(), &signed[..index]), None, "{index}");
        }
    }

    #[test]
    fn recovery_replaces_the_key() {
        let key = |recovery_id: u64| {
            let root_ca = Some(swarm_api::RootCa { key_pem: "a".into(), ..Default::default() });
            let cluster = Cluster { root_ca, recovery_id, ..Cluster::default() };
            Signer::of(&cluster).unwrap().public_key().to_vec()
        };
        assert_ne!(key(0), key(7));
    }

    #[test]
    fn cluster_without_its_key_signs_nothing() {
        let cluster = Cluster { root_ca: Some(Default::default()), ..Cluster::default() };
        assert!(Signer::of(&cluster).is_none());
    }
}
