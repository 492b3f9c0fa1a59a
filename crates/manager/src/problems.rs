//! The leader's list of problems: those of the cluster's checks, and those that the nodes report.

pub(crate) mod monitor;
pub(crate) mod rpc;

use swarm_access::managers::Managers;
use swarm_controller::clock::Clock;
use swarm_problem::list::root_causes;
use swarm_problem::{Checks, Depth, Kind, Problem};
use swarm_raft_store::{Store, View};

use crate::control::{self, ControlContext};
use crate::leader::state::LeaderWatch;
use crate::vulnerability::{self, Inventory};
use crate::{auto_update, backup, canary, certificate, notify};

/// Returns the checks of the core.
pub(crate) fn core_checks() -> Checks<View> {
    let mut checks = Checks::default();
    checks.add(control::node::problems::DownNodes);
    checks.add(control::service::problems::RunningTasks);
    checks.add(control::service::problems::JobRuns);
    checks.add(control::service::problems::Deployments);
    checks.add(control::stack::problems::Rollbacks);
    checks.add(control::stack::problems::Quotas);
    checks.add(control::volume::problems::VolumePlacement);
    checks
}

/// Returns the checks of the core and of all features.
pub(crate) fn all_checks(context: ControlContext, inventory: Inventory) -> Checks<View> {
    let mut checks = core_checks();
    checks.add(control::route_status::problems::Routes);
    checks.add(certificate::problems::Certificates);
    checks.add(canary::problems::StalledCanaries);
    checks.add(backup::problems::SnapshotUploads);
    checks.add(backup::problems::VolumeBackups);
    checks.add(control::registry::problems::Registries);
    checks.add(control::stack::follow::problems::FollowedStacks);
    checks.add(auto_update::problems::ImageUpdates);
    checks.add(notify::problems::Deliveries);
    checks.add(vulnerability::problems::CriticalVulnerabilities);
    checks.add(inventory);
    checks.add_probe(control::trust_policy::problems::TrustViolations(context));
    checks
}

/// Returns the kinds of problems that the checks of a manager declare.
pub fn kinds() -> Vec<(Kind, Depth)> {
    let store = Store::standalone();
    let context = ControlContext::new(store.clone(), Managers::Standalone, Clock::system());
    let inventory = Inventory::new(store, Clock::system(), Default::default(), Default::default());
    all_checks(context, inventory).kinds()
}

/// The sources of the list.
#[derive(Clone)]
pub(crate) struct ProblemList {
    pub store: Store,
    pub clock: Clock,
    pub checks: Checks<View>,
    pub leader_state: LeaderWatch,
}

impl ProblemList {
    /// Returns the problems without their consequences, or `None` if this manager does not lead.
    pub async fn current(&self, depth: Depth) -> Option<Vec<Problem>> {
        let dispatcher = self.leader_state.borrow().services()?.dispatcher.clone();
        let view = self.store.view();

        let mut report = self.checks.run(&view, self.clock.now_nanos(), depth).await;
        report.merge(dispatcher.node_problems(&view));
        Some(root_causes(report.problems))
    }
}
