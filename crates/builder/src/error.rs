//! Why an image could not be built.

use swarm_dockerfile::ParseError;
use swarm_engine::EngineError;
use swarm_engine::image::ImageError;
use swarm_standalone::ContainersError;

use crate::entitlement::Entitlement;

#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error(transparent)]
    Dockerfile(#[from] ParseError),
    #[error("cannot locate specified Dockerfile: {0}")]
    NoDockerfile(String),
    /// The request makes no sense, or asks for something that is not built.
    #[error("{0}")]
    Rejected(String),
    /// The Dockerfile uses a privilege that the client has not granted.
    #[error(
        "{0} is not allowed: grant it with --allow {0} or build.entitlements in a Compose file"
    )]
    NotEntitled(Entitlement),
    /// A command of the Dockerfile has failed.
    #[error("the command '{command}' returned a non-zero code: {code}")]
    Command { command: String, code: i32 },
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Containers(#[from] ContainersError),
    #[error("cannot {context}: {source}")]
    Io { context: String, source: std::io::Error },
    /// Whoever wanted the image has gone, or the daemon stops.
    #[error("the build was interrupted")]
    Interrupted,
    /// Something has failed at these lines of the Dockerfile.
    #[error("line {} of the Dockerfile: {source}", lines.0)]
    Step { lines: (usize, usize), source: Box<BuildError> },
}

pub type Result<T, E = BuildError> = std::result::Result<T, E>;

impl BuildError {
    /// The error of a disk operation. `doing` completes the sentence "cannot …".
    pub(crate) fn io<E: Into<std::io::Error>>(
        context: impl Into<String>,
    ) -> impl FnOnce(E) -> Self {
        let context = context.into();
        move |source| Self::Io { context, source: source.into() }
    }

    /// Notes where it has happened, unless that is known.
    pub(crate) fn at_lines(self, lines: (usize, usize)) -> Self {
        match self {
            error @ (Self::Step { .. } | Self::Dockerfile(_) | Self::Interrupted) => error,
            source => Self::Step { lines, source: Box::new(source) },
        }
    }

    /// The first and last line of the Dockerfile that have to do with it.
    pub fn lines(&self) -> Option<(usize, usize)> {
        match self {
            Self::Step { lines, .. } => Some(*lines),
            Self::Dockerfile(error) => Some((error.line, error.line)),
            _ => None,
        }
    }

    /// What has failed, without the place.
    pub fn cause(&self) -> &Self {
        match self {
            Self::Step { source, .. } => source.cause(),
            cause => cause,
        }
    }

    /// The code with which a command of the Dockerfile has ended.
    pub fn exit_code(&self) -> Option<i32> {
        match self.cause() {
            Self::Command { code, .. } => Some(*code),
            _ => None,
        }
    }
}

/// Runs disk work off the runtime.
pub(crate) async fn blocking<T: Send + 'static>(
    f: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(f).await.unwrap_or(Err(BuildError::Interrupted))
}
