//! State machine of volume operations. Volumes that share an operation ID change phases together.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_api::object::Stored;
use swarm_api::time::{from_nanos, nanos, to_nanos};
use swarm_api::{
    NodeAvailability, Task, TaskState, Volume, VolumeCondition, VolumeOperation,
    VolumeOperationKind as Kind, VolumePhase, VolumeStage,
};

use super::{automatic_move, copies, hostname, owner_hostname, replace, set_owner};
use crate::pass::Pass;
use crate::pass::wake::WakeupTime;
use crate::slot::bound_copy::{is_live, uses_current_copy, uses_staged_copy};
use crate::slot::exited_unexpectedly;
use crate::slot::node_condition::stop_timeout;

/// Maximum time without a report for which a move or restore keeps tasks stopped, in addition to their stop timeout.
const STALL_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// [`STALL_TIMEOUT`] for a backup, which reports no progress while it applies the retention policy.
const BACKUP_STALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Maximum time for which a move keeps tasks stopped, even if its node keeps reporting.
const MAX_MOVE_DOWNTIME: Duration = Duration::from_secs(2 * 3600);
/// Maximum time for which a move waits for a replacement task to be assigned to the destination.
const ASSIGN_TIMEOUT: Duration = Duration::from_secs(60);

/// Next step of an operation.
enum Step {
    Continue,
    Finalize,
    Succeed,
    Fail(String),
    Cancel(&'static str),
}

/// An operation in progress and its volumes.
struct Operation {
    /// The operation of the first volume. The others differ only in their generation and progress.
    state: VolumeOperation,
    volumes: Vec<Volume>,
}

/// Advances all operations in progress. Returns the wake-up time of each of their volumes.
pub(super) fn advance_all(pass: &mut Pass<'_>) -> BTreeMap<String, WakeupTime> {
    let mut operations: BTreeMap<String, Operation> = BTreeMap::new();
    for volume in pass.cache.volumes().busy_volumes.iter().filter_map(|id| pass.volume(id)) {
        let Some(state) = &volume.operation else { continue };
        let new = || Operation { state: state.clone(), volumes: Vec::new() };
        operations.entry(state.id.clone()).or_insert_with(new).volumes.push(volume.clone());
    }
    let mut wakeup_times = BTreeMap::new();
    for operation in operations.values() {
        let mut wakeup = WakeupTime::default();
        operation.advance(pass, &mut wakeup);
        wakeup_times.extend(operation.volumes.iter().map(|volume| (volume.id.clone(), wakeup)));
    }
    wakeup_times
}

impl Operation {
    fn advance(&self, pass: &mut Pass<'_>, wakeup: &mut WakeupTime) {
        for volume in self.volumes.iter().filter(|_| self.state.kind().creates_generation()) {
            replace::remove_successors_of_exited_tasks(pass, volume);
        }
        let step = match self.outcome(pass) {
            Some(step) => step,
            None if self.is_finalizing() => self.check_deadline(pass, wakeup),
            None => self.prepare(pass, wakeup),
        };
        for volume in &self.volumes {
            let mut volume = volume.clone();
            match &step {
                Step::Continue if !self.is_finalizing() => {}
                Step::Continue | Step::Finalize => finalize(pass, &mut volume),
                Step::Succeed => succeed(pass, &mut volume),
                Step::Fail(error) => fail(&mut volume, error, pass.now),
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

    fn states(&self) -> impl Iterator<Item = &VolumeOperation> {
        self.volumes.iter().filter_map(|volume| volume.operation.as_ref())
    }

    fn has_reached(&self, stage: VolumeStage) -> bool {
        self.states().all(|state| state.stage() >= stage)
    }

    /// Returns the step that ends the operation because of its reports or the state of its nodes, if any.
    fn outcome(&self, pass: &Pass<'_>) -> Option<Step> {
        if let Some(failed) = self.states().find(|state| state.stage() == VolumeStage::Failed) {
            let error =
                failed.progress.as_ref().map(|p| p.error.as_str()).filter(|e| !e.is_empty());
            return Some(Step::Fail(error.unwrap_or("the node reported a failure").to_owned()));
        }
        let (kind, is_finished) = (self.state.kind(), self.has_reached(VolumeStage::Finished));
        if is_finished && !kind.creates_generation() {
            return Some(Step::Succeed);
        }
        if let Some(error) =
            node_loss(pass, &self.state.node_id, hostname(pass, &self.state.node_id))
        {
            return Some(Step::Fail(error));
        }
        if let Some(error) = self.name_conflict(pass) {
            return Some(Step::Fail(error));
        }
        if is_finished && self.is_finalizing() {
            // The source of a move has fenced the volume before the final copy. A restore has no such guarantee.
            let is_unused = |volume: &Volume| {
                node_loss(pass, &volume.node_id, "").is_some()
                    || replace::current_users(pass, volume).is_empty()
            };
            return (kind == Kind::Move || self.volumes.iter().all(is_unused))
                .then_some(Step::Succeed);
        }
        if kind != Kind::Move {
            return None;
        }
        self.move_error(pass).map(Step::Fail)
    }

    /// Returns an error if a restore that may only create its volume would replace one. A user can
    /// create a plain volume of the same name on the node while the backup is downloaded.
    fn name_conflict(&self, pass: &Pass<'_>) -> Option<String> {
        if !self.state.create_only {
            return None;
        }

        let name = self.volumes.first()?.name();
        let node = pass.node(&self.state.node_id)?;
        let exists =
            node.volumes.iter().any(|local| local.name == name && local.volume_id.is_empty());
        exists.then(|| {
            format!("volume {name} was created on node {} during the restore", node.hostname())
        })
    }

    /// Returns the reason that an unfinished move cannot continue.
    fn move_error(&self, pass: &Pass<'_>) -> Option<String> {
        let source_error = self.volumes.iter().find_map(|volume| {
            let host = owner_hostname(pass.view, volume);
            let is_missing = volume.condition() == VolumeCondition::Missing;
            let missing = || format!("volume {} is missing from node {host}", volume.name());
            node_loss(pass, &volume.node_id, host).or_else(|| is_missing.then(missing))
        });
        if source_error.is_some() || self.is_finalizing() {
            return source_error;
        }
        let destination = pass.node(&self.state.node_id)?;
        if self.states().any(|state| state.stage() == VolumeStage::Finished) {
            // Such a copy would lack the writes of tasks that are still running.
            return Some(format!(
                "node {} finished before the tasks stopped",
                destination.hostname()
            ));
        }
        let is_draining = destination.availability() == NodeAvailability::Drain;
        is_draining.then(|| format!("node {} is draining", destination.hostname()))
    }

    /// Fails an operation that has kept its tasks stopped for too long.
    fn check_deadline(&self, pass: &Pass<'_>, wakeup: &mut WakeupTime) -> Step {
        let reports = self.volumes.iter().filter_map(|v| v.meta.as_ref()?.updated_at.as_ref());
        let reported_at = reports.map(to_nanos).max().unwrap_or(pass.now);
        let stopping = self.volumes.iter().flat_map(|volume| replace::current_users(pass, volume));
        let stop_time = stopping.map(|task| stop_timeout(&task)).max().unwrap_or(0);
        let kind = self.state.kind();
        let timeout = if kind == Kind::Backup { BACKUP_STALL_TIMEOUT } else { STALL_TIMEOUT };
        let mut deadline = reported_at.saturating_add(nanos(timeout));
        if let Some(since) = self.state.phase_changed_at.as_ref().filter(|_| kind == Kind::Move) {
            deadline = deadline.min(to_nanos(since).saturating_add(nanos(MAX_MOVE_DOWNTIME)));
        }
        let deadline = deadline.saturating_add(stop_time);
        if deadline > pass.now {
            wakeup.request_at(deadline);
            return Step::Continue;
        }
        let host = hostname(pass, &self.state.node_id);
        Step::Fail(format!("timed out waiting for node {host} after stopping the tasks"))
    }

    /// Creates the tasks for the new copy, and decides whether the tasks on the current copy can be stopped.
    fn prepare(&self, pass: &mut Pass<'_>, wakeup: &mut WakeupTime) -> Step {
        let is_waiting = self.has_reached(VolumeStage::AwaitingStop);
        match self.state.kind() {
            Kind::Backup if is_waiting => return Step::Finalize,
            Kind::Backup | Kind::Verify => return Step::Continue,
            Kind::Move
                if self.state.automatic && !automatic_move::is_needed(pass, &self.volumes) =>
            {
                return Step::Cancel("no task needs the move any longer");
            }
            Kind::Move | Kind::Restore => {}
        }
        if let Some(error) = self.volumes.iter().find_map(|v| successor_failure(pass, v)) {
            return Step::Fail(error);
        }
        self.volumes.iter().for_each(|volume| replace::create_successors(pass, volume));
        match self.are_successors_prepared(pass, wakeup) {
            Ok(true) if is_waiting => Step::Finalize,
            Ok(_) => Step::Continue,
            Err(error) => Step::Fail(error),
        }
    }

    /// Returns whether the tasks for the new copy wait only for the commit. Fails if a move would leave a slot without a
    /// task. A restore proceeds in that case, because the current data is not wanted.
    fn are_successors_prepared(
        &self,
        pass: &Pass<'_>,
        wakeup: &mut WakeupTime,
    ) -> Result<bool, String> {
        let mut are_prepared = true;
        for volume in &self.volumes {
            for task in pass.tasks_of_volume(&volume.id).filter(|task| is_live(task)) {
                if uses_staged_copy(task, volume) {
                    are_prepared &= task.status.as_ref().is_some_and(|s| s.awaiting_volumes);
                } else if let Some(successor) = replace::successor(pass, task, volume) {
                    are_prepared &= self.is_placed(pass, successor, wakeup)?;
                }
            }
        }
        Ok(are_prepared)
    }

    fn is_placed(
        &self,
        pass: &Pass<'_>,
        successor: &Task,
        wakeup: &mut WakeupTime,
    ) -> Result<bool, String> {
        if successor.state() != TaskState::Pending || self.state.kind() == Kind::Restore {
            return Ok(successor.state() != TaskState::New);
        }
        let started_at = self.state.started_at.as_ref().map_or(0, to_nanos);
        let deadline =
            pass.created_at(successor).max(started_at).saturating_add(nanos(ASSIGN_TIMEOUT));
        if deadline > pass.now {
            wakeup.request_at(deadline);
            return Ok(false);
        }
        let message = successor.status.as_ref().map_or("", |status| &status.message);
        Err(format!("task {} cannot be scheduled: {message}", successor.slot_name()))
    }
}

/// Returns a message if the node is down or was removed.
fn node_loss(pass: &Pass<'_>, node_id: &str, host: &str) -> Option<String> {
    match pass.node(node_id) {
        None => Some(format!("node {host} was removed")),
        Some(node) => node.is_down().then(|| format!("node {host} is down")),
    }
}

/// Returns the error of a task for the new copy that failed while a task on the current copy is still live.
fn successor_failure(pass: &Pass<'_>, volume: &Volume) -> Option<String> {
    let tasks = || pass.tasks_of_volume(&volume.id);
    tasks().find(|task| is_live(task) && uses_current_copy(task, volume))?;
    let failed =
        tasks().find(|task| uses_staged_copy(task, volume) && exited_unexpectedly(task))?;
    let status = failed.status.as_ref()?;
    let error = if status.err.is_empty() { &status.message } else { &status.err };
    let host = hostname(pass, &failed.node_id);
    Some(format!("task {} failed on node {host}: {error}", failed.slot_name()))
}

/// Enters or remains in the finalizing phase, and stops the tasks on the current copy.
fn finalize(pass: &mut Pass<'_>, volume: &mut Volume) {
    let Some(operation) = &mut volume.operation else { return };
    if operation.phase() != VolumePhase::Finalizing {
        operation.set_phase(VolumePhase::Finalizing);
        operation.phase_changed_at = Some(from_nanos(pass.now));
    }
    let noun = operation.kind().noun();
    let reason = format!("stopped for the {noun} of volume {}", volume.name());
    for task in replace::current_users(pass, volume) {
        replace::restart(pass, &task, &reason);
    }
}

/// Ends the operation and records its result. For a move or restore, this is the commit of the new copy.
fn succeed(pass: &Pass<'_>, volume: &mut Volume) {
    let Some(operation) = volume.operation.clone() else { return };
    match operation.kind() {
        Kind::Move | Kind::Restore => {
            if operation.kind() == Kind::Move {
                copies::expire_superseded(volume);
            }
            volume.retire_current_copy(pass.now);
            set_owner(pass, volume, &operation.node_id);
            volume.generation = operation.generation;
            volume.set_condition(VolumeCondition::Present);
        }
        Kind::Backup => {
            let status = volume.backup.get_or_insert_default();
            status.target = operation.target;
            status.last = operation.progress.and_then(|progress| progress.backup);
            status.error.clear();
        }
        Kind::Verify => {
            let status = volume.backup.get_or_insert_default();
            status.verified_at = Some(from_nanos(pass.now));
            status.verify_error.clear();
        }
    }
    volume.end_operation(VolumePhase::Succeeded, "", pass.now);
}

fn fail(volume: &mut Volume, error: &str, now: i64) {
    match volume.operation.as_ref().map(VolumeOperation::kind) {
        Some(Kind::Backup) => error.clone_into(&mut volume.backup.get_or_insert_default().error),
        Some(Kind::Verify) => {
            error.clone_into(&mut volume.backup.get_or_insert_default().verify_error);
        }
        Some(Kind::Move | Kind::Restore) | None => {}
    }
    volume.end_operation(VolumePhase::Failed, error, now);
}
