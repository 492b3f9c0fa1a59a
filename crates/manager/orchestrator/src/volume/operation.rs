//! State machine of volume operations. Volumes that share an operation ID change phases together.
//!
//! 1. In the preparing phase, the node does its work while the tasks keep running. For a move or
//!    restore, each slot gets a successor: a task that is prepared for the new copy.
//! 2. In the finalizing phase, the tasks on the current copy are stopped, and the node finishes.
//! 3. When the node has finished a move or restore, the new copy is committed as the current one.
//!
//! A verification, or a backup whose node does not ask for a stop, ends in the first phase.
//!
//! The managers set the *phase*. The node reports its *stage*: `Working`, then `AwaitingStop` when
//! it needs the tasks to stop, and finally `Finished` or `Failed`. Each pass derives the next
//! [`Step`] from both.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_api::id::IdBuf;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{
    Backup, BackupConsistency, BackupStatus, Node, NodeAvailability, Service, Task, TaskState,
    Volume, VolumeCondition, VolumeOperation, VolumeOperationKind as Kind, VolumePhase,
    VolumeStage,
};
use swarm_spec::volume::claim;
use swarm_spec::volume::policy::TARGET_LABEL;

use super::{
    automatic_move, copies, failover, hostname, owner_hostname, replace, set_owner, snapshot,
};
use crate::orchestrate::clock_skew::timeout_start;
use crate::pass::Pass;
use crate::pass::wake::WakeupTime;
use crate::slot::bound_copy::{is_live, mounted_names, uses_current_copy, uses_staged_copy};
use crate::slot::disruption::{self, Permission};
use crate::slot::exited_unexpectedly;
use crate::slot::node_condition::stop_timeout;

/// Maximum time without a report for which a move or restore keeps tasks stopped, in addition to
/// their stop timeout.
const STALL_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// [`STALL_TIMEOUT`] for a backup, which reports no progress while it applies the retention policy.
const BACKUP_STALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Maximum time for which a move keeps tasks stopped, even if its node keeps reporting.
const MAX_MOVE_DOWNTIME: Duration = Duration::from_secs(2 * 3600);
/// Maximum time for which a move waits for a replacement task to be assigned to the destination.
const ASSIGN_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of entries in `BackupStatus.target_urls`.
const MAX_TARGET_URLS: usize = 8;
/// Interval at which an operation that waits for another slot looks again. A task that reaches the
/// running state does not always trigger a pass.
const BUDGET_RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Next step of an operation.
enum Step {
    /// Stay in the current phase.
    Continue,
    /// Stay in the preparing phase until the slot with this name is running.
    AwaitSlot(String),
    /// Enter the finalizing phase.
    Finalize,
    Succeed,
    Fail(Failure),
    Cancel(&'static str),
}

/// Reason that an operation fails. The message is stored in the history of its volumes.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{error}")]
    Reported { error: String },
    #[error("the node reported a failure")]
    ReportedWithoutError,
    #[error("node {host} was removed")]
    NodeRemoved { host: String },
    #[error("node {host} is down")]
    NodeDown { host: String },
    #[error("node {host} is draining")]
    NodeDraining { host: String },
    #[error("the disk of node {host} is full: free some space, and fail over again")]
    DiskFull { host: String },
    #[error(transparent)]
    Failover(failover::Obstacle),
    #[error("volume {volume} is missing from node {host}")]
    SourceMissing { volume: String, host: String },
    #[error("volume {volume} has conflicting copies")]
    Conflict { volume: String },
    #[error("volume {volume} was created on node {host} during the restore")]
    NameConflict { volume: String, host: String },
    #[error("node {host} finished before the tasks stopped")]
    FinishedEarly { host: String },
    #[error("timed out waiting for node {host} after stopping the tasks")]
    TimedOut { host: String },
    #[error(
        "{slot} is not running, so no other task of its service may stop: repair it, or raise the \
         service's update parallelism"
    )]
    BudgetExhausted { slot: String },
    #[error("task {task} cannot be scheduled: {message}")]
    SuccessorPending { task: String, message: String },
    #[error("task {task} failed on node {host}: {error}")]
    SuccessorFailed { task: String, host: String, error: String },
}

