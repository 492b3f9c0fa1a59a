//! Reports the nodes that are down.

use swarm_api::Node;
use swarm_api::time::UnixTime;
use swarm_problem::node::NODE_DOWN;
use swarm_problem::{Check, Kind, Object, Report};
use swarm_raft_store::View;

/// Reports each node that is down, with the message of its status.
pub struct DownNodes;

impl Check<View> for DownNodes {
    fn kinds(&self) -> &'static [Kind] {
        &[NODE_DOWN]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for node in view.all::<Node>().filter(|node| node.is_down()) {
            let Some(status) = &node.status else { continue };
            let object = Object { name: node.trusted_name().into(), ..Object::of(node) };
            let cause = format!("the node is down: {}", status.message);
            let remedy = "check that swarmd is running on that node and can reach the managers";
            report.add(&NODE_DOWN, object, cause, remedy).since(status.since);
        }
    }
}
