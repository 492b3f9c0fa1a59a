//! Kinds of problems. Each is a constant next to the check that reports it.

use crate::Severity;

/// A row of docs/reference/problems.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kind {
    /// Lowercase words joined by hyphens. Alerts depend on it, so it never changes.
    pub code: &'static str,
    pub severity: Severity,
    /// One sentence for users.
    pub description: &'static str,
}

impl Kind {
    pub const fn new(code: &'static str, severity: Severity, description: &'static str) -> Self {
        Self { code, severity, description }
    }
}