/// An operation in progress and its volumes.
struct Operation {
    /// The operation of the first volume. The others differ only in their generation and progress.
    state: VolumeOperation,
    volumes: Vec<Volume>,
}

/// Advances all operations in progress. Returns the wake-up time of each of their volumes.
pub(super) fn advance_all(pass: &mut Pass<'_>) -> BTreeMap<IdBuf<Volume>, WakeupTime> {
    let mut operations: BTreeMap<String, Operation> = BTreeMap::new();
    for volume in pass.cache.volumes().busy_volumes.iter().filter_map(|id| pass.volume(id)) {
        let Some(state) = &volume.operation else { continue };
        let operation = operations
            .entry(state.id.clone())
            .or_insert_with(|| Operation { state: state.clone(), volumes: Vec::new() });
        operation.volumes.push(volume.clone());
    }

    let mut wakeup_times = BTreeMap::new();
    for operation in operations.values() {
        let mut wakeup = WakeupTime::default();
        operation.advance(pass, &mut wakeup);
        wakeup_times
            .extend(operation.volumes.iter().map(|volume| (volume.id().to_owned(), wakeup)));
    }
    wakeup_times
}

impl Operation {
    fn advance(&self, pass: &mut Pass<'_>, wakeup: &mut WakeupTime) {
        if self.state.kind() == Kind::Snapshot {
            return snapshot::advance(pass, &self.volumes, wakeup);
        }
        if self.state.kind().creates_generation() {
            for volume in &self.volumes {
                replace::remove_successors_of_exited_tasks(pass, volume);
            }
        }

        let step = match self.outcome(pass, wakeup) {
            Some(step) => step,
            None if self.is_finalizing() => self.check_deadline(pass, wakeup),
            None => self.prepare(pass, wakeup),
        };

        for volume in &self.volumes {
            let mut volume = volume.clone();
            if let Some(operation) = &mut volume.operation {
                operation.awaited_slot = match &step {
                    Step::AwaitSlot(slot) => slot.clone(),
                    _ => String::new(),
                };
            }

            match &step {
                // In the finalizing phase, every pass stops the tasks that use the current copy.
                Step::Continue if self.is_finalizing() => finalize(pass, &mut volume),
                Step::Continue | Step::AwaitSlot(_) => {}
                Step::Finalize => finalize(pass, &mut volume),
                Step::Succeed => succeed(pass, &mut volume),
                Step::Fail(failure) => fail(&mut volume, &failure.to_string(), pass.now),
                Step::Cancel(reason) => {
                    volume.end_operation(VolumePhase::Canceled, reason, pass.now)
                }
            }
            pass.put_volume(volume);
        }
    }

    fn is_finalizing(&self) -> bool {
        self.state.phase() == VolumePhase::Finalizing
    }

    /// Returns each volume's record of the operation, which has that volume's own progress.
    fn states(&self) -> impl Iterator<Item = &VolumeOperation> {
        self.volumes.iter().filter_map(|volume| volume.operation.as_ref())
    }

    /// Returns whether the node has reported at least `stage` for all volumes.
    fn has_reached(&self, stage: VolumeStage) -> bool {
        self.states().all(|state| state.stage() >= stage)
    }

