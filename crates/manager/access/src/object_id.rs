//! Object IDs derived from the create request. A retried request maps to the same ID, even under a
//! new leader, so it never creates a duplicate.

use aws_lc_rs::digest;
use swarm_api::id;

/// Derives an object ID from the request ID or other bytes that are unique to the request.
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
