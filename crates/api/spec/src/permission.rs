//! Classifies every field of a spec as either available to all stacks, or needing a permission in
//! the policy of a restricted stack.
//!
//! This is an allow-list. Each message is destructured without `..`, so a new field does not
//! compile until it is classified here. `field: _` means that any value is allowed. References to
//! other objects depend on the cluster's state and are checked by the managers.

mod cgroup;
mod container;
mod route;
#[cfg(test)]
mod tests;

use swarm_api::container::userns;
use swarm_api::service_spec::Mode;
use swarm_api::stack::policy::{Permission, PermissionKind};
use swarm_api::*;

pub use self::route::route_need;
use crate::log_driver;

/// Maximum process limit of a task without the `limits` permission.
pub const MAX_PIDS: i64 = 16_384;
/// Maximum `memlock` and `msgqueue` ulimit without the `limits` permission, in bytes.
pub const MAX_LOCKED_BYTES: i64 = 64 << 20;
/// Shortest prefix of an IPv4 subnet that an operator may take from the address pool.
const MIN_SUBNET_PREFIX: u8 = 16;
/// The default of `net.ipv4.ip_local_port_range`.
const EPHEMERAL_PORTS: &str = "32768-60999";

/// A setting that a restricted stack may use only with a permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Need {
    /// The narrowest permission that allows the setting.
    pub permission: Permission,
    /// The setting, as a noun phrase for messages.
    pub setting: String,
}

impl Need {
    /// Creates a need from a permission, or from a kind that has no value.
    pub fn new(permission: impl Into<Permission>, setting: impl Into<String>) -> Self {
        Self { permission: permission.into(), setting: setting.into() }
    }

    /// Creates the need for a named resource. The setting is the same text, such as `port 80`.
    pub fn named(kind: PermissionKind, name: &str) -> Self {
        Self::new(Permission::new(kind, name), format!("{} {name}", kind.as_str()))
    }
}

/// Returns the permissions that a service spec needs regardless of the cluster's state.
pub fn service_needs(spec: &ServiceSpec) -> Vec<Need> {
    let ServiceSpec {
        annotations,
        task,
        mode,
        update,
        rollback,
        endpoint,
        schedule,
        depends_on,
        autoscale,
        priority,
        legacy_networks: _,
        // The additional tasks count toward the stack's quota.
        canary,
        // Selects only images from the repository that the spec names.
        auto_update,
        routes,
        // Only removes connections that the service would otherwise have.
        network_policy: _,
    } = spec;

    allow_annotations(annotations.as_ref());

    // Task counts are bounded by the stack's quota.
    match mode {
        None
        | Some(
            Mode::Replicated(ReplicatedMode { replicas: _ })
            | Mode::Global(GlobalMode {})
            | Mode::ReplicatedJob(ReplicatedJobMode { max_concurrent: _, total_completions: _ })
            | Mode::GlobalJob(GlobalJobMode {}),
        ) => {}
    }
    if let Some(autoscale) = autoscale {
        let Autoscale {
            min: _,
            max: _,
            cpu_percent: _,
            cooldown: _,
            requests_per_second: _,
            idle: _,
        } = autoscale;
    }
    // A dependency only affects the service that declares it.
    for Dependency { service: _, condition: _, ordering_only: _, restart: _ } in depends_on {}
    canary.iter().for_each(allow_canary);
    if let Some(AutoUpdate { semver: _, interval: _ }) = auto_update {}
    update.iter().chain(rollback).for_each(allow_update_config);

    let mut needs: Vec<Need> = task.iter().flat_map(task_needs).collect();
    needs.extend(endpoint.iter().flat_map(endpoint_needs));
    needs.extend(routes.iter().map(route_need));
    needs.extend(schedule.iter().filter_map(schedule_need));
    if *priority > 0 {
        needs.push(Need::new(PermissionKind::Priority, format!("priority {priority}")));
    }
    needs
}