    /// Returns the step that ends the operation because of its reports or the state of its nodes,
    /// if any.
    fn outcome(&self, pass: &Pass<'_>, wakeup: &mut WakeupTime) -> Option<Step> {
        if let Some(failed) = self.states().find(|state| state.stage() == VolumeStage::Failed) {
            let failure = match &failed.progress {
                Some(progress) if !progress.error.is_empty() => {
                    Failure::Reported { error: progress.error.clone() }
                }
                _ => Failure::ReportedWithoutError,
            };
            return Some(Step::Fail(failure));
        }

        // A finished backup or verification stays valid even if its node has been lost since.
        let kind = self.state.kind();
        let is_finished = self.has_reached(VolumeStage::Finished);
        if is_finished && !kind.creates_generation() {
            return Some(Step::Succeed);
        }

        // The backup of a stack can have several nodes.
        for node_id in self.states().map(VolumeOperation::node_id) {
            if let Some(failure) = node_loss(pass.node(node_id), hostname(pass, node_id)) {
                return Some(Step::Fail(failure));
            }
        }
        let node_id = self.state.node_id();
        // A restore resolves a conflict. Any other operation might spread the wrong data.
        if kind != Kind::Restore
            && let Some(volume) = self.volumes.iter().find(|volume| !volume.conflicts.is_empty())
        {
            return Some(Step::Fail(Failure::Conflict { volume: volume.name().to_owned() }));
        }
        if let Some(failure) = self.name_conflict(pass) {
            return Some(Step::Fail(failure));
        }

        if kind == Kind::Failover
            && self.volumes.iter().all(|volume| failover::has_returned(pass, volume, &self.state))
        {
            return Some(Step::Cancel("the node with the current copy has returned"));
        }
        if kind == Kind::Failover && pass.node(node_id).and_then(Node::full_disk).is_some() {
            return Some(Step::Fail(Failure::DiskFull {
                host: hostname(pass, node_id).to_owned(),
            }));
        }
        // In a power cut, the volume's node can go off a few seconds before the managers. They then
        // boot with a failover that has already started.
        if kind == Kind::Failover && self.state.automatic {
            for volume in &self.volumes {
                if let Err(obstacle) = failover::check_unplanned(pass, volume, wakeup) {
                    return Some(Step::Fail(Failure::Failover(obstacle)));
                }
            }
        }
        if kind == Kind::Failover && self.volumes.iter().any(|v| !failover::is_fenced(pass, v)) {
            return None;
        }

        if is_finished && self.is_finalizing() {
            // The source of a move blocks writes to the volume before the final copy. Nothing does
            // so during a restore, so its commit waits until the tasks have stopped.
            let can_commit =
                kind == Kind::Move || self.volumes.iter().all(|volume| is_unused(pass, volume));
            return if can_commit { Some(Step::Succeed) } else { None };
        }

        if kind == Kind::Move { self.move_failure(pass).map(Step::Fail) } else { None }
    }

    /// Returns an error if a restore that may only create its volume would replace one. A user can
    /// create a plain volume of the same name on the node while the backup is downloaded.
    fn name_conflict(&self, pass: &Pass<'_>) -> Option<Failure> {
        if !self.state.create_only {
            return None;
        }

        let name = self.volumes.first()?.name();
        let node = pass.node(self.state.node_id())?;
        let exists =
            node.volumes.iter().any(|local| local.name == name && local.volume_id().is_none());
        if !exists {
            return None;
        }
        Some(Failure::NameConflict { volume: name.to_owned(), host: node.hostname().to_owned() })
    }

    /// Returns the reason that an unfinished move cannot continue.
    fn move_failure(&self, pass: &Pass<'_>) -> Option<Failure> {
        for volume in &self.volumes {
            let host = owner_hostname(pass.view, volume);
            if let Some(failure) = node_loss(pass.owner_of(volume), host) {
                return Some(failure);
            }
            if volume.condition() == VolumeCondition::Missing {
                return Some(Failure::SourceMissing {
                    volume: volume.name().to_owned(),
                    host: host.to_owned(),
                });
            }
        }

        // The remaining checks apply only while the tasks are still running on the source.
        if self.is_finalizing() {
            return None;
        }

        let destination = pass.node(self.state.node_id())?;
        let host = destination.hostname().to_owned();
        if self.states().any(|state| state.stage() == VolumeStage::Finished) {
            // Such a copy would lack the writes that the tasks have made since.
            return Some(Failure::FinishedEarly { host });
        }
        if destination.availability() == NodeAvailability::Drain {
            return Some(Failure::NodeDraining { host });
        }

        None
    }

    /// Fails an operation that has kept its tasks stopped for too long.
    fn check_deadline(&self, pass: &Pass<'_>, wakeup: &mut WakeupTime) -> Step {
        // Each progress report updates the volume, and thereby extends the deadline.
        let reports = self.volumes.iter().filter_map(|v| v.meta.as_ref()?.updated_at.as_ref());
        let reported_at = reports.map(UnixTime::from).max().unwrap_or(pass.now);
        let kind = self.state.kind();
        let timeout = if kind == Kind::Backup { BACKUP_STALL_TIMEOUT } else { STALL_TIMEOUT };
        let mut deadline = timeout_start(pass, reported_at) + timeout;

        // A destination that keeps reporting without finishing must not keep the tasks stopped.
        if kind == Kind::Move
            && let Some(since) = &self.state.phase_changed_at
        {
            deadline = deadline.min(timeout_start(pass, since.into()) + MAX_MOVE_DOWNTIME);
        }

        // The node cannot continue while the tasks are still using their stop grace period.
        let stopping = self.volumes.iter().flat_map(|volume| replace::current_users(pass, volume));
        let stop_time = stopping.map(|task| stop_timeout(&task)).max().unwrap_or_default();
        deadline += stop_time;

        if deadline > pass.now {
            wakeup.request_at(deadline);
            return Step::Continue;
        }

        Step::Fail(Failure::TimedOut { host: hostname(pass, self.state.node_id()).to_owned() })
    }

