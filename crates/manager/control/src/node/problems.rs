//! Reports the nodes that are down.

use swarm_api::Node;
use swarm_api::time::UnixTime;
use swarm_orchestrator::EVICTION_PAUSE;
use swarm_problem::node::NODE_DOWN;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

const EVICTION_PAUSED: Kind = Kind::new(
    "eviction-paused",
    Severity::Warning,
    "Most nodes failed together, so their tasks are not replaced yet.",
);

/// Reports each node that is down, with the message of its status.
pub struct DownNodes;

impl Check<View> for DownNodes {
    fn kinds(&self) -> &'static [Kind] {
        &[NODE_DOWN, EVICTION_PAUSED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for node in view.all::<Node>().filter(|node| node.is_down()) {
            let Some(status) = &node.status else { continue };
            let object = Object { name: node.trusted_name().into(), ..Object::of(node) };
            let cause = format!("the node is down: {}", status.message);
            let remedy = "check that swarmd is running on that node and can reach the managers";
            report.add(&NODE_DOWN, object, cause, remedy).since(status.since);
        }

        let paused = view.all::<Node>().filter(|node| node.is_eviction_paused()).count();
        if paused > 0 {
            let cause = format!(
                "most nodes failed together, so the fault may be on the leader: the tasks of \
                 {paused} of them are not replaced for up to {} s",
                EVICTION_PAUSE.as_secs()
            );
            let remedy = "check the network and firewall of the leader; to replace the tasks of \
                          a node now, drain it";
            report.add(&EVICTION_PAUSED, Object::only("eviction"), cause, remedy);
        }
    }
}
