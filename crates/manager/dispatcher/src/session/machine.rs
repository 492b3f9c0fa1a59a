//! Decides whether the machine that registers is the node, or a copy of its disk.
//!
//! A copy has the node's key, so its certificate proves nothing. Three other facts are used: its
//! address, its boot ID and its disk stamp (see [`Machine`]).
//!
//! | Evidence | Conclusion |
//! |---|---|
//! | The node's session keeps sending heartbeats from another address | Clone |
//! | Older stamp, another address | Clone |
//! | Older stamp and the same address, or a lost stamp | Reverted disk: its managed volumes are outdated |
//! | Another boot and another address | Moved, once the node is down and its lease has expired |
//! | Anything else | The same machine |

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_access::error::ApiError;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{Machine, Node, Task, TaskState, Volume, VolumeCondition};
use swarm_orchestrator::lease::expiry;
use swarm_problem::node::NODE_CLONED;
use swarm_problem::{Object, Report};
use swarm_raft_store::{Store, StoreError, Transaction, View};
use swarm_rpc::{ErrorReason, SessionRequest};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::Shared;
use crate::session::Session;
use crate::session::{lease, liveness, validate_node};

/// Maximum length of a boot ID, in bytes.
const MAX_BOOT_ID_LEN: usize = 64;
/// Time for which a registration watches for heartbeats of the session that it would replace. It is
/// less than the agent's timeout.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(3);
const OBSERVATION_STEP: Duration = Duration::from_millis(100);
/// Time for which a clone is reported after its last attempt. It retries every few seconds.
const CLONE_REPORT_PERIOD: Duration = Duration::from_secs(20);
/// Minimum interval between commits that only record the stamp of a session. A cluster snapshot has
/// no later stamp.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(600);

const CLONE_REMEDY: &str =
    "to make the clone a new node, run 'swarmctl cluster leave' and then 'swarmctl join' on it";

/// This leader's knowledge of machines, in addition to the store.
pub(crate) struct Machines {
    /// Provides the stamps that earlier leaders have replicated outside of the Raft log.
    store: Store,
    /// The latest stamp of each node. Storing each one would cost a commit every few seconds.
    stamps: Mutex<HashMap<IdBuf<Node>, u64>>,
    /// The time and description of the last rejected clone of each node.
    clones: Mutex<HashMap<IdBuf<Node>, (Instant, String)>>,
}

impl Machines {
    pub(crate) fn new(store: Store) -> Self {
        Self { store, stamps: Mutex::default(), clones: Mutex::default() }
    }

    /// Returns the highest stamp that the node is known to have written.
    fn stamp(&self, node: &Node) -> u64 {
        let reported = self.stamps.lock().get(node.id()).copied().unwrap_or(0);
        let noted = self.store.noted_stamp(node.id()).unwrap_or(0);
        reported.max(noted).max(stored_stamp(node))
    }

    /// Starts again from the stamp that a registration has stored. It is lower after a revert.
    pub(crate) fn reset_stamp(&self, node_id: &Id<Node>) {
        self.stamps.lock().remove(node_id);
        self.store.retain_stamps(|id, _| id != node_id);
    }

    fn set_stamp(&self, node_id: &Id<Node>, stamp: u64) {
        self.stamps.lock().insert(node_id.to_owned(), stamp);
        self.store.note_stamp(node_id, stamp);
    }

    /// Copies the latest stamp to a node that is about to be written.
    pub(crate) fn checkpoint(&self, node: &mut Node) {
        let stamp = self.stamp(node);
        if let Some(machine) = node.status.as_mut().and_then(|status| status.machine.as_mut()) {
            machine.disk_stamp = stamp;
        }
    }

    /// Forgets the nodes that were removed, and the noted stamps that have been committed since.
    pub(crate) fn retain_members(&self, view: &View) {
        self.store.retain_stamps(|id, stamp| {
            view.get::<Node>(id).is_some_and(|node| stamp > stored_stamp(node))
        });
        self.stamps.lock().retain(|id, _| view.get::<Node>(id).is_some());
        self.clones.lock().retain(|id, _| view.get::<Node>(id).is_some());
    }