    /// Creates the tasks for the new copy, and decides whether the tasks on the current copy can be
    /// stopped.
    fn prepare(&self, pass: &mut Pass<'_>, wakeup: &mut WakeupTime) -> Step {
        let awaits_stop = self.has_reached(VolumeStage::AwaitingStop);
        match self.state.kind() {
            Kind::Backup if awaits_stop => return self.request_stop(pass, wakeup),
            Kind::Backup | Kind::Verify | Kind::Standby | Kind::Snapshot => return Step::Continue,
            Kind::Move
                if self.state.automatic && !automatic_move::is_needed(pass, &self.volumes) =>
            {
                return Step::Cancel("no task needs the move any longer");
            }
            Kind::Move | Kind::Restore | Kind::Failover => {}
        }

        if let Some(failure) = self.volumes.iter().find_map(|v| successor_failure(pass, v)) {
            return Step::Fail(failure);
        }

        for volume in &self.volumes {
            replace::create_successors(pass, volume);
        }
        match self.are_successors_prepared(pass, wakeup) {
            Ok(true) if awaits_stop => self.request_stop(pass, wakeup),
            Ok(_) => Step::Continue,
            Err(failure) => Step::Fail(failure),
        }
    }

    /// Finalizes if the disruption budgets of the running tasks' services allow it. A restore or
    /// failover is exempt, because it is often the remedy for a service that is already broken.
    fn request_stop(&self, pass: &Pass<'_>, wakeup: &mut WakeupTime) -> Step {
        if matches!(self.state.kind(), Kind::Restore | Kind::Failover) {
            return Step::Finalize;
        }

        let users = self.volumes.iter().flat_map(|volume| replace::current_users(pass, volume));
        let running = users.filter(|task| task.should_run() && task.state() == TaskState::Running);
        let service_ids: BTreeSet<_> = running.map(|task| task.service_id().to_owned()).collect();

        for service in service_ids.iter().filter_map(|id| pass.service(id)) {
            let is_affected = |task: &Task| {
                mounted_names(service, task)
                    .any(|name| self.volumes.iter().any(|v| v.name() == name))
            };
            match disruption::request(pass, service, is_affected) {
                Permission::Granted => {}
                Permission::Denied(slot) => return Step::Fail(Failure::BudgetExhausted { slot }),
                Permission::Wait(slot) => {
                    wakeup.request_at(pass.now + BUDGET_RECHECK_INTERVAL);
                    return Step::AwaitSlot(slot);
                }
            }
        }
        Step::Finalize
    }

    /// Returns whether the tasks for the new copy wait only for the commit. Fails if a move would
    /// leave a slot without a task. A restore proceeds in that case, because the current data is
    /// not wanted.
    fn are_successors_prepared(
        &self,
        pass: &Pass<'_>,
        wakeup: &mut WakeupTime,
    ) -> Result<bool, Failure> {
        // A successor that is bound to the staged copy must report that it waits for the commit.
        // One that is not bound yet is still with the scheduler.
        let mut are_prepared = true;
        for volume in &self.volumes {
            for task in pass.tasks_of_volume(volume.id()).filter(|task| is_live(task)) {
                if uses_staged_copy(task, volume) {
                    are_prepared &= task.status.as_ref().is_some_and(|s| s.awaiting_volumes);
                } else if let Some(successor) = replace::successor(pass, task, volume) {
                    are_prepared &= self.is_scheduling_done(pass, successor, wakeup)?;
                }
            }
        }
        Ok(are_prepared)
    }

