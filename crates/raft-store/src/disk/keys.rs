//! Data encryption keys: the current key, plus previous keys that records may still use during a
//! rotation.
//!
//! The caller persists the keys (in a root-only file, wrapped if the cluster is locked). This crate
//! never writes a data key to disk.

use zeroize::Zeroizing;

/// Length of a data key in bytes.
pub const DATA_KEY_BYTES: usize = 32;

/// Data keys, newest first. The first key encrypts and all keys decrypt. Zeroized on drop.
#[derive(Clone)]
pub struct DataKeys(Vec<Zeroizing<[u8; DATA_KEY_BYTES]>>);

impl std::fmt::Debug for DataKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} data keys", self.0.len())
    }
}

impl From<[u8; DATA_KEY_BYTES]> for DataKeys {
    fn from(key: [u8; DATA_KEY_BYTES]) -> Self {
        Self(vec![Zeroizing::new(key)])
    }
}

impl DataKeys {
    /// Adds `new` as the current key and retains the previous keys.
    #[must_use]
    pub fn with_new_key(mut self, new: [u8; DATA_KEY_BYTES]) -> Self {
        self.0.insert(0, Zeroizing::new(new));
        self
    }

    /// Parses the output of [`Self::to_bytes`]. Returns `None` if the input is empty or not a
    /// multiple of the key length.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (keys, remainder) = bytes.as_chunks::<DATA_KEY_BYTES>();
        if keys.is_empty() || !remainder.is_empty() {
            return None;
        }
        Some(Self(keys.iter().map(|key| Zeroizing::new(*key)).collect()))
    }

    /// Serializes the keys by concatenating them, newest first.
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(self.0.len() * DATA_KEY_BYTES));
        for key in self.iter() {
            bytes.extend_from_slice(key);
        }
        bytes
    }

    /// Drops all keys except the newest. Call this after [`crate::Replica::reseal`] has completed a
    /// rotation.
    #[must_use]
    pub fn without_old_keys(mut self) -> Self {
        self.0.truncate(1);
        self
    }

    /// Returns the newest key, which is used for encryption.
    pub fn current(&self) -> Zeroizing<[u8; DATA_KEY_BYTES]> {
        // Every constructor guarantees at least one key.
        self.0.first().cloned().unwrap_or_default()
    }

    /// Returns whether a rotation is in progress. See [`crate::Replica::reseal`].
    pub fn is_rotating(&self) -> bool {
        self.0.len() > 1
    }

    /// Zeroizes and removes all keys.
    pub(crate) fn wipe(&mut self) {
        self.0.clear();
    }

    /// Iterates over the keys, newest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8; DATA_KEY_BYTES]> {
        self.0.iter().map(|key| &**key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip_newest_first() {
        let keys = DataKeys::from([1; 32]).with_new_key([2; 32]);
        assert!(keys.is_rotating());
        let decoded = DataKeys::from_bytes(&keys.to_bytes()).unwrap();
        assert_eq!(decoded.iter().collect::<Vec<_>>(), [&[2; 32], &[1; 32]]);
        assert!(!decoded.clone().without_old_keys().is_rotating());
        assert_eq!(decoded.without_old_keys().iter().collect::<Vec<_>>(), [&[2; 32]]);
        assert!(DataKeys::from_bytes(&[1; 31]).is_none());
        assert!(DataKeys::from_bytes(&[]).is_none());
    }

    #[test]
    fn debug_output_hides_keys() {
        assert_eq!(format!("{:?}", DataKeys::from([77; 32])), "1 data keys");
    }
}
