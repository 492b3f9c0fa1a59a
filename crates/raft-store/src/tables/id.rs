//! Fixed-size IDs used as table keys. A comparison takes at most four `u64` operations, and cloning a tree node is a
//! plain memory copy.

use std::cmp::Ordering;

use crate::error::StoreError;

/// Maximum ID length in bytes. Generated IDs have 25 characters.
pub(crate) const MAX_ID_BYTES: usize = 31;

/// Zero-padded ID followed by its length. Sorts in the same order as the string.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
#[repr(align(8))]
pub(crate) struct Id([u8; MAX_ID_BYTES + 1]);

impl From<&str> for Id {
    fn from(text: &str) -> Self {
        let mut bytes = [0; MAX_ID_BYTES + 1];
        match (bytes[..MAX_ID_BYTES].get_mut(..text.len()), u8::try_from(text.len())) {
            (Some(start), Ok(length)) => {
                start.copy_from_slice(text.as_bytes());
                bytes[MAX_ID_BYTES] = length;
                Self(bytes)
            }
            _ => Self::INVALID,
        }
    }
}

impl Id {
    /// Smallest possible ID.
    pub(crate) const MIN: Self = Self([0; MAX_ID_BYTES + 1]);
    /// Sentinel for strings that are too long. [`validate`] ensures that no object has this ID.
    const INVALID: Self = Self([u8::MAX; MAX_ID_BYTES + 1]);

    pub(crate) fn starts_with(self, prefix: Self) -> bool {
        let length = usize::from(prefix.0[MAX_ID_BYTES]);
        length <= MAX_ID_BYTES && self.0[..length] == prefix.0[..length]
    }

    fn as_u64s(&self) -> [u64; 4] {
        let (chunks, _) = self.0.as_chunks();
        std::array::from_fn(|index| chunks.get(index).copied().map_or(0, u64::from_be_bytes))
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

impl PartialOrd for Id {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Id {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_u64s().cmp(&other.as_u64s())
    }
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
