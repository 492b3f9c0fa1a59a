//! Decides which backups and verifications start, as a function of the view and the clock.
//!
//! A due time advances only when its operation starts. An operation that cannot start therefore
//! becomes overdue, and runs once when it can, however many occurrences were missed.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message;
use prost_types::Timestamp;
use swarm_api::VolumeOperationKind as Kind;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{BackupStatus, Schedule, Service, Volume, VolumeCondition, VolumePhase};
use swarm_control::volume::operation;
use swarm_controller::clock::Clock;
use swarm_identity::backup_target;
use swarm_orchestrator::budget::CommitBudget;
use swarm_orchestrator::cron::CronSchedule;
use swarm_orchestrator::volume::users::VolumeUsers;
use swarm_raft_store::View;
use swarm_spec::volume::policy::BackupPolicy;

use crate::volume_backup::{DeclaredPolicy, user_scopes};

/// Number of operations on a node at which scheduled ones wait.
pub(super) const MAX_OPERATIONS_PER_NODE: usize = 2;
/// Delays before the retries of a failed operation. After the last one, only the schedule starts
/// operations.
pub(super) const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_secs(60), Duration::from_secs(300), Duration::from_secs(1800)];

/// Changed volumes, and the time of the next check.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub volumes: Vec<Volume>,
    pub next_check: Option<UnixTime>,
}

/// Updates the due times of all volumes and starts the operations that are due.
pub(super) fn compute(
    view: &View,
    clock: &Clock,
    now: UnixTime,
    new_id: &mut dyn FnMut() -> String,
) -> Plan {
    let mut volumes: Vec<&Volume> = view.all::<Volume>().collect();
    if volumes.is_empty() {
        return Plan::default();
    }

    // The volume that has waited longest for a backup goes first.
    volumes.sort_by_key(|v| {
        v.backup.as_ref().and_then(|s| s.next_backup_at.as_ref()).map(UnixTime::from)
    });

    let mut planner =
        Planner { view, clock, now, new_id, load: BTreeMap::new(), plan: Plan::default() };
    for operation in volumes.iter().filter_map(|volume| volume.operation.as_ref()) {
        *planner.load.entry(operation.node_id.clone()).or_default() += 1;
    }

    let users = VolumeUsers::new(view);
    let mut budget = CommitBudget::new();
    for stored in volumes {
        let Some(volume) = planner.plan_volume(stored, &users.of(stored.name())) else { continue };
        if !budget.try_reserve(volume.encoded_len()) {
            // The remaining volumes follow in the next commit.
            planner.check_at(now);
            break;
        }
        planner.plan.volumes.push(volume);
    }
    planner.plan
}

struct Planner<'a> {
    view: &'a View,
    clock: &'a Clock,
    now: UnixTime,
    new_id: &'a mut dyn FnMut() -> String,
    /// Number of operations in progress, by node ID.
    load: BTreeMap<String, usize>,
    plan: Plan,
}

