//! Follows the moves of stacks. They are polled by name, so the wait continues across leader changes
//! and restarts of the daemon.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Error, Result, anyhow};
use clap::Args;
use swarm_api::text::sanitize::escape_single_line;
use swarm_api::{MigrationSide, MigrationStep};
use swarm_client::migration::{describe_location, describe_state};
use swarm_rpc::{GetMigrationStatusRequest, StackLocation};
use tokio::time::{Instant, sleep};

use crate::client::{Client, call};
use crate::error::interrupted;
use crate::output;
use crate::output::redraw::StatusLines;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time without a response, enough for the reboot of a manager.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(600);
const STATUS_HINT: &str = "see 'swarmctl migrate status'";

// The `--detach` option.
#[derive(Args, Debug)]
pub struct DetachFlag {
    /// Exit once the moves are queued
    #[arg(short, long)]
    detach: bool,
}

impl DetachFlag {
    /// Shows the progress until the moves of `stacks` have ended or stopped, and returns an error
    /// for each stack that is not known to run at `destination`. With `--detach`, only prints the
    /// names. Fails if Ctrl-C is pressed.
    pub async fn wait(
        &self,
        client: &Client,
        stacks: &[String],
        destination: MigrationSide,
    ) -> Result<Vec<Error>> {
        if self.detach || stacks.is_empty() {
            for stack in stacks {
                output::line(escape_single_line(stack))?;
            }
            return Ok(Vec::new());
        }

        output::diagnostic("The managers run the migration, so Ctrl-C does not stop it.");
        tokio::select! {
            errors = follow(client, Moves::new(stacks, destination)) => errors,
            _ = tokio::signal::ctrl_c() => {
                output::diagnostic(format_args!("The migration continues: {STATUS_HINT}."));
                Err(interrupted())
            }
        }
    }
}

