//! `swarmctl stack rm`: removes a stack, lists what the managers have kept of it, and waits for its
//! tasks to stop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Error, Result, anyhow, bail};
use clap::Args;
use swarm_api::{Task, time};
use swarm_rpc::stack_part::{Fate, Type};
use swarm_rpc::{ListNodesRequest, ListTasksRequest, RemoveStackRequest, RemoveStackResponse};
use tokio::time::{Instant, sleep};

use super::change::format_action;
use super::{list_stack_services, validate_name};
use crate::client::{Client, call};
use crate::error::{is_not_found, join_errors};
use crate::output;
use crate::view::task_list::hostnames;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay before progress is printed if stdout is not a terminal.
const PROGRESS_DELAY: Duration = Duration::from_secs(3);
/// Time allowed in addition to the stop grace period, for open connections and busy nodes.
const STOP_MARGIN: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Return without waiting for the tasks to stop
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    detach: Option<bool>,
    /// Maximum time to wait for the tasks to stop (0s to wait indefinitely; default: the longest
    /// stop grace period plus 1m)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    timeout: Option<Duration>,
    /// Also delete the stack's managed volumes, and the secrets, configs, variables and history
    /// that are otherwise kept for its data
    #[arg(long, conflicts_with = "detach")]
    purge: bool,
    /// Stack names
    #[arg(value_name = "STACK", required = true)]
    stacks: Vec<String>,
}

impl RmFlags {
    /// Removes each stack.
    pub async fn run(self, client: &Client) -> Result<()> {
        for stack in &self.stacks {
            validate_name(stack)?;
        }

        let mut errors = Vec::new();
        for stack in &self.stacks {
            if let Err(error) = self.remove_stack(client, stack).await {
                errors.push(error);
            }
        }
        join_errors(errors)
    }

    async fn remove_stack(&self, client: &Client, stack: &str) -> Result<()> {
        let services = list_stack_services(client, stack).await?;
        let request = RemoveStackRequest { stack: stack.to_owned(), purge: false };
        let response = match call!(client, remove_stack, request) {
            Err(error) if is_not_found(&error) => {
                output::diagnostic(format_args!("Nothing found in stack: {stack}"));
                return Ok(());
            }
            response => response?,
        };

        print_removed(&response)?;
        if !self.purge {
            print_kept(stack, &response);
        }
        let has_data = response.parts.iter().any(|part| part.fate() != Fate::Removed);
        check_errors(stack, response)?;

        let ids: Vec<String> = services.into_iter().map(|service| service.id).collect();
        if !ids.is_empty() && !self.detach.unwrap_or(false) {
            self.wait_for_tasks(client, ids).await?;
        }

        // A volume cannot be removed until its tasks have stopped.
        if self.purge && has_data { purge(client, stack).await } else { Ok(()) }
    }

