//! Version ranges, and image tags that name a version.

use std::str::FromStr;

use semver::{Version, VersionReq};

use super::AutoUpdateError;

/// Maximum length of a range in bytes.
const MAX_RANGE_LEN: usize = 200;
/// Suffixes that mark a prerelease rather than a variant of an image, optionally followed by a
/// number.
const PRERELEASES: [&str; 5] = ["-alpha", "-beta", "-rc", "-pre", "-preview"];

/// A range in npm's syntax, such as `^1.2`, `1.x` or `>=1.2 <2 || 3`. A version without an operator
/// is a prefix.
#[derive(Debug, Clone)]
pub struct VersionRange(Vec<VersionReq>);

impl FromStr for VersionRange {
    type Err = AutoUpdateError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || AutoUpdateError::Range(text.chars().take(MAX_RANGE_LEN).collect());
        if text.len() > MAX_RANGE_LEN {
            return Err(invalid());
        }
        let alternatives = text.split("||").map(|range| VersionReq::parse(&to_cargo_syntax(range)));
        alternatives.collect::<Result<_, _>>().map(Self).map_err(|_| invalid())
    }
}

/// Separates comparators with commas, and adds `=` where Cargo's syntax would imply `^`.
fn to_cargo_syntax(range: &str) -> String {
    let mut comparators = Vec::new();
    // The operator and its version may be separate words, as in `>= 1.2`.
    let mut operator = String::new();
    for word in range.split([' ', ',']).filter(|word| !word.is_empty()) {
        let operator_end = word.find(|c| !"<>=~^".contains(c)).unwrap_or(word.len());
        let (prefix, version) = word.split_at(operator_end);
        operator.push_str(prefix);
        let version = version.strip_prefix('v').unwrap_or(version);
        if version.is_empty() {
            continue;
        }

        if operator.is_empty() && version.starts_with(|c: char| c.is_ascii_digit()) {
            operator.push('=');
        }
        comparators.push(std::mem::take(&mut operator) + version);
    }

    // A trailing operator is kept so that parsing fails.
    if !operator.is_empty() {
        comparators.push(operator);
    }
    comparators.join(", ")
}

impl VersionRange {
    /// Returns the tag with the highest version in the range that has the form of `current` and is
    /// not older than it.
    pub fn select<'a>(&self, current: &TagVersion<'_>, tags: &'a [String]) -> Option<&'a str> {
        let candidates = tags.iter().filter_map(|tag| Some((TagVersion::parse(tag)?, tag)));
        let eligible = candidates.filter(|(candidate, _)| {
            candidate.can_replace(current)
                && self.0.iter().any(|range| range.matches(&candidate.version))
        });

        let newest = eligible.max_by(|(a, _), (b, _)| a.version.cmp(&b.version));
        newest.map(|(_, tag)| tag.as_str())
    }
}

/// An image tag of the form `[v]MAJOR[.MINOR[.PATCH]][-SUFFIX]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagVersion<'a> {
    has_prefix: bool,
    components: usize,
    version: Version,
    suffix: &'a str,
}

impl<'a> TagVersion<'a> {
    /// Parses a tag. Returns `None` if it does not name a version.
    pub fn parse(tag: &'a str) -> Option<Self> {
        let text = tag.strip_prefix('v').unwrap_or(tag);
        let (numbers, suffix) = text.split_at(text.find('-').unwrap_or(text.len()));
        let numbers: Vec<u64> =
            numbers.split('.').map(|n| n.parse().ok()).collect::<Option<_>>()?;
        let version = match numbers[..] {
            [major] => Version::new(major, 0, 0),
            [major, minor] => Version::new(major, minor, 0),
            [major, minor, patch] => Version::new(major, minor, patch),
            _ => return None,
        };
        Some(Self { has_prefix: tag.starts_with('v'), components: numbers.len(), version, suffix })
    }

    /// Returns whether the tag has the same form and variant as `current` and is not older. A
    /// prerelease is only replaced by a release.
    fn can_replace(&self, current: &Self) -> bool {
        let word = current.suffix.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');

        let variant = if PRERELEASES.contains(&word) { "" } else { current.suffix };
        self.has_prefix == current.has_prefix
            && self.components == current.components
            && self.suffix == variant
            && self.version >= current.version
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_highest_tag_of_the_same_form() {
        let tags = "latest 1 1.2 1.3 1.2.0 1.2.9 1.2.10 1.10.0 1.11.0-rc.1 2.0.0 v1.4.0 \
                    1.2.0-alpine 1.3.1-alpine 1.4.0-slim 20260101 1.2.3.4";
        let tags: Vec<String> = tags.split(' ').map(Into::into).collect();
        for (range, current, expected) in [
            ("^1.2", "1.2.0", Some("1.10.0")),
            ("~1.2", "1.2.0", Some("1.2.10")),
            ("1.2", "1.2.0", Some("1.2.10")),
            ("1.x", "1.2.0", Some("1.10.0")),
            ("*", "1.2.0", Some("2.0.0")),
            (">= 1.2 <1.3", "1.2.0", Some("1.2.10")),
            (">=1.2, <2", "1.2.0", Some("1.10.0")),
            ("~1.2 || ^2", "1.2.0", Some("2.0.0")),
            ("^1", "1.2.0-alpine", Some("1.3.1-alpine")),
            ("^v1", "v1.0.0", Some("v1.4.0")),
            ("^1", "1.2", Some("1.3")),
            ("^1", "1.10.0-rc.2", Some("1.10.0")),
            ("^1", "2.0.0", None),
        ] {
            let parsed: VersionRange = range.parse().unwrap();
            let selected = parsed.select(&TagVersion::parse(current).unwrap(), &tags);
            assert_eq!(selected, expected, "{range} from {current}");
        }
    }

    #[test]
    fn rejects_invalid_ranges() {
        for range in ["", " ", "latest", "^", "1.2 >", "1 ||", "1.2.3.4", "é", &"1 ".repeat(101)] {
            assert!(range.parse::<VersionRange>().is_err(), "{range}");
        }
    }
}
