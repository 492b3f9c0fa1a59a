//! Cache keys, which are digests of all inputs of a step.

use aws_lc_rs::digest::{Context, SHA256};

/// Must be changed whenever step execution changes, to invalidate existing cache entries.
const VERSION: &str = "1";

/// SHA-256 digest over length-prefixed parts, so that part boundaries are unambiguous.
#[derive(Clone)]
pub struct CacheKey(Context);

impl CacheKey {
    /// Creates a key for a step of the specified kind.
    pub fn new(kind: &str) -> Self {
        Self(Context::new(&SHA256)).with(VERSION).with(kind)
    }

    /// Adds a part and returns the key, for chaining.
    pub fn with(mut self, part: impl AsRef<[u8]>) -> Self {
        self.add(part);
        self
    }

    /// Adds a list of parts, prefixed with its length.
    pub fn with_all(self, parts: &[String]) -> Self {
        let count = parts.len().to_le_bytes();
        parts.iter().fold(self.with(count), Self::with)
    }

    pub fn add(&mut self, part: impl AsRef<[u8]>) {
        let part = part.as_ref();
        self.0.update(&(part.len() as u64).to_le_bytes());
        self.0.update(part);
    }

    /// Returns the hex-encoded digest.
    pub fn finish(self) -> String {
        hex::encode(self.0.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_boundaries_affect_key() {
        let key = |parts: [&str; 2]| CacheKey::new("run").with(parts[0]).with(parts[1]).finish();
        assert_eq!(key(["ab", "c"]), key(["ab", "c"]));
        assert_ne!(key(["ab", "c"]), key(["a", "bc"]));
    }
}
