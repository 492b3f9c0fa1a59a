//! Detects specs that SwarmKit accepts although no node can run them. Managers reject such a spec
//! or warn about it, depending on the request, and the agent rejects its tasks before it does any
//! work for them.
//!
//! In SwarmKit: <https://github.com/moby/swarmkit/blob/v2.1.2/manager/controlapi/service.go>.

use std::collections::BTreeSet;
use std::net::IpAddr;

use swarm_api::container::cgroup::CgroupError;
use swarm_api::container::gpu::GpuError;
use swarm_api::container::hook::InvalidHook;
use swarm_api::container::host_access;
use swarm_api::container::host_access::InvalidDeviceRule;
use swarm_api::container::mount::Type;
use swarm_api::name::NameError;
use swarm_api::network::interface::InterfaceError;
use swarm_api::{ContainerSpec, HostAccess, IpcMode, Mount, PortConfig, TaskSpec, limits, name};
use swarm_reference::{ImageRef, ImageRefError};
use swarm_template::{self as template, TemplateError};

use crate::{file_target, hosts, kernel};

/// Networks that cannot be combined with any other network.
const EXCLUSIVE_NETWORKS: [&str; 2] = ["host", "none"];
/// Maximum length of a NIS domain name in Linux.
const MAX_DOMAINNAME_LEN: usize = 64;

