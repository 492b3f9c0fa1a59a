//! The keys with which a user leaves a command that goes on without him: Ctrl-P and Ctrl-Q, as with Docker.

/// The keys by default.
const DEFAULT_KEYS: [u8; 2] = [0x10, 0x11];
/// Precedes a character that is typed with the control key.
const CTRL_PREFIX: &str = "ctrl-";
/// Bits of a character that the control key leaves.
const CTRL_MASK: u8 = 0x1f;

/// Why a text names no keys.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid detach keys \"{0}\": want characters with commas between them, each alone or as \
     ctrl-CHARACTER, such as ctrl-p,ctrl-q"
)]
pub struct InvalidKeys(String);

/// Looks for the keys in what a user types.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DetachKeys {
    keys: Vec<u8>,
    /// How many of them came last. They are held back, because the next one decides whom they are for.
    matched: usize,
}

impl Default for DetachKeys {
    fn default() -> Self {
        Self { keys: DEFAULT_KEYS.to_vec(), matched: 0 }
    }
}

impl DetachKeys {
    /// Reads `ctrl-p,ctrl-q` or `x,y`. An empty text stands for the default.
    pub fn parse(text: &str) -> Result<Self, InvalidKeys> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let keys = text.split(',').map(parse_key).collect::<Option<_>>();
        let keys = keys.ok_or_else(|| InvalidKeys(text.to_owned()))?;
        Ok(Self { keys, matched: 0 })
    }

    /// What of `typed` is for the command; `None` once the keys are complete.
    pub fn filter(&mut self, input: &[u8]) -> Option<Vec<u8>> {
        let mut output = Vec::with_capacity(input.len());
        for byte in input {
            if *byte != self.keys[self.matched] {
                output.extend_from_slice(&self.keys[..self.matched]);
                self.matched = 0;
            }
            if *byte != self.keys[self.matched] {
                output.push(*byte);
                continue;
            }
            self.matched += 1;
            if self.matched == self.keys.len() {
                self.matched = 0;
                return None;
            }
        }
        Some(output)
    }
}

fn parse_key(text: &str) -> Option<u8> {
    match text.strip_prefix(CTRL_PREFIX).unwrap_or(text).as_bytes() {
        [letter] if text.len() == 1 => Some(*letter),
        [letter @ (b'a'..=b'z' | b'@' | b'['..=b'_')] => Some(letter & CTRL_MASK),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_plain_and_control_keys() {
        let keys = |text| DetachKeys::parse(text).map(|parsed| parsed.keys);
        assert_eq!(keys("").unwrap(), [16, 17]);
        assert_eq!(keys("ctrl-a,x,ctrl-\\,ctrl-@").unwrap(), [1, b'x', 28, 0]);
        for invalid in ["ctrl-", "ctrl-1", "ctrl-ab", "ab", "a,,b", "ö", ","] {
            assert!(keys(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn forwards_input_until_sequence_completes() {
        let mut keys = DetachKeys::default();
        assert_eq!(keys.filter(b"ls\n").unwrap(), b"ls\n");
        assert_eq!(keys.filter(b"a\x10").unwrap(), b"a");
        assert_eq!(keys.filter(b"b").unwrap(), b"\x10b");
        // The second one may begin the keys anew.
        assert_eq!(keys.filter(b"\x10\x10").unwrap(), b"\x10");
        assert_eq!(keys.filter(b"\x11"), None);
    }
}