    /// Reports the node's clone, if one is running.
    pub(crate) fn report_clone(&self, node: &Node, report: &mut Report) {
        if let Some((seen_at, cause)) = self.clones.lock().get(node.id())
            && seen_at.elapsed() < CLONE_REPORT_PERIOD
        {
            let object = Object { name: node.trusted_name().into(), ..Object::of(node) };
            report.add(&NODE_CLONED, object, cause.clone(), CLONE_REMEDY);
        }
    }

    /// Records a clone at `address`, and returns the response to it.
    fn reject(&self, node: &Node, address: &str) -> Status {
        let cause = format!(
            "the machine at {address} is a clone of node {}, which is at {}",
            node.trusted_name(),
            listen_addr(node)
        );

        let sighting = (Instant::now(), cause.clone());
        let previous = self.clones.lock().insert(node.id().to_owned(), sighting);
        if previous.is_none_or(|(seen_at, _)| seen_at.elapsed() >= CLONE_REPORT_PERIOD) {
            tracing::warn!(node = node.id, cause, "rejected a clone of a node");
        }

        let message = format!("{cause}: {CLONE_REMEDY}");
        ErrorReason::NodeCloned.status(Code::FailedPrecondition, message, &cause)
    }
}

fn stored_machine(node: &Node) -> Option<&Machine> {
    node.status.as_ref()?.machine.as_ref()
}

fn stored_stamp(node: &Node) -> u64 {
    stored_machine(node).map_or(0, |machine| machine.disk_stamp)
}

fn listen_addr(node: &Node) -> &str {
    node.description.as_ref().map_or("", |description| &description.listen_addr)
}

/// A machine that may register.
pub(crate) struct Admitted {
    pub(crate) machine: Machine,
    /// Whether its disk is older than the one that the node last used.
    pub(crate) is_reverted: bool,
}

/// Checks the machine that sent `request` from `remote`. Returns `None` if the request identifies
/// no machine. The caller must open the session without awaiting anything else, so that two
/// machines cannot both pass.
///
/// Fails with `FailedPrecondition` for a clone, and with `Unavailable` if the agent should retry.
pub(crate) async fn admit(
    shared: &Shared,
    node_id: &Id<Node>,
    request: &SessionRequest,
    remote: Option<IpAddr>,
) -> Result<Option<Admitted>, Status> {
    let (Some(machine), Some(description)) = (&request.machine, &request.description) else {
        return Ok(None);
    };
    validate_node::check(description)?;
    if machine.boot_id.len() > MAX_BOOT_ID_LEN {
        return Err(ApiError::Invalid("the boot ID is too long".into()).into());
    }

    let address = &description.listen_addr;
    let deadline = Instant::now() + OBSERVATION_PERIOD;
    let attempt_id = swarm_api::id::random_id();
    loop {
        let view = shared.store.view();
        let Some(node) = view.get::<Node>(node_id) else { return Ok(None) };
        let is_same_address = listen_addr(node) == address;
        let is_same_boot = stored_machine(node).is_none_or(|old| old.boot_id == machine.boot_id);
        let is_older = machine.disk_stamp < shared.machines.stamp(node);

        // The open session is a rival if it may belong to another machine: it has another address,
        // or the request has an older disk.
        let current = shared.sessions.get(node_id).filter(|session| session.is_connected());
        let is_same_place = is_same_address
            && current.as_ref().is_some_and(|session| session.remote_addr == remote);
        let rival = current.filter(|_| is_older || !is_same_place);

        // Another machine is observed across its retries. The same one may have sent this session's
        // heartbeats between two of its requests.
        let contender = if is_same_boot { &attempt_id } else { &machine.boot_id };
        let is_concurrent =
            rival.as_ref().is_some_and(|session| session.runs_concurrently_with(contender));

        // The agent gave up on this request, which was delayed, and has registered since.
        if is_concurrent && is_same_place && is_same_boot {
            return Err(Status::unavailable("the node has a newer session"));
        }
        // A lost stamp leaves the age of the volumes in doubt, but is no evidence of a clone.
        let is_older_copy = is_older && !is_same_address && machine.disk_stamp != 0;
        if request.is_clone || is_concurrent || is_older_copy {
            // A clone that advertises the node's address differs only in the source of its packets.
            let source = remote.filter(|_| is_same_address).map(|ip| ip.to_string());
            return Err(shared.machines.reject(node, source.as_ref().unwrap_or(address)));
        }

        // Give the rival time to prove with heartbeats that it still runs.
        if let Some(session) = &rival
            && Instant::now() < deadline
        {
            // The same daemon may have reconnected over another path, and must not be marked down.
            if is_same_boot {
                session.reset_deadline(liveness::heartbeat_timeout(&view));
            }
            sleep(OBSERVATION_STEP).await;
            continue;
        }

        // This is either a moved node, or a clone while the original is partitioned. It is accepted
        // only once the original can no longer run a singleton.
        let is_another_machine = !is_same_boot && !is_same_address;
        if is_another_machine && (rival.is_some() || !is_vacated(shared, &view, node)) {
            return Err(Status::unavailable(format!(
                "node {} was at {} until recently: waiting to rule out that it still runs there",
                node.trusted_name(),
                listen_addr(node)
            )));
        }
        return Ok(Some(Admitted { machine: machine.clone(), is_reverted: is_older }));
    }
}

