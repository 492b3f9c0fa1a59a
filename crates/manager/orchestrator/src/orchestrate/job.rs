//! Job orchestration. A job runs once per spec change or on a schedule, and each run has its own
//! slots. This step starts due runs, fills their slots and records their completion. Failed tasks
//! are handled by the restart step.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_api::text::duration;
use swarm_api::time::UnixTime;
use swarm_api::{
    Concurrency, JobRun, JobStatus, ReplicatedJobMode, RunState, Schedule, Service, Task,
    TaskState, service_spec,
};

use super::global::eligible_nodes;
use super::unreachable::is_eviction_paused;
use crate::cron::CronSchedule;
use crate::job;
use crate::pass::Pass;
use crate::pass::wake::WakeupTime;
use crate::slot::new_task::{create_task, initial_state};
use crate::slot::node_condition::{NodeCondition, may_be_running, stop_timeout};
use crate::slot::restart_policy::is_occupied;
use crate::slot::{Slot, tasks_by_slot};

/// Delay after which a scheduled run is reported as late.
const LATE_THRESHOLD: Duration = Duration::from_secs(60);

/// Advances the job's runs.
pub(crate) fn reconcile(pass: &mut Pass<'_>, service: &Service, wakeup: &mut WakeupTime) {
    let mut service = service.clone();
    fail_overdue_runs(pass.now, &mut service);
    start_due_run(pass.now, &mut service, wakeup);

    // The runs are taken out so that they can be changed while the service is borrowed.
    let mut runs = std::mem::take(&mut service.job_status.get_or_insert_default().runs);
    let may_start_tasks = stop_obsolete_runs(pass, &service, &runs, wakeup);
    if may_start_tasks {
        for run in runs.iter_mut().filter(|run| may_create_tasks(&service, run)) {
            advance_run(pass, &service, run);
        }
    }

    service.job_status.get_or_insert_default().runs = runs;
    job::prune_history(&mut service);
    for run in service.job_status.iter().flat_map(|status| &status.runs) {
        if let Some(time) = deadline(service.schedule().and_then(Schedule::time_limit), run) {
            wakeup.request_at(time);
        }
    }
    pass.put_service(service);
}

/// Returns the time at which an active run exceeds `limit`.
fn deadline(limit: Option<Duration>, run: &JobRun) -> Option<UnixTime> {
    let started_at = run.started_at.filter(|_| run.state() == RunState::Active)?;
    Some(UnixTime::from(started_at) + limit?)
}

/// Fails the runs that have exceeded the time limit of the schedule.
fn fail_overdue_runs(now: UnixTime, service: &mut Service) {
    let Some(limit) = service.schedule().and_then(Schedule::time_limit) else { return };
    for run in service.job_status.iter_mut().flat_map(|status| &mut status.runs) {
        if deadline(Some(limit), run).is_some_and(|time| time <= now) {
            let message = format!("exceeded its time limit of {}", duration::format(limit));
            job::finish_run(run, now, RunState::Failed, message);
        }
    }
}

fn may_create_tasks(service: &Service, run: &JobRun) -> bool {
    match run.state() {
        RunState::Active => true,
        // A finished run of a job without a cron schedule still covers nodes that join later.
        RunState::Complete | RunState::Failed => service.schedule().is_none(),
        RunState::Replaced => false,
    }
}

/// Starts a scheduled run if one is due. Missed occurrences are coalesced into a single run.
fn start_due_run(now: UnixTime, service: &mut Service, wakeup: &mut WakeupTime) {
    let Some(schedule) = service.schedule().cloned() else { return };
    // The control API rejects invalid schedules.
    let Ok(cron) = CronSchedule::parse(&schedule) else { return };

    let status: &mut JobStatus = service.job_status.get_or_insert_default();
    let due = status.next_run_at.as_ref().map(UnixTime::from);
    let due = due.filter(|time| !cron.is_too_late(*time, now));
    if let Some(time) = due.filter(|time| *time > now) {
        return wakeup.request_at(time);
    }

    let next = cron.next_after(now);
    status.next_run_at = next.map(Into::into);
    if let Some(time) = next {
        wakeup.request_at(time);
    }

    // A job that has just been created has no due time yet, and a wrong one was discarded.
    let Some(due) = due else { return };
    let count = cron.count_occurrences(due, now);
    let active = status.runs.iter_mut().rev().find(|run| run.state() == RunState::Active);
    match active {
        Some(run) if schedule.concurrency() == Concurrency::Forbid => run.skipped += count,
        _ => job::start_run(service, now, &late_message(&cron, due, now, count)),
    }
}

/// Returns the message of a run that covers `count` occurrences from `due` onward. It is empty if
/// the run starts on time.
fn late_message(cron: &CronSchedule, due: UnixTime, now: UnixTime, count: u64) -> String {
    let since = cron.format_time(due);
    match count {
        0 | 1 if now.saturating_duration_since(due) < LATE_THRESHOLD => String::new(),
        0 | 1 => format!("was due at {since}, when there was no leader"),
        _ => format!("was due {count} times since {since}, when there was no leader; running once"),
    }
}

