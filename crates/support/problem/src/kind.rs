//! Kinds of problems. Each is a constant next to the check that reports it.

use swarm_api::EventType;

use crate::Severity;

/// A row of docs/reference/problems.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kind {
    /// Lowercase words joined by hyphens. Alerts depend on it, so it never changes.
    pub code: &'static str,
    pub severity: Severity,
    /// One sentence for users.
    pub description: &'static str,
    pub event: Option<EventType>,
}

impl Kind {
    pub const fn new(code: &'static str, severity: Severity, description: &'static str) -> Self {
        Self { code, severity, description, event: None }
    }

    /// Sends a notification when a problem of this kind begins. The check must derive the problem
    /// from the store alone, or each new leader would send it again.
    pub const fn notifies(self, event: EventType) -> Self {
        Self { event: Some(event), ..self }
    }
}
