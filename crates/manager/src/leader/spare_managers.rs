//! Automatic manager replacement. If enabled, a manager that has been unreachable for too long is
//! replaced by a spare node and demoted to a worker.
//!
//! The controller only sets desired roles, like `node promote` and `node demote`; the role manager
//! applies them. Runs on the leader, and a new leader restarts the timers.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_access::error::ApiError;
use swarm_access::managers::Managers;
use swarm_access::managers::reachability::check_candidate;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::{UnixTime, to_std_or};
use swarm_api::{ClusterSpec, Node, NodeAvailability, NodeRole};
use swarm_ca::Credentials;
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, MemberState, RemovalImpact, Store, View};

/// Node label that marks a worker as eligible for automatic promotion. The value must be `true`.
pub const SPARE_MANAGER_LABEL: &str = "swarm.spare-manager";
/// Default time a manager must be unreachable before it is replaced.
pub const DEFAULT_REPLACE_AFTER: Duration = Duration::from_secs(600);
/// Interval between manager reachability checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A role change to apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RoleChange {
    /// Promote the first of these workers that accepts connections.
    Promote(Vec<IdBuf<Node>>),
    /// Demote the manager with this node ID.
    Demote(IdBuf<Node>),
}

/// Time at which each unreachable manager went down, by node ID.
#[derive(Debug, Default)]
pub struct Outages(BTreeMap<IdBuf<Node>, UnixTime>);

impl Outages {
    /// Records which managers are currently unreachable.
    pub fn update(&mut self, members: &[MemberState], now: UnixTime) {
        let unreachable: Vec<&Id<Node>> = members
            .iter()
            .filter(|state| state.is_voter && !state.reachable && !state.is_leader)
            .map(|state| &*state.member.node_id)
            .collect();

        self.0.retain(|node_id, _| unreachable.contains(&&**node_id));
        for node_id in unreachable {
            self.0.entry(node_id.to_owned()).or_insert(now);
        }
    }

    /// Returns the managers that have been unreachable for at least `threshold`, longest first.
    fn unreachable_for(&self, now: UnixTime, threshold: Duration) -> Vec<&Id<Node>> {
        let mut overdue = Vec::new();
        for (node_id, &since) in &self.0 {
            if since + threshold <= now {
                overdue.push((since, &**node_id));
            }
        }

        overdue.sort_unstable();
        overdue.into_iter().map(|(_, node_id)| node_id).collect()
    }
}

/// Returns the next role change toward the target number of reachable managers. Returns `None` if
/// no change is needed, no node is eligible, or another change is in progress.
pub fn next_role_change(
    view: &View,
    members: &[MemberState],
    outages: &Outages,
    now: UnixTime,
) -> Option<RoleChange> {
    let spec = view.cluster()?.spec.as_ref()?;
    let target = usize::try_from(spec.target_manager_count).unwrap_or(usize::MAX);
    let overdue = outages.unreachable_for(now, replace_after(spec));
    if target == 0 || overdue.is_empty() || has_pending_role_change(view, members) {
        return None;
    }

    // Only overdue managers are replaced. A leader that is cut off for a moment sees all others as
    // unreachable, and would otherwise promote a second spare for one lost manager.
    let voters: Vec<&MemberState> = members.iter().filter(|state| state.is_voter).collect();
    if voters.len().saturating_sub(overdue.len()) < target {
        let spares = view.all::<Node>().filter(|node| is_available_spare(node));
        let spares: Vec<IdBuf<Node>> = spares.map(|node| node.id().to_owned()).collect();
        return (!spares.is_empty()).then_some(RoleChange::Promote(spares));
    }

    // An overdue manager is demoted only once the target is met again.
    let reachable = voters.iter().filter(|state| state.reachable || state.is_leader);
    if reachable.count() < target {
        return None;
    }

    let candidate = overdue
        .into_iter()
        .find(|id| RemovalImpact::new(members, |m| m.member.node_id == *id).keeps_quorum());
    candidate.map(|node_id| RoleChange::Demote(node_id.to_owned()))
}