    /// Returns whether the operation need not wait for the scheduler to handle `successor`. Fails
    /// if a move has waited too long, because it would stop a task that nothing can replace.
    fn is_scheduling_done(
        &self,
        pass: &Pass<'_>,
        successor: &Task,
        wakeup: &mut WakeupTime,
    ) -> Result<bool, Failure> {
        match successor.state() {
            // The scheduler has not seen the task yet.
            TaskState::New => return Ok(false),
            // The scheduler could not place it. A restore proceeds anyway.
            TaskState::Pending if self.state.kind() != Kind::Restore => {}
            _ => return Ok(true),
        }

        let started_at = self.state.started_at.as_ref().map_or(UnixTime::EPOCH, UnixTime::from);
        let waiting_since = timeout_start(pass, pass.created_at(successor).max(started_at));
        let deadline = waiting_since + ASSIGN_TIMEOUT;
        if deadline > pass.now {
            wakeup.request_at(deadline);
            return Ok(false);
        }

        let message = successor.status.as_ref().map_or("", |status| &status.message);
        Err(Failure::SuccessorPending { task: successor.slot_name(), message: message.to_owned() })
    }
}

/// Returns a failure if the node is down or was removed.
fn node_loss(node: Option<&Node>, host: &str) -> Option<Failure> {
    match node {
        None => Some(Failure::NodeRemoved { host: host.to_owned() }),
        Some(node) if node.is_down() => Some(Failure::NodeDown { host: host.to_owned() }),
        Some(_) => None,
    }
}

/// Returns whether there is no task on the current copy to wait for. A node that is down or was
/// removed would never report that its tasks have stopped.
fn is_unused(pass: &Pass<'_>, volume: &Volume) -> bool {
    let is_node_lost = pass.owner_of(volume).is_none_or(|node| node.is_down());
    is_node_lost || replace::current_users(pass, volume).is_empty()
}

/// Returns the failure of a task for the new copy, if a task on the current copy is still live.
/// If the destination cannot pull the image, for example, the commit would replace a working task
/// with one that cannot start.
fn successor_failure(pass: &Pass<'_>, volume: &Volume) -> Option<Failure> {
    let has_live_task = pass
        .tasks_of_volume(volume.id())
        .any(|task| is_live(task) && uses_current_copy(task, volume));
    if !has_live_task {
        return None;
    }

    let failed = pass
        .tasks_of_volume(volume.id())
        .find(|task| uses_staged_copy(task, volume) && exited_unexpectedly(task))?;
    let status = failed.status.as_ref()?;
    let error = if status.err.is_empty() { &status.message } else { &status.err };
    Some(Failure::SuccessorFailed {
        task: failed.slot_name(),
        host: pass.node_of(failed).map_or(&*failed.node_id, Node::hostname).to_owned(),
        error: error.clone(),
    })
}

/// Enters or remains in the finalizing phase, and stops the tasks on the current copy.
fn finalize(pass: &mut Pass<'_>, volume: &mut Volume) {
    let Some(operation) = &mut volume.operation else { return };
    if operation.phase() != VolumePhase::Finalizing {
        operation.set_phase(VolumePhase::Finalizing);
        operation.phase_changed_at = Some(pass.now.into());
    }

    let noun = operation.kind().noun();
    let reason = format!("stopped for the {noun} of volume {}", volume.name());
    for task in replace::current_users(pass, volume) {
        replace::restart(pass, &task, &reason);
    }
}

/// Ends the operation and records its result. For a move or restore, this is the commit of the new
/// copy.
fn succeed(pass: &Pass<'_>, volume: &mut Volume) {
    let Some(operation) = volume.operation.clone() else { return };
    match operation.kind() {
        Kind::Move | Kind::Restore => {
            if operation.kind() == Kind::Move {
                if !copies::is_expiry_paused(pass) {
                    copies::expire_superseded(volume);
                }
                volume.retire_current_copy(pass.now);
            } else {
                volume.retire_all_copies(pass.now);
                record_loaded_dump(pass, volume, &operation);
                volume.first_restored_at.get_or_insert(pass.now.into());
            }
            set_owner(pass, volume, operation.node_id());
            volume.generation = operation.generation;
            volume.set_condition(VolumeCondition::Present);
        }
        Kind::Failover => failover::commit(pass, volume, &operation),
        Kind::Standby | Kind::Snapshot => {}
        Kind::Backup => {
            let status = volume.backup.get_or_insert_default();
            record_target_url(pass, status, &operation.target);
            status.target = operation.target;
            status.last = operation.progress.and_then(|progress| progress.backup);
            status.error.clear();
        }
        Kind::Verify => {
            let status = volume.backup.get_or_insert_default();
            status.verified_at = Some(pass.now.into());
            status.verify_error.clear();
            record_verified_backup(pass, volume, &operation);
            record_loaded_dump(pass, volume, &operation);
        }
    }

    let no_error = "";
    volume.end_operation(VolumePhase::Succeeded, no_error, pass.now);
}

