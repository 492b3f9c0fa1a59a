//! Ids derived from the request that makes an object. A retry finds what the first attempt made, also under another leader, and
//! never makes a second object.

use aws_lc_rs::digest;
use swarm_api::id;

/// The id that belongs to a request: its name, or what is unique in it.
pub fn from_request(bytes: &[u8]) -> String {
    let hash = digest::digest(&digest::SHA256, bytes);
    let mut prefix = [0u8; 16];
    prefix.copy_from_slice(&hash.as_ref()[..16]);
    id::base36(u128::from_be_bytes(prefix), id::ID_LEN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_is_deterministic_per_request() {
        assert_eq!(from_request(b"r1"), from_request(b"r1"));
        assert_ne!(from_request(b"r1"), from_request(b"r2"));
        assert_eq!(from_request(b"r1").len(), id::ID_LEN);
    }
}
