//! Filters that determine whether a node is eligible for a task, and their failure messages. Each
//! filter inspects a single node and has no side effects.
//!
//! In SwarmKit: <https://github.com/moby/swarmkit/blob/v2.1.2/manager/scheduler/filter.go>.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_api::container::gpu::MissingDevice;
use swarm_api::container::mount;
use swarm_api::service::constraint::Constraint;
use swarm_api::{HostAccess, Node, Platform, TaskSpec};

use crate::node::NodeInfo;
use crate::reservation::Reservation;

/// A node filter. Filters are evaluated in declaration order, and summaries count only the first
/// failure per node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Filter {
    Ready,
    Disk,
    Resources,
    Plugin,
    Constraints,
    Platform,
    Devices,
    Runtime,
    JoinedService,
    HostPort,
    MaxReplicas,
    SingleWriter,
}

/// Drivers that all nodes have always supported, by plugin kind.
const BUILTIN_DRIVERS: [(&str, &[&str]); 3] = [
    ("Volume", &["", "local"]),
    ("Log", &["", "json-file", "local", "none"]),
    ("Network", &["overlay"]),
];

/// Node requirements shared by the tasks of a group.
pub(crate) struct Requirements {
    pub(crate) reservation: Arc<Reservation>,
    /// Parsed constraints, or `None` if any is invalid, in which case no node matches. The control
    /// API rejects such specs.
    pub(crate) constraints: Option<Vec<Constraint>>,
    pub(crate) platforms: Vec<(String, String)>,
    /// The task's host access, if it includes CDI devices or GPUs.
    pub(crate) devices: Option<HostAccess>,
    /// The runtime that a node must have registered.
    pub(crate) runtime: Option<String>,
    /// Names of the services whose namespaces the task joins.
    pub(crate) joined_services: Vec<String>,
    /// Kind and name of the required drivers, excluding built-in drivers.
    pub(crate) drivers: Vec<(&'static str, String)>,
    pub(crate) max_replicas: u64,
    /// Whether the tasks write to a single-writer volume. Volumes are node-local, so the limit
    /// applies per node.
    pub(crate) is_exclusive_writer: bool,
}

impl Requirements {
    pub(crate) fn new(
        reservation: Reservation,
        spec: &TaskSpec,
        network_drivers: &[&str],
    ) -> Requirements {
        let placement = spec.placement.as_ref();
        let constraint_texts = placement.map_or(&[][..], |p| &p.constraints);
        let mounts = spec.container.as_ref().map_or(&[][..], |c| &c.mounts);
        let access = host_access(spec);
        let joined_services = access.iter().flat_map(|access| access.joined_services());

        Requirements {
            devices: access.filter(|access| access.has_cdi_devices()).cloned(),
            runtime: spec.external_runtime().map(str::to_owned),
            joined_services: joined_services.map(str::to_owned).collect(),
            drivers: required_drivers(spec, network_drivers),
            reservation: Arc::new(reservation),
            constraints: constraint_texts.iter().map(|text| Constraint::parse(text).ok()).collect(),
            platforms: placement
                .map_or(&[][..], |p| &p.platforms)
                .iter()
                .map(normalize_platform)
                .collect(),
            max_replicas: placement.map_or(0, |p| p.max_replicas),
            is_exclusive_writer: mounts.iter().any(mount::is_exclusive_writer),
        }
    }

    /// Returns the first filter that the node fails.
    pub(crate) fn first_failed(&self, info: &NodeInfo) -> Option<Filter> {
        Filter::ALL.into_iter().find(|filter| self.fails(*filter, info))
    }

