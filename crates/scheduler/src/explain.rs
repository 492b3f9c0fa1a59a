//! Explains why each node is or is not eligible for a task, using the same filters and ranking as
//! scheduling.

use swarm_api::id::IdBuf;
use swarm_api::network::port;
use swarm_api::text::size::format_binary;
use swarm_api::time::UnixTime;
use swarm_api::{Node, NodeAvailability, Protocol};

use crate::cluster::ClusterView;
use crate::filter::{Filter, Requirements, is_driver_missing, missing_device, normalize_platform};
use crate::group::TaskGroup;
use crate::node::NodeInfo;
use crate::resources::{ResourceKind, Shortage};
use crate::search::NodeSearch;

/// Evaluation of one node for a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFit {
    /// The node ID.
    pub node_id: IdBuf<Node>,
    /// Descriptions of all failed filters. Empty if the node is eligible.
    pub failed_filters: Vec<String>,
    /// Position in the ranking, starting at 1 for the best node; 0 if the node is not eligible.
    pub rank: usize,
    /// Number of active tasks of the service on the node.
    pub service_tasks: usize,
    /// Total number of active tasks on the node.
    pub total_tasks: usize,
    /// Number of recent failures of the spec on the node, or 0 if it is below the penalty
    /// threshold.
    pub recent_failures: usize,
    /// Whether the node has the volumes that the task writes to. Set by the caller, which has the
    /// task history.
    pub has_volumes: bool,
}

/// Evaluates every node for one additional task of `group`, best node first. The group's task list
/// is ignored.
pub fn explain(cluster: &ClusterView, group: &TaskGroup<'_>, now: UnixTime) -> Vec<NodeFit> {
    let search = NodeSearch::new(cluster, group, now);
    let requirements = &search.requirements;
    let mut fits: Vec<NodeFit> = cluster
        .nodes
        .iter()
        .map(|(id, info)| NodeFit {
            node_id: id.as_id().to_owned(),
            failed_filters: Filter::ALL
                .into_iter()
                .filter(|filter| requirements.fails(*filter, info))
                .flat_map(|filter| requirements.describe_failure(filter, info))
                .collect(),
            rank: 0,
            service_tasks: info.active_for_service(group.service_id),
            total_tasks: info.active_count(),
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
    /// Describes why the node fails `filter`.
    fn describe_failure(&self, filter: Filter, info: &NodeInfo) -> Vec<String> {
        match filter {
            Filter::Ready => vec![describe_unavailable(&info.node)],
            Filter::Disk => {
                let message = info
                    .node
                    .full_disk()
                    .map(|disk| format!("not enough disk space: {}", disk.available));
                message.into_iter().collect()
            }
            Filter::Resources => {
                info.resources.shortages(&self.reservation).map(describe_shortage).collect()
            }
            Filter::Plugin => {
                let missing =
                    self.drivers.iter().filter(|driver| is_driver_missing(&info.node, driver));
                missing
                    .map(|(kind, name)| format!("missing {} driver {name}", kind.to_lowercase()))
                    .collect()
            }
            Filter::Constraints => self.unmet_constraints(&info.node),
            Filter::Platform => vec![self.describe_platform_mismatch(&info.node)],
            Filter::Devices => {
                let missing = missing_device(self.devices.as_ref(), &info.node);
                missing.iter().map(ToString::to_string).collect()
            }
            Filter::Runtime => self
                .runtime
                .iter()
                .map(|name| format!("runtime {name} is not registered"))
                .collect(),
            Filter::JoinedService => {
                let absent = self.joined_services.iter().filter(|s| !info.has_active_task_of(s));
                absent.map(|name| format!("no task of {name} to share namespaces with")).collect()
            }
            Filter::HostPort => {
                let in_use =
                    self.reservation.host_ports.iter().filter(|port| info.is_port_in_use(port));
                in_use
                    .map(|port| format!("host port {} is already in use", port_name(port)))
                    .collect()
            }
            Filter::MaxReplicas => {
                vec![format!("max replicas per node limit reached ({})", self.max_replicas)]
            }
            Filter::SingleWriter => {
                vec![
                    "the single-writer volume is already in use by another task of the service"
                        .into(),
                ]
            }
        }
    }

    fn unmet_constraints(&self, node: &Node) -> Vec<String> {
        let Some(constraints) = &self.constraints else {
            return vec!["the service has an invalid constraint".into()];
        };
        let unmet = constraints.iter().filter(|c| !c.matches(node));
        unmet.map(|constraint| format!("constraint {constraint} is not satisfied")).collect()
    }

    fn describe_platform_mismatch(&self, node: &Node) -> String {
        let platform = node.description.as_ref().and_then(|d| d.platform.as_ref());
        let actual = match platform {
            Some(platform) => platform_name(&normalize_platform(platform)),
            None => "unknown".to_owned(),
        };
        let supported: Vec<String> = self.platforms.iter().map(platform_name).collect();
        format!("the image requires {}, but the node is {actual}", supported.join(", "))
    }
}

fn describe_unavailable(node: &Node) -> String {
    let reason = match node.availability() {
        NodeAvailability::Drain => "node is drained",
        NodeAvailability::Pause => "node is paused",
        NodeAvailability::Active if node.is_down() => "node is down",
        NodeAvailability::Active if node.is_shutting_down() => "node is shutting down",
        NodeAvailability::Active => "node is not ready",
    };
    reason.to_owned()
}

fn describe_shortage(shortage: Shortage<'_>) -> String {
    let Shortage { kind, requested, free, total } = shortage;
    let amounts = [requested, free.max(0), total];
    #[expect(clippy::cast_precision_loss, reason = "used only for display")]
    let ([requested, free, total], unit) = match kind {
        ResourceKind::Cpus => (amounts.map(|n| (n as f64 / 1e9).to_string()), "CPUs"),
        ResourceKind::Memory => (amounts.map(|n| format_binary(n.unsigned_abs())), "memory"),
        ResourceKind::Generic(kind) => (amounts.map(|n| n.to_string()), kind),
    };
    format!("{requested} {unit} requested, {free} of {total} available")
}

fn platform_name((os, arch): &(String, String)) -> String {
    let os = if os.is_empty() { "any" } else { os };
    let arch = if arch.is_empty() { "any" } else { arch };
    format!("{os}/{arch}")
}

fn port_name((protocol, number): &(i32, u32)) -> String {
    let protocol = Protocol::try_from(*protocol).unwrap_or_default();
    format!("{number}/{}", port::protocol_name(protocol))
}

#[cfg(test)]
mod tests;