fn replace_after(spec: &ClusterSpec) -> Duration {
    to_std_or(spec.manager_replace_after.as_ref(), DEFAULT_REPLACE_AFTER)
}

/// Returns whether a node is being demoted, or is being promoted and is not a voter yet.
fn has_pending_role_change(view: &View, members: &[MemberState]) -> bool {
    view.all::<Node>().any(|node| {
        let is_voter =
            members.iter().any(|state| state.is_voter && state.member.node_id == node.id());

        match node.desired_role() {
            NodeRole::Worker => node.role() == NodeRole::Manager,
            // A promoted node that went down before joining the Raft group does not block other
            // changes.
            NodeRole::Manager => node.is_ready() && !is_voter,
        }
    })
}

/// Returns whether a node is a spare worker that is ready and not drained.
fn is_available_spare(node: &Node) -> bool {
    let Some(spec) = &node.spec else { return false };
    let label = spec.annotations.as_ref().and_then(|a| a.labels.get(SPARE_MANAGER_LABEL));
    label.is_some_and(|value| value == "true")
        && spec.desired_role() == NodeRole::Worker
        && spec.availability() != NodeAvailability::Drain
        && node.role() == NodeRole::Worker
        && node.is_ready()
}

/// Replaces unreachable managers.
pub struct SpareManagerController {
    store: Store,
    managers: Managers,
    clock: Clock,
    credentials: Option<Credentials>,
    outages: Mutex<Outages>,
}

impl SpareManagerController {
    /// Creates a controller that monitors `managers`. See [`check_candidate`] for `credentials`.
    pub fn new(
        store: Store,
        managers: Managers,
        clock: Clock,
        credentials: Option<Credentials>,
    ) -> Self {
        Self { store, managers, clock, credentials, outages: Mutex::default() }
    }

    async fn apply(&self, change: &RoleChange) -> Result<(), ApiError> {
        match change {
            RoleChange::Promote(spares) => self.promote_first_reachable(spares).await,
            RoleChange::Demote(node_id) => self.set_desired_role(node_id, NodeRole::Worker).await,
        }
    }

    /// Promotes the first spare that accepts connections. If there is none, fails with the error of
    /// the final one, so that `doctor` shows why the manager is not replaced.
    async fn promote_first_reachable(&self, spares: &[IdBuf<Node>]) -> Result<(), ApiError> {
        let mut result = Ok(());
        for node_id in spares {
            let Some(node) = self.store.view().get::<Node>(node_id).cloned() else { continue };
            result = check_candidate(self.credentials.as_ref(), &node).await;
            if result.is_ok() {
                return self.set_desired_role(node_id, NodeRole::Manager).await;
            }
        }
        result
    }

    async fn set_desired_role(&self, node_id: &Id<Node>, role: NodeRole) -> Result<(), ApiError> {
        self.store
            .transact(self.clock.now(), |tx| {
                let Some(mut node) = tx.view().get::<Node>(node_id).cloned() else { return Ok(()) };
                node.spec.get_or_insert_default().set_desired_role(role);
                Ok::<(), ApiError>(tx.update(node)?)
            })
            .await?;

        tracing::warn!(node = %node_id, ?role, "changed node role to replace an unreachable manager");
        Ok(())
    }
}

impl Controller for SpareManagerController {
    type Input = ();
    const NAME: &'static str = "manager-replacement";
    const MAX_RETRY_DELAY: Duration = CHECK_INTERVAL;

    fn is_relevant(_: &Change) -> bool {
        false
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let members = self.managers.members();
        let now = self.clock.now();
        self.outages.lock().update(&members, now);

        let change = next_role_change(&self.store.view(), &members, &self.outages.lock(), now);
        if let Some(change) = change {
            self.apply(&change).await?;
        }
        Ok(Next::after(CHECK_INTERVAL))
    }
}

#[cfg(test)]
mod tests;