/// The reason that no node can run a spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unrunnable {
    #[error("network {name} cannot be combined with network {other}: attach to only one of them")]
    ExclusiveNetwork { name: String, other: String },
    #[error(
        "a service on network {0} cannot publish ports in ingress mode because its tasks are not \
         attached to a swarm network; use mode=host or another network"
    )]
    IngressWithoutNetwork(String),
    #[error("network {0} does not support interface settings")]
    InterfaceOnPredefinedNetwork(String),
    #[error("duplicate interface name {0}")]
    DuplicateInterface(String),
    #[error(
        "a service that uses the network of service {service} cannot have {setting}: move the \
         setting to {service}"
    )]
    JoinedNetworkSetting { service: String, setting: &'static str },
    #[error(
        "invalid domainname {0:?}: expected at most {MAX_DOMAINNAME_LEN} letters, digits and \
         characters of \"-_.\""
    )]
    Domainname(String),
    #[error("invalid host entry {0:?}: expected \"IP NAME\"")]
    HostEntry(String),
    #[error("invalid dns server {0:?}: expected an IP address")]
    DnsServer(String),
    #[error("invalid dns search domain or option {0:?}: must not be empty or contain whitespace")]
    DnsEntry(String),
    #[error("invalid sysctl {0:?}: expected a name such as a.b.c")]
    Sysctl(String),

    #[error("hostname and domainname cannot be set in the host's UTS namespace")]
    NameInHostUts,
    #[error("the PID namespace can be shared with either the host or a service")]
    SeveralPidModes,
    #[error("only one IPC mode can be set")]
    SeveralIpcModes,
    #[error("cgroup_parent must not contain control characters")]
    CgroupParent,

    #[error("no command specified: clearing the entrypoint also clears the image's command")]
    NoCommand,
    #[error("command and health check arguments must not contain NUL bytes")]
    NulInArgument,
    #[error("working directory {0:?} must be an absolute path")]
    RelativeDir(String),
    #[error("the name of an annotation must not be empty")]
    EmptyAnnotationName,
    #[error(
    "oom score {0} must be from {min} to {max}",
    min = limits::OOM_SCORE_ADJ_RANGE.start(),
    max = limits::OOM_SCORE_ADJ_RANGE.end()
)]
    OomScore(i64),
    #[error("invalid environment variable {0:?}: expected NAME=VALUE")]
    Env(String),
    #[error("invalid healthcheck test {0:?}: must begin with NONE, CMD or CMD-SHELL")]
    HealthTest(String),
    #[error("{kind} hook {number}: {error}")]
    Hook { kind: &'static str, number: usize, error: InvalidHook },
    #[error("unknown stop signal {0:?}")]
    StopSignal(String),
    #[error("unknown capability {0:?}")]
    Capability(String),
    #[error("unknown ulimit {0:?}")]
    Ulimit(String),
    #[error("ulimit {name}: soft limit {soft} is above hard limit {hard}")]
    SoftLimitAboveHard { name: String, soft: i64, hard: i64 },

    #[error("invalid mount target {0:?}: must be an absolute path other than /")]
    MountTarget(String),
    #[error("invalid bind mount source {0:?}: must be an absolute path")]
    BindSource(String),
    #[error("invalid tmpfs source {0:?}: must be empty")]
    TmpfsSource(String),
    #[error("image mount at {target}: {error}")]
    ImageSource { target: String, error: ImageRefError },
    #[error("{kind} {name}: invalid file owner {owner:?}: expected a number")]
    FileOwner { kind: &'static str, name: String, owner: String },
    #[error("{kind} {name}: target \"/\" is not a valid file path")]
    FileAtRoot { kind: &'static str, name: String },

    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    #[error(transparent)]
    DeviceRule(#[from] InvalidDeviceRule),
    #[error(transparent)]
    Gpu(#[from] GpuError),
    #[error(transparent)]
    Interface(#[from] InterfaceError),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Runtime(#[from] swarm_api::container::runtime::InvalidName),
    #[error(transparent)]
    Template(#[from] TemplateError),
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

    swarm_api::container::runtime::check_name(&container.runtime)?;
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
        return Err(Unrunnable::ExclusiveNetwork {
            name: name.to_owned(),
            other: other.to_owned(),
        });
    }
    if ports.iter().any(PortConfig::is_ingress) {
        return Err(Unrunnable::IngressWithoutNetwork(name.to_owned()));
    }
    Ok(())
}

fn check_interfaces(task: &TaskSpec) -> Result<(), Unrunnable> {
    let mut names = BTreeSet::new();
    for network in &task.networks {
        let Some(interface) = &network.interface else { continue };
        interface.check()?;
        if name::is_predefined_network(&network.target) {
            return Err(Unrunnable::InterfaceOnPredefinedNetwork(network.target.clone()));
        }
        if !interface.name.is_empty() && !names.insert(&interface.name) {
            return Err(Unrunnable::DuplicateInterface(interface.name.clone()));
        }
    }
    Ok(())
}

fn check_cgroup(task: &TaskSpec, container: &ContainerSpec) -> Result<(), Unrunnable> {
    let Some(options) = &container.cgroup else { return Ok(()) };
    let limits = task.resources.as_ref().and_then(|resources| resources.limits.clone());
    Ok(options.check(&limits.unwrap_or_default())?)
}

fn check_devices(access: &HostAccess) -> Result<(), Unrunnable> {
    for rule in &access.device_cgroup_rules {
        host_access::parse_device_rule(rule)?;
    }
    for request in &access.gpus {
        request.check()?;
    }
    Ok(())
}

/// Rejects settings that select two modes for the same namespace.
fn check_namespaces(container: &ContainerSpec, access: &HostAccess) -> Result<(), Unrunnable> {
    for service in access.joined_services() {
        name::validate_service(service)?;
    }

    let has_name = !container.hostname.is_empty() || !container.domainname.is_empty();
    if access.uts && has_name {
        return Err(Unrunnable::NameInHostUts);
    }
    if access.pid && !access.pid_service.is_empty() {
        return Err(Unrunnable::SeveralPidModes);
    }

    let ipc_modes =
        [access.ipc, !access.ipc_service.is_empty(), container.ipc_mode() != IpcMode::Private];
    if ipc_modes.into_iter().filter(|is_set| *is_set).count() > 1 {
        return Err(Unrunnable::SeveralIpcModes);
    }
    if access.cgroup_parent.contains(char::is_control) {
        return Err(Unrunnable::CgroupParent);
    }
    Ok(())
}

/// Rejects network settings of a task that joins the network namespace of another service.
fn check_joined_network(
    task: &TaskSpec,
    container: &ContainerSpec,
    ports: &[PortConfig],
) -> Result<(), Unrunnable> {
    let service = container.host_access.as_ref().map_or("", |access| &access.network_service);
    if service.is_empty() {
        return Ok(());
    }

    let settings = [
        (!task.networks.is_empty(), "networks"),
        (!ports.is_empty(), "published ports"),
        (!container.hostname.is_empty(), "a hostname"),
        (container.dns.as_ref().is_some_and(|dns| *dns != Default::default()), "DNS settings"),
        (!container.hosts.is_empty(), "extra hosts"),
    ];
    match settings.into_iter().find(|(is_set, _)| *is_set) {
        Some((_, setting)) => {
            Err(Unrunnable::JoinedNetworkSetting { service: service.to_owned(), setting })
        }
        None => Ok(()),
    }
}

fn check_process(container: &ContainerSpec) -> Result<(), Unrunnable> {
    if container.command == [""] && container.args.is_empty() {
        return Err(Unrunnable::NoCommand);
    }

    let health_args = container.healthcheck.iter().flat_map(|health| &health.test);
    let mut args = container.command.iter().chain(&container.args).chain(health_args);
    if args.any(|arg| arg.contains('\0')) {
        return Err(Unrunnable::NulInArgument);
    }

    if !container.dir.is_empty() && !container.dir.starts_with('/') {
        return Err(Unrunnable::RelativeDir(container.dir.clone()));
    }
    if container.annotations.contains_key("") {
        return Err(Unrunnable::EmptyAnnotationName);
    }
    if !limits::OOM_SCORE_ADJ_RANGE.contains(&container.oom_score_adj) {
        return Err(Unrunnable::OomScore(container.oom_score_adj));
    }
    Ok(())
}

fn check_hooks(container: &ContainerSpec) -> Result<(), Unrunnable> {
    for (kind, hooks) in container.hooks_by_kind() {
        for (number, hook) in (1..).zip(hooks) {
            hook.validate().map_err(|error| Unrunnable::Hook { kind, number, error })?;
        }
    }
    Ok(())
}

/// Validates signal, capability and ulimit names.
fn check_kernel_names(container: &ContainerSpec) -> Result<(), Unrunnable> {
    let signal = &container.stop_signal;
    if !signal.is_empty() && !kernel::is_signal(signal) {
        return Err(Unrunnable::StopSignal(signal.clone()));
    }

    let mut capabilities = container.cap_add.iter().chain(&container.cap_drop);
    if let Some(unknown) = capabilities.find(|name| !kernel::is_capability(name)) {
        return Err(Unrunnable::Capability(unknown.clone()));
    }

    for ulimit in &container.ulimits {
        if !kernel::is_ulimit(&ulimit.name) {
            return Err(Unrunnable::Ulimit(ulimit.name.clone()));
        }
        // A negative hard limit means unlimited.
        if ulimit.soft > ulimit.hard && ulimit.hard >= 0 {
            return Err(Unrunnable::SoftLimitAboveHard {
                name: ulimit.name.clone(),
                soft: ulimit.soft,
                hard: ulimit.hard,
            });
        }
    }
    Ok(())
}

fn check_env(env: &[String]) -> Result<(), Unrunnable> {
    for entry in env {
        if entry.is_empty() || entry.starts_with('=') || entry.contains('\0') {
            return Err(Unrunnable::Env(entry.clone()));
        }
    }
    Ok(())
}

/// Returns whether the path is absolute or starts with a placeholder. The expanded path is checked
/// on the node.
fn may_be_absolute(path: &str) -> bool {
    path.starts_with('/') || path.starts_with("{{")
}

fn check_mount_target(mount: &Mount) -> Result<(), Unrunnable> {
    let target = mount.target.as_str();
    if !may_be_absolute(target) || target == "/" {
        return Err(Unrunnable::MountTarget(target.to_owned()));
    }
    Ok(())
}

fn check_mount_source(mount: &Mount) -> Result<(), Unrunnable> {
    let source = mount.source.as_str();
    match mount.r#type() {
        Type::Bind if !may_be_absolute(source) => Err(Unrunnable::BindSource(source.to_owned())),
        Type::Tmpfs if !source.is_empty() => Err(Unrunnable::TmpfsSource(source.to_owned())),
        Type::Image => match ImageRef::parse(source) {
            Ok(_) => Ok(()),
            Err(error) => Err(Unrunnable::ImageSource { target: mount.target.clone(), error }),
        },
        // An empty name creates an anonymous volume. Templates are expanded on the node.
        Type::Volume if !source.is_empty() && !source.contains("{{") => {
            Ok(name::validate_volume(source)?)
        }
        _ => Ok(()),
    }
}

/// Checks the paths and owners of secrets and configs. The owner must be numeric because user names
/// can only be resolved inside the image.
fn check_files(container: &ContainerSpec) -> Result<(), Unrunnable> {
    for file in file_target::files(container) {
        let mut owners = file.target.iter().flat_map(|target| [&target.uid, &target.gid]);
        if let Some(owner) = owners.find(|id| !id.is_empty() && id.parse::<u32>().is_err()) {
            return Err(Unrunnable::FileOwner {
                kind: file.kind,
                name: file.name.to_owned(),
                owner: owner.clone(),
            });
        }
        if file.path() == "/" {
            return Err(Unrunnable::FileAtRoot { kind: file.kind, name: file.name.to_owned() });
        }
    }
    Ok(())
}

/// Validates the hostname, `/etc/hosts` entries, DNS settings and sysctls.
fn check_network_settings(container: &ContainerSpec) -> Result<(), Unrunnable> {
    if !container.hostname.is_empty() {
        let masked = template::mask_placeholders(&container.hostname)?;
        name::validate_container_hostname(&masked)?;
    }

    let is_domain_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let domain = &container.domainname;
    if domain.len() > MAX_DOMAINNAME_LEN || !domain.bytes().all(is_domain_byte) {
        return Err(Unrunnable::Domainname(domain.clone()));
    }

    if let Some(value) = container.hosts.iter().find(|line| !hosts::is_valid_entry(line)) {
        return Err(Unrunnable::HostEntry(value.clone()));
    }
    if let Some(dns) = &container.dns {
        if let Some(server) =
            dns.nameservers.iter().find(|server| server.parse::<IpAddr>().is_err())
        {
            return Err(Unrunnable::DnsServer(server.clone()));
        }
        for entry in dns.search.iter().chain(&dns.options) {
            if entry.is_empty() || entry.contains(char::is_whitespace) {
                return Err(Unrunnable::DnsEntry(entry.clone()));
            }
        }
    }

    if let Some(name) = container.sysctls.keys().find(|name| !name.contains('.')) {
        return Err(Unrunnable::Sysctl(name.clone()));
    }
    Ok(())
}

fn check_health_test(container: &ContainerSpec) -> Result<(), Unrunnable> {
    let Some(health) = &container.healthcheck else { return Ok(()) };
    match health.test.first().map(String::as_str) {
        None | Some("NONE" | "CMD" | "CMD-SHELL") => Ok(()),
        Some(other) => Err(Unrunnable::HealthTest(other.to_owned())),
    }
}