    async fn wait_for_tasks(&self, client: &Client, service_ids: Vec<String>) -> Result<()> {
        let started = Instant::now();
        let mut last_count = usize::MAX;
        let mut timeout = self.timeout;

        loop {
            let request =
                ListTasksRequest { service_ids: service_ids.clone(), ..Default::default() };
            let remaining = call!(client, list_tasks, request)?.tasks;
            if remaining.is_empty() {
                return Ok(());
            }

            let timeout =
                *timeout.get_or_insert_with(|| max_grace_period(&remaining) + STOP_MARGIN);
            if !timeout.is_zero() && started.elapsed() >= timeout {
                let tasks = match remaining.len() {
                    1 => "1 task has not stopped".to_owned(),
                    count => format!("{count} tasks have not stopped"),
                };
                bail!(
                    "stack was removed, but {tasks} after {}: check that these nodes are up: {}",
                    swarm_api::text::duration::format(timeout),
                    node_names(client, &remaining).await?
                );
            }

            if remaining.len() < last_count
                && (output::stdout_is_terminal() || started.elapsed() >= PROGRESS_DELAY)
            {
                last_count = remaining.len();
                output::line(waiting_message(&remaining))?;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Deletes what a removal has kept.
async fn purge(client: &Client, stack: &str) -> Result<()> {
    let request = RemoveStackRequest { stack: stack.to_owned(), purge: true };
    let response = match call!(client, remove_stack, request) {
        // The stack had only external data, and no values for it.
        Err(error) if is_not_found(&error) => return Ok(()),
        response => response?,
    };

    print_removed(&response)?;
    print_kept(stack, &response);
    check_errors(stack, response)
}

fn print_removed(response: &RemoveStackResponse) -> Result<()> {
    for change in &response.changes {
        output::line(format_action(change))?;
    }
    for part in response.parts.iter().filter(|part| part.fate() == Fate::Removed) {
        if matches!(part.r#type(), Type::Volume | Type::Variable) {
            output::line(format_args!("Removing {part}"))?;
        }
    }
    Ok(())
}

/// Prints to stderr, so that stdout lists only what is removed, as with Docker.
fn print_kept(stack: &str, response: &RemoveStackResponse) {
    for part in response.parts.iter().filter(|part| part.fate() == Fate::Kept) {
        output::diagnostic(format_args!("Keeping {part}"));
    }
    if response.parts.iter().any(|part| part.fate() == Fate::Kept) {
        output::diagnostic(format_args!(
            "A later deployment of {stack} uses these. To delete them, run 'swarmctl stack rm \
             --purge {stack}'."
        ));
    }
    for part in response.parts.iter().filter(|part| part.fate() == Fate::External) {
        output::diagnostic(format_args!("Keeping {part}, which --purge does not delete"));
    }
}

fn check_errors(stack: &str, response: RemoveStackResponse) -> Result<()> {
    if response.errors.is_empty() {
        return Ok(());
    }

    let summary = anyhow!("failed to remove some resources from stack: {stack}");
    let errors = response.errors.into_iter().map(Error::msg);
    join_errors(std::iter::once(summary).chain(errors).collect())
}

fn grace_period(task: &Task) -> Duration {
    let period = task.container().and_then(|container| container.stop_grace_period.as_ref());
    period.map_or(Duration::ZERO, time::to_std)
}

fn max_grace_period(tasks: &[Task]) -> Duration {
    tasks.iter().map(grace_period).max().unwrap_or_default()
}

/// Formats the number of remaining tasks, their services and their stop grace periods.
fn waiting_message(tasks: &[Task]) -> String {
    let mut services: BTreeMap<&str, Duration> = BTreeMap::new();
    for task in tasks {
        let name = task.service_name();
        let max_grace = services.entry(name).or_default();
        *max_grace = grace_period(task).max(*max_grace);
    }

    let labels = services.into_iter().map(|(name, grace)| {
        format!("{name} (stop grace period {})", swarm_api::text::duration::format(grace))
    });
    let count = match tasks.len() {
        1 => "1 task".to_owned(),
        n => format!("{n} tasks"),
    };
    format!("Waiting for {count} to stop: {}", labels.collect::<Vec<_>>().join(", "))
}

async fn node_names(client: &Client, tasks: &[Task]) -> Result<String> {
    let names = hostnames(&call!(client, list_nodes, ListNodesRequest::default())?.nodes);
    let ids: BTreeSet<&String> = tasks.iter().map(|task| &task.node_id).collect();
    let labels = ids.into_iter().map(|id| names.get(id).unwrap_or(id).as_str());
    Ok(labels.collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use swarm_api::{Annotations, ContainerSpec, TaskSpec};

    use super::*;

    fn task(service: &str, seconds: u64) -> Task {
        let stop_grace_period = Some(time::to_proto(Duration::from_secs(seconds)));
        let container = Some(ContainerSpec { stop_grace_period, ..Default::default() });
        let annotations = Annotations { name: service.into(), ..Default::default() };
        Task {
            spec: Some(TaskSpec { container, ..Default::default() }.into()),
            service_annotations: Some(annotations),
            ..Default::default()
        }
    }

    #[test]
    fn waiting_message_lists_services_and_grace_periods() {
        let tasks = [task("s_db", 90), task("s_web", 10), task("s_db", 10)];
        assert_eq!(max_grace_period(&tasks), Duration::from_secs(90));
        assert_eq!(
            waiting_message(&tasks),
            "Waiting for 3 tasks to stop: s_db (stop grace period 1m30s), s_web (stop grace period \
             10s)"
        );
    }
}