/// Returns a description of the first setting in a task spec that gives access to the host, if any.
///
/// An external runtime counts, because its name does not tell whether it isolates the task.
pub fn first_host_access(task: &TaskSpec) -> Option<String> {
    let mut needs = task_needs(task).into_iter();
    match needs.find(|need| need.permission.kind == PermissionKind::HostAccess) {
        Some(need) => Some(need.setting),
        None => task.external_runtime().map(|name| format!("runtime {name}")),
    }
}

/// Returns the first setting of a network that only an admin may create, change or remove.
pub fn restricted_network_setting(spec: &NetworkSpec) -> Option<String> {
    let NetworkSpec {
        annotations,
        driver,
        // The overlay driver interprets only `encrypted` and the MTU.
        driver_opts: _,
        internal: _,
        attachable: _,
        ingress,
        ipv6: _,
        ipam,
        ipam_options: _,
        config_from: _,
    } = spec;

    allow_annotations(annotations.as_ref());
    if *ingress {
        return Some("the ingress role".into());
    }
    if Driver::from_spec(Some(spec)) != Driver::Overlay {
        return Some(format!("driver {driver}"));
    }

    for IpamConfig { subnet, ip_range: _, gateway: _, reserved: _ } in ipam {
        if subnet.parse::<ipnet::Ipv4Net>().is_ok_and(|net| net.prefix_len() < MIN_SUBNET_PREFIX) {
            return Some(format!("subnet {subnet} (larger than /{MIN_SUBNET_PREFIX})"));
        }
    }
    None
}

/// Returns the first admin-only setting of a secret. Always returns `None`, because templates can
/// read only the secrets and configs of the task that mounts them.
pub fn restricted_secret_setting(spec: &SecretSpec) -> Option<String> {
    let SecretSpec { annotations, data: _, template_driver: _, sops: _ } = spec;
    allow_annotations(annotations.as_ref());
    None
}

/// Like [`restricted_secret_setting`], for a config.
pub fn restricted_config_setting(spec: &ConfigSpec) -> Option<String> {
    let ConfigSpec { annotations, data: _, template_driver: _ } = spec;
    allow_annotations(annotations.as_ref());
    None
}

fn task_needs(task: &TaskSpec) -> Vec<Need> {
    let TaskSpec {
        container,
        resources,
        restart,
        placement,
        log_driver,
        networks,
        force_update: _,
        singleton: _,
    } = task;

    if let Some(RestartPolicy { condition: _, delay: _, max_attempts: _, window: _ }) = restart {}
    placement.iter().for_each(allow_placement);

    let mut needs = Vec::new();
    if let Some(driver @ LogDriver { name, options: _ }) = log_driver
        && !log_driver::is_local(driver)
    {
        let setting = if name.is_empty() {
            "a log receiver".to_owned()
        } else {
            format!("log driver {name}")
        };
        needs.push(Need::new(PermissionKind::LogDrivers, setting));
    }

    // The managers check the network's owner, and scope the aliases to the stack.
    for network in networks {
        let NetworkAttachmentConfig {
            target,
            aliases: _,
            driver_opts: _,
            // The managers check static addresses on shared networks.
            ipv4_address: _,
            ipv6_address: _,
            interface,
        } = network;
        needs.extend(interface.iter().filter_map(interface_need));
        // The `bridge` network contains the node's standalone containers, which belong to admins.
        if matches!(target.as_str(), "host" | "bridge") {
            needs.push(Need::new(PermissionKind::HostAccess, format!("the {target} network")));
        }
    }

    needs.extend(container.iter().flat_map(container::needs));
    needs.extend(cgroup::needs(task));
    if let Some(ResourceRequirements { limits, reservations }) = resources {
        needs.extend(limits.iter().chain(reservations).filter_map(resources_need));
    }

    // The tasks of a restricted stack need a private user namespace, or the runtime of its policy.
    if let Some(conflict) = userns_conflict_of_options(task) {
        let setting = format!("the host's user namespace ({conflict})");
        needs.push(Need::new(PermissionKind::HostAccess, setting));
    }
    needs
}

