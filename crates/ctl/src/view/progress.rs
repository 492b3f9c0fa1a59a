//! Displays the progress of service rollouts, including the reasons why tasks are not running.

mod screen;

use std::time::Duration;

use anyhow::{Error, Result, anyhow};
use clap::Args;
use swarm_client::rollout::{Deadline, Rollout, Status, WaitError, WaitTarget, Waiter};

use self::screen::{Screen, ServiceView};
use crate::client::Client;
use crate::error::{interrupted, join_errors};
use crate::output;

// The `--timeout` option shared by all commands that wait for convergence.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq)]
pub struct TimeoutFlag {
    /// Maximum time to wait for the tasks to start (0s to wait indefinitely). By default, the wait
    /// times out after 5m without progress. It always fails once the same task has failed three
    /// times
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::duration::parse)]
    timeout: Option<Duration>,
}

/// Options for [`wait`].
#[derive(Clone, Copy, Debug)]
pub struct WaitOptions {
    /// Whether to suppress progress output.
    quiet: bool,
    deadline: Deadline,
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
        WaitOptions { quiet, deadline }
    }
}

/// Waits for all `targets` to converge and returns the errors of any that fail. Ctrl-C interrupts
/// the wait but does not cancel the operation.
pub async fn wait(client: &Client, targets: Vec<WaitTarget>, options: WaitOptions) -> Result<()> {
    let first_service_id =
        targets.first().map(|target| target.service_id.clone()).unwrap_or_default();

    tokio::select! {
            result = track_until_final(client, targets, options) => result,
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
            Ok(false) => return report_results(waiter.rollouts(), options.quiet),
            Err(WaitError::Call(error)) => {
                let context =
                    "failed to track progress (the operation continues in the background)";
                return Err(client.convert_error(error).context(context));
            }
            Err(error) => return Err(timeout_error(waiter.rollouts(), &error)),
        }

        let views: Vec<_> = waiter
            .rollouts()
            .iter()
            .map(|rollout| ServiceView { name: &rollout.target.name, progress: &rollout.progress })
            .collect();
        screen.render(&views)?;
    }
}

fn timeout_error(tracked: &[Rollout], summary: &WaitError) -> Error {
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

/// Returns the errors of the failed services. If a single service was tracked and it succeeded,
/// prints a confirmation.
fn report_results(tracked: &[Rollout], quiet: bool) -> Result<()> {
    if let [only] = tracked {
        match &only.progress.status {
            Status::Failed(reason) => return Err(anyhow!("{reason}")),
            _ if quiet => {}
            _ if only.progress.is_job => output::line("job complete")?,
            _ => {
                output::line(format_args!("verify: Service {} converged", only.target.service_id))?
            }
        }
        return Ok(());
    }

    let mut errors = Vec::new();
    for entry in tracked {
        if let Status::Failed(reason) = &entry.progress.status {
            errors.push(anyhow!("{}: {reason}", entry.target.name));
        }
    }
    join_errors(errors)
}
