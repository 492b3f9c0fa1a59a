//! The names with which a user accepts the effects of a change on data, such as `shared:uploads`.
//!
//! A name identifies one danger to one volume or host directory, so it never covers another. Names
//! consist of characters that need no quoting in a shell, a label or an HTTP header.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// Label of a service or node, with a list of [`EffectName`]s.
pub const LABEL: &str = "swarm.accept";

/// A class of effects that a change has only if it is accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Danger {
    Shared,
    Diverging,
    NodeLimit,
    SecondWriter,
    Unmounted,
    LeftBehind,
    Empty,
    OtherCopy,
    NoBackups,
    NoStandby,
}

impl Danger {
    const ALL: [Self; 10] = [
        Self::Shared,
        Self::Diverging,
        Self::NodeLimit,
        Self::SecondWriter,
        Self::Unmounted,
        Self::LeftBehind,
        Self::Empty,
        Self::OtherCopy,
        Self::NoBackups,
        Self::NoStandby,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Shared => "shared",
            Self::Diverging => "diverging",
            Self::NodeLimit => "node-limit",
            Self::SecondWriter => "second-writer",
            Self::Unmounted => "unmounted",
            Self::LeftBehind => "left-behind",
            Self::Empty => "empty",
            Self::OtherCopy => "other-copy",
            Self::NoBackups => "no-backups",
            Self::NoStandby => "no-standby",
        }
    }

    /// Returns whether the danger is a property of a service's own spec, and thus the same each
    /// time. The other dangers depend on the data that exists at the time of a change.
    pub fn is_lasting(self) -> bool {
        matches!(self, Self::Shared | Self::Diverging | Self::NodeLimit)
    }
}

/// A danger, and the volume or host directory that it affects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct EffectName {
    danger: Danger,
    data: String,
}

/// Error for a text that is not an [`EffectName`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid effect {0:?}: expected EFFECT:VOLUME, where EFFECT is one of {list}",
    list = Danger::ALL.map(Danger::as_str).join(", ")
)]
pub struct InvalidEffectName(String);

impl EffectName {
    /// `data` is a volume name or a path. Its special characters become `_`.
    pub fn new(danger: Danger, data: &str) -> Self {
        let is_plain = |ch: char| ch.is_ascii_alphanumeric() || "_./-".contains(ch);
        Self { danger, data: data.replace(|ch| !is_plain(ch), "_") }
    }

    pub fn danger(&self) -> Danger {
        self.danger
    }
}

impl fmt::Display for EffectName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.danger.as_str(), self.data)
    }
}

impl FromStr for EffectName {
    type Err = InvalidEffectName;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || InvalidEffectName(text.to_owned());
        let parts = text.split_once(':').filter(|(_, data)| !data.is_empty());
        let (name, data) = parts.ok_or_else(invalid)?;
        let danger = Danger::ALL.into_iter().find(|danger| danger.as_str() == name);
        Ok(Self::new(danger.ok_or_else(invalid)?, data))
    }
}

/// Parses names that are separated by commas.
pub fn parse_list(text: &str) -> Result<BTreeSet<EffectName>, InvalidEffectName> {
    text.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::parse).collect()
}

/// Formats names for [`parse_list`].
pub fn format_list(names: &BTreeSet<EffectName>) -> String {
    names.iter().map(EffectName::to_string).collect::<Vec<_>>().join(",")
}

/// Returns the names in [`LABEL`].
pub fn from_labels(
    labels: &BTreeMap<String, String>,
) -> Result<BTreeSet<EffectName>, InvalidEffectName> {
    parse_list(labels.get(LABEL).map_or("", String::as_str))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_names_can_be_parsed() {
        let names = BTreeSet::from(Danger::ALL.map(|danger| EffectName::new(danger, "/a b,c:ä")));

        let text = format_list(&names);

        assert!(text.starts_with("shared:/a_b_c__,diverging:"), "{text}");
        assert_eq!(parse_list(&text), Ok(names));
    }

    #[test]
    fn name_needs_a_danger_and_a_volume() {
        for text in ["shared", "shared:", "all:data", ":data", "shared:data, x"] {
            assert!(parse_list(text).is_err(), "{text}");
        }
    }
}
