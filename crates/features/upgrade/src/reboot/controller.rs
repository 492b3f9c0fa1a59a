//! Runs the stored reboot. A new leader loses only the timers, which extends the deadlines.

use std::time::Duration;

use swarm_access::error::{ApiError, call_peer};
use swarm_api::time::UnixTime;
use swarm_api::{Cluster, ClusterReboot, Node, NodeAvailability, NodeReboot, UpgradeState};
use swarm_control::ControlContext;
use swarm_control::context::stored_cluster;
use swarm_controller::changes::affects;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Transaction, View};
use swarm_rpc::RebootHostRequest;
use swarm_rpc::node_upgrade_client::NodeUpgradeClient;

use super::conditions::{self, Obstacle, next_node};
use super::stored_reboot;
use crate::plan::{self, Member};
use crate::remote;
use crate::stopwatch::Stopwatch;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which the conditions of a step must hold. The orchestrator reacts to the previous step
/// within it, and a task that cannot run usually fails within it.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// Time after which a step that has not become possible stops the reboot.
const STEP_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// A change of the stored reboot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Drain,
    /// Asks the host to end the boot with this ID.
    Reboot(String),
    /// Restores the node's availability, and counts it as done.
    Activate,
    Complete,
    Fail(String),
}

/// The controller of one leadership term.
pub(crate) struct RollingReboot {
    context: ControlContext,
    last_change: Stopwatch<ClusterReboot>,
    /// The step that is possible, if any.
    possible_step: Stopwatch<Option<Step>>,
}

impl Controller for RollingReboot {
    type Input = ClusterReboot;
    const NAME: &'static str = "reboot";
    const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

    fn is_relevant(change: &Change) -> bool {
        affects::<Cluster>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<ClusterReboot> {
        Jobs::with_input(stored_reboot(view).filter(|reboot| reboot.is_running()).cloned())
    }

    async fn run(&self, _: &str, reboot: ClusterReboot) -> Result<Next, JobError> {
        // A leader that was cut off must not reboot anything.
        self.context.managers.read_barrier().await?;
        let view = self.context.store.view();
        if stored_reboot(&view) != Some(&reboot) {
            return Ok(Next::after(POLL_INTERVAL));
        }

        let next = self.next_step(&view, &reboot).await;
        let stalled_for = self.last_change.observe(&reboot);
        let possible_for = self.possible_step.observe(&next.as_ref().ok().cloned());
        let step = match next {
            // The stopped tasks of the node wait for its activation.
            Ok(Step::Activate) => Step::Activate,
            Ok(step) if possible_for >= SETTLE_TIME => step,
            Err(Obstacle::Fatal(error)) => Step::Fail(error),
            Err(Obstacle::Pending(reason)) if stalled_for >= STEP_TIMEOUT => {
                Step::Fail(format!("timed out: {reason}"))
            }
            Ok(_) | Err(Obstacle::Pending(_)) => return Ok(Next::after(POLL_INTERVAL)),
        };

        // The write path can reject a drain, for example one that would leave data behind.
        let result = match self.save(&reboot, &step).await {
            Err(error) if !matches!(error, ApiError::Store(_)) => {
                self.save(&reboot, &Step::Fail(error.to_string())).await
            }
            result => result,
        };
        match result {
            Ok(()) => Ok(Next::after(POLL_INTERVAL)),
            Err(ApiError::Store(error)) => Err(error.into()),
            Err(error) => Err(JobError::failed(error.to_string())),
        }
    }
}

impl RollingReboot {
    pub fn new(context: ControlContext) -> Self {
        Self { context, last_change: Stopwatch::new(), possible_step: Stopwatch::new() }
    }

    async fn next_step(&self, view: &View, reboot: &ClusterReboot) -> Result<Step, Obstacle> {
        // The admin may have canceled because of an obstacle, so only a host is waited for.
        if reboot.is_canceled && reboot.current.as_ref().is_none_or(|own| own.boot_id.is_empty()) {
            return Ok(Step::Complete);
        }

        let members = plan::members(view, &self.context.managers.statuses());
        conditions::check(view, &members, reboot)?;
        if reboot.remaining_ids().is_empty() {
            return Ok(Step::Complete);
        }
        let Some(node) = next_node(view, reboot) else {
            return Err(Obstacle::Fatal("the next node was removed from the cluster".into()));
        };
        let Some(current) = &reboot.current else { return Ok(Step::Drain) };

        let name = node.trusted_name();
        let boot = remote::host_boot(&self.context, node).await;
        let boot = boot.map_err(|error| Obstacle::Pending(format!("{name}: {error}")))?;
        if current.boot_id.is_empty() {
            return Ok(Step::Reboot(boot.boot_id));
        }
        if boot.boot_id == current.boot_id {
            return Err(self.request_reboot(node, reboot, boot.boot_id).await);
        }

        // Without a session, the stored state of the node may be that of its previous boot.
        let is_back = |member: &Member| member.id == node.id && member.is_healthy;
        if boot.has_session && members.iter().any(is_back) {
            return Ok(Step::Activate);
        }
        Err(Obstacle::Pending(format!("{name} has rebooted, but is not ready")))
    }

