//! Errors of plugin operations.

use std::io;

use swarm_engine::EngineError;
use swarm_image::ImageError;

use crate::config::ConfigError;
use crate::settings::SettingError;

/// Error returned by plugin operations. Messages that Docker also returns contain Docker's text.
#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    #[error("plugin \"{0}\" not found")]
    NotFound(String),
    /// The ID prefix matches more than one plugin.
    #[error("multiple plugins found for \"{0}\"")]
    Ambiguous(String),
    #[error("plugin {0} already exists")]
    AlreadyExists(String),
    /// The operation requires a disabled plugin.
    #[error("plugin {name} is enabled: disable it before {operation}")]
    Enabled { name: String, operation: &'static str },
    #[error("plugin already enabled: plugin {0} is enabled")]
    AlreadyEnabled(String),
    #[error("plugin is already disabled: plugin {0} found but disabled")]
    AlreadyDisabled(String),
    #[error("plugin {name} is in use by volumes {volumes}: remove them or use --force")]
    InUse { name: String, volumes: String },
    /// The granted privileges differ from the required privileges, which the variant lists.
    #[error("incorrect privileges: the plugin requires {0}")]
    IncorrectPrivileges(String),
    #[error("invalid plugin: {0}")]
    InvalidConfig(#[from] ConfigError),
    #[error(transparent)]
    InvalidSetting(#[from] SettingError),
    /// The plugin did not start or did not respond. `reason` includes its last output.
    #[error("failed to enable plugin {name}: {reason}")]
    Start { name: String, reason: String },
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error("failed to {operation}: {}", swarm_disk::ErrorDisplay(source))]
    Io { operation: String, source: io::Error },
    /// The runtime is shutting down, or a task panicked.
    #[error("plugin operation was interrupted")]
    Interrupted(#[from] tokio::task::JoinError),
}

pub(crate) type Result<T, E = PluginError> = std::result::Result<T, E>;

impl PluginError {
    /// Returns a function that wraps an I/O error. `operation` is a verb phrase that follows
    /// "failed to".
    pub(crate) fn io(operation: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { operation: operation.into(), source }
    }
}
