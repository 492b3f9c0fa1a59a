//! The filters that a node must pass to get a task, and what they say about nodes that do not. They look at one node at a time
//! and change nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_api::constraint::Constraint;
use swarm_api::feature_gate::{self, Feature};
use swarm_api::{Node, Platform, Plugin, TaskSpec, mount};

use crate::demand::Demand;
use crate::node::NodeInfo;

/// One thing that a node must have. The order is that in which nodes are checked; of several that a node does not pass, the first
/// one is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Filter {
    Ready,
    Disk,
    Resources,
    Plugin,
    FeatureLevel,
    Constraints,
    Platform,
    HostPort,
    MaxReplicas,
    SingleWriter,
}

/// Drivers that every node ever had, by the kind that nodes list them under.
const BUILTIN_DRIVERS: [(&str, &[&str]); 3] = [
    ("Volume", &["", "local"]),
    ("Log", &["", "json-file", "local", "none"]),
    ("Network", &["overlay"]),
];

/// The requirements that the tasks of one group have of a node.
pub(crate) struct Requirements {
    pub(crate) demand: Arc<Demand>,
    /// `None` if one of them cannot be read, so that no node meets it. The control API refuses such specs.
    pub(crate) constraints: Option<Vec<Constraint>>,
    pub(crate) platforms: Vec<(String, String)>,
    /// Kind and name of drivers that not every node has.
    pub(crate) drivers: Vec<(&'static str, String)>,
    /// What their spec has that nodes of older releases would ignore.
    pub(crate) features: Vec<&'static Feature>,
    pub(crate) max_replicas: u64,
    /// Whether they write to a volume that may have one writer at a time. Each node has a volume of its own.
    pub(crate) is_exclusive_writer: bool,
}

impl Requirements {
    pub(crate) fn new(demand: Demand, spec: &TaskSpec, network_drivers: &[&str]) -> Requirements {
        let placement = spec.placement.as_ref();
        let texts = placement.map_or(&[][..], |p| &p.constraints);
        let mounts = spec.container.as_ref().map_or(&[][..], |c| &c.mounts);
        Requirements {
            drivers: drivers(spec, network_drivers),
            demand: Arc::new(demand),
            constraints: texts.iter().map(|text| Constraint::parse(text).ok()).collect(),
            platforms: placement
                .map_or(&[][..], |p| &p.platforms)
                .iter()
                .map(normalize_platform)
                .collect(),
            features: feature_gate::required_to_run(spec).collect(),
            max_replicas: placement.map_or(0, |p| p.max_replicas),
            is_exclusive_writer: mounts.iter().any(mount::is_exclusive_writer),
        }
    }

    /// The first filter that the node does not pass.
    pub(crate) fn first_failed(&self, info: &NodeInfo) -> Option<Filter> {
        Filter::ALL.into_iter().find(|filter| self.fails(*filter, info))
    }

    /// Whether the node does not pass this filter.
    pub(crate) fn fails(&self, filter: Filter, info: &NodeInfo) -> bool {
        match filter {
            Filter::Ready => !info.is_available(),
            Filter::Disk => info.node.full_disk().is_some(),
            Filter::Resources => !info.has_resources(&self.demand),
            Filter::Plugin => {
                self.drivers.iter().any(|driver| is_driver_missing(&info.node, driver))
            }
            Filter::FeatureLevel => {
                !self.features.iter().all(|feature| info.node.supports(feature))
            }
            Filter::Constraints => {
                let all_match = |all: &Vec<Constraint>| all.iter().all(|c| c.matches(&info.node));
                !self.constraints.as_ref().is_some_and(all_match)
            }
            Filter::Platform => !self.runs_on(info),
            Filter::HostPort => !info.has_ports(&self.demand),
            Filter::MaxReplicas => {
                let replicas = || info.active_for_service(&self.demand.service_id) as u64;
                self.max_replicas > 0 && replicas() >= self.max_replicas
            }
            Filter::SingleWriter => {
                self.is_exclusive_writer && info.active_for_service(&self.demand.service_id) > 0
            }
        }
    }