/// Shuts down the tasks of replaced and overdue runs, and removes those of pruned runs. Returns whether
/// new tasks can start. They wait until the obsolete tasks have stopped or are overdue to stop, so that
/// the job does not run twice concurrently.
fn stop_obsolete_runs(
    pass: &mut Pass<'_>,
    service: &Service,
    runs: &[JobRun],
    wakeup: &mut WakeupTime,
) -> bool {
    let mut to_stop = Vec::new();
    // The obsolete tasks were shut down when the newest run started, so the wait counts from
    // then.
    let mut stop_deadline = None;
    let newest_start = runs.last().and_then(|run| run.started_at.as_ref());
    let newest_start = newest_start.map_or(UnixTime::EPOCH, UnixTime::from);
    for task in pass.tasks_of_service(service.id()) {
        let run = runs.iter().find(|run| run.iteration == task.job_iteration);
        let desired = match run.map(JobRun::state) {
            None => TaskState::Remove,
            Some(RunState::Replaced) if !task.is_completed_job_task() => TaskState::Shutdown,
            Some(RunState::Failed) if service.schedule().is_some() && !task.is_terminal() => {
                TaskState::Shutdown
            }
            Some(_) => continue,
        };
        if may_be_running(pass, task) {
            stop_deadline = stop_deadline.max(Some(newest_start + stop_timeout(task)));
        }
        to_stop.push((task.id().to_owned(), desired));
    }

    for (id, desired) in to_stop {
        pass.raise_desired_state(&id, desired);
    }

    match stop_deadline {
        Some(time) if time > pass.now => {
            wakeup.request_at(time);
            false
        }
        _ => true,
    }
}

/// Slot counts of one run.
#[derive(Default)]
struct RunProgress {
    /// Slots that do not need a new task.
    occupied: BTreeSet<Slot>,
    /// Number of slots with an unfinished task.
    active_count: u64,
    /// Number of slots with a successfully completed task.
    completed_count: u64,
    /// Failure reason of a slot that will not be retried.
    failure: Option<String>,
}

impl RunProgress {
    fn new(pass: &Pass<'_>, service: &Service, run: &JobRun) -> RunProgress {
        let mut progress = RunProgress::default();
        for (slot, tasks) in tasks_by_slot(pass, service.id()) {
            if slot.job_iteration != run.iteration || !is_occupied(&tasks) {
                continue;
            }

            if tasks.iter().any(|t| t.is_completed_job_task()) {
                progress.completed_count += 1;
            } else if tasks.iter().any(|task| is_working(pass, task)) {
                progress.active_count += 1;
            } else if let Some(last) = tasks.last() {
                progress.failure = Some(failure_reason(pass, last));
            }
            progress.occupied.insert(slot);
        }
        progress
    }
}

fn is_working(pass: &Pass<'_>, task: &Task) -> bool {
    let is_down = NodeCondition::for_task(pass, task) == NodeCondition::Down;
    task.should_run() && !task.is_terminal() && (!is_down || is_eviction_paused(pass, task))
}

fn failure_reason(pass: &Pass<'_>, task: &Task) -> String {
    let name = task.slot_name();
    if !task.is_terminal() {
        let host = pass.node_of(task).map_or(task.node_id.as_str(), |n| n.hostname());
        return format!("{name}: node {host} went down before the task finished");
    }
    let status = task.status.clone().unwrap_or_default();
    let reason = if status.err.is_empty() { status.message } else { status.err };

    format!("{name}: {reason}")
}

/// Fills the run's vacant slots up to the concurrency limit, and finishes the run when no work
/// remains.
fn advance_run(pass: &mut Pass<'_>, service: &Service, run: &mut JobRun) {
    let progress = RunProgress::new(pass, service, run);
    let vacant: Vec<Slot> = match service.spec.as_ref().and_then(|s| s.mode.as_ref()) {
        Some(service_spec::Mode::ReplicatedJob(mode)) => {
            vacant_slots(*mode, run.iteration, &progress)
        }
        // A global job has one slot on each eligible node that accepts new tasks.
        _ => eligible_nodes(pass, service)
            .into_iter()
            .filter(|(_, is_available)| *is_available)
            .map(|(node_id, _)| Slot {
                job_iteration: run.iteration,
                node_id: Some(node_id),
                ..Slot::default()
            })
            .filter(|slot| !progress.occupied.contains(slot))
            .collect(),
    };

    let by_slot = tasks_by_slot(pass, service.id());
    let mut to_create = Vec::new();
    for slot in vacant {
        let desired = initial_state(pass, service, &by_slot, &slot);
        to_create.push((slot, desired));
    }
    for (slot, desired) in &to_create {
        create_task(pass, service, slot, *desired);
    }

    if progress.active_count > 0 || !to_create.is_empty() {
        // A finished run becomes active again, for example when a node joins a global job.
        if run.state() != RunState::Active {
            run.set_state(RunState::Active);
            run.finished_at = None;
        }
        return;
    }

    let (state, message) = match progress.failure {
        None => (RunState::Complete, run.message.clone()),
        Some(reason) => {
            let done = progress.completed_count;
            let total = progress.occupied.len();
            (RunState::Failed, format!("{done} of {total} tasks completed; {reason}"))
        }
    };
    if run.state() != state {
        job::finish_run(run, pass.now, state, message);
    }
}

/// Returns the lowest-numbered vacant slots, up to the concurrency limit.
fn vacant_slots(mode: ReplicatedJobMode, job_iteration: u64, progress: &RunProgress) -> Vec<Slot> {
    let capacity = usize::try_from(mode.max_concurrent.saturating_sub(progress.active_count))
        .unwrap_or(usize::MAX);
    (1..=mode.total_completions)
        .map(|number| Slot { job_iteration, number, ..Slot::default() })
        .filter(|slot| !progress.occupied.contains(slot))
        .take(capacity)
        .collect()
}
