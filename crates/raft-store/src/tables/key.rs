//! Table keys: IDs of any kind, in a fixed size. A comparison takes at most four `u64` operations,
//! and cloning a tree node is a plain memory copy.

use swarm_api::id::Id;

use crate::error::StoreError;

/// Maximum ID length in bytes. Generated IDs have 25 characters.
pub(crate) const MAX_ID_BYTES: usize = 31;

/// Zero-padded ID followed by its length, as big-endian words. Sorts in the same order as the
/// string. The words are separate fields because an array is several times slower to compare in
/// unoptimized builds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key(u64, u64, u64, u64);

impl From<&str> for Key {
    fn from(text: &str) -> Self {
        if text.len() > MAX_ID_BYTES {
            return Self::INVALID;
        }

        let mut bytes = [0; MAX_ID_BYTES + 1];
        bytes[..text.len()].copy_from_slice(text.as_bytes());
        bytes[MAX_ID_BYTES] = text.len() as u8;

        let (words, _) = bytes.as_chunks();
        Self(
            u64::from_be_bytes(words[0]),
            u64::from_be_bytes(words[1]),
            u64::from_be_bytes(words[2]),
            u64::from_be_bytes(words[3]),
        )
    }
}

impl<T> From<&Id<T>> for Key {
    fn from(id: &Id<T>) -> Self {
        Self::from(id.as_str())
    }
}

impl Key {
    /// The key of the empty ID, which sorts before all others.
    pub(crate) const MIN: Self = Self(0, 0, 0, 0);
    /// Sentinel for strings that are too long. [`validate`] ensures that no object has this ID.
    const INVALID: Self = Self(u64::MAX, u64::MAX, u64::MAX, u64::MAX);

    pub(crate) fn starts_with(self, prefix: Self) -> bool {
        let id = self.to_words();
        let prefix = prefix.to_words();
        // The last byte holds the length. For `INVALID`, it exceeds the maximum.
        let length = usize::from(prefix.as_flattened()[MAX_ID_BYTES]);
        length <= MAX_ID_BYTES && id.as_flattened()[..length] == prefix.as_flattened()[..length]
    }

    fn to_words(self) -> [[u8; 8]; 4] {
        [self.0, self.1, self.2, self.3].map(u64::to_be_bytes)
    }
}

/// Rejects empty and overlong IDs.
pub(crate) fn validate(kind: &'static str, id: &str) -> Result<(), StoreError> {
    let reason = match id.len() {
        0 => "ID is empty".to_owned(),
        1..=MAX_ID_BYTES => return Ok(()),
        length => format!("ID has {length} characters; the maximum is {MAX_ID_BYTES}"),
    };
    Err(StoreError::Invalid { kind, reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_sort_like_strings() {
        let max_id = "z".repeat(MAX_ID_BYTES);
        let mut strings = ["", "b", "a", "ab", &max_id, "aaaaaaaab", "aaaaaaaa", "0"];
        let mut ids = strings.map(Key::from);
        strings.sort_unstable();
        ids.sort_unstable();
        assert!(ids == strings.map(Key::from));
        assert!(ids[0] == Key::MIN);
    }

    #[test]
    fn rejects_empty_and_overlong_ids() {
        let long = "a".repeat(MAX_ID_BYTES + 1);
        assert!(Key::from(&*long) == Key::INVALID);
        let error = validate("task", &long).unwrap_err().to_string();
        assert!(error.contains("32 characters; the maximum is 31"), "{error}");
        assert!(validate("task", "").is_err());
        assert!(validate("task", &long[1..]).is_ok());
    }
}