    fn runs_on(&self, info: &NodeInfo) -> bool {
        if self.platforms.is_empty() {
            return true;
        }
        let platform = info.node.description.as_ref().and_then(|d| d.platform.as_ref());
        let Some((os, arch)) = platform.map(normalize_platform) else { return false };
        let fits = |required: &str, actual: &str| required.is_empty() || required == actual;
        self.platforms.iter().any(|(o, a)| fits(o, &os) && fits(a, &arch))
    }
}

fn drivers(spec: &TaskSpec, networks: &[&str]) -> Vec<(&'static str, String)> {
    let container = spec.container.as_ref();
    let mounts = container.map_or(&[][..], |c| &c.mounts).iter();
    let volumes = mounts.map(|mount| ("Volume", mount.volume_driver.as_str()));
    let log = spec.log_driver.iter().map(|driver| ("Log", driver.name.as_str()));
    let networks = networks.iter().map(|driver| ("Network", *driver));
    let is_builtin = |(kind, name): &(&'static str, &str)| {
        BUILTIN_DRIVERS
            .iter()
            .any(|(builtin_kind, names)| builtin_kind == kind && names.contains(name))
    };
    let external = volumes.chain(log).chain(networks).filter(|driver| !is_builtin(driver));
    external.map(|(kind, name)| (kind, name.to_owned())).collect()
}

/// Whether the node says what it has of this kind, and not this. Docker's names may end in `:latest`.
pub(crate) fn is_driver_missing(node: &Node, (kind, name): &(&'static str, String)) -> bool {
    let engine = node.description.as_ref().and_then(|d| d.engine.as_ref());
    let mut listed = engine.into_iter().flat_map(|e| &e.plugins).filter(|p| p.kind == *kind);
    let is_match = |plugin: &Plugin| plugin.name.trim_end_matches(":latest") == name;
    listed.clone().next().is_some() && !listed.any(is_match)
}

/// `no suitable node (…)`, with the filters that nodes did not pass.
pub(crate) fn explanation(failed: impl Iterator<Item = Filter>) -> String {
    match summary(failed) {
        details if details.is_empty() => "no suitable node".to_owned(),
        details => format!("no suitable node ({details})"),
    }
}

/// What the filters say about the nodes that did not pass them, most nodes first.
pub(crate) fn summary(failed: impl Iterator<Item = Filter>) -> String {
    let mut counts: BTreeMap<Filter, usize> = BTreeMap::new();
    for filter in failed {
        *counts.entry(filter).or_default() += 1;
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    // The sort is stable: equal counts stay in the order of the checks.
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let parts: Vec<String> =
        counts.into_iter().map(|(filter, count)| filter.describe(count)).collect();
    parts.join("; ")
}

impl Filter {
    /// The filters that depend on the node alone. What they need of a task's spec must be in `ranking::Profile`: services with
    /// equal profiles share the nodes that pass.
    pub(crate) const BY_NODE: [Filter; 6] = [
        Filter::Ready,
        Filter::Disk,
        Filter::Plugin,
        Filter::FeatureLevel,
        Filter::Constraints,
        Filter::Platform,
    ];

    /// Those that a node may pass once some of its tasks are gone.
    pub(crate) const BY_TASKS: [Filter; 4] =
        [Filter::Resources, Filter::HostPort, Filter::MaxReplicas, Filter::SingleWriter];

    /// All filters in the order of the checks.
    pub(crate) const ALL: [Filter; 10] = [
        Filter::Ready,
        Filter::Disk,
        Filter::Resources,
        Filter::Plugin,
        Filter::FeatureLevel,
        Filter::Constraints,
        Filter::Platform,
        Filter::HostPort,
        Filter::MaxReplicas,
        Filter::SingleWriter,
    ];

    fn describe(self, count: usize) -> String {
        let nodes = if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") };
        match self {
            Filter::Ready => format!("{nodes} not available for new tasks"),
            Filter::Disk => format!("no room on the disk of {nodes}"),
            Filter::Resources => format!("insufficient resources on {nodes}"),
            Filter::Plugin => format!("missing plugin on {nodes}"),
            Filter::FeatureLevel => format!("swarmd too old on {nodes}"),
            Filter::Constraints => format!("scheduling constraints not satisfied on {nodes}"),
            Filter::Platform => format!("unsupported platform on {nodes}"),
            Filter::HostPort => format!("host-mode port already in use on {nodes}"),
            Filter::MaxReplicas => format!("max replicas per node limit exceed on {nodes}"),
            Filter::SingleWriter => format!("volume already has its one writer on {nodes}"),
        }
    }
}

/// Operating system and architecture under their usual names.
pub(crate) fn normalize_platform(platform: &Platform) -> (String, String) {
    let arch = match platform.architecture.to_lowercase().as_str() {
        "x86_64" | "x86-64" => "amd64".to_owned(),
        "aarch64" => "arm64".to_owned(),
        other => other.to_owned(),
    };
    (platform.os.to_lowercase(), arch)
}
