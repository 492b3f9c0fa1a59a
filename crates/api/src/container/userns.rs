//! User namespace modes. A container either uses the host's user IDs or has a private ID range with
//! no privileges on the host. The names `host` and `private` match Docker.

use crate::{TaskSpec, Userns};

/// User-facing names of the modes.
const MODE_NAMES: &[(&str, Userns)] = &[
    ("host", Userns::Host),
    ("private", Userns::Private),
    ("auto", Userns::Auto),
    ("default", Userns::Default),
];

/// Capabilities that apply only to host-wide resources and have no effect in a user namespace.
const HOST_ONLY_CAPABILITIES: &[&str] = &[
    "ALL",
    "AUDIT_CONTROL",
    "AUDIT_READ",
    "BLOCK_SUSPEND",
    "BPF",
    "IPC_LOCK",
    "LINUX_IMMUTABLE",
    "MAC_ADMIN",
    "MAC_OVERRIDE",
    "PERFMON",
    "SYSLOG",
    "SYS_MODULE",
    "SYS_NICE",
    "SYS_PACCT",
    "SYS_RAWIO",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "WAKE_ALARM",
];

/// Error returned for an unknown user namespace mode.
#[derive(Debug, thiserror::Error)]
#[error("invalid user namespace \"{0}\": expected host, private, auto or default")]
pub struct UnknownUserns(String);

/// Parses `host`, `private`, `auto` or `default`. The value `default` selects the cluster setting.
pub fn parse(text: &str) -> Result<Userns, UnknownUserns> {
    let entry = MODE_NAMES.iter().find(|(name, _)| *name == text);
    entry.map(|(_, userns)| *userns).ok_or_else(|| UnknownUserns(text.to_owned()))
}

/// Returns the user-facing name of a mode.
pub fn as_str(userns: Userns) -> &'static str {
    MODE_NAMES.iter().find(|(_, mode)| *mode == userns).map_or("", |(name, _)| name)
}

/// Returns the effective mode of a new task, given the cluster's `default`.
pub fn resolve(spec: &TaskSpec, default: Userns) -> Userns {
    let requested = spec.container.as_ref().map_or(Userns::Default, |container| container.userns());
    let selected = if requested == Userns::Default { default } else { requested };
    match selected {
        Userns::Default => Userns::Host,
        Userns::Auto if fallback_reason(spec).is_some() => Userns::Host,
        mode => mode,
    }
}

/// Returns the reason that the `auto` mode uses the host user namespace for `spec` on every node,
/// if there is one.
pub fn fallback_reason(spec: &TaskSpec) -> Option<String> {
    if let Some(conflict) = private_userns_conflict(spec) {
        return Some(conflict);
    }

    let reason =
        "capability CAP_SYS_ADMIN can mount most filesystems only in the host user namespace";
    can_mount(spec).then(|| reason.to_owned())
}

/// Returns the reason that `spec` cannot use a private user namespace on any node, if there is one.
pub fn private_userns_conflict(spec: &TaskSpec) -> Option<String> {
    let container = spec.container.as_ref()?;
    if spec.networks.iter().any(|network| network.target == "host") {
        return Some("the host network requires the host user namespace".to_owned());
    }
    if let Some(option) = container.host_access_options().first() {
        return Some(format!("{option} requires the host user namespace"));
    }

    if let Some(name) = spec.external_runtime() {
        return Some(format!("runtime {name} requires the host user namespace"));
    }
    if container.ipc_mode() == crate::IpcMode::Shareable {
        return Some("ipc: shareable requires the host user namespace".to_owned());
    }
    if let Some(name) = container
        .cap_add
        .iter()
        .find(|name| HOST_ONLY_CAPABILITIES.contains(&normalize_capability(name).as_str()))
    {
        return Some(format!("capability {name} requires the host user namespace"));
    }

    // The kernel does not apply the ID mapping of a bind mount to mounts that propagate into it.
    let mount = container.mounts.iter().find(|mount| {
        matches!(mount.bind_propagation.as_str(), "slave" | "rslave" | "shared" | "rshared")
    })?;
    Some(format!(
        "bind propagation {} at {} requires the host user namespace",
        mount.bind_propagation, mount.target
    ))
}

/// Returns whether the container may mount filesystems. The kernel allows few filesystem types in a
/// user namespace.
fn can_mount(spec: &TaskSpec) -> bool {
    let Some(container) = &spec.container else { return false };
    container.cap_add.iter().any(|name| normalize_capability(name) == "SYS_ADMIN")
}

/// Converts a capability name to uppercase and strips the `CAP_` prefix.
pub fn normalize_capability(capability: &str) -> String {
    let name = capability.to_ascii_uppercase();
    name.strip_prefix("CAP_").unwrap_or(&name).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ContainerSpec, Mount, NetworkAttachmentConfig};

    fn bind(propagation: &str) -> Mount {
        Mount { bind_propagation: propagation.into(), ..Mount::default() }
    }

    fn spec(userns: Userns, edit: impl FnOnce(&mut ContainerSpec)) -> TaskSpec {
        let mut container = ContainerSpec { userns: userns.into(), ..ContainerSpec::default() };
        edit(&mut container);
        TaskSpec { container: Some(container), ..TaskSpec::default() }
    }

    #[test]
    fn service_overrides_cluster_and_default_is_host() {
        let unset = spec(Userns::Default, |_| {});
        assert_eq!(resolve(&unset, Userns::Default), Userns::Host);
        assert_eq!(resolve(&unset, Userns::Auto), Userns::Auto);
        assert_eq!(resolve(&spec(Userns::Host, |_| {}), Userns::Private), Userns::Host);
        assert_eq!(resolve(&spec(Userns::Private, |_| {}), Userns::Host), Userns::Private);
    }

    #[test]
    fn auto_falls_back_to_host_when_required() {
        let auto = |edit: fn(&mut ContainerSpec)| resolve(&spec(Userns::Auto, edit), Userns::Host);
        assert_eq!(auto(|c| c.cap_add = vec!["CAP_NET_ADMIN".into()]), Userns::Auto);
        assert_eq!(auto(|c| c.cap_add = vec!["sys_time".into()]), Userns::Host);
        assert_eq!(auto(|c| c.cap_add = vec!["CAP_SYS_ADMIN".into()]), Userns::Host);
        assert_eq!(auto(|c| c.user = "65535:100".into()), Userns::Auto);
        assert_eq!(auto(|c| c.user = "70000".into()), Userns::Auto);
        assert_eq!(auto(|c| c.mounts = vec![bind("rprivate")]), Userns::Auto);
        assert_eq!(auto(|c| c.mounts = vec![bind("rslave")]), Userns::Host);
        assert_eq!(auto(|c| c.mounts = vec![bind(""), bind("shared")]), Userns::Host);
        let mut on_host = spec(Userns::Auto, |_| {});
        on_host.networks =
            vec![NetworkAttachmentConfig { target: "host".into(), ..Default::default() }];
        assert_eq!(resolve(&on_host, Userns::Host), Userns::Host);
    }

    #[test]
    fn mode_names_round_trip() {
        for (text, userns) in MODE_NAMES {
            assert_eq!(parse(text).unwrap(), *userns);
            assert_eq!(as_str(*userns), *text);
        }
        let error = parse("keep-id").unwrap_err().to_string();
        let expected = "expected host, private, auto or default";
        assert_eq!(error, format!("invalid user namespace \"keep-id\": {expected}"));
    }
}
