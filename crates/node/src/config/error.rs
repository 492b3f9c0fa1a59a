//! Configuration errors and their locations.

use std::path::PathBuf;
use std::{fmt, io};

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
