//! Reports the nodes that the managers have forgotten, for as long as they try to connect.

use swarm_access::authorize::UnknownNodes;
use swarm_api::time::UnixTime;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

const NODE_FORGOTTEN: Kind = Kind::new(
    "node-forgotten",
    Severity::Error,
    "A node has a valid certificate, but the managers have lost the record of its join.",
);

pub(crate) struct ForgottenNodes(pub UnknownNodes);

impl Check<View> for ForgottenNodes {
    fn kinds(&self) -> &'static [Kind] {
        &[NODE_FORGOTTEN]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for (node_id, source) in self.0.list(view) {
            let origin = source.map(|address| format!(" from {address}")).unwrap_or_default();
            let cause = format!(
                "it connects{origin} with a valid certificate, but the managers do not know it, \
                 as after a revert to snapshots from before it joined"
            );
            let remedy = "repeat the lost changes, and save the data of its volumes; then run \
                          'swarmctl cluster leave --force' on it, which stops its tasks, \
                          and join it again";
            report.add(&NODE_FORGOTTEN, Object::named("node", node_id.to_string()), cause, remedy);
        }
    }
}
