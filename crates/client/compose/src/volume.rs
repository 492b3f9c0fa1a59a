//! Parser for Docker's short volume syntax: `[source:]target[:options]`.

use swarm_api::container::mount::Type;

/// A parsed short-syntax volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShortVolume {
    /// Mount type: a bind mount if the source is a path, otherwise a volume.
    pub kind: Type,
    /// Host path or volume key. Empty for an anonymous volume.
    pub source: String,
    /// Path in the container.
    pub target: String,
    /// Whether the `ro` option is set.
    pub read_only: bool,
    /// Whether the `nocopy` option is set.
    pub nocopy: bool,
    /// Bind propagation mode, such as `rshared`.
    pub propagation: Option<String>,
    /// Unrecognized options. Docker ignores these, but they are rejected in Compose files.
    pub unknown_options: Vec<String>,
}

/// Error parsing a short-syntax volume.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VolumeError {
    /// The input is empty.
    #[error("invalid empty volume spec")]
    Empty,
    /// A section is empty, as in `:/data`.
    #[error("invalid spec: {0}: empty section between colons")]
    EmptySection(String),
    /// The input has more than three sections.
    #[error("invalid spec: {0}: too many colons")]
    TooManyColons(String),
}

/// Parses a volume in short syntax.
pub fn parse_short(text: &str) -> Result<ShortVolume, VolumeError> {
    if text.is_empty() {
        return Err(VolumeError::Empty);
    }

    // Docker treats input of at most two characters as a path, even if it contains a colon.
    let parts = if text.len() <= 2 { vec![text] } else { split_sections(text) };
    if parts.iter().any(|part| part.is_empty()) {
        return Err(VolumeError::EmptySection(text.to_owned()));
    }

    let (source, target, options) = match parts.as_slice() {
        [target] => ("", *target, ""),
        [source, target] => (*source, *target, ""),
        [source, target, options] => (*source, *target, *options),
        _ => return Err(VolumeError::TooManyColons(text.to_owned())),
    };

    let mut volume = ShortVolume {
        kind: if is_path(source) { Type::Bind } else { Type::Volume },
        source: source.to_owned(),
        target: target.to_owned(),
        read_only: false,
        nocopy: false,
        propagation: None,
        unknown_options: Vec::new(),
    };
    for option in options.split(',').filter(|option| !option.is_empty()) {
        volume.apply_option(option);
    }
    Ok(volume)
}

impl ShortVolume {
    fn apply_option(&mut self, option: &str) {
        match option {
            "ro" => self.read_only = true,
            "rw" => self.read_only = false,
            "nocopy" => self.nocopy = true,
            "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => {
                self.propagation = Some(option.to_owned());
            }
            other => self.unknown_options.push(other.to_owned()),
        }
    }
}

/// Splits at colons, except for a colon after a drive letter.
fn split_sections(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    for (index, _) in text.match_indices(':') {
        if !is_drive_letter(&text[start..index]) {
            parts.push(&text[start..index]);
            start = index + 1;
        }
    }
    parts.push(&text[start..]);
    parts
}

fn is_drive_letter(text: &str) -> bool {
    let mut chars = text.chars();
    chars.next().is_some_and(char::is_alphabetic) && chars.next().is_none()
}

/// Returns whether `source` is a host path. Windows paths are recognized here and rejected during
/// conversion.
fn is_path(source: &str) -> bool {
    let has_drive_letter =
        source.split_once(':').is_some_and(|(prefix, _)| is_drive_letter(prefix));
    source.starts_with(['.', '/', '~']) || has_drive_letter
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(kind: Type, source: &str, target: &str) -> ShortVolume {
        ShortVolume {
            kind,
            source: source.into(),
            target: target.into(),
            read_only: false,
            nocopy: false,
            propagation: None,
            unknown_options: Vec::new(),
        }
    }

    /// `~/x:/x`, `/s:/t:slave`, `vol:/t:bogus` and `:/t` are from the Compose conformance suite.
    #[test]
    fn parses_all_short_forms() {
        let base = volume(Type::Volume, "vol", "/t");
        for (text, expected) in [
            ("/t", volume(Type::Volume, "", "/t")),
            ("/x", volume(Type::Volume, "", "/x")),
            ("vol:/t", base.clone()),
            ("~/x:/x", volume(Type::Bind, "~/x", "/x")),
            ("./s:/t", volume(Type::Bind, "./s", "/t")),
            ("/s:/t:ro", ShortVolume { read_only: true, ..volume(Type::Bind, "/s", "/t") }),
            (
                "/s:/t:slave",
                ShortVolume { propagation: Some("slave".into()), ..volume(Type::Bind, "/s", "/t") },
            ),
            ("vol:/t:rw,nocopy", ShortVolume { nocopy: true, ..base.clone() }),
            ("vol:/t:bogus", ShortVolume { unknown_options: vec!["bogus".into()], ..base }),
            ("c:\\s:/t", volume(Type::Bind, "c:\\s", "/t")),
        ] {
            assert_eq!(parse_short(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_short_forms() {
        for (text, expected) in [
            ("", "invalid empty volume spec"),
            (":/t", "invalid spec: :/t: empty section between colons"),
            ("vol:/t:", "invalid spec: vol:/t:: empty section between colons"),
            ("vol:/t:ro:x", "invalid spec: vol:/t:ro:x: too many colons"),
        ] {
            assert_eq!(parse_short(text).unwrap_err().to_string(), expected);
        }
    }
}
