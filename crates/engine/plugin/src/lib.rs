//! Docker's managed (v2) volume plugins: installation, settings and supervision.
//!
//! An enabled plugin runs in a hidden container of the engine, and its socket is registered with
//! the engine's plugin registry, which implements the volume plugin protocol. A plugin's config,
//! files and socket directory are untrusted.
#![forbid(unsafe_code)]

mod config;
mod error;
mod instance;
mod plugins;
mod privilege;
mod propagated_mount;
mod settings;
mod socket;
mod spec;
mod store;

pub use config::ConfigError;
pub use error::PluginError;
pub use plugins::{Plugins, PullRequest, normalize_name};
pub use settings::SettingError;
pub use spec::MountError;
