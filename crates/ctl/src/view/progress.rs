//! Displays the progress of service rollouts, including the reasons why tasks are not running.

mod screen;

use std::time::Duration;

use anyhow::{Error, Result, anyhow, bail};
use clap::Args;
use swarm_api::Problem;
use swarm_api::snapshot_ref::Cause;
use swarm_client::CallError;
use swarm_client::rollout::{Deadline, Progress, Rollout, Status, WaitError, WaitTarget, Waiter};
use swarm_rpc::{ListProblemsRequest, ListStackSnapshotsRequest};
use tokio::time::timeout;

use self::screen::{Screen, ServiceView};
use super::problems::LogTails;
use crate::client::{Client, call};
use crate::error::{interrupted, join_errors};
use crate::output;

/// Maximum number of failed services whose log lines and remedies are printed.
const MAX_EXPLAINED: usize = 5;
/// Timeout for the problems of a failed service.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(5);

// The `--timeout` option shared by all commands that wait for convergence.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq)]
pub struct TimeoutFlag {
    /// Maximum time to wait for the tasks to start (0s to wait indefinitely). By default, the wait
    /// times out after 5m without progress. It always fails once the same task has failed three
    /// times, or has found no node or has not answered within the ready timeout
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    timeout: Option<Duration>,
}

/// Options for [`wait`].
#[derive(Clone, Copy, Debug)]
pub struct WaitOptions {
    /// Whether to suppress progress output.
    quiet: bool,
    deadline: Deadline,
    confirmation: Confirmation,
}

/// The last line after a single service has converged.
#[derive(Clone, Copy, Debug)]
enum Confirmation {
    /// The line of `docker service create`, which has the ID of the service.
    Docker,
    /// A line with the name of the service.
    Named,
}

impl WaitOptions {
    /// Confirms a single service by its name, for commands whose user does not know the ID.
    pub fn confirm_by_name(self) -> Self {
        Self { confirmation: Confirmation::Named, ..self }
    }
}

impl TimeoutFlag {
    /// Returns the time limit, if the user specified one.
    pub fn limit(self) -> Option<Duration> {
        self.timeout.filter(|limit| !limit.is_zero())
    }

    /// Returns the wait options. `quiet` suppresses progress output.
    pub fn to_wait_options(self, quiet: bool) -> WaitOptions {
        let deadline = match self.timeout {
            None => Deadline::Stall,
            Some(Duration::ZERO) => Deadline::Never,
            Some(limit) => Deadline::After(limit),
        };
        WaitOptions { quiet, deadline, confirmation: Confirmation::Docker }
    }
}

/// Waits for all `targets` to converge and returns the errors of any that fail. Ctrl-C interrupts
/// the wait but does not cancel the operation.
pub async fn wait(client: &Client, targets: Vec<WaitTarget>, options: WaitOptions) -> Result<()> {
    wait_or_interrupt(client, None, targets, options).await
}

/// Like [`wait`], for revision `number` of `stack`. Also fails if another revision supersedes it.
pub async fn wait_for_stack(
    client: &Client,
    stack: &str,
    number: u64,
    targets: Vec<WaitTarget>,
    options: WaitOptions,
) -> Result<()> {
    wait_or_interrupt(client, Some((stack, number)), targets, options).await
}

async fn wait_or_interrupt(
    client: &Client,
    stack_revision: Option<(&str, u64)>,
    targets: Vec<WaitTarget>,
    options: WaitOptions,
) -> Result<()> {
    let first_service_id =
        targets.first().map(|target| target.service_id.clone()).unwrap_or_default();

    tokio::select! {
            result = track_until_final(client, stack_revision, targets, options) => result,
            _ = tokio::signal::ctrl_c() => {
                output::diagnostic(format_args!(
                    "Operation continuing in background.\nUse `swarmctl service ps \
                     {first_service_id}` to \
                     check progress."
                ));
                Err(interrupted())
            }
    }
}

async fn track_until_final(
    client: &Client,
    stack_revision: Option<(&str, u64)>,
    targets: Vec<WaitTarget>,
    options: WaitOptions,
) -> Result<()> {
    let limit = if let Deadline::After(limit) = options.deadline { Some(limit) } else { None };
    let daemon = swarm_client::Client::clone(&client.with_leader_wait(limit));
    let mut screen = Screen::new(options.quiet, targets.len() == 1);
    let mut waiter = Waiter::start(daemon, targets, options.deadline);

    loop {
        match waiter.advance().await {
            Ok(true) => {}
            Ok(false) => {
                if let Some((stack, number)) = stack_revision {
                    let found = waiter.find_superseding(stack, number).await;
                    if let Some(reason) = found.map_err(|error| tracking_error(client, error))? {
                        bail!("stack {stack}: {reason}; see 'swarmctl stack history {stack}'");
                    }
                }

                let mut warnings = waiter.port_warnings().await;
                warnings.extend(waiter.closed_port_warnings());
                warnings.extend(waiter.convergence_warnings());
                output::warnings(&warnings);
                if !options.quiet {
                    for (name, evidence) in waiter.verifications() {
                        output::line(format_args!("{name}: {evidence}"))?;
                    }
                }
                return report_results(client, waiter.rollouts(), options).await;
            }
            Err(WaitError::Call(error)) => return Err(tracking_error(client, error)),
            Err(error) => return Err(timeout_error(client, waiter.rollouts(), &error).await),
        }

        let views: Vec<_> = waiter
            .rollouts()
            .iter()
            .map(|rollout| ServiceView { name: &rollout.target.name, progress: &rollout.progress })
            .collect();
        screen.render(&views)?;
    }
}

