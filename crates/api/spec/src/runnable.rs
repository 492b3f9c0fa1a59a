//! Detects specs that SwarmKit accepts although no node can run them (ADR 62). Managers reject such a spec or warn about it,
//! depending on the request, and the agent rejects its tasks before it does any work for them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use swarm_api::mount::Type;
use swarm_api::{
    ContainerSpec, HostAccess, IpcMode, Mount, PortConfig, TaskSpec, host_access, limits, name,
};
use swarm_reference::ImageRef;
use swarm_template as template;

use crate::{file_target, hosts, kernel};

/// Networks that cannot be combined with any other network.
const EXCLUSIVE_NETWORKS: [&str; 2] = ["host", "none"];
/// Maximum length of a NIS domain name in Linux.
const MAX_DOMAINNAME_LEN: usize = 64;

/// The reason that no node can run a spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unrunnable(String);

fn invalid(error: impl std::fmt::Display) -> Unrunnable {
    Unrunnable(error.to_string())
}

/// Checks a task spec and the ports that its service publishes.
pub fn check(task: &TaskSpec, ports: &[PortConfig]) -> Result<(), Unrunnable> {
    check_networks(task, ports)?;
    check_interfaces(task)?;
    let Some(container) = &task.container else { return Ok(()) };
    check_cgroup(task, container)?;
    if let Some(access) = &container.host_access {
        check_devices(access)?;
        check_namespaces(container, access)?;
        check_joined_network(task, container, ports)?;
    }
    check_process(container)?;
    check_env(&container.env)?;
    container.mounts.iter().try_for_each(check_mount_target)?;
    container.mounts.iter().try_for_each(check_mount_source)?;
    check_files(container)?;
    check_network_settings(container)?;
    check_health_test(container)?;
    check_hooks(container)?;
    check_kernel_names(container)
}

fn check_networks(task: &TaskSpec, ports: &[PortConfig]) -> Result<(), Unrunnable> {
    let mut names = task.networks.iter().map(|network| network.target.as_str());
    let Some(name) = names.clone().find(|name| EXCLUSIVE_NETWORKS.contains(name)) else {
        return Ok(());
    };
    if let Some(other) = names.find(|other| *other != name) {
        return Err(Unrunnable(format!(
            "network {name} cannot be combined with network {other}: attach to only one of them"
        )));
    }
    if ports.iter().any(PortConfig::is_ingress) {
        return Err(Unrunnable(format!(
            "a service on network {name} cannot publish ports in ingress mode because its \
             tasks are not attached to a swarm network; use mode=host or another network"
        )));
    }
    Ok(())
}

fn check_interfaces(task: &TaskSpec) -> Result<(), Unrunnable> {
    let mut names = BTreeSet::new();
    for network in &task.networks {
        let Some(interface) = &network.interface else { continue };
        interface.check().map_err(invalid)?;
        if name::is_predefined_network(&network.target) {
            let target = &network.target;
            return Err(Unrunnable(format!(
                "network {target} does not support interface settings"
            )));
        }
        if !interface.name.is_empty() && !names.insert(&interface.name) {
            return Err(Unrunnable(format!("duplicate interface name {}", interface.name)));
        }
    }
    Ok(())
}

fn check_cgroup(task: &TaskSpec, container: &ContainerSpec) -> Result<(), Unrunnable> {
    let Some(options) = &container.cgroup else { return Ok(()) };
    let limits = task.resources.as_ref().and_then(|resources| resources.limits.clone());
    options.check(&limits.unwrap_or_default()).map_err(invalid)
}

fn check_devices(access: &HostAccess) -> Result<(), Unrunnable> {
    for rule in &access.device_cgroup_rules {
        host_access::parse_device_rule(rule).map_err(invalid)?;
    }
    access.gpus.iter().try_for_each(|request| request.check().map_err(invalid))
}

/// Rejects settings that select two modes for the same namespace.
fn check_namespaces(container: &ContainerSpec, access: &HostAccess) -> Result<(), Unrunnable> {
    for service in access.joined_services() {
        name::validate_service(service).map_err(invalid)?;
    }
    let ipc_modes =
        [access.ipc, !access.ipc_service.is_empty(), container.ipc_mode() != IpcMode::Private];
    let has_name = !container.hostname.is_empty() || !container.domainname.is_empty();
    let message = if access.uts && has_name {
        "hostname and domainname cannot be set in the host's UTS namespace"
    } else if access.pid && !access.pid_service.is_empty() {
        "the PID namespace can be shared with either the host or a service"
    } else if ipc_modes.into_iter().filter(|is_set| *is_set).count() > 1 {
        "only one IPC mode can be set"
    } else if access.cgroup_parent.contains(char::is_control) {
        "cgroup_parent must not contain control characters"
    } else {
        return Ok(());
    };
    Err(Unrunnable(message.into()))
}

