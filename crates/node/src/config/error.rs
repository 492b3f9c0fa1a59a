//! Configuration errors and their locations.

use std::error::Error;
use std::num::ParseIntError;
use std::path::PathBuf;
use std::{fmt, io};

use super::key;

/// A line of a configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    pub path: PathBuf,
    /// Line number, starting at 1.
    pub line: usize,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.path.display(), self.line)
    }
}

/// Error returned when a value in the file does not suit its key. Types are named as in TOML.
#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    #[error("expected an array, as in {key} = [\"VALUE\"], got {actual}")]
    NotArray { key: String, actual: &'static str },
    #[error("expected true or false, got {actual}")]
    NotBoolean { actual: &'static str },
    #[error("expected an integer, got {actual}")]
    NotInteger { actual: &'static str },
    #[error("expected a string, got {actual}")]
    NotString { actual: &'static str },
    #[error(transparent)]
    IntegerRange(#[from] ParseIntError),
    #[error("expected a string without NUL characters")]
    Nul,
    #[error("expected an absolute path, got {0:?}")]
    RelativePath(String),
    #[error("expected one of {}, got {value:?}", choices.join(", "))]
    UnknownChoice { value: String, choices: Vec<String> },
    /// The parser of the corresponding flag rejects the value.
    #[error("{}", rejection_reason(.0))]
    Rejected(clap::Error),
}

/// Returns the error of the flag's value parser if there is one, and otherwise clap's message.
fn rejection_reason(error: &clap::Error) -> String {
    match error.source() {
        Some(reason) => reason.to_string(),
        None => key::summarize(error),
    }
}

/// Error returned for an invalid configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("failed to read {}: {reason}", path.display())]
    Read { path: PathBuf, reason: io::Error },
    #[error("{location}: invalid TOML: {reason}")]
    Syntax { location: Location, reason: String },
    #[error("{location}: unknown key {key:?}: {hint}")]
    UnknownKey { location: Location, key: String, hint: String },
    #[error("{location}: invalid {key}: {reason}")]
    Entry { location: Location, key: String, reason: String },
    #[error("invalid --{key}: {reason}")]
    Flag { key: String, reason: String },
    /// The settings are valid individually, but not in combination.
    #[error("{0}")]
    Combination(String),
}

impl ConfigError {
    /// Returns the line of the file that caused the error, if any.
    pub fn location(&self) -> Option<&Location> {
        match self {
            Self::Syntax { location, .. }
            | Self::UnknownKey { location, .. }
            | Self::Entry { location, .. } => Some(location),
            Self::Read { .. } | Self::Flag { .. } | Self::Combination(_) => None,
        }
    }
}
