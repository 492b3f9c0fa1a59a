//! Key sequence that detaches the client from a running process. The default is Ctrl-P Ctrl-Q, as
//! in Docker.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/vendor/github.com/moby/term/ascii.go>.

/// Ctrl-P, Ctrl-Q.
const DEFAULT_KEYS: [u8; 2] = [0x10, 0x11];
/// Prefix of a control key in a key specification.
const CTRL_PREFIX: &str = "ctrl-";
/// Mask that converts a character to its control code.
const CTRL_MASK: u8 = 0x1f;

/// Error returned for an invalid detach key specification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid detach keys \"{0}\": expected a comma-separated list of characters or \
     ctrl-CHARACTER keys, such as ctrl-p,ctrl-q"
)]
pub struct InvalidKeys(String);

/// Detects the detach sequence in terminal input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DetachKeys {
    keys: Vec<u8>,
    /// Number of keys matched so far. Matched keys are withheld until the sequence completes or is
    /// interrupted.
    matched_len: usize,
}

impl Default for DetachKeys {
    fn default() -> Self {
        Self { keys: DEFAULT_KEYS.to_vec(), matched_len: 0 }
    }
}

impl DetachKeys {
    /// Parses a specification such as `ctrl-p,ctrl-q` or `x,y`. An empty string selects the
    /// default.
    pub fn parse(text: &str) -> Result<Self, InvalidKeys> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let keys = text.split(',').map(parse_key).collect::<Option<_>>();
        let keys = keys.ok_or_else(|| InvalidKeys(text.to_owned()))?;
        Ok(Self { keys, matched_len: 0 })
    }

    /// Returns the input bytes to forward to the process, or `None` if the detach sequence is
    /// complete.
    pub fn filter(&mut self, input: &[u8]) -> Option<Vec<u8>> {
        let mut output = Vec::with_capacity(input.len());
        for byte in input {
            // The sequence is interrupted, so the withheld keys were ordinary input.
            if *byte != self.keys[self.matched_len] {
                output.extend_from_slice(&self.keys[..self.matched_len]);
                self.matched_len = 0;
            }

            // The byte that interrupted the sequence may start it again.
            if *byte != self.keys[self.matched_len] {
                output.push(*byte);
                continue;
            }

            self.matched_len += 1;
            if self.matched_len == self.keys.len() {
                self.matched_len = 0;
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
        // The second Ctrl-P may start a new sequence.
        assert_eq!(keys.filter(b"\x10\x10").unwrap(), b"\x10");
        assert_eq!(keys.filter(b"\x11"), None);
    }
}
