//! Errors from converting a task spec to a container spec.

use std::path::PathBuf;

use swarm_api::container::gpu::MissingDevice;
use swarm_template::TemplateError;

/// Error returned when a task spec cannot be converted to a container spec.
#[derive(Debug, thiserror::Error)]
pub enum SpecError {
    #[error(transparent)]
    Template(#[from] TemplateError),
    #[error(transparent)]
    Device(#[from] MissingDevice),
    /// A secret or config was not sent with the task. `kind` is `secret` or `config`.
    #[error("{kind} {name} is not available on this node")]
    MissingFile { kind: &'static str, name: String },
    #[error(transparent)]
    SecretVariable(#[from] swarm_api::container::env_secret::EnvSecretError),
    /// A templated secret or config failed to expand.
    #[error("failed to expand template {name}: {error}")]
    FileTemplate { name: String, error: TemplateError },
    /// The task mounts the Docker API socket without permission.
    #[error("mounting the Docker API socket is not allowed with --docker-socket off")]
    DockerSocketDenied,
    /// The task mounts a full-access daemon socket without permission.
    #[error("mounting {0} requires --docker-socket full")]
    DaemonSocketDenied(PathBuf),
    /// An operator's task mounts a volume that an admin's service created with a device or network
    /// share.
    #[error("volume {0} has a device or network share: mounting it requires an admin")]
    AdminOnlyVolume(String),
    /// An operator's task mounts a plugin volume by its name.
    #[error("volume {volume} belongs to the plugin {driver}: mounting it requires an admin")]
    PluginVolume { volume: String, driver: String },
    #[error("invalid {field} \"{value}\"")]
    Invalid { field: &'static str, value: String },
}