impl Planner<'_> {
    /// Returns the updated volume, or `None` if it is unchanged.
    fn plan_volume(&mut self, stored: &Volume, users: &[&Service]) -> Option<Volume> {
        let declared = DeclaredPolicy::find(self.view, users, stored.name());
        if declared.is_none() && stored.backup.is_none() {
            return None;
        }

        let mut volume = stored.clone();
        let policy = declared.as_ref().map(|declared| declared.policy.clone()).unwrap_or_default();
        for kind in [Kind::Backup, Kind::Verify] {
            let status = volume.backup.get_or_insert_default();
            let cron = match kind {
                Kind::Backup => policy.schedule.as_ref(),
                // There is nothing to verify until the policy's target has a backup.
                _ if has_backup(status, &policy) => policy.verify_schedule.as_ref(),
                _ => None,
            };
            let schedule = cron.map(|cron| Schedule {
                cron: cron.clone(),
                timezone: policy.timezone.clone(),
                ..Schedule::default()
            });

            Timer::of(status, kind).follow(schedule.as_ref(), self.now);
            if let (Some(schedule), Some(declared)) = (&schedule, &declared) {
                self.run_if_due(&mut volume, kind, schedule, declared, users);
            }
        }
        (volume != *stored).then_some(volume)
    }

    fn run_if_due(
        &mut self,
        volume: &mut Volume,
        kind: Kind,
        schedule: &Schedule,
        declared: &DeclaredPolicy<'_>,
        users: &[&Service],
    ) {
        let retry_at = retry_time(volume, kind, self.clock);
        let due_at =
            Timer::of(volume.backup.get_or_insert_default(), kind).due.as_ref().map(UnixTime::from);
        let Some(start_at) = due_at.into_iter().chain(retry_at).min() else { return };
        if start_at > self.now {
            self.check_at(start_at);
            return;
        }

        // A volume that no task has used has nothing to back up. Its occurrence is skipped.
        let is_unused = volume.condition() == VolumeCondition::New;
        if !is_unused {
            if !self.can_start(volume) {
                return;
            }
            self.start(volume, kind, declared, users);
        }

        let next = next_occurrence(schedule, self.now);
        *Timer::of(volume.backup.get_or_insert_default(), kind).due = next;
        if let Some(next) = &next {
            self.check_at(UnixTime::from(next));
        }
    }

    fn can_start(&self, volume: &Volume) -> bool {
        volume.operation.is_none()
            && operation::copy_node(self.view, volume).is_ok()
            && self.load.get(&volume.node_id).is_none_or(|count| *count < MAX_OPERATIONS_PER_NODE)
    }

    /// Starts the operation. If the policy cannot be applied, the operation is recorded as failed.
    fn start(
        &mut self,
        volume: &mut Volume,
        kind: Kind,
        declared: &DeclaredPolicy<'_>,
        users: &[&Service],
    ) {
        let Some(node_id) = volume.node_id() else { return };
        let mut operation = operation::new(&(self.new_id)(), kind, node_id, self.now);
        operation.automatic = true;
        operation.reason = format!("scheduled by service {}", declared.service.name());
        operation.target.clone_from(&declared.policy.target);

        let mut result = backup_target::find(self.view, &operation.target).map(drop);
        if kind == Kind::Backup {
            declared.service.name().clone_into(&mut operation.service);
            operation.exclude.clone_from(&declared.policy.exclude);
            operation.retention = declared.retention(volume);
            operation.command_scopes = user_scopes(self.view, volume, users);
            match declared.command(self.view, volume, users) {
                Ok(command) => operation.before = command,
                Err(error) => result = result.and(Err(error)),
            }
        } else {
            volume.name().clone_into(&mut operation.source_volume);
            declared.configure_verification(&mut operation);
        }

        volume.operation = Some(operation);
        match result {
            Ok(()) => *self.load.entry(volume.node_id.clone()).or_default() += 1,
            Err(error) => {
                volume.end_operation(VolumePhase::Failed, &error.to_string(), self.now);
                *Timer::of(volume.backup.get_or_insert_default(), kind).error = error.to_string();
            }
        }
    }

    fn check_at(&mut self, time: UnixTime) {
        self.plan.next_check = Some(self.plan.next_check.map_or(time, |other| other.min(time)));
    }
}

/// The fields of a [`BackupStatus`] for either backups or verifications.
struct Timer<'a> {
    due: &'a mut Option<Timestamp>,
    /// Schedule from which `due` was computed.
    schedule: &'a mut String,
    error: &'a mut String,
}

impl<'a> Timer<'a> {
    fn of(status: &'a mut BackupStatus, kind: Kind) -> Self {
        let (due, schedule, error) = match kind {
            Kind::Backup => (&mut status.next_backup_at, &mut status.schedule, &mut status.error),
            _ => {
                (&mut status.next_verify_at, &mut status.verify_schedule, &mut status.verify_error)
            }
        };
        Self { due, schedule, error }
    }

    /// Recomputes the due time if the schedule has changed, or the clock has gone back.
    fn follow(self, schedule: Option<&Schedule>, now: UnixTime) {
        let text = match schedule {
            None => String::new(),
            Some(Schedule { cron, timezone, .. }) if timezone.is_empty() => cron.clone(),
            Some(Schedule { cron, timezone, .. }) => format!("{cron} ({timezone})"),
        };

        let cron = schedule.and_then(|schedule| CronSchedule::parse(schedule).ok());
        let due = self.due.as_ref().map(UnixTime::from);
        let is_too_late = cron.zip(due).is_some_and(|(cron, due)| cron.is_too_late(due, now));

        if *self.schedule != text || schedule.is_none() || is_too_late {
            *self.due = schedule.and_then(|schedule| next_occurrence(schedule, now));
            *self.schedule = text;
        }
    }
}

fn has_backup(status: &BackupStatus, policy: &BackupPolicy) -> bool {
    status.last.is_some() && status.target == policy.target
}

fn next_occurrence(schedule: &Schedule, now: UnixTime) -> Option<Timestamp> {
    CronSchedule::parse(schedule).ok()?.next_after(now).map(Into::into)
}

/// Returns the time of the next retry if the last operation of this kind was automatic and failed.
fn retry_time(volume: &Volume, kind: Kind, clock: &Clock) -> Option<UnixTime> {
    let ended = volume.history.iter().rev().filter(|operation| operation.kind() == kind);
    let mut failures = ended.take_while(|operation| operation.phase() == VolumePhase::Failed);
    let last = failures.next().filter(|operation| operation.automatic)?;
    let earlier_failures = failures.count();

    let delay = RETRY_DELAYS.get(earlier_failures)?;
    let ended_at = UnixTime::from(last.phase_changed_at.as_ref()?);
    Some(clock.start_of_wait(ended_at) + *delay)
}
