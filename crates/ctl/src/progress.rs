//! Waits for services to converge, displaying task progress and the reasons why tasks are not running. The wait fails if
//! an update is paused or rolled back.
//!
//! This module queries the manager, [`state`] evaluates the responses, and [`screen`] renders the result.

mod deadline;
mod screen;
mod state;
mod watch;

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use swarm_api::{
    GetServiceRequest, GetServiceResponse, ListTasksRequest, Service, Task, TaskState,
};
use tokio::time::Instant;

use crate::client::{Client, call};
use crate::error::{interrupted, is_not_found, join_errors};
use crate::output;

use screen::{Screen, ServiceView};
use state::{Observation, Progress, ProgressState, Status};
use watch::ChangeWatcher;

/// Number of failures in one slot after which the wait is aborted.
const MAX_SLOT_FAILURES: usize = 3;
/// Time without progress after which the wait is aborted. An image pull is considered progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// A service to wait for.
#[derive(Clone, Debug, PartialEq)]
pub struct WaitTarget {
    service_id: String,
    name: String,
    /// Whether the user requested a rollback.
    rolling_back: bool,
    /// Whether the tasks must remain running for the monitor period.
    verify_stability: bool,
}

impl WaitTarget {
    /// Creates a target that must converge and remain stable.
    pub fn converge(service_id: &str, name: &str) -> Self {
        let (service_id, name) = (service_id.to_owned(), name.to_owned());
        WaitTarget { service_id, name, rolling_back: false, verify_stability: true }
    }

    /// Creates a target for an unchanged service, which only needs its tasks to be running. Stability is not verified.
    pub fn already_running(service_id: &str, name: &str) -> Self {
        WaitTarget { verify_stability: false, ..Self::converge(service_id, name) }
    }

    /// Creates a target for a user-requested rollback.
    pub fn roll_back(service_id: &str, name: &str) -> Self {
        WaitTarget { rolling_back: true, ..Self::converge(service_id, name) }
    }
}

/// The `--timeout` option shared by all commands that wait for convergence.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq)]
pub struct TimeoutFlag {
    /// Maximum time to wait for the tasks to start (0s to wait indefinitely). By default, the wait times out after 5m
    /// without progress. It always fails once the same task has failed three times
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::duration::parse)]
    timeout: Option<Duration>,
}

/// Options for [`wait`].
#[derive(Clone, Copy, Debug)]
pub struct WaitOptions {
    /// Whether to suppress progress output.
    quiet: bool,
    /// Maximum total wait time.
    timeout: Option<Duration>,
    /// Maximum time without progress.
    stall_timeout: Option<Duration>,
}

impl TimeoutFlag {
    /// Returns the wait options. `quiet` suppresses progress output.
    pub fn to_wait_options(self, quiet: bool) -> WaitOptions {
        let stall_timeout = self.timeout.is_none().then_some(STALL_TIMEOUT);
        WaitOptions { quiet, timeout: self.timeout.filter(|limit| !limit.is_zero()), stall_timeout }
    }
}

/// Progress tracking state for one [`WaitTarget`].
struct TrackedService {
    target: WaitTarget,
    tracker: ProgressState,
    progress: Progress,
    /// Names of the dependencies that the service is still waiting for.
    pending_dependencies: Vec<String>,
    /// Most recently observed task states.
    tasks: Vec<TaskSummary>,
    /// Longest pause between task changes that the service's configuration specifies.
    expected_delay: Duration,
}

/// ID, state and status message of a task.
type TaskSummary = (String, TaskState, String);

/// Waits for all `targets` to converge and returns the errors of any that fail. Ctrl-C interrupts the wait but does not
/// cancel the operation.
pub async fn wait(client: &Client, targets: Vec<WaitTarget>, options: WaitOptions) -> Result<()> {
    let first_service_id =
        targets.first().map(|target| target.service_id.clone()).unwrap_or_default();
    let result = tokio::select! {
        result = track_until_final(client, targets, options) => result,
        _ = tokio::signal::ctrl_c() => {
            output::diagnostic(format_args!(
                "Operation continuing in background.\nUse `swarmctl service ps \
                 {first_service_id}` to \
                 check progress."
            ));
            Err(interrupted())
        }
    };
    result
}

