//! Repairs the node's networks, and then tests them with packets.

use futures::future::BoxFuture;
use swarm_problem::{Kind, Object, Probe, Report, Severity};

use super::{Doctor, containers, paths};

const NETWORK_BROKEN: Kind =
    Kind::new("network-broken", Severity::Error, "A node cannot set up or repair a network.");
const HOST_NETWORK_CONFLICT: Kind = Kind::new(
    "host-network-conflict",
    Severity::Error,
    "A route, process, address or firewall of the host conflicts with the cluster.",
);

pub(super) struct Connectivity;

impl Probe<Doctor> for Connectivity {
    fn kinds(&self) -> &'static [Kind] {
        &[
            NETWORK_BROKEN,
            HOST_NETWORK_CONFLICT,
            paths::PATH_BROKEN,
            paths::PATH_NOT_PROBED,
            containers::DNS_LOOKUP_FAILED,
            containers::VIRTUAL_IP_UNREACHABLE,
            containers::TASKS_UNREACHABLE,
        ]
    }

    fn probe<'a>(&'a self, node: &'a Doctor) -> BoxFuture<'a, Report> {
        Box::pin(async move {
            let assignments = node.current_assignments();
            let mut report = Report::default();
            for _ in 0..assignments.networks.len() {
                report.count("networks");
            }

            for (subject, cause) in node.networks.repair_and_list_problems(&assignments).await {
                let remedy = "check the swarmd log on this node";
                report.add(&NETWORK_BROKEN, Object::only(&subject), cause, remedy);
            }
            for conflict in node.networks.conflicts(&assignments).await {
                let object = Object::only(&conflict.subject());
                report.add(
                    &HOST_NETWORK_CONFLICT,
                    object,
                    conflict.to_string(),
                    conflict.suggested_fix(),
                );
            }

            // Probe the paths first, because `containers::check` skips unreachable nodes.
            report.merge(paths::check(node, &assignments).await);
            report.merge(containers::check(node, assignments).await);
            report
        })
    }
}
