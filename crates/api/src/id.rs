//! Identifiers: 25 characters of base 36 for 128 random bits, zero-padded, as Swarm's users know them.
//!
//! Randomness is passed in, so a seeded run names its objects the same way each time.

use std::hash::Hasher;

use fnv::FnvHasher;
use rand::Rng;

/// Characters of an id.
pub const ID_LEN: usize = 25;
/// Characters of an id that tables show.
pub const SHORT_LEN: usize = 12;

const ALPHABET: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// A new id from 128 bits of `rng`.
pub fn new_id(rng: &mut impl Rng) -> String {
    let mut bytes = [0u8; 16];
    rng.fill_bytes(&mut bytes);
    base36(u128::from_be_bytes(bytes), ID_LEN)
}

/// A new id from the process's random source, for callers outside of pure code.
pub fn random_id() -> String {
    new_id(&mut rand::rng())
}

/// Length of the common beginning of ids from [`alike`], short enough that the first letters still differ.
const COMMON_PREFIX_LEN: usize = 2;

/// A source of random ids with a common beginning. Objects that are made together are then neighbours in maps ordered by
/// id, so a change touches a few pages of a large tree instead of one page for each object.
pub fn common_prefix_ids() -> impl FnMut() -> String {
    let first = random_id();
    move || {
        let mut id = random_id();
        id.replace_range(..COMMON_PREFIX_LEN, &first[..COMMON_PREFIX_LEN]);
        id
    }
}

/// `value` in base 36, zero-padded to `width`.
pub fn base36(mut value: u128, width: usize) -> String {
    let mut digits = Vec::with_capacity(width);
    while value > 0 || digits.len() < width {
        // The remainder is below 36, so it fits.
        digits.push(ALPHABET[(value % 36) as usize]);
        value /= 36;
    }
    digits.iter().rev().map(|&b| char::from(b)).collect()
}

/// A hash of an id that is the same in every process and release, unlike those of the standard library.
pub fn stable_hash(id: &str) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(id.as_bytes());
    hasher.finish()
}

/// Returns the 16 hexadecimal digits that the ID of a task's container starts with.
///
/// Managers reject any other container ID for the task, so a node cannot claim the full or short ID of another task's container.
pub fn container_prefix(task_id: &str) -> String {
    format!("{:016x}", stable_hash(task_id))
}

/// The part of an id that tables show.
pub fn short(id: &str) -> &str {
    id.get(..SHORT_LEN).unwrap_or(id)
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
