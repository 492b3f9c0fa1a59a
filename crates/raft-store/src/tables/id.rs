//! Fixed-size IDs used as table keys. A comparison takes at most four `u64` operations, and cloning a tree node is a
//! plain memory copy.

use crate::error::StoreError;

/// Maximum ID length in bytes. Generated IDs have 25 characters.
pub(crate) const MAX_ID_BYTES: usize = 31;

/// Zero-padded ID followed by its length, as big-endian words. Sorts in the same order as the string. The words are
/// separate fields because an array is several times slower to compare in unoptimized builds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Id(u64, u64, u64, u64);

impl From<&str> for Id {
    fn from(text: &str) -> Self {
        let mut bytes = [0; MAX_ID_BYTES + 1];
        match (bytes[..MAX_ID_BYTES].get_mut(..text.len()), u8::try_from(text.len())) {
            (Some(start), Ok(length)) => {
                start.copy_from_slice(text.as_bytes());
                bytes[MAX_ID_BYTES] = length;
                let (words, _) = bytes.as_chunks();
                let word = |index: usize| u64::from_be_bytes(words[index]);
                Self(word(0), word(1), word(2), word(3))
            }
            _ => Self::INVALID,
        }
    }
}

impl Id {
    /// Smallest possible ID.
    pub(crate) const MIN: Self = Self(0, 0, 0, 0);
    /// Sentinel for strings that are too long. [`validate`] ensures that no object has this ID.
    const INVALID: Self = Self(u64::MAX, u64::MAX, u64::MAX, u64::MAX);

    pub(crate) fn starts_with(self, prefix: Self) -> bool {
        let words = |id: Self| [id.0, id.1, id.2, id.3].map(u64::to_be_bytes);
        let (id, prefix) = (words(self), words(prefix));
        let (id, prefix) = (id.as_flattened(), prefix.as_flattened());
        let length = usize::from(prefix[MAX_ID_BYTES]);
        length <= MAX_ID_BYTES && id[..length] == prefix[..length]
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
        let mut ids = strings.map(Id::from);
        strings.sort_unstable();
        ids.sort_unstable();
        assert!(ids == strings.map(Id::from));
        assert!(ids[0] == Id::MIN);
    }

    #[test]
    fn rejects_empty_and_overlong_ids() {
        let long = "a".repeat(MAX_ID_BYTES + 1);
        assert!(Id::from(&*long) == Id::INVALID);
        let error = validate("task", &long).unwrap_err().to_string();
        assert!(error.contains("32 characters; the maximum is 31"), "{error}");
        assert!(validate("task", "").is_err());
        assert!(validate("task", &long[1..]).is_ok());
    }
}
