//! The host access that a plugin requires, in Docker's terms. Performs no I/O.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/plugin/backend_linux.go>.

use std::collections::BTreeSet;

use swarm_docker_types::plugin::{PluginConfig, PluginPrivilege};
use swarm_image::excerpt;

use crate::error::{PluginError, Result};

/// Returns the privileges that the user must grant.
pub fn required(config: &PluginConfig) -> Vec<PluginPrivilege> {
    let mut privileges = Vec::new();
    let mut add = |name: &str, description: &str, value: &[String]| {
        privileges.push(PluginPrivilege {
            name: name.to_owned(),
            description: description.to_owned(),
            value: value.to_vec(),
        });
    };
    let linux = &config.linux;
    let enabled = ["true".to_owned()];

    if !matches!(config.network.kind.as_str(), "" | "null" | "bridge") {
        let kind = std::slice::from_ref(&config.network.kind);
        add("network", "permissions to access a network", kind);
    }
    if config.ipc_host {
        add("host ipc namespace", "allow access to host ipc namespace", &enabled);
    }
    if config.pid_host {
        add("host pid namespace", "allow access to host pid namespace", &enabled);
    }

    for mount in config.mounts.iter().filter(|mount| mount.source.is_some()) {
        add("mount", "host path to mount", mount.source.as_slice());
    }
    for device in linux.devices.iter().filter(|device| device.path.is_some()) {
        add("device", "host device to access", device.path.as_slice());
    }

    if linux.allow_all_devices {
        add("allow-all-devices", "allow 'rwm' access to all devices", &enabled);
    }
    if !linux.capabilities.is_empty() {
        add("capabilities", "list of additional capabilities required", &linux.capabilities);
    }
    privileges
}

/// Fails unless `granted` contains exactly the required privileges, in any order. The plugin may
/// have been replaced in the registry since the user reviewed them.
pub fn verify(config: &PluginConfig, granted: &[PluginPrivilege]) -> Result<()> {
    let required = required(config);
    let required = grants(&required);
    if required == grants(granted) {
        return Ok(());
    }

    let list: Vec<String> =
        required.iter().map(|(name, value)| format!("{name}={value}")).collect();
    Err(PluginError::IncorrectPrivileges(format!("[{}]", excerpt(list.join(", ")))))
}

/// Returns the pairs of privilege name and value.
fn grants(privileges: &[PluginPrivilege]) -> BTreeSet<(&String, &String)> {
    privileges.iter().flat_map(|p| p.value.iter().map(move |value| (&p.name, value))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::config_with;

    #[test]
    fn granted_privileges_must_match() {
        let fields = r#""network": {"type": "host"}, "pidhost": true,
            "mounts": [{"source": "/a", "destination": "/a", "type": "bind"}],
            "linux": {"capabilities": ["CAP_SYS_ADMIN"], "devices": [{"path": "/dev/fuse"}]}"#;
        let mut config = config_with(fields).unwrap();
        let mut granted = required(&config);
        let names: Vec<&str> = granted.iter().map(|privilege| privilege.name.as_str()).collect();
        assert_eq!(names, ["network", "host pid namespace", "mount", "device", "capabilities"]);
        granted.reverse();
        verify(&config, &granted).unwrap();
        assert!(verify(&config, &granted[1..]).is_err());
        config.mounts[0].source = Some("/".to_owned());
        assert!(verify(&config, &granted).unwrap_err().to_string().contains("mount=/,"));
    }
}