fn tracking_error(client: &Client, error: CallError) -> Error {
    let context = "failed to track progress (the operation continues in the background)";
    client.convert_error(error).context(context)
}

async fn timeout_error(client: &Client, tracked: &[Rollout], summary: &WaitError) -> Error {
    let mut errors = Vec::new();
    for entry in tracked {
        let reason = match &entry.progress.status {
            Status::Done => continue,
            Status::Failed(reason) => reason.clone(),
            Status::InProgress | Status::Stabilizing { .. } => {
                let reasons = entry.progress.reasons_suffix();
                let (done, desired) = entry.progress.done_and_desired;
                let state = match entry.progress {
                    Progress { is_job: true, .. } => "complete",
                    Progress { updating: true, .. } => "updated",
                    _ => "running",
                };
                format!("{done} out of {desired} tasks {state}{reasons}")
            }
        };
        let details = failure_details(client, tracked, &entry.target, errors.len()).await;
        errors.push(format!("{}: {reason}{details}", entry.target.name));
    }
    anyhow!("{summary} (the operation continues in the background):\n{}", errors.join("\n"))
}

/// Returns the errors of the failed services. If a single service was tracked and it succeeded,
/// prints a confirmation.
async fn report_results(client: &Client, tracked: &[Rollout], options: WaitOptions) -> Result<()> {
    let mut errors = Vec::new();
    for entry in tracked {
        let Status::Failed(reason) = &entry.progress.status else { continue };
        let name = &entry.target.name;
        let is_named = tracked.len() == 1 || reason.starts_with(&format!("{name}."));
        let prefix = if is_named { String::new() } else { format!("{name}: ") };

        let details = failure_details(client, tracked, &entry.target, errors.len()).await;
        errors.push(anyhow!("{prefix}{reason}{details}"));
    }
    join_errors(errors)?;

    if let [Rollout { target, progress, .. }] = tracked
        && !options.quiet
    {
        output::line(match options.confirmation {
            _ if progress.is_scheduled => "job scheduled".to_owned(),
            _ if progress.is_job => "job complete".to_owned(),
            Confirmation::Docker => format!("verify: Service {} converged", target.service_id),
            Confirmation::Named => format!("{}: converged", target.name),
        })?;
    }
    Ok(())
}

/// Returns the last log lines and the remedy that follow the error of a service, which has
/// `preceding` errors before it. The error is more important, so it never waits long for them.
async fn failure_details(
    client: &Client,
    tracked: &[Rollout],
    target: &WaitTarget,
    preceding: usize,
) -> String {
    if preceding >= MAX_EXPLAINED {
        return String::new();
    }

    let request = ListProblemsRequest { probe: false, reference: target.service_id.clone() };
    let listing = timeout(DETAILS_TIMEOUT, async { call!(client, list_problems, request) });
    let Ok(Ok(response)) = listing.await else { return String::new() };

    let mut problems = response.problems;
    let mut hint = rollback_hint(tracked, target, &problems);
    if let Some(stack) = target.deployed_stack.as_ref().filter(|_| !hint.is_empty()) {
        hint.extend(data_rollback_hint(client, stack).await);
    }
    // A task that finds no node has no log, but its problem has a remedy.
    let is_unplaced = |code: &str| ["service-degraded", "update-pending"].contains(&code);
    problems.retain(|problem| !problem.task_id.is_empty() || is_unplaced(&problem.code));
    // After a rollback, an unused port of the restored tasks must not pass for the cause.
    problems.retain(|problem| problem.code != "port-idle");

    // A dependency that is down hides the service's own problem. If its rollout has failed too, it
    // has a separate error.
    let is_own = |problem: &Problem| problem.object_id() == target.service_id;
    let has_own_error = |problem: &Problem| {
        let mut failed = tracked.iter().filter(|entry| entry.progress.status != Status::Done);
        failed.any(|entry| entry.target.service_id == problem.object_id())
    };
    problems.retain(|problem| is_own(problem) || !has_own_error(problem));
    problems.sort_by_key(|problem| !is_own(problem));
    problems.truncate(1);

    let tails = LogTails::read(client, &problems).await;
    match problems.first() {
        Some(problem) if is_own(problem) => format!("\n{}{hint}", tails.format_details(problem)),
        Some(problem) => format!("\n{}{hint}", tails.format(problem)),
        None => hint,
    }
}

/// Returns the line that offers the stack's latest snapshot, if an update has caused that snapshot.
async fn data_rollback_hint(client: &Client, stack: &str) -> Option<String> {
    let request = ListStackSnapshotsRequest { stack: stack.to_owned() };
    let listing = async { call!(client, list_stack_snapshots, request) };
    let latest = timeout(DETAILS_TIMEOUT, listing).await.ok()?.ok()?.snapshots.pop()?.snapshot?;

    (latest.cause() == Cause::Update).then(|| {
        format!("\n    if the update has changed the data, run 'swarmctl stack rollback --data {stack}' instead")
    })
}

/// Returns the line that ends the error of a paused update, or nothing for any other failure.
fn rollback_hint(tracked: &[Rollout], target: &WaitTarget, problems: &[Problem]) -> String {
    let is_paused = problems
        .iter()
        .any(|problem| problem.code == "update-paused" && problem.object_id() == target.service_id);
    let is_rollback = tracked
        .iter()
        .any(|entry| entry.target.service_id == target.service_id && entry.progress.rolling_back);
    if !is_paused || is_rollback {
        return String::new();
    }

    // `service rollback` would leave the other services of a stack on the new revision.
    let command = match &target.deployed_stack {
        Some(stack) => format!("stack rollback {stack}"),
        None => format!("service rollback {}", target.name),
    };
    format!("\n    to restore the previous revision, run 'swarmctl {command}'")
}
