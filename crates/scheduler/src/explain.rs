//! What each node would say to a task: why it would take the task or not. The filters and the order are those of placing.

use swarm_api::feature_gate::Feature;
use swarm_api::size::format_binary;
use swarm_api::{Node, NodeAvailability, Protocol, port};

use crate::cluster::ClusterView;
use crate::filter::{Filter, Requirements, is_driver_missing, normalize_platform};
use crate::group::Group;
use crate::node::NodeInfo;
use crate::resources::{ResourceKind, Shortage};
use crate::search::Search;

/// One node's answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeFit {
    /// The node.
    pub node_id: String,
    /// Everything that keeps the task off it, in words; none if it would take the task.
    pub failed_filters: Vec<String>,
    /// 1 for the node that the next task goes to, and so on; 0 if it takes none.
    pub rank: usize,
    /// Tasks of the service that are meant to go on running there.
    pub service_tasks: usize,
    /// All such tasks.
    pub total_tasks: usize,
    /// Recent failures of the spec there, if they are so many that the node is avoided.
    pub recent_failures: usize,
    /// Whether it has the volumes that the task writes to. Left to the caller, who knows of earlier tasks.
    pub has_volumes: bool,
}

/// What all nodes say to one more task of the group, the best first. The group's own tasks are not looked at.
pub fn explain(cluster: &ClusterView, group: &Group<'_>, now_ns: i64) -> Vec<NodeFit> {
    let search = Search::new(cluster, group, now_ns);
    let requirements = &search.needs;
    let mut fits: Vec<NodeFit> = cluster
        .nodes
        .iter()
        .map(|(id, info)| NodeFit {
            node_id: id.to_string(),
            failed_filters: Filter::ALL
                .into_iter()
                .filter(|filter| requirements.fails(*filter, info))
                .flat_map(|filter| requirements.describe_failure(filter, info))
                .collect(),
            rank: 0,
            service_tasks: info.active_for_service(group.service_id),
            total_tasks: info.active(),
            recent_failures: search.recent_failures(info),
            has_volumes: false,
        })
        .collect();
    for (position, index) in search.ranked_nodes(cluster, usize::MAX).into_iter().enumerate() {
        fits[index].rank = position + 1;
    }
    fits.sort_by_key(|v| (v.rank == 0, v.rank));
    fits
}

impl Requirements {
    /// Why the node does not pass this filter.
    fn describe_failure(&self, filter: Filter, info: &NodeInfo) -> Vec<String> {
        match filter {
            Filter::Ready => vec![describe_unavailable(&info.node)],
            Filter::Disk => {
                let message =
                    info.node.full_disk().map(|disk| format!("no room: {}", disk.available));
                message.into_iter().collect()
            }
            Filter::Resources => {
                info.resources.shortages(&self.demand).map(describe_shortage).collect()
            }
            Filter::Plugin => {
                let missing =
                    self.drivers.iter().filter(|driver| is_driver_missing(&info.node, driver));
                let describe = |(kind, name): &(&str, String)| {
                    format!("it has no {} driver {name}", kind.to_lowercase())
                };
                missing.map(describe).collect()
            }
            Filter::FeatureLevel => {
                let unsupported =
                    self.features.iter().filter(|feature| !info.node.supports(feature));
                let describe = |feature: &&Feature| {
                    format!("its swarmd is too old for {}: upgrade it", feature.name)
                };
                unsupported.map(describe).collect()
            }
            Filter::Constraints => self.unmet_constraints(&info.node),
            Filter::Platform => vec![self.describe_platform_mismatch(&info.node)],
            Filter::HostPort => {
                let in_use = self.demand.host_ports.iter().filter(|port| info.is_port_in_use(port));
                in_use
                    .map(|port| format!("port {} of the host is taken", port_name(port)))
                    .collect()
            }
            Filter::MaxReplicas => vec![format!(
                "it has as many tasks of the service as one node may have ({})",
                self.max_replicas
            )],
            Filter::SingleWriter => {
                vec!["a task of the service writes to its volume there, and only one may".into()]
            }
        }
    }

    fn unmet_constraints(&self, node: &Node) -> Vec<String> {
        let Some(constraints) = &self.constraints else {
            return vec!["a constraint of the service cannot be read".into()];
        };
        let unmet = constraints.iter().filter(|c| !c.matches(node));
        unmet.map(|constraint| format!("constraint {constraint} is not satisfied")).collect()
    }

    fn describe_platform_mismatch(&self, node: &Node) -> String {
        let platform = node.description.as_ref().and_then(|d| d.platform.as_ref());
        let actual = platform
            .map_or_else(|| "unknown".to_owned(), |p| platform_name(&normalize_platform(p)));
        let supported: Vec<String> = self.platforms.iter().map(platform_name).collect();
        format!("the image is for {}, the node is {actual}", supported.join(", "))
    }
}

fn describe_unavailable(node: &Node) -> String {
    let reason = match node.availability() {
        NodeAvailability::Drain => "it is drained",
        NodeAvailability::Pause => "it is paused",
        NodeAvailability::Active if node.is_down() => "it is down",
        NodeAvailability::Active => "it has not said that it is ready",
    };
    reason.to_owned()
}

fn describe_shortage(shortage: Shortage<'_>) -> String {
    let Shortage { kind, requested, free, total } = shortage;
    let all = [requested, free.max(0), total];
    #[expect(clippy::cast_precision_loss, reason = "shown to people, not compared")]
    let ([requested, free, total], unit) = match kind {
        ResourceKind::Cpus => (all.map(|n| (n as f64 / 1e9).to_string()), "CPUs"),
        ResourceKind::Memory => (all.map(|n| format_binary(n.unsigned_abs())), "memory"),
        ResourceKind::Generic(kind) => (all.map(|n| n.to_string()), kind),
    };
    format!("{requested} {unit} wanted, {free} of {total} free")
}

fn platform_name((os, arch): &(String, String)) -> String {
    let part = |text: &str| if text.is_empty() { "any".to_owned() } else { text.to_owned() };
    format!("{}/{}", part(os), part(arch))
}

fn port_name((protocol, number): &(i32, u32)) -> String {
    let protocol = Protocol::try_from(*protocol).unwrap_or_default();
    format!("{number}/{}", port::protocol_name(protocol))
}

#[cfg(test)]
mod tests;
