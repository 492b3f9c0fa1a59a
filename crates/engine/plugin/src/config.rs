//! Parsing and validation of a plugin's `config.json`. Performs no I/O.

use std::path::{Component, Path};

use swarm_docker_types::plugin::{PluginConfig, PluginInterface};
use swarm_docker_types::wire::decode::decode;
use swarm_engine::profile::{UnknownCapability, resolve_capabilities};
use swarm_image::excerpt;

use crate::error::Result;
use crate::spec::{self, MountError, SOCKET_DIR};

/// Maximum size of a config in bytes. Real configs have a few kilobytes.
pub const MAX_SIZE: usize = 256 << 10;
const VOLUME_DRIVER: &str = "docker.volumedriver/1.0";
const HTTP_PROTOCOL: &str = "moby.plugins.http/v1";
/// As in Docker, every type except `host` results in a namespace with only a loopback interface.
const NETWORK_TYPES: [&str; 5] = ["", "host", "bridge", "none", "null"];

/// The reason why a plugin is rejected. Text from the config is truncated when it is displayed.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("expected a file config.json and a directory rootfs")]
    IncompleteArchive,
    #[error("config.json exceeds the limit of {MAX_SIZE} bytes")]
    TooLarge,
    #[error("config.json: {0}")]
    Malformed(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("unsupported interface types [{}]: expected {VOLUME_DRIVER}", excerpt(.0.join(", ")))]
    InterfaceTypes(Vec<String>),
    #[error("unsupported protocol scheme \"{}\": expected {HTTP_PROTOCOL}", excerpt(.0))]
    ProtocolScheme(String),
    #[error("invalid interface socket \"{}\": expected a file name", excerpt(.0))]
    SocketName(String),
    #[error("unsupported network type \"{}\": expected host, bridge or none", excerpt(.0))]
    NetworkType(String),
    #[error(transparent)]
    Capability(#[from] UnknownCapability),
    #[error("invalid environment variable name \"{}\"", excerpt(.0))]
    VariableName(String),
    #[error(
        "invalid {field} \"{}\": expected an absolute path below / without \"..\"",
        excerpt(.path)
    )]
    Path { field: &'static str, path: String },
    #[error("propagatedMount {0} must not contain {SOCKET_DIR}")]
    PropagatedSocketDir(String),
    #[error(transparent)]
    Mount(#[from] MountError),
}

/// Parses a config. Keys are case-insensitive. Fails if it requires a feature that is not
/// supported.
pub fn parse(json: &[u8]) -> Result<PluginConfig> {
    if json.len() > MAX_SIZE {
        return Err(ConfigError::TooLarge.into());
    }

    let value =
        serde_json::from_slice(json).map_err(|error| ConfigError::Malformed(error.into()))?;
    let config = decode(value).map_err(|error| ConfigError::Malformed(error.into()))?;
    validate(&config)?;
    Ok(config)
}

fn validate(config: &PluginConfig) -> Result<(), ConfigError> {
    validate_interface(&config.interface)?;
    if !NETWORK_TYPES.contains(&config.network.kind.as_str()) {
        return Err(ConfigError::NetworkType(config.network.kind.clone()));
    }
    resolve_capabilities(&config.linux.capabilities, &[])?;

    for mount in &config.mounts {
        validate_path("mount destination", &mount.destination)?;
        spec::bind_options(mount)?;
    }
    for variable in &config.env {
        if variable.name.is_empty() || variable.name.contains('=') {
            return Err(ConfigError::VariableName(variable.name.clone()));
        }
    }

    let propagated = &config.propagated_mount;
    if propagated.is_empty() {
        return Ok(());
    }
    validate_path("propagatedMount", propagated)?;
    if Path::new(SOCKET_DIR).starts_with(propagated) {
        return Err(ConfigError::PropagatedSocketDir(propagated.clone()));
    }
    Ok(())
}

fn validate_interface(interface: &PluginInterface) -> Result<(), ConfigError> {
    let PluginInterface { protocol_scheme, socket, types } = interface;
    if types.is_empty() || types.iter().any(|kind| kind != VOLUME_DRIVER) {
        return Err(ConfigError::InterfaceTypes(types.clone()));
    }
    if !protocol_scheme.is_empty() && protocol_scheme != HTTP_PROTOCOL {
        return Err(ConfigError::ProtocolScheme(protocol_scheme.clone()));
    }
    if matches!(socket.as_str(), "" | "." | "..") || socket.contains(['/', '\0']) {
        return Err(ConfigError::SocketName(socket.clone()));
    }
    Ok(())
}

/// Fails unless `path` is absolute, is not the root directory and contains no `..`.
pub fn validate_path(field: &'static str, path: &str) -> Result<(), ConfigError> {
    let has_parent_dir = Path::new(path).components().any(|part| part == Component::ParentDir);
    if path.starts_with('/') && Path::new(path).parent().is_some() && !has_parent_dir {
        return Ok(());
    }
    Err(ConfigError::Path { field, path: path.to_owned() })
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Parses a valid config in which `fields` replaces or adds top-level fields.
    pub fn config_with(fields: &str) -> Result<PluginConfig> {
        let interface = r#""interface": {"types": ["docker.volumedriver/1.0"], "socket": "a"}"#;
        parse(format!("{{{interface}, {fields}}}").as_bytes())
    }

    #[test]
    fn keys_are_case_insensitive() {
        let fields = r#""propagatedmount": "/mnt", "user": {"uid": 5}, "Env": null"#;
        let config = config_with(fields).unwrap();
        assert_eq!((config.propagated_mount.as_str(), config.user.uid), ("/mnt", 5));
    }

    #[test]
    fn rejects_unsupported_and_unsafe_configs() {
        for (fields, expected) in [
            (r#""interface": {"types": ["docker.logdriver/1.0"]}"#, "[docker.logdriver/1.0]"),
            (
                r#""interface": {"types": ["docker.volumedriver/1.0"], "socket": "../a"}"#,
                "expected a file name",
            ),
            (r#""propagatedMount": "/mnt/../.." "#, "invalid propagatedMount"),
            (r#""propagatedMount": "/" "#, "invalid propagatedMount"),
            (r#""propagatedMount": "/run" "#, "must not contain"),
            (r#""network": {"type": "overlay"}"#, "unsupported network type"),
            (r#""linux": {"capabilities": ["CAP_FLY"]}"#, "FLY"),
            (r#""mounts": [{"destination": "/a", "type": "nfs"}]"#, "unsupported type"),
            (r#""env": [{"name": "A=B"}]"#, "invalid environment variable"),
        ] {
            let error = config_with(fields).unwrap_err().to_string();
            assert!(error.contains(expected), "{fields}: {error}");
        }
    }
}