async fn follow(client: &Client, mut moves: Moves) -> Result<Vec<Error>> {
    let mut display = StatusLines::new();
    while !moves.pending.is_empty() {
        let stacks = poll(client, &mut display).await?;
        let messages = moves.observe(&stacks);
        display.update(&messages, moves.status_lines(&stacks))?;

        if !moves.pending.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(moves.errors)
}

/// Returns the stacks that have a migration. Retries every error, because a daemon that is starting
/// can also report that it is no manager.
async fn poll(client: &Client, display: &mut StatusLines) -> Result<Vec<StackLocation>> {
    let deadline = Instant::now() + OUTAGE_TIMEOUT;
    loop {
        let request = GetMigrationStatusRequest { include_docker: false };
        let error = match call!(client, get_migration_status, request) {
            Ok(status) => return Ok(status.stacks),
            Err(error) => error,
        };
        if Instant::now() >= deadline {
            return Err(error.context(format!("the progress is unknown: {STATUS_HINT}")));
        }

        display.update(&[], vec![(String::new(), format!("waiting for a manager: {error:#}"))])?;
        sleep(POLL_INTERVAL).await;
    }
}

/// The moves that a command has requested.
struct Moves {
    destination: MigrationSide,
    /// Names of the stacks whose outcome is not known yet, in the order of their moves.
    pending: Vec<String>,
    /// Names of the stacks whose reversal has been reported.
    reversed: BTreeSet<String>,
    errors: Vec<Error>,
}

impl Moves {
    fn new(stacks: &[String], destination: MigrationSide) -> Self {
        Self {
            destination,
            pending: stacks.to_vec(),
            reversed: BTreeSet::new(),
            errors: Vec::new(),
        }
    }

    /// Records the outcomes in a status, and returns the messages about them.
    fn observe(&mut self, stacks: &[StackLocation]) -> Vec<String> {
        let mut messages = Vec::new();
        for name in std::mem::take(&mut self.pending) {
            let label = escape_single_line(&name);
            let Some(stack) = stacks.iter().find(|stack| stack.name == name) else {
                self.errors
                    .push(anyhow!("the migration of {label} has disappeared: {STATUS_HINT}"));
                continue;
            };

            let is_reversed = stack.destination() != self.destination;
            if !stack.changed_service.is_empty() {
                self.errors.push(anyhow!("{}", describe_change(stack)));
            } else if stack.step() != MigrationStep::Done {
                if is_reversed && self.reversed.insert(name.clone()) {
                    messages
                        .push(format!("{label}: reversing the move: {}", reversal_cause(stack)));
                }
                self.pending.push(name);
            } else if is_reversed {
                let location = describe_location(stack);
                self.errors.push(anyhow!("{label} stays on {location}: {}", reversal_cause(stack)));
            } else {
                messages.push(format!("{label}: runs on {}", describe_location(stack)));
            }
        }
        messages
    }

    /// Returns the keys and texts of the lines about the move that is running, or else the next one.
    fn status_lines(&self, stacks: &[StackLocation]) -> Vec<(String, String)> {
        let pending =
            self.pending.iter().filter_map(|name| stacks.iter().find(|stack| stack.name == *name));
        let Some(stack) = pending.min_by_key(|stack| stack.is_queued) else { return Vec::new() };

        let name = escape_single_line(&stack.name);
        let step = format!("{name}: {}: {}", describe_location(stack), describe_state(stack));
        let mut lines = vec![("step".to_owned(), step)];
        if !stack.progress.is_empty() {
            let progress = format!("{name}: {}", escape_single_line(&stack.progress));
            lines.push(("progress".to_owned(), progress));
        }
        lines
    }
}

fn reversal_cause(stack: &StackLocation) -> String {
    if stack.error.is_empty() {
        return "another command has reversed the move".to_owned();
    }
    escape_single_line(&stack.error).into_owned()
}

/// Describes the change on Docker that has stopped the migration of `stack`, with the remedy.
pub fn describe_change(stack: &StackLocation) -> String {
    let name = escape_single_line(&stack.name);
    let service = escape_single_line(&stack.changed_service);
    format!(
        "the migration of {name} has stopped, because service {service} was changed or removed on \
         Docker, where it may now run on outdated data: find out who changed it, and then overwrite the change with 'swarmctl migrate apply \
         --force {name}' or 'swarmctl migrate undo --force {name}'"
    )
}

#[cfg(test)]
mod tests {
    use MigrationSide::{Cluster, Docker};
    use MigrationStep::{Copying, Done, Preparing, Starting};

    use super::*;

    fn stack(name: &str, destination: MigrationSide, step: MigrationStep) -> StackLocation {
        StackLocation {
            name: name.into(),
            destination: destination.into(),
            step: step.into(),
            ..StackLocation::default()
        }
    }

    fn queued(name: &str) -> StackLocation {
        StackLocation { is_queued: true, ..stack(name, Cluster, Preparing) }
    }

    fn apply(names: &[&str]) -> Moves {
        Moves::new(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>(), Cluster)
    }

    fn errors(moves: &Moves) -> Vec<String> {
        moves.errors.iter().map(Error::to_string).collect()
    }

    #[test]
    fn shows_the_running_move_until_all_are_done() {
        let mut moves = apply(&["web", "db"]);
        let copying = StackLocation { progress: "a\nb".into(), ..stack("db", Cluster, Copying) };
        let status = [copying, queued("web")];
        assert!(moves.observe(&status).is_empty());
        let lines: Vec<String> = moves.status_lines(&status).into_iter().map(|l| l.1).collect();
        assert_eq!(
            lines,
            ["db: moving to this cluster: copying volumes (step 3 of 6)", "db: a\\nb"]
        );

        let messages = moves.observe(&[stack("db", Cluster, Done), queued("web")]);
        assert_eq!(messages, ["db: runs on this cluster"]);
        assert_eq!(moves.pending, ["web"]);

        moves.observe(&[stack("db", Cluster, Done), stack("web", Cluster, Done)]);
        assert!(moves.pending.is_empty() && moves.errors.is_empty());
    }

    #[test]
    fn follows_a_reversed_move_to_its_end_and_fails() {
        let failed =
            |step| [StackLocation { error: "not ready".into(), ..stack("db", Docker, step) }];
        let mut moves = apply(&["db"]);

        assert_eq!(moves.observe(&failed(Copying)), ["db: reversing the move: not ready"]);
        assert!(moves.observe(&failed(Starting)).is_empty());
        assert_eq!(moves.pending, ["db"]);

        moves.observe(&failed(Done));
        assert!(moves.pending.is_empty());
        assert_eq!(errors(&moves), ["db stays on Docker: not ready"]);
    }

    #[test]
    fn missing_or_changed_stack_is_no_success() {
        let changed =
            StackLocation { changed_service: "db_pg".into(), ..stack("db", Cluster, Done) };
        let mut moves = apply(&["db", "web"]);

        assert!(moves.observe(&[changed]).is_empty());
        assert!(moves.pending.is_empty());
        assert!(errors(&moves)[0].contains("'swarmctl migrate apply --force db'"));
        assert!(errors(&moves)[1].contains("web has disappeared"));
    }
}
