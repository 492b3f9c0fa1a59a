//! The leader's list of problems: those of the cluster's checks, and those that the nodes report.

mod forgotten_nodes;
pub(crate) mod managers;
pub(crate) mod monitor;
mod requests;
pub(crate) mod rpc;

use swarm_access::authorize::UnknownNodes;
use swarm_api::time::UnixTime;
use swarm_controller::clock::Clock;
use swarm_problem::list::root_causes;
use swarm_problem::{Checks, Depth, Problem, Report};
use swarm_raft_store::{Store, View};

use crate::feature::Core;
use crate::leader::state::LeaderWatch;

/// Returns the checks of the core.
pub fn core_checks() -> Checks<View> {
    let mut checks = Checks::default();
    checks.add(swarm_control::node::problems::DownNodes);
    checks.add(swarm_control::node::problems::WrongAddresses);
    checks.add(swarm_control::cluster::floating_addresses::FloatingAddresses);
    checks.add(swarm_control::service::problems::RunningTasks);
    checks.add(swarm_control::service::problems::JobRuns);
    checks.add(swarm_control::service::problems::Deployments);
    checks.add(swarm_control::service::symptoms::Applications);
    checks.add(swarm_control::service::task_checks::TaskChecks);
    checks.add(swarm_control::stack::problems::FailedRevisions);
    checks.add(swarm_control::stack::problems::Rollbacks);
    checks.add(swarm_control::stack::problems::Quotas);
    checks.add(swarm_control::policy::transitions::PendingPolicies);
    checks.add(swarm_control::volume::problems::VolumePlacement);
    checks.add(swarm_control::volume::local_data::UnprotectedData);
    checks.add(swarm_control::volume::standby::StandbyCopies);
    checks
}

/// The sources of the list.
#[derive(Clone)]
pub(crate) struct ProblemList {
    pub store: Store,
    pub clock: Clock,
    pub checks: Checks<View>,
    pub leader_state: LeaderWatch,
    /// Filled by the authorizer of the manager's services.
    pub unknown_nodes: UnknownNodes,
}

impl ProblemList {
    /// Combines the checks of the store with those of the leader's memory.
    pub fn new(core: &Core, leader_state: LeaderWatch) -> Self {
        let mut checks = core.problem_checks.clone();
        checks.add(requests::FailingRequests(leader_state.clone()));

        let unknown_nodes = UnknownNodes::default();
        checks.add(forgotten_nodes::ForgottenNodes(unknown_nodes.clone()));

        let store = core.context.store.clone();
        Self { store, clock: core.context.clock.clone(), checks, leader_state, unknown_nodes }
    }

    /// Returns the problems without their consequences, or `None` if this manager does not lead.
    pub async fn current(&self, depth: Depth) -> Option<Vec<Problem>> {
        self.with_consequences(depth).await.map(root_causes)
    }

    /// Like [`Self::current`], but includes the problems that others explain.
    pub async fn with_consequences(&self, depth: Depth) -> Option<Vec<Problem>> {
        let dispatcher = self.leader_state.borrow().services()?.dispatcher.clone();
        let view = self.store.view();

        let mut report = check_cluster(&self.checks, &view, self.clock.now(), depth).await;
        report.merge(dispatcher.node_problems(&view));
        Some(report.problems)
    }
}

/// Runs `checks`, and names the causes of their problems.
pub async fn check_cluster(
    checks: &Checks<View>,
    view: &View,
    now: UnixTime,
    depth: Depth,
) -> Report {
    let mut report = checks.run(view, now, depth).await;
    swarm_control::service::causes::link(view, now, &mut report.problems);
    swarm_control::node::absence::link(view, &mut report.problems);
    report
}
