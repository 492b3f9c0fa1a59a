//! Why a task's spec gives no container.

use std::path::PathBuf;

use swarm_api::template::TemplateError;

#[derive(Debug, thiserror::Error)]
pub enum SpecError {
    #[error(transparent)]
    Template(#[from] TemplateError),
    /// A secret or config did not come with the task. `kind` is one of these words.
    #[error("{kind} {name} is not available on this node")]
    MissingFile { kind: &'static str, name: String },
    /// A secret or config is a template with an error.
    #[error("{name} cannot be filled in: {error}")]
    FileTemplate { name: String, error: TemplateError },
    /// The task mounts the socket of Docker's API, and may not have it.
    #[error("it mounts Docker's API, which --docker-socket off withholds from it")]
    DockerSocketDenied,
    /// The task mounts a socket of the daemon that gives everything, and may not have that.
    #[error("it mounts {0}, which only a service with --docker-socket full may have")]
    DaemonSocketDenied(PathBuf),
    /// An operator's task mounts a volume that an admin's service created with a device or network share.
    #[error("volume {0} has a device or network share: mounting it requires an admin")]
    AdminOnlyVolume(String),
    #[error("invalid {field} \"{value}\"")]
    Invalid { field: &'static str, value: String },
}
