//! Parsing and validation of a plugin's `config.json`. Performs no I/O.

use std::path::{Component, Path};

use swarm_docker_types::plugin::{PluginConfig, PluginInterface};
use swarm_docker_types::wire::decode::decode;
use swarm_image::excerpt;

use crate::error::{PluginError, Result};
use crate::spec::{self, SOCKET_DIR};

/// Maximum size of a config in bytes. Real configs have a few kilobytes.
pub const MAX_SIZE: usize = 256 << 10;
const VOLUME_DRIVER: &str = "docker.volumedriver/1.0";
const HTTP_PROTOCOL: &str = "moby.plugins.http/v1";
/// As in Docker, every type except `host` results in a namespace with only a loopback interface.
const NETWORK_TYPES: [&str; 5] = ["", "host", "bridge", "none", "null"];

/// Parses a config. Keys are case-insensitive. Fails if it requires a feature that is not supported.
pub fn parse(json: &[u8]) -> Result<PluginConfig> {
    let parse_and_validate = || {
        if json.len() > MAX_SIZE {
            return Err(format!("config.json exceeds the limit of {MAX_SIZE} bytes"));
        }
        let value = serde_json::from_slice(json).map_err(|e| format!("config.json: {e}"))?;
        let config = decode(value).map_err(|e| format!("config.json: {e}"))?;
        validate(&config).map(|()| config)
    };
    parse_and_validate().map_err(PluginError::InvalidConfig)
}

fn validate(config: &PluginConfig) -> Result<(), String> {
    validate_interface(&config.interface)?;
    if !NETWORK_TYPES.contains(&config.network.kind.as_str()) {
        let kind = excerpt(&config.network.kind);
        return Err(format!("unsupported network type \"{kind}\": expected host, bridge or none"));
    }
    swarm_engine::profile::resolve_capabilities(&config.linux.capabilities, &[])?;
    for mount in &config.mounts {
        validate_path("mount destination", &mount.destination)?;
        spec::bind_options(mount)?;
    }
    if let Some(variable) = config.env.iter().find(|v| v.name.is_empty() || v.name.contains('=')) {
        return Err(format!("invalid environment variable name \"{}\"", excerpt(&variable.name)));
    }
    let propagated = &config.propagated_mount;
    if propagated.is_empty() {
        return Ok(());
    }
    validate_path("propagatedMount", propagated)?;
    if Path::new(SOCKET_DIR).starts_with(propagated) {
        return Err(format!("propagatedMount {propagated} must not contain {SOCKET_DIR}"));
    }
    Ok(())
}

fn validate_interface(interface: &PluginInterface) -> Result<(), String> {
    let PluginInterface { protocol_scheme, socket, types } = interface;
    if types.is_empty() || types.iter().any(|kind| kind != VOLUME_DRIVER) {
        let types = excerpt(types.join(", "));
        return Err(format!("unsupported interface types [{types}]: expected {VOLUME_DRIVER}"));
    }
    if !protocol_scheme.is_empty() && protocol_scheme != HTTP_PROTOCOL {
        let scheme = excerpt(protocol_scheme);
        return Err(format!("unsupported protocol scheme \"{scheme}\": expected {HTTP_PROTOCOL}"));
    }
    if matches!(socket.as_str(), "" | "." | "..") || socket.contains(['/', '\0']) {
        let socket = excerpt(socket);
        return Err(format!("invalid interface socket \"{socket}\": expected a file name"));
    }
    Ok(())
}

/// Fails unless `path` is absolute, is not the root directory and contains no `..`.
pub fn validate_path(field: &str, path: &str) -> Result<(), String> {
    let has_parent_dir = Path::new(path).components().any(|part| part == Component::ParentDir);
    if path.starts_with('/') && Path::new(path).parent().is_some() && !has_parent_dir {
        return Ok(());
    }
    let path = excerpt(path);
    Err(format!("invalid {field} \"{path}\": expected an absolute path below / without \"..\""))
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