/// Rejects network settings of a task that joins the network namespace of another service.
fn check_joined_network(
    task: &TaskSpec,
    container: &ContainerSpec,
    ports: &[PortConfig],
) -> Result<(), Unrunnable> {
    let service = container.host_access.as_ref().map_or("", |access| &access.network_service);
    let settings = [
        (!task.networks.is_empty(), "networks"),
        (!ports.is_empty(), "published ports"),
        (!container.hostname.is_empty(), "a hostname"),
        (container.dns.as_ref().is_some_and(|dns| *dns != Default::default()), "DNS settings"),
        (!container.hosts.is_empty(), "extra hosts"),
    ];
    match settings.into_iter().find(|(is_set, _)| *is_set && !service.is_empty()) {
        Some((_, setting)) => Err(Unrunnable(format!(
            "a service that uses the network of service {service} cannot have {setting}: move the \
             setting to {service}"
        ))),
        None => Ok(()),
    }
}

fn check_process(container: &ContainerSpec) -> Result<(), Unrunnable> {
    if container.command == [""] && container.args.is_empty() {
        let message =
            "no command specified: clearing the entrypoint also clears the image's command";
        return Err(Unrunnable(message.into()));
    }
    let health_args = container.healthcheck.iter().flat_map(|health| &health.test);
    let mut args = container.command.iter().chain(&container.args).chain(health_args);
    if args.any(|arg| arg.contains('\0')) {
        let message = "command and health check arguments must not contain NUL bytes";
        return Err(Unrunnable(message.into()));
    }
    if !container.dir.is_empty() && !container.dir.starts_with('/') {
        let message = format!("working directory {:?} must be an absolute path", container.dir);
        return Err(Unrunnable(message));
    }
    if container.annotations.contains_key("") {
        return Err(Unrunnable("the name of an annotation must not be empty".into()));
    }
    let (allowed, score) = (limits::OOM_SCORE_ADJ_RANGE, container.oom_score_adj);
    if !allowed.contains(&score) {
        let (min, max) = (allowed.start(), allowed.end());
        let message = format!("oom score {score} must be from {min} to {max}");
        return Err(Unrunnable(message));
    }
    Ok(())
}

fn check_hooks(container: &ContainerSpec) -> Result<(), Unrunnable> {
    for (kind, hooks) in container.hooks_by_kind() {
        for (number, hook) in (1..).zip(hooks) {
            hook.validate().map_err(|error| invalid(format!("{kind} hook {number}: {error}")))?;
        }
    }
    Ok(())
}

/// Validates signal, capability and ulimit names.
fn check_kernel_names(container: &ContainerSpec) -> Result<(), Unrunnable> {
    let signal = &container.stop_signal;
    if !signal.is_empty() && !kernel::is_signal(signal) {
        return Err(Unrunnable(format!("unknown stop signal {signal:?}")));
    }
    let mut capabilities = container.cap_add.iter().chain(&container.cap_drop);
    if let Some(unknown) = capabilities.find(|name| !kernel::is_capability(name)) {
        return Err(Unrunnable(format!("unknown capability {unknown:?}")));
    }
    for ulimit in &container.ulimits {
        if !kernel::is_ulimit(&ulimit.name) {
            return Err(Unrunnable(format!("unknown ulimit {:?}", ulimit.name)));
        }
        if ulimit.soft > ulimit.hard && ulimit.hard >= 0 {
            return Err(Unrunnable(format!(
                "ulimit {}: soft limit {} is above hard limit {}",
                ulimit.name, ulimit.soft, ulimit.hard
            )));
        }
    }
    Ok(())
}

fn check_env(env: &[String]) -> Result<(), Unrunnable> {
    match env.iter().find(|e| e.is_empty() || e.starts_with('=') || e.contains('\0')) {
        None => Ok(()),
        Some(value) => {
            let message = format!("invalid environment variable {value:?}: expected NAME=VALUE");
            Err(Unrunnable(message))
        }
    }
}