async fn track_until_final(
    client: &Client,
    targets: Vec<WaitTarget>,
    options: WaitOptions,
) -> Result<()> {
    let client = &client.with_leader_wait(options.timeout);
    let started = Instant::now();
    let mut screen = Screen::new(options.quiet, targets.len() == 1);
    let ids: Vec<String> = targets.iter().map(|target| target.service_id.clone()).collect();
    let mut watcher = ChangeWatcher::new(client.clone(), ids);
    let mut tracked: Vec<TrackedService> = targets
        .into_iter()
        .map(|target| TrackedService {
            tracker: ProgressState::new(
                target.rolling_back,
                target.verify_stability,
                Some(MAX_SLOT_FAILURES),
            ),
            target,
            progress: Progress::default(),
            pending_dependencies: Vec::new(),
            tasks: Vec::new(),
            expected_delay: Duration::ZERO,
        })
        .collect();
    let mut last_progress = started;
    loop {
        // Subscribe before reading so that no change is missed.
        watcher.subscribe().await;
        let progressed = refresh(client, &mut tracked, started.elapsed()).await;
        if progressed
            .context("failed to track progress (the operation continues in the background)")?
        {
            last_progress = Instant::now();
        }
        fail_dependents(&mut tracked);
        let views: Vec<ServiceView<'_>> = tracked
            .iter()
            .map(|entry| ServiceView { name: &entry.target.name, progress: &entry.progress })
            .collect();
        screen.render(&views)?;
        if tracked.iter().all(|entry| entry.progress.status.is_final()) {
            break;
        }
        if options.timeout.is_some_and(|limit| started.elapsed() >= limit) {
            let limit = swarm_api::duration::format(options.timeout.unwrap_or_default());
            return Err(timeout_error(&tracked, &format!("failed to converge within {limit}")));
        }
        let expected_delay =
            tracked.iter().map(|entry| entry.expected_delay).max().unwrap_or_default();
        if options
            .stall_timeout
            .is_some_and(|limit| last_progress.elapsed() >= limit.saturating_add(expected_delay))
        {
            let limit = swarm_api::duration::format(STALL_TIMEOUT.saturating_add(expected_delay));
            return Err(timeout_error(
                &tracked,
                &format!("failed to converge: no progress for {limit}"),
            ));
        }
        let stabilizing =
            tracked.iter().any(|entry| matches!(entry.progress.status, Status::Stabilizing { .. }));
        watcher.wait_for_refresh(stabilizing).await;
    }
    report_results(&tracked, options.quiet)
}

/// Refreshes the service and tasks of each unfinished target. Returns whether any progress occurred.
async fn refresh(
    client: &Client,
    tracked: &mut [TrackedService],
    elapsed: Duration,
) -> Result<bool> {
    let mut progressed = false;
    let pending_ids: Vec<String> = tracked
        .iter()
        .filter(|entry| !entry.progress.status.is_final())
        .map(|entry| entry.target.service_id.clone())
        .collect();
    let tasks = list_current_tasks(client, pending_ids.clone()).await?;
    for entry in tracked.iter_mut().filter(|entry| pending_ids.contains(&entry.target.service_id)) {
        let service_tasks: Vec<&Task> =
            tasks.iter().filter(|t| t.service_id == entry.target.service_id).collect();
        let request = GetServiceRequest { service: entry.target.service_id.clone() };
        entry.progress = match call!(client, get_service, request) {
            Ok(GetServiceResponse { service: Some(service), counts }) => {
                let counts = counts.unwrap_or_default();
                // The failure that paused the update may be more recent than the task list.
                let refreshed = match service.is_update_paused() {
                    true => list_current_tasks(client, vec![service.id.clone()]).await?,
                    false => Vec::new(),
                };
                let service_tasks =
                    if refreshed.is_empty() { service_tasks } else { refreshed.iter().collect() };
                entry.pending_dependencies = pending_dependencies(&service);
                entry.expected_delay = deadline::max_expected_delay(&service);
                let tasks = service_tasks.iter().map(|task| summarize_task(task)).collect();
                progressed |= entry.tasks != tasks
                    || deadline::has_long_running_task(&service, &service_tasks);
                entry.tasks = tasks;
                entry.tracker.advance(&Observation {
                    service: &service,
                    counts,
                    tasks: &service_tasks,
                    elapsed,
                })
            }
            Ok(_) => bail!("manager response contains no service"),
            Err(error) if is_not_found(&error) => Progress {
                status: Status::Failed("service was removed".into()),
                ..Progress::default()
            },
            Err(error) => return Err(error),
        };
    }
    Ok(progressed)
}

