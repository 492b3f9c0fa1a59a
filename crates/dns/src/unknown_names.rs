//! The names without a domain that a container has looked up in vain. Such a name usually belongs
//! to a service on another network, which the managers then report. Performs no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Maximum number of names per container, which can look up any number of them.
const MAX_NAMES: usize = 8;
/// Time after its last lookup for which a name is remembered.
const RETENTION: Duration = Duration::from_secs(5 * 60);
/// Offset of the first question in a message (RFC 1035 §4.1.1).
const QUESTION_OFFSET: usize = 12;

/// The unknown names of one container, with the times of their last lookups. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct UnknownNames(Arc<Mutex<BTreeMap<String, Instant>>>);

impl UnknownNames {
    /// Remembers the name in a query that the container's networks could not answer.
    pub(crate) fn record(&self, query: &[u8], now: Instant) {
        let Some(name) = short_name(query) else { return };

        let mut names = self.0.lock();
        names.retain(|_, time| now.saturating_duration_since(*time) < RETENTION);
        if names.len() < MAX_NAMES || names.contains_key(&name) {
            names.insert(name, now);
        }
    }

    /// Returns the sorted names that were looked up recently.
    pub fn recent(&self, now: Instant) -> Vec<String> {
        let names = self.0.lock();
        let recent = names.iter().filter(|(_, at)| now.saturating_duration_since(**at) < RETENTION);
        recent.map(|(name, _)| name.clone()).collect()
    }
}

/// Returns the lowercase `NAME` of a query for `NAME` or `tasks.NAME`.
fn short_name(query: &[u8]) -> Option<String> {
    let question = query.get(QUESTION_OFFSET..)?;
    let question = question.strip_prefix(b"\x05tasks").unwrap_or(question);

    let (length, rest) = question.split_first()?;
    let (label, rest) = rest.split_at_checked(usize::from(*length))?;
    let is_name_byte = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if label.is_empty() || rest.first() != Some(&0) || !label.iter().all(is_name_byte) {
        return None;
    }
    Some(String::from_utf8_lossy(label).to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(name: &[u8]) -> Vec<u8> {
        [&[0; QUESTION_OFFSET][..], name, b"\0\0\x01\0\x01"].concat()
    }

    #[test]
    fn remembers_a_bounded_number_of_short_names_for_a_while() {
        let names = UnknownNames::default();
        let start = Instant::now();
        for name in [&b"\x02DB"[..], b"\x05tasks\x03api", b"\x01a\x03com", b"\x01\x1b", b"\x3f"] {
            names.record(&query(name), start);
        }
        assert_eq!(names.recent(start), ["api", "db"]);

        for letter in b'a'..=b'z' {
            names.record(&query(&[1, letter]), start);
        }
        assert_eq!(names.recent(start).len(), MAX_NAMES);
        assert!(names.recent(start + RETENTION).is_empty());
    }
}