    /// Asks the node to reboot, and returns the reason why the reboot has not finished.
    async fn request_reboot(
        &self,
        node: &Node,
        reboot: &ClusterReboot,
        boot_id: String,
    ) -> Obstacle {
        let name = node.trusted_name();
        let mut client = match remote::channel(&self.context, node) {
            Ok(channel) => NodeUpgradeClient::new(channel),
            Err(error) => return Obstacle::Pending(format!("{name}: {error}")),
        };

        let request = RebootHostRequest { attempt_id: reboot.id.clone(), boot_id };
        match call_peer(remote::CALL_TIMEOUT, client.reboot_host(request)).await {
            Err(error) if remote::is_rejection(&error) => {
                Obstacle::Fatal(format!("{name}: {}", remote::describe(&error)))
            }
            Ok(_) | Err(_) => Obstacle::Pending(format!("{name} has not rebooted")),
        }
    }

    /// Takes `step`, unless an admin has changed `expected` in the meantime.
    async fn save(&self, expected: &ClusterReboot, step: &Step) -> Result<(), ApiError> {
        let now = self.context.clock.now();
        let write = self.context.write(|tx| {
            if stored_reboot(tx.view()) != Some(expected) {
                return Ok(());
            }
            apply(tx, expected.clone(), step.clone(), now)
        });
        write.await
    }
}

/// Stores the reboot after `step`, together with the availability of its node.
pub(super) fn apply(
    tx: &mut Transaction,
    mut reboot: ClusterReboot,
    step: Step,
    now: UnixTime,
) -> Result<(), ApiError> {
    let node = next_node(tx.view(), &reboot).cloned();

    match step {
        Step::Drain => reboot.current = Some(drain(tx, node)?),
        Step::Reboot(boot_id) => reboot.current.get_or_insert_default().boot_id = boot_id,
        Step::Activate => {
            restore(tx, node, reboot.current.take())?;
            reboot.done_count += 1;
        }
        Step::Complete => {
            restore(tx, node, reboot.current.take())?;
            reboot.set_state(UpgradeState::Completed);
        }
        Step::Fail(error) => {
            reboot.error = error;
            reboot.set_state(UpgradeState::Failed);

            // The maintenance of an absent node keeps its volumes from failing over.
            let current = reboot.current.take();
            match node.filter(|node| current.is_some() && node.is_in_maintenance()) {
                Some(node) if !node.is_ready() || node.is_shutting_down() => {
                    let name = node.trusted_name();
                    reboot.error += &format!(
                        "; {name} stays drained until you run 'swarmctl node update \
                         --availability active {name}'"
                    );
                }
                node => restore(tx, node, current)?,
            }
        }
    }

    if !reboot.is_running() {
        reboot.ended_at = Some(now.into());
    }
    let cluster = Cluster { reboot: Some(reboot), ..stored_cluster(tx.view())?.clone() };
    Ok(tx.update(cluster)?)
}

/// Drains the node for maintenance, unless it is drained already.
fn drain(tx: &mut Transaction, node: Option<Node>) -> Result<NodeReboot, ApiError> {
    let Some(mut node) = node.filter(|node| node.availability() != NodeAvailability::Drain) else {
        return Ok(NodeReboot::default());
    };

    let availability = Some(node.availability().into());
    let spec = node.spec.get_or_insert_default();
    spec.set_availability(NodeAvailability::Drain);
    spec.set_maintenance(true);
    tx.update(node)?;
    Ok(NodeReboot { availability, boot_id: String::new() })
}

/// Reverses [`drain`], unless an admin has ended the maintenance.
fn restore(
    tx: &mut Transaction,
    node: Option<Node>,
    current: Option<NodeReboot>,
) -> Result<(), ApiError> {
    let availability = current.and_then(|current| current.availability);
    let (Some(mut node), Some(availability)) = (node.filter(Node::is_in_maintenance), availability)
    else {
        return Ok(());
    };

    let spec = node.spec.get_or_insert_default();
    spec.availability = availability;
    spec.set_maintenance(false);
    Ok(tx.update(node)?)
}
