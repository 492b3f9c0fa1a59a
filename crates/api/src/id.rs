//! Object IDs in the SwarmKit format: 128 random bits encoded as 25 zero-padded base 36 digits.
//!
//! The caller supplies the random number generator, so seeded runs produce the same IDs.
//!
//! In SwarmKit: <https://github.com/moby/swarmkit/blob/v2.1.2/identity/randomid.go>.

mod references;
mod typed;

use std::hash::Hasher;

use fnv::FnvHasher;
use rand::Rng;

pub use typed::{ArcId, Id, IdBuf};

/// Length of an ID, in characters.
pub const ID_LEN: usize = 25;
/// Length of a truncated ID in table output.
pub const SHORT_ID_LEN: usize = 12;

const ALPHABET: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// Generates an ID from 128 bits of `rng`.
pub fn new_id(rng: &mut impl Rng) -> String {
    let mut bytes = [0u8; 16];
    rng.fill_bytes(&mut bytes);
    base36(u128::from_be_bytes(bytes), ID_LEN)
}

/// Generates an ID with the thread-local generator. Deterministic code must use [`new_id`] instead.
pub fn random_id() -> String {
    new_id(&mut rand::rng())
}

/// Length of the prefix shared by IDs from [`common_prefix_ids`]. Short enough that truncated IDs
/// remain distinct.
const COMMON_PREFIX_LEN: usize = 2;

/// Returns a generator of random IDs with a common prefix. Objects created together are then
/// adjacent in maps ordered by ID, so a batch modifies a few pages of a large tree instead of one
/// page per object.
pub fn common_prefix_ids() -> impl FnMut() -> String {
    let first = random_id();
    move || {
        let mut id = random_id();
        id.replace_range(..COMMON_PREFIX_LEN, &first[..COMMON_PREFIX_LEN]);
        id
    }
}

/// Formats `value` in base 36, zero-padded to `width`.
pub fn base36(mut value: u128, width: usize) -> String {
    let mut digits = Vec::with_capacity(width);
    while value > 0 || digits.len() < width {
        // The remainder is less than 36, so the cast is lossless.
        digits.push(ALPHABET[(value % 36) as usize]);
        value /= 36;
    }
    digits.iter().rev().map(|&b| char::from(b)).collect()
}

/// Hashes an ID. Unlike the standard library's hashers, the result is stable across processes and
/// releases.
pub fn stable_hash(id: &str) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(id.as_bytes());
    hasher.finish()
}

/// Returns the 16 hexadecimal digits that the ID of a task's container starts with.
///
/// Managers reject any other container ID for the task, so a node cannot claim the full or short ID
/// of another task's container.
pub fn container_prefix(task_id: &str) -> String {
    format!("{:016x}", stable_hash(task_id))
}

/// Truncates an ID for display.
pub fn short(id: &str) -> &str {
    id.get(..SHORT_ID_LEN).unwrap_or(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_has_25_base36_digits() {
        let id = random_id();
        assert_eq!(id.len(), ID_LEN);
        assert!(id.bytes().all(|b| ALPHABET.contains(&b)));
    }

    #[test]
    fn common_prefix_ids_have_distinct_short_forms() {
        let mut next = common_prefix_ids();
        let ids: Vec<String> = std::iter::repeat_with(&mut next).take(1000).collect();
        assert!(ids.iter().all(|id| id.len() == ID_LEN && id[..2] == ids[0][..2]));
        let short_ids: std::collections::BTreeSet<&str> = ids.iter().map(|id| short(id)).collect();
        assert_eq!(short_ids.len(), ids.len());
    }

    #[test]
    fn stable_hash_matches_known_value() {
        assert_eq!(stable_hash("abc"), 0xe71f_a219_0541_574b);
    }

    #[test]
    fn maximum_value_fits_id_length() {
        assert_eq!(base36(u128::MAX, ID_LEN).len(), ID_LEN);
        assert_eq!(base36(35, 3), "00z");
    }
}