/// Returns the reason, other than its runtime, that `task` needs the host's user namespace. The
/// managers compare the runtime with that of the stack's policy.
fn userns_conflict_of_options(task: &TaskSpec) -> Option<String> {
    if task.external_runtime().is_none() {
        return userns::private_userns_conflict(task);
    }

    let mut task = task.clone();
    task.container.as_mut()?.runtime.clear();
    userns::private_userns_conflict(&task)
}

fn interface_need(interface: &InterfaceConfig) -> Option<Need> {
    let InterfaceConfig { name: _, mac_address, gateway_priority: _ } = interface;
    // In a macvlan network, the task would receive the frames of the host that has this address.
    (!mac_address.is_empty())
        .then(|| Need::new(PermissionKind::Addresses, format!("MAC address {mac_address}")))
}

fn resources_need(resources: &Resources) -> Option<Need> {
    // CPU and memory are bounded by the stack's quota.
    let Resources { nano_cpus: _, memory_bytes: _, pids, generic } = resources;
    for GenericResource { kind: _, count: _, names: _ } in generic {}

    if *pids < 0 {
        return Some(Need::new(PermissionKind::Limits, "an unlimited number of pids"));
    }
    (*pids > MAX_PIDS).then(|| {
        Need::new(PermissionKind::Limits, format!("a pids limit of {pids} (above {MAX_PIDS})"))
    })
}

fn endpoint_needs(endpoint: &EndpointSpec) -> impl Iterator<Item = Need> {
    let EndpointSpec { mode: _, ports, lb_policy: _, idle_timeout: _ } = endpoint;
    ports.iter().filter_map(|port| {
        let PortConfig {
            name: _,
            protocol: _,
            target: _,
            published,
            mode: _,
            host_ip: _,
            local: _,
            proxy: _,
            allow: _,
        } = port;
        match published {
            // The managers select a port that has no owner.
            0 if port.is_ingress() => None,
            // The kernel selects any that is free, even if its owner is only restarting.
            0 => Some(Need::named(PermissionKind::Port, EPHEMERAL_PORTS)),
            number => Some(Need::named(PermissionKind::Port, &number.to_string())),
        }
    })
}

fn schedule_need(schedule: &Schedule) -> Option<Need> {
    let Schedule { cron: _, timezone: _, concurrency: _, history_limit: _, timeout: _ } = schedule;
    match schedule.concurrency() {
        Concurrency::Forbid | Concurrency::Replace => None,
        // No quota can limit how many tasks overlapping runs create.
        Concurrency::Allow => {
            Some(Need::new(PermissionKind::Limits, "concurrent runs of a scheduled job"))
        }
    }
}

/// Allows any annotations. The managers check that the stack owns the name and that the labels keep
/// the object in the stack.
fn allow_annotations(annotations: Option<&Annotations>) {
    if let Some(Annotations { name: _, labels: _ }) = annotations {}
}

/// Allows any update config. The destructuring forces new fields to be classified.
fn allow_update_config(config: &UpdateConfig) {
    let UpdateConfig {
        parallelism: _,
        delay: _,
        failure_action: _,
        monitor: _,
        max_failure_ratio: _,
        order: _,
        ready_timeout: _,
    } = config;
}

/// Allows any canary config. The destructuring forces new fields to be classified.
fn allow_canary(config: &CanaryConfig) {
    let CanaryConfig {
        steps: _,
        interval: _,
        min_requests: _,
        max_error_increase: _,
        max_latency_increase: _,
        latency_floor: _,
        timeout: _,
        timeout_action: _,
    } = config;
}

/// Allows any placement. The managers add the constraints of the policy.
fn allow_placement(placement: &Placement) {
    let Placement { constraints: _, preferences, max_replicas: _, platforms } = placement;
    for PlacementPreference { spread: _ } in preferences {}
    for Platform { architecture: _, os: _ } in platforms {}
}