    /// Returns whether the node fails `filter`.
    pub(crate) fn fails(&self, filter: Filter, info: &NodeInfo) -> bool {
        match filter {
            Filter::Ready => !info.is_available(),
            Filter::Disk => info.node.full_disk().is_some(),
            Filter::Resources => !info.has_free_resources(&self.reservation),
            Filter::Plugin => {
                self.drivers.iter().any(|driver| is_driver_missing(&info.node, driver))
            }
            Filter::Constraints => match &self.constraints {
                Some(constraints) => !constraints.iter().all(|c| c.matches(&info.node)),
                None => true,
            },
            Filter::Platform => !matches_platform(&self.platforms, &info.node),
            Filter::Devices => missing_device(self.devices.as_ref(), &info.node).is_some(),
            Filter::Runtime => {
                self.runtime.as_ref().is_some_and(|name| !info.node.has_runtime(name))
            }
            Filter::JoinedService => {
                !self.joined_services.iter().all(|name| info.has_active_task_of(name))
            }
            Filter::HostPort => !info.has_free_ports(&self.reservation),
            Filter::MaxReplicas => {
                self.max_replicas > 0
                    && info.active_for_service(&self.reservation.service_id) as u64
                        >= self.max_replicas
            }
            Filter::SingleWriter => {
                self.is_exclusive_writer
                    && info.active_for_service(&self.reservation.service_id) > 0
            }
        }
    }
}

/// Returns whether the node satisfies the constraints, platforms, devices and runtime of `spec`,
/// regardless of its state and its tasks.
pub fn matches_placement(node: &Node, spec: &TaskSpec) -> bool {
    let lacks_runtime = spec.external_runtime().is_some_and(|name| !node.has_runtime(name));
    if lacks_runtime || missing_device(host_access(spec), node).is_some() {
        return false;
    }

    let Some(placement) = &spec.placement else { return true };
    let platforms: Vec<_> = placement.platforms.iter().map(normalize_platform).collect();
    let meets_constraints = placement
        .constraints
        .iter()
        .all(|text| Constraint::parse(text).is_ok_and(|c| c.matches(node)));
    meets_constraints && matches_platform(&platforms, node)
}

fn host_access(spec: &TaskSpec) -> Option<&HostAccess> {
    spec.container.as_ref()?.host_access.as_ref()
}

/// Returns the first requested CDI device that the node lacks.
pub(crate) fn missing_device(access: Option<&HostAccess>, node: &Node) -> Option<MissingDevice> {
    let available = node.description.as_ref().map_or(&[][..], |d| &d.cdi_devices);
    let in_use = [];
    access?.resolve_cdi_devices(available, &in_use).err()
}

fn matches_platform(platforms: &[(String, String)], node: &Node) -> bool {
    if platforms.is_empty() {
        return true;
    }

    let platform = node.description.as_ref().and_then(|d| d.platform.as_ref());
    let Some((os, arch)) = platform.map(normalize_platform) else { return false };
    platforms.iter().any(|(required_os, required_arch)| {
        (required_os.is_empty() || *required_os == os)
            && (required_arch.is_empty() || *required_arch == arch)
    })
}

fn required_drivers(spec: &TaskSpec, networks: &[&str]) -> Vec<(&'static str, String)> {
    let container = spec.container.as_ref();
    let mounts = container.map_or(&[][..], |c| &c.mounts).iter();
    let volumes = mounts.map(|mount| ("Volume", mount.volume_driver.as_str()));
    let log = spec.log_driver.iter().map(|driver| {
        let known = swarm_spec::log_driver::Driver::parse(&driver.name);
        ("Log", known.map_or(driver.name.as_str(), |known| known.name()))
    });
    let networks = networks.iter().map(|driver| ("Network", *driver));

    let all = volumes.chain(log).chain(networks);
    all.filter(|(kind, name)| !is_builtin(kind, name))
        .map(|(kind, name)| (kind, name.to_owned()))
        .collect()
}

fn is_builtin(kind: &str, name: &str) -> bool {
    BUILTIN_DRIVERS
        .iter()
        .any(|(builtin_kind, names)| *builtin_kind == kind && names.contains(&name))
}

/// Returns whether the node lists plugins of this kind but not the specified driver. A `:latest`
/// suffix on plugin names is ignored.
pub(crate) fn is_driver_missing(node: &Node, (kind, name): &(&'static str, String)) -> bool {
    let engine = node.description.as_ref().and_then(|d| d.engine.as_ref());
    let mut listed =
        engine.into_iter().flat_map(|e| &e.plugins).filter(|p| p.kind == *kind).peekable();
    if listed.peek().is_none() {
        return false;
    }

    let name = name.trim_end_matches(":latest");
    !listed.any(|plugin| plugin.name.trim_end_matches(":latest") == name)
}

/// Formats the `no suitable node (…)` message from the failed filters.
pub(crate) fn no_suitable_node_message(failed: impl Iterator<Item = Filter>) -> String {
    let details = summarize_failures(failed);
    if details.is_empty() {
        "no suitable node".to_owned()
    } else {
        format!("no suitable node ({details})")
    }
}

/// Summarizes the failed filters, most frequent first.
pub(crate) fn summarize_failures(failed: impl Iterator<Item = Filter>) -> String {
    let mut counts: BTreeMap<Filter, usize> = BTreeMap::new();
    for filter in failed {
        *counts.entry(filter).or_default() += 1;
    }

    let mut counts: Vec<_> = counts.into_iter().collect();
    // The sort is stable, so ties remain in filter order.
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let parts: Vec<String> =
        counts.into_iter().map(|(filter, count)| filter.describe(count)).collect();
    parts.join("; ")
}

impl Filter {
    /// Filters that depend only on the node. Their inputs from the task spec must be part of
    /// `ranking_cache::Profile`, because services with equal profiles share the set of eligible
    /// nodes.
    pub(crate) const NODE_FILTERS: [Filter; 7] = [
        Filter::Ready,
        Filter::Disk,
        Filter::Plugin,
        Filter::Constraints,
        Filter::Platform,
        Filter::Devices,
        Filter::Runtime,
    ];

    /// Filters that depend on the node's tasks, and can pass after tasks are added or removed.
    pub(crate) const CAPACITY_FILTERS: [Filter; 5] = [
        Filter::Resources,
        Filter::JoinedService,
        Filter::HostPort,
        Filter::MaxReplicas,
        Filter::SingleWriter,
    ];

    /// All filters in evaluation order.
    pub(crate) const ALL: [Filter; 12] = [
        Filter::Ready,
        Filter::Disk,
        Filter::Resources,
        Filter::Plugin,
        Filter::Constraints,
        Filter::Platform,
        Filter::Devices,
        Filter::Runtime,
        Filter::JoinedService,
        Filter::HostPort,
        Filter::MaxReplicas,
        Filter::SingleWriter,
    ];

    fn describe(self, count: usize) -> String {
        let nodes = if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") };
        match self {
            Filter::Ready => format!("{nodes} not available for new tasks"),
            Filter::Disk => format!("not enough disk space on {nodes}"),
            Filter::Resources => format!("insufficient resources on {nodes}"),
            Filter::Plugin => format!("missing plugin on {nodes}"),
            Filter::Constraints => format!("scheduling constraints not satisfied on {nodes}"),
            Filter::Platform => format!("unsupported platform on {nodes}"),
            Filter::Devices => format!("missing GPU or CDI device on {nodes}"),
            Filter::Runtime => format!("runtime not registered on {nodes}"),
            Filter::JoinedService => format!("no task to share namespaces with on {nodes}"),
            Filter::HostPort => format!("host-mode port already in use on {nodes}"),
            Filter::MaxReplicas => format!("max replicas per node limit exceed on {nodes}"),
            Filter::SingleWriter => format!("single-writer volume already in use on {nodes}"),
        }
    }
}

/// Returns the normalized operating system and architecture.
pub(crate) fn normalize_platform(platform: &Platform) -> (String, String) {
    let arch = match platform.architecture.to_lowercase().as_str() {
        "x86_64" | "x86-64" => "amd64".to_owned(),
        "aarch64" => "arm64".to_owned(),
        other => other.to_owned(),
    };
    (platform.os.to_lowercase(), arch)
}
