//! Errors that occur while building an image.

use swarm_build_context::ContextError;
use swarm_dockerfile::ParseError;
use swarm_engine::EngineError;
use swarm_image::ImageError;
use swarm_reference::ImageRefError;
use swarm_standalone::ContainersError;

use crate::entitlement::Entitlement;

/// Error returned when a build fails.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error(transparent)]
    Dockerfile(#[from] ParseError),
    #[error("cannot locate specified Dockerfile: {0}")]
    NoDockerfile(String),
    /// The request is invalid or requires an unsupported feature.
    #[error("{0}")]
    Rejected(String),
    /// The Dockerfile uses a privilege that the client has not granted.
    #[error(
        "{0} is not allowed: grant it with --allow {0} or build.entitlements in a Compose file"
    )]
    NotEntitled(Entitlement),
    /// The image that `--from` names is not available.
    #[error("invalid from flag value {name}: {source}")]
    InvalidFrom { name: String, source: Box<BuildError> },
    /// A `RUN` command exited with a non-zero code.
    #[error("the command '{command}' returned a non-zero code: {code}")]
    CommandFailed { command: String, code: i32 },
    #[error(transparent)]
    Context(#[from] ContextError),
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Containers(#[from] ContainersError),
    #[error("failed to {context}: {source}")]
    Io { context: String, source: std::io::Error },
    /// The client disconnected, or the daemon is shutting down.
    #[error("the build was interrupted")]
    Interrupted,
    /// An error in the instruction at `lines` of the Dockerfile.
    #[error("line {} of the Dockerfile: {source}", lines.0)]
    Step { lines: (usize, usize), source: Box<BuildError> },
}

pub type Result<T, E = BuildError> = std::result::Result<T, E>;

impl From<ImageRefError> for BuildError {
    fn from(error: ImageRefError) -> Self {
        Self::Image(error.into())
    }
}

impl From<tokio::task::JoinError> for BuildError {
    fn from(_: tokio::task::JoinError) -> Self {
        Self::Interrupted
    }
}

impl BuildError {
    /// Creates a [`BuildError::Rejected`] with the message of `reason`.
    pub(crate) fn rejected(reason: impl std::fmt::Display) -> Self {
        Self::Rejected(reason.to_string())
    }

    /// Returns a function that wraps an I/O error. `context` completes the phrase "failed to …".
    pub(crate) fn io<E: Into<std::io::Error>>(
        context: impl Into<String>,
    ) -> impl FnOnce(E) -> Self {
        let context = context.into();
        move |source| Self::Io { context, source: source.into() }
    }

    /// Attaches Dockerfile line numbers, unless the error already has a location or is an
    /// interruption.
    pub(crate) fn at_lines(self, lines: (usize, usize)) -> Self {
        match self {
            error @ (Self::Step { .. } | Self::Dockerfile(_) | Self::Interrupted) => error,
            source => Self::Step { lines, source: Box::new(source) },
        }
    }

    /// Returns the first and last Dockerfile line that the error refers to.
    pub fn lines(&self) -> Option<(usize, usize)> {
        match self {
            Self::Step { lines, .. } => Some(*lines),
            Self::Dockerfile(error) => Some((error.line, error.line)),
            _ => None,
        }
    }

    /// Returns the underlying error without its location.
    pub fn cause(&self) -> &Self {
        match self {
            Self::Step { source, .. } => source.cause(),
            cause => cause,
        }
    }

    /// Returns whether an image could not be pulled because its registry is unavailable.
    pub fn is_registry_outage(&self) -> bool {
        match self {
            Self::Step { source, .. } | Self::InvalidFrom { source, .. } => {
                source.is_registry_outage()
            }
            Self::Image(error) => error.is_outage(),
            _ => false,
        }
    }

    /// Returns the exit code if a `RUN` command failed.
    pub fn exit_code(&self) -> Option<i32> {
        match self.cause() {
            Self::CommandFailed { code, .. } => Some(*code),
            _ => None,
        }
    }
}
