//! Removes secrets from free text, such as logs and error messages, to which an allow-list cannot
//! apply.

use std::io;
use std::ops::Range;

use aho_corasick::{AhoCorasick, AhoCorasickKind, MatchKind};
use regex::Regex;
use swarm_spec::volume_credentials::REDACTED;

/// Forms of secrets. The first group of each expression is removed.
const PATTERNS: [&str; 6] = [
    // Join tokens, unlock keys and recovery keys.
    r"(SWM(?:TKN|KEY|SNAP)-[0-9A-Za-z+/=_-]+)",
    r"(?s)(-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*-----|\z))",
    // The user information and the query of a URL.
    r#"//([^ \n"]*)@"#,
    r#"://[^ \n"?]*\?([^ \n"]+)"#,
    r#"(?i-u:pass|secret|token|credential|[_-]key|apikey)[A-Za-z_-]*=(\\?"[^"\n]*"|[^ \n,"]+)"#,
    r"(?:Bearer|Basic) ([0-9A-Za-z+/=._~-]{8,})",
];
/// Maximum total size of the values to search for, in bytes. The automaton takes tens of bytes for
/// each.
const MAX_VALUES_SIZE: usize = 1 << 20;

/// Replaces known secret values, and text that has the form of a secret.
pub struct Scrubber {
    patterns: Vec<Regex>,
    values: AhoCorasick,
}

impl Scrubber {
    /// Creates a scrubber for as many of `values` as fit, in order.
    pub fn new(values: Vec<String>) -> io::Result<Self> {
        let mut size = 0;
        let values = values.into_iter().take_while(|value| {
            size += value.len();
            size <= MAX_VALUES_SIZE
        });

        let mut builder = AhoCorasick::builder();
        // The default for few values is a DFA, which takes a kilobyte for each byte.
        builder.kind(Some(AhoCorasickKind::NoncontiguousNFA));
        builder.match_kind(MatchKind::LeftmostLongest);

        let patterns: Result<_, _> = PATTERNS.into_iter().map(Regex::new).collect();
        Ok(Self {
            patterns: patterns.map_err(io::Error::other)?,
            values: builder.build(values).map_err(io::Error::other)?,
        })
    }

    /// Removes the known values and the matches of the patterns.
    pub fn scrub(&self, text: &str) -> String {
        // Both are matched against the original text, because one replacement could hide the other
        // match.
        let values = self.values.find_iter(text).map(|found| found.range());
        replace(text, self.find_patterns(text).into_iter().chain(values).collect())
    }

    /// Removes only the matches of the patterns.
    pub fn scrub_patterns(&self, text: &str) -> String {
        replace(text, self.find_patterns(text))
    }

    fn find_patterns(&self, text: &str) -> Vec<Range<usize>> {
        let matches = self.patterns.iter().flat_map(|pattern| pattern.captures_iter(text));
        matches.filter_map(|groups| Some(groups.get(1)?.range())).collect()
    }
}

/// Replaces each run of overlapping ranges with one placeholder.
fn replace(text: &str, mut ranges: Vec<Range<usize>>) -> String {
    ranges.sort_by_key(|range| range.start);

    let mut output = String::with_capacity(text.len());
    // End of the text that has been copied or replaced.
    let mut position = 0;
    for range in ranges {
        if range.start >= position {
            output.push_str(&text[position..range.start]);
            output.push_str(REDACTED);
        }
        position = position.max(range.end);
    }
    output + &text[position..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_values_and_patterns() {
        let scrubber = Scrubber::new(vec!["password".into(), "known välue".into()]).unwrap();
        let cases = [
            ("a known välue b", "a # b"),
            ("join SWMTKN-1-abc-def, SWMKEY-1-a+b/c", "join #, #"),
            ("GET https://user:p/w@host/path?sig=1 failed", "GET https://#@host/path?# failed"),
            ("mount //user:pw@server/share", "mount //#@server/share"),
            ("o=addr=a,password=pw,ro", "o=addr=a,#=#,ro"),
            (r#"{"m":"token=\"a b\""}"#, "{\"m\":\"token=#\"}"),
            ("API_TOKEN=\"a b\" next", "API_TOKEN=# next"),
            ("-----BEGIN EC PRIVATE KEY-----\nabc\n-----END EC PRIVATE KEY-----\nx", "#\nx"),
            ("Authorization: Bearer abcdefghij", "Authorization: Bearer #"),
            (
                "pull web@sha256:0a from https://host/v2/",
                "pull web@sha256:0a from https://host/v2/",
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(scrubber.scrub(text), expected.replace('#', REDACTED));
        }
    }
}
