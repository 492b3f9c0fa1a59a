//! `swarmctl stack rm`: removes all objects of a stack and waits for its tasks to stop. Tasks retain their networks,
//! secrets and configs until they have stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Error, Result, bail};
use clap::Args;
use swarm_api::object::Stored;
use swarm_api::{
    ListConfigsRequest, ListNetworksRequest, ListNodesRequest, ListSecretsRequest,
    ListTasksRequest, RemoveConfigRequest, RemoveNetworkRequest, RemoveSecretRequest,
    RemoveServiceRequest, Task, time,
};
use tokio::time::{Instant, sleep};

use super::{list_stack_services, stack_filter, stack_name, validate_name};
use crate::client::{Client, call};
use crate::error::{is_not_found, join_errors};
use crate::natural_sort::natural_cmp;
use crate::output;
use crate::task_list::hostnames;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay before progress is printed if stdout is not a terminal.
const PROGRESS_DELAY: Duration = Duration::from_secs(3);
/// Time allowed in addition to the stop grace period, for open connections and busy nodes.
const STOP_MARGIN: Duration = Duration::from_secs(60);

/// Options for `stack rm`.
#[derive(Args, Debug)]
pub struct RmFlags {
    /// Return without waiting for the tasks to stop
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    detach: Option<bool>,
    /// Maximum time to wait for the tasks to stop (0s to wait indefinitely; default: the longest stop grace period plus
    /// 1m)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::duration::parse)]
    timeout: Option<Duration>,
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
        let mut errors = Vec::new();
        let mut services = list_stack_services(client, stack).await?;
        services.sort_by(|a, b| natural_cmp(a.spec_name(), b.spec_name()));
        for service in &services {
            output::line(format_args!("Removing service {}", service.spec_name()))?;
            let request = RemoveServiceRequest { service: service.id.clone() };
            collect_error(&mut errors, call!(client, remove_service, request));
        }
        let any_removed =
            remove_resources(client, stack, &mut errors).await? || !services.is_empty();
        if !any_removed && errors.is_empty() {
            output::diagnostic(format_args!("Nothing found in stack: {stack}"));
        }
        if !errors.is_empty() {
            errors
                .insert(0, anyhow::anyhow!("failed to remove some resources from stack: {stack}"));
            return join_errors(errors);
        }
        let ids: Vec<String> = services.into_iter().map(|s| s.id).collect();
        if ids.is_empty() || self.detach.unwrap_or(false) {
            Ok(())
        } else {
            self.wait_for_tasks(client, ids).await
        }
    }

    async fn wait_for_tasks(&self, client: &Client, service_ids: Vec<String>) -> Result<()> {
        let started = Instant::now();
        let (mut last_count, mut timeout) = (usize::MAX, self.timeout);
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
                bail!(
                    "stack was removed, but {} after {}: check that these nodes are up: {}",
                    match remaining.len() {
                        1 => "1 task has not stopped".to_owned(),
                        count => format!("{count} tasks have not stopped"),
                    },
                    swarm_api::duration::format(timeout),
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

fn grace_period(task: &Task) -> Duration {
    let container = task.container();
    container.and_then(|c| c.stop_grace_period.as_ref()).map_or(Duration::ZERO, time::to_std)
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
        format!("{name} (stop grace period {})", swarm_api::duration::format(grace))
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

/// Removes the stack's secrets, configs and networks. Returns whether any existed.
async fn remove_resources(client: &Client, stack: &str, errors: &mut Vec<Error>) -> Result<bool> {
    let mut any_removed = false;
    let request = ListSecretsRequest { filters: stack_filter(stack) };
    let secrets = call!(client, list_secrets, request)?.secrets;
    for secret in secrets.iter().filter(|s| stack_name(*s) == Some(stack)) {
        output::line(format_args!("Removing secret {}", secret.name()))?;
        let request = RemoveSecretRequest { secret: secret.id.clone() };
        collect_error(errors, call!(client, remove_secret, request));
        any_removed = true;
    }
    let request = ListConfigsRequest { filters: stack_filter(stack) };
    let configs = call!(client, list_configs, request)?.configs;
    for config in configs.iter().filter(|c| stack_name(*c) == Some(stack)) {
        output::line(format_args!("Removing config {}", config.name()))?;
        let request = RemoveConfigRequest { config: config.id.clone() };
        collect_error(errors, call!(client, remove_config, request));
        any_removed = true;
    }
    let request = ListNetworksRequest { filters: stack_filter(stack) };
    let networks = call!(client, list_networks, request)?.networks;
    for network in networks.iter().filter(|n| stack_name(*n) == Some(stack)) {
        output::line(format_args!("Removing network {}", network.name()))?;
        let request = RemoveNetworkRequest { network: network.id.clone() };
        collect_error(errors, call!(client, remove_network, request));
        any_removed = true;
    }
    Ok(any_removed)
}

/// Collects the error of `result`, ignoring "not found".
fn collect_error<T>(errors: &mut Vec<Error>, result: Result<T>) {
    match result {
        Err(error) if !is_not_found(&error) => errors.push(error),
        _ => {}
    }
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
