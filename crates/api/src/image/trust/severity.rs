//! Names of vulnerability severities.

use std::str::FromStr;

use crate::generated::VulnerabilitySeverity;

/// Error returned for an invalid severity.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid severity \"{0}\": expected negligible, low, medium, high or critical")]
pub struct SeverityError(pub String);

impl VulnerabilitySeverity {
    /// Returns the name that the CLI uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Negligible => "negligible",
            Self::Low => "low",
            Self::Medium => "medium",
            Self::High => "high",
            Self::Critical => "critical",
        }
    }
}

/// Parses a known severity, ignoring case.
impl FromStr for VulnerabilitySeverity {
    type Err = SeverityError;

    fn from_str(text: &str) -> Result<Self, SeverityError> {
        let known = [Self::Negligible, Self::Low, Self::Medium, Self::High, Self::Critical];
        let found = known.into_iter().find(|severity| severity.as_str().eq_ignore_ascii_case(text));
        found.ok_or_else(|| SeverityError(text.to_owned()))
    }
}