/// Returns whether the path is absolute or starts with a placeholder. The expanded path is checked on the node.
fn may_be_absolute(path: &str) -> bool {
    path.starts_with('/') || path.starts_with("{{")
}

fn check_mount_target(mount: &Mount) -> Result<(), Unrunnable> {
    let target = mount.target.as_str();
    if !may_be_absolute(target) || target == "/" {
        return Err(Unrunnable(format!(
            "invalid mount target {target:?}: must be an absolute path other than /"
        )));
    }
    Ok(())
}

fn check_mount_source(mount: &Mount) -> Result<(), Unrunnable> {
    let source = mount.source.as_str();
    match mount.r#type() {
        Type::Bind if !may_be_absolute(source) => Err(Unrunnable(format!(
            "invalid bind mount source {source:?}: must be an absolute path"
        ))),
        Type::Tmpfs if !source.is_empty() => {
            let message = format!("invalid tmpfs source {source:?}: must be empty");
            Err(Unrunnable(message))
        }
        Type::Image => match ImageRef::parse(source) {
            Ok(_) => Ok(()),
            Err(error) => Err(invalid(format!("image mount at {}: {error}", mount.target))),
        },
        // An empty name creates an anonymous volume. Templates are expanded on the node.
        Type::Volume if !source.is_empty() && !source.contains("{{") => {
            name::validate_volume(source).map_err(invalid)
        }
        _ => Ok(()),
    }
}

/// Checks the paths and owners of secrets and configs. The owner must be numeric because user names can only be resolved
/// inside the image.
fn check_files(container: &ContainerSpec) -> Result<(), Unrunnable> {
    for file in file_target::files(container) {
        let (kind, name) = (file.kind, file.name);
        let mut owners = file.target.iter().flat_map(|target| [&target.uid, &target.gid]);
        if let Some(value) = owners.find(|id| !id.is_empty() && id.parse::<u32>().is_err()) {
            let message = format!("{kind} {name}: invalid file owner {value:?}: expected a number");
            return Err(Unrunnable(message));
        }
        if file.path() == "/" {
            return Err(Unrunnable(format!(
                "{kind} {name}: target \"/\" is not a valid file path"
            )));
        }
    }
    Ok(())
}

/// Validates the hostname, `/etc/hosts` entries, DNS settings and sysctls.
fn check_network_settings(container: &ContainerSpec) -> Result<(), Unrunnable> {
    if !container.hostname.is_empty() {
        let masked = template::mask_placeholders(&container.hostname).map_err(invalid)?;
        name::validate_container_hostname(&masked).map_err(invalid)?;
    }
    let is_domain_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let domain = &container.domainname;
    if domain.len() > MAX_DOMAINNAME_LEN || !domain.bytes().all(is_domain_byte) {
        return Err(Unrunnable(format!(
            "invalid domainname {domain:?}: expected at most {MAX_DOMAINNAME_LEN} letters, digits \
             and characters of \"-_.\""
        )));
    }
    if let Some(value) = container.hosts.iter().find(|line| !hosts::is_valid_entry(line)) {
        return Err(Unrunnable(format!("invalid host entry {value:?}: expected \"IP NAME\"")));
    }
    let servers = container.dns.iter().flat_map(|d| &d.nameservers);
    if let Some(value) = servers.into_iter().find(|s| s.parse::<IpAddr>().is_err()) {
        return Err(Unrunnable(format!("invalid dns server {value:?}: expected an IP address")));
    }
    let entries = container.dns.iter().flat_map(|d| d.search.iter().chain(&d.options));
    if let Some(value) =
        entries.into_iter().find(|w| w.is_empty() || w.contains(char::is_whitespace))
    {
        let message = format!(
            "invalid dns search domain or option {value:?}: must not be empty or contain whitespace"
        );
        return Err(Unrunnable(message));
    }
    if let Some(value) = container.sysctls.keys().find(|k| !k.contains('.')) {
        return Err(Unrunnable(format!("invalid sysctl {value:?}: expected a name such as a.b.c")));
    }
    Ok(())
}

fn check_health_test(container: &ContainerSpec) -> Result<(), Unrunnable> {
    let Some(health) = &container.healthcheck else { return Ok(()) };
    match health.test.first().map(String::as_str) {
        None | Some("NONE" | "CMD" | "CMD-SHELL") => {}
        Some(other) => {
            return Err(Unrunnable(format!(
                "invalid healthcheck test {other:?}: must begin with NONE, CMD or CMD-SHELL"
            )));
        }
    }
    Ok(())
}
