//! The reasons why a template cannot be converted.

use swarm_compose::InterpolateError;

use crate::blueprint::{COMPOSE_FILE, DEFINITION_FILE};

/// Error returned by [`render`](crate::render). The message can quote the template.
#[derive(Debug, thiserror::Error)]
pub enum RenderError {
    #[error("it needs a hostname: specify one with --host")]
    MissingHost,
    #[error("it needs the variable {0}: specify it with --env")]
    MissingVariable(String),
    #[error("{DEFINITION_FILE}: {0}")]
    Definition(String),
    #[error("{0}")]
    Yaml(String),
    /// A key of the Compose file that has no equivalent, or that would reach outside the stack.
    #[error("{COMPOSE_FILE}: {path}: {reason}")]
    Unsupported { path: String, reason: String },
    #[error(transparent)]
    Interpolate(InterpolateError),
}

impl RenderError {
    pub(crate) fn unsupported(path: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::Unsupported { path: path.into(), reason: reason.into() }
    }
}

impl From<InterpolateError> for RenderError {
    fn from(error: InterpolateError) -> Self {
        match error {
            InterpolateError::RequiredMissing { name, .. } => Self::MissingVariable(name),
            other => Self::Interpolate(other),
        }
    }
}