async fn list_current_tasks(client: &Client, service_ids: Vec<String>) -> Result<Vec<Task>> {
    let request = ListTasksRequest { service_ids, up_to_date: true, ..Default::default() };
    Ok(call!(client, list_tasks, request)?.tasks)
}

fn summarize_task(task: &Task) -> TaskSummary {
    let message = task.status.as_ref().map_or("", |s| &s.message);
    (task.id.clone(), task.state(), message.to_owned())
}

/// Returns the names of the dependencies that block the start or update of the service.
fn pending_dependencies(service: &Service) -> Vec<String> {
    let depends_on = service.spec.as_ref().map_or(&[][..], |s| &s.depends_on);
    if service.dependencies_met_version == Some(service.spec_version) {
        Vec::new()
    } else {
        depends_on.iter().map(|d| d.service.clone()).collect()
    }
}

/// Marks services as failed if one of their dependencies has failed.
fn fail_dependents(tracked: &mut [TrackedService]) {
    let failed: Vec<String> = tracked
        .iter()
        .filter(|entry| matches!(entry.progress.status, Status::Failed(_)))
        .map(|entry| entry.target.name.clone())
        .collect();
    for entry in tracked.iter_mut().filter(|entry| !entry.progress.status.is_final()) {
        if let Some(name) = entry.pending_dependencies.iter().find(|name| failed.contains(name)) {
            entry.progress.status = Status::Failed(format!("dependency {name} failed"));
        }
    }
}

fn timeout_error(tracked: &[TrackedService], summary: &str) -> anyhow::Error {
    let mut errors = Vec::new();
    for entry in tracked {
        let name = &entry.target.name;
        match &entry.progress.status {
            Status::Done => {}
            Status::Failed(reason) => errors.push(format!("{name}: {reason}")),
            Status::InProgress | Status::Stabilizing { .. } => {
                let reasons = entry.progress.reasons_suffix();
                let (done, desired) = entry.progress.done_and_desired;
                errors.push(format!("{name}: {done} out of {desired} tasks running{reasons}"));
            }
        }
    }
    anyhow!("{summary} (the operation continues in the background):\n{}", errors.join("\n"))
}

/// Returns the errors of the failed services. If a single service was tracked and it succeeded, prints a confirmation.
fn report_results(tracked: &[TrackedService], quiet: bool) -> Result<()> {
    let mut errors = Vec::new();
    for entry in tracked {
        match &entry.progress.status {
            Status::Failed(reason) if tracked.len() == 1 => errors.push(anyhow!("{reason}")),
            Status::Failed(reason) => errors.push(anyhow!("{}: {reason}", entry.target.name)),
            _ if tracked.len() == 1 && !quiet && entry.progress.is_job => {
                output::line("job complete")?
            }
            _ if tracked.len() == 1 && !quiet => {
                output::line(format_args!(
                    "verify: Service {} converged",
                    entry.target.service_id
                ))?;
            }
            _ => {}
        }
    }
    join_errors(errors)
}