/// Protects the backup of a successful verification from retention. Retention does not read the
/// contents of files, so each later backup may be corrupt without any sign of it.
fn record_verified_backup(pass: &Pass<'_>, volume: &mut Volume, operation: &VolumeOperation) {
    let Some(backup) = operation.progress.as_ref().and_then(|p| p.backup.as_ref()) else { return };

    // A backup in another target than the policy's, or a shrunk one, must not take the protection.
    let has_policy = !operation.service.is_empty();
    let is_in_target = !has_policy || uses_declared_target(pass, volume.name(), operation);
    if is_in_target && backup.shrunk_from_bytes == 0 {
        volume.verified_backup_id.clone_from(&backup.id);
    }
}

/// Protects the backup of a successful verification or restore from retention, if its dump was loaded.
fn record_loaded_dump(pass: &Pass<'_>, volume: &mut Volume, operation: &VolumeOperation) {
    // Retention applies only to the volume's own backups in the policy's target.
    if operation.source_volume == volume.name()
        && uses_declared_target(pass, volume.name(), operation)
        && let Some(backup) = loaded_dump(operation)
    {
        volume.loaded_backup_id.clone_from(&backup.id);
    }
}

/// Returns whether the operation uses the target in the backup policy of the volume `name`.
fn uses_declared_target(pass: &Pass<'_>, name: &str, operation: &VolumeOperation) -> bool {
    let Some(service) = pass.view.by_name::<Service>(&operation.service) else { return false };
    let Some(found) = claim::find_mount(service, name) else { return false };

    // A service can mount the volume several times, and declare the policy only once.
    let mut mounts = service.task_spec().into_iter().flat_map(claim::named_mounts);
    mounts.any(|mount| {
        mount.source == found.source
            && mount.volume_labels.get(TARGET_LABEL) == Some(&operation.target)
    })
}

/// Returns the backup of a successful operation, if it is a dump and was loaded. A shrunk one can
/// often be loaded too, but must not take the protection from the last complete one.
fn loaded_dump(operation: &VolumeOperation) -> Option<&Backup> {
    let backup = operation.progress.as_ref()?.backup.as_ref()?;
    let is_dump = backup.consistency() == BackupConsistency::Dump;
    let is_loaded = is_dump && !operation.restore_command.is_empty();
    if is_loaded && backup.shrunk_from_bytes == 0 { Some(backup) } else { None }
}

/// Records that the target has a backup of the volume, so that its absence will be an error.
fn record_target_url(pass: &Pass<'_>, status: &mut BackupStatus, name: &str) {
    let mut targets = pass.view.cluster().into_iter().flat_map(|cluster| &cluster.backup_targets);
    let Some(target) = targets.find(|target| target.name == name) else { return };

    if !status.target_urls.contains(&target.url) {
        status.target_urls.push(target.url.clone());
        status.target_urls.drain(..status.target_urls.len().saturating_sub(MAX_TARGET_URLS));
    }
}

fn fail(volume: &mut Volume, error: &str, now: UnixTime) {
    match volume.operation.as_ref().map(VolumeOperation::kind) {
        Some(Kind::Backup) => error.clone_into(&mut volume.backup.get_or_insert_default().error),
        Some(Kind::Verify) => {
            error.clone_into(&mut volume.backup.get_or_insert_default().verify_error);
        }
        Some(Kind::Move | Kind::Restore | Kind::Standby | Kind::Failover | Kind::Snapshot)
        | None => {}
    }
    volume.end_operation(VolumePhase::Failed, error, now);
}
