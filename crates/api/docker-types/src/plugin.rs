//! Requests and responses of the `/plugins` endpoints, and the format of a plugin's `config.json`.

use serde::{Deserialize, Serialize};

use crate::is_zero;

/// An installed plugin, as listed and inspected.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Plugin {
    pub config: PluginConfig,
    pub enabled: bool,
    pub id: String,
    /// Local name, including the tag.
    pub name: String,
    /// Fully qualified reference from which the plugin was pulled. Empty for a plugin that was
    /// created locally.
    #[serde(skip_serializing_if = "is_zero")]
    pub plugin_reference: String,
    pub settings: PluginSettings,
}

/// The immutable configuration supplied by the plugin's author.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PluginConfig {
    pub args: PluginArgs,
    pub description: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub docker_version: String,
    pub documentation: String,
    pub entrypoint: Vec<String>,
    pub env: Vec<PluginEnv>,
    pub interface: PluginInterface,
    pub ipc_host: bool,
    pub linux: PluginLinux,
    pub mounts: Vec<PluginMount>,
    pub network: PluginNetwork,
    pub pid_host: bool,
    /// Directory in the plugin whose submounts propagate to the host.
    pub propagated_mount: String,
    pub user: PluginUser,
    pub work_dir: String,
}

/// The values in effect: the defaults of the config, with the changes made by `plugin set`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PluginSettings {
    pub args: Vec<String>,
    pub devices: Vec<PluginDevice>,
    /// Variables in `NAME=value` form.
    pub env: Vec<String>,
    pub mounts: Vec<PluginMount>,
}

/// Arguments that follow the entrypoint.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PluginArgs {
    pub description: String,
    pub name: String,
    pub settable: Vec<String>,
    pub value: Vec<String>,
}

/// An environment variable.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PluginEnv {
    pub description: String,
    pub name: String,
    pub settable: Vec<String>,
    /// Default value. If null, the variable is unset by default.
    pub value: Option<String>,
}

/// The APIs that a plugin implements.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PluginInterface {
    #[serde(skip_serializing_if = "is_zero")]
    pub protocol_scheme: String,
    /// File name of the socket in `/run/docker/plugins`.
    pub socket: String,
    /// Interface types, such as `docker.volumedriver/1.0`.
    pub types: Vec<String>,
}

/// Capabilities and devices.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PluginLinux {
    pub allow_all_devices: bool,
    /// Capabilities in addition to a container's defaults.
    pub capabilities: Vec<String>,
    pub devices: Vec<PluginDevice>,
}

/// A host device.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PluginDevice {
    pub description: String,
    pub name: String,
    pub path: Option<String>,
    pub settable: Vec<String>,
}

/// A mount of a host path.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PluginMount {
    pub description: String,
    pub destination: String,
    pub name: String,
    pub options: Vec<String>,
    pub settable: Vec<String>,
    pub source: Option<String>,
    #[serde(rename = "Type")]
    pub kind: String,
}

/// The network mode.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PluginNetwork {
    #[serde(rename = "Type")]
    pub kind: String,
}

/// The user and group of the plugin's process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE", default)]
pub struct PluginUser {
    #[serde(skip_serializing_if = "is_zero")]
    pub gid: u32,
    #[serde(skip_serializing_if = "is_zero")]
    pub uid: u32,
}

/// Host access that the user must grant to install a plugin.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PluginPrivilege {
    pub name: String,
    pub description: String,
    pub value: Vec<String>,
}
