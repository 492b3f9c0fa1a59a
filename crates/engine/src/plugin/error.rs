//! Errors of plugin lookups and requests.

use std::time::Duration;

/// Error from a plugin. Text that the plugin supplied is truncated and has no control characters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PluginError {
    /// No plugin has this name. The text is Docker's.
    #[error("error looking up volume plugin {0}: plugin \"{0}\" not found")]
    NotFound(String),
    /// The plugin's spec file or TLS configuration is invalid.
    #[error("invalid configuration of plugin {plugin}: {reason}")]
    InvalidSpec { plugin: String, reason: String },
    /// The plugin is of another type.
    #[error("plugin {0} is not a volume plugin: it does not implement VolumeDriver")]
    NotVolumeDriver(String),
    /// The request was not sent.
    #[error("failed to connect to volume plugin {plugin}: {reason}")]
    Connect { plugin: String, reason: String },
    /// The plugin may still complete the request.
    #[error("volume plugin {plugin} did not respond to {method} within {timeout:?}")]
    Timeout { plugin: String, method: &'static str, timeout: Duration },
    /// The plugin responded with an error.
    #[error("volume plugin {plugin} rejected {method}: {message}")]
    Rejected { plugin: String, method: &'static str, message: String },
    /// The response is incomplete, malformed or too large.
    #[error("invalid response to {method} from volume plugin {plugin}: {reason}")]
    InvalidResponse { plugin: String, method: &'static str, reason: String },
}

impl PluginError {
    /// Returns the name of the plugin.
    pub fn plugin(&self) -> &str {
        match self {
            Self::NotFound(plugin)
            | Self::NotVolumeDriver(plugin)
            | Self::InvalidSpec { plugin, .. }
            | Self::Connect { plugin, .. }
            | Self::Timeout { plugin, .. }
            | Self::Rejected { plugin, .. }
            | Self::InvalidResponse { plugin, .. } => plugin,
        }
    }
}

/// Maximum number of characters of a plugin's text in an error.
const MAX_MESSAGE_LEN: usize = 500;

/// Returns a single-line prefix of `text` that is safe to print.
pub(crate) fn sanitize(text: &str) -> String {
    let chars = text.trim().chars().take(MAX_MESSAGE_LEN);
    chars.map(|c| if c.is_control() { ' ' } else { c }).collect()
}
