//! Searches a log in its stored form. A pattern finds the few records that may contain the text,
//! and only those are decoded and compared.

use memchr::memmem::Finder;
use memchr::{memchr, memrchr};
use regex::bytes::Regex;
use swarm_text::search::{COLOR_CODE, InvalidSearch, Search, in_any_case};

use super::{Decoder, LogLine, MAX_PAYLOAD_SIZE};

/// The stored form of the character that starts a color code.
const ESCAPE: &str = r"\u001b";
/// Maximum number of records that are searched as one line, which is 1 MiB. A longer line is
/// treated as several.
const MAX_FRAGMENTS: usize = 64;

/// A text to find in logs.
#[derive(Debug)]
pub struct LogSearch {
    search: Search,
    /// The text as it is stored.
    plain: Regex,
    /// The text with any color codes between its characters. This pattern is several times slower.
    colored: Regex,
    escape: Finder<'static>,
}

impl LogSearch {
    /// Returns `None` for an empty text.
    pub fn new(text: &str) -> Result<Option<Self>, InvalidSearch> {
        let Some(search) = Search::new(text)? else { return Ok(None) };
        let characters: Vec<String> = text.chars().map(stored_pattern).collect();
        let color_codes = format!("(?-i:{}{COLOR_CODE})*", regex::escape(ESCAPE));

        Ok(Some(Self {
            search,
            plain: in_any_case(&characters.concat())?,
            colored: in_any_case(&characters.join(&color_codes))?,
            escape: Finder::new(ESCAPE),
        }))
    }

    /// Returns the matching lines of `stored`, which consists of whole records. `fragments` holds
    /// the starts of split lines between calls.
    pub(super) fn find(&self, stored: &[u8], fragments: &mut Fragments) -> Vec<Vec<LogLine>> {
        let mut decoder = Decoder::default();
        // The text may span the records of a split line, and all of them belong to the result.
        let is_split = fragments.iter().any(|line| !line.is_empty()) || has_long_record(stored);
        let records = if is_split { split_records(stored) } else { self.candidates(stored) };

        let mut lines = Vec::new();
        for record in records.into_iter().filter_map(|record| decoder.decode(record)) {
            let is_fragment = record.is_fragment();
            let line = &mut fragments[record.stream as usize];
            line.push(record);
            if !is_fragment || line.len() == MAX_FRAGMENTS {
                lines.extend(self.take_if_match(line));
            }
        }
        lines
    }

    /// Empties `line`, and returns its records as a complete line if they contain the text.
    pub(super) fn take_if_match(&self, line: &mut Vec<LogLine>) -> Option<Vec<LogLine>> {
        let mut line = std::mem::take(line);
        let parts: Vec<&[u8]> = line.iter().map(|record| &record.data[..]).collect();
        if !self.search.is_match(&parts.concat()) {
            return None;
        }

        line.last_mut()?.partial = false;
        Some(line)
    }

    fn candidates<'a>(&self, stored: &'a [u8]) -> Vec<&'a [u8]> {
        let pattern = if self.escape.find(stored).is_some() { &self.colored } else { &self.plain };

        let mut records = Vec::new();
        let mut rest = stored;
        while let Some(found) = pattern.find(rest) {
            let start = memrchr(b'\n', &rest[..found.start()]).map_or(0, |newline| newline + 1);
            let end = memchr(b'\n', &rest[start..]).map_or(rest.len(), |at| start + at + 1);
            records.push(&rest[start..end]);
            rest = &rest[end..];
        }
        records
    }
}

/// For each stream, the records of a line whose end has not been read.
pub(super) type Fragments = [Vec<LogLine>; 3];

/// Returns the pattern for a character within a JSON string.
fn stored_pattern(character: char) -> String {
    let quoted = serde_json::Value::from(character.to_string()).to_string();
    regex::escape(&quoted[1..quoted.len() - 1])
}

fn split_records(stored: &[u8]) -> Vec<&[u8]> {
    stored.split_inclusive(|byte| *byte == b'\n').collect()
}

/// Returns whether a record is long enough to be a fragment. Reads only a small part of `stored`.
fn has_long_record(mut stored: &[u8]) -> bool {
    while let Some(window) = stored.get(..MAX_PAYLOAD_SIZE) {
        let Some(newline) = memrchr(b'\n', window) else { return true };
        stored = &stored[newline + 1..];
    }
    false
}