/// Returns whether the node's previous machine has had the time to reconnect, and can no longer run
/// a singleton.
fn is_vacated(shared: &Shared, view: &View, node: &Node) -> bool {
    if !node.is_down() {
        return false;
    }
    if !lease::is_needed(view, node.id()) {
        return true;
    }

    // A step of the leader's clock must not shorten the lease, so only steady time counts.
    let since = node.status.as_ref().and_then(|status| status.since.as_ref());
    let steady = shared.steady.current();
    let since = since.map_or(UnixTime::EPOCH, UnixTime::from);
    expiry(view.cluster(), since, steady.start) <= steady.end
}

/// Takes the managed volumes of a reverted node out of use, and stops their tasks. This is part of
/// the registration, so the node never receives assignments that allow the old data.
pub(crate) fn mark_volumes_reverted(
    tx: &mut Transaction,
    node_id: &Id<Node>,
) -> Result<(), StoreError> {
    let view = tx.view().clone();

    for volume in view.all::<Volume>() {
        if volume.node_id() == Some(node_id) && volume.condition() != VolumeCondition::New {
            let mut volume = volume.clone();
            volume.reverted_generation = volume.generation;
            volume.set_condition(VolumeCondition::Missing);
            tx.update(volume)?;
        }
    }

    // A snapshot that includes the memory also brings back the running containers.
    for task in view.tasks_by_node(node_id) {
        if task.should_run() && !task.is_terminal() && !task.volumes.is_empty() {
            tx.update(Task {
                desired_state: TaskState::Shutdown.into(),
                eviction_reason: "the node was reverted to an older disk".into(),
                ..task.clone()
            })?;
        }
    }
    Ok(())
}

/// Records the stamp of a heartbeat. The first increase in a session is stored at once, because it
/// makes all earlier copies of the disk recognizable.
pub(crate) async fn record_stamp(shared: &Shared, session: &Session, stamp: u64) {
    let view = shared.store.view();
    let Some(stored) = view.get::<Node>(&session.node_id).and_then(stored_machine) else { return };
    if stamp <= stored.disk_stamp || session.closed.is_cancelled() {
        return;
    }
    shared.machines.set_stamp(&session.node_id, stamp);

    let checkpoint_at = *session.checkpoint_at.lock();
    if checkpoint_at.is_some_and(|time| time.elapsed() < CHECKPOINT_INTERVAL) {
        return;
    }
    *session.checkpoint_at.lock() = Some(Instant::now());

    let written = shared.store.transact(shared.clock.now(), |tx| {
        // A later session may have registered a reverted disk.
        if let Some(mut node) = tx.view().get::<Node>(&session.node_id).cloned()
            && !session.closed.is_cancelled()
        {
            shared.machines.checkpoint(&mut node);
            tx.update(node)?;
        }
        Ok::<(), StoreError>(())
    });
    if let Err(error) = written.await {
        tracing::debug!(%error, "failed to store the disk stamp of a node");
    }
}
