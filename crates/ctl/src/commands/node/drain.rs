//! Waits for a node to finish draining by polling the manager for its remaining tasks and volume
//! moves.

mod volumes;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use swarm_api::{Task, TaskState};
use swarm_rpc::ListTasksRequest;
use tokio::time::{Instant, sleep};

use self::volumes::NodeVolumes;
use super::find;
use crate::client::{Client, call};
use crate::error::interrupted;
use crate::output;
use crate::output::redraw::StatusLines;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Time without progress after which a blocked drain is reported as an error.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Waits until no tasks are running on the node and their volumes have moved. A zero `timeout`
/// waits indefinitely. Ctrl-C interrupts the wait but does not cancel the drain.
pub async fn wait(client: &Client, node: &str, timeout: Duration) -> Result<()> {
    tokio::select! {
        result = poll_until_drained(client, node, timeout) => result,
        _ = tokio::signal::ctrl_c() => {
            output::diagnostic(format_args!(
                "Draining continues in background.\nUse `swarmctl node ps {node}` to check \
                 progress."
            ));
            Err(interrupted())
        }
    }
}

async fn poll_until_drained(client: &Client, node: &str, timeout: Duration) -> Result<()> {
    let client = &client.with_leader_wait((!timeout.is_zero()).then_some(timeout));
    let draining = find(client, node).await?;
    let keeps_volumes = draining.is_in_maintenance();
    let id = draining.id;

    let started = Instant::now();
    let mut last_status = DrainStatus::default();
    let mut last_progress_at = started;
    let mut volumes = NodeVolumes::default();
    let mut display = StatusLines::new();

    loop {
        // Read the tasks before the volumes. In the other order, a move could start and stop its
        // task between the two reads, and the node would look drained.
        let mut current = fetch_status(client, &id).await?;
        volumes.refresh(client, &id).await?;
        if let Some(failure) = volumes.check_failure() {
            bail!("draining node {node} is blocked (continuing in the background): {failure}");
        }
        if !keeps_volumes {
            current.add_waiting(&volumes.waiting_tasks(client).await?);
        }

        let moves = volumes.operation_lines(display.is_terminal(), !current.remaining.is_empty());
        if current.remaining.is_empty() && moves.is_empty() {
            display.update(&[format!("node {node} is drained")], Vec::new())?;
            if !keeps_volumes && !volumes.remaining().is_empty() {
                output::diagnostic(format_args!(
                    "warning: node {node} still has the data of {}, which no task took along: keep the node, or run 'swarmctl volume move'",
                    join_names(volumes.remaining())
                ));
            }
            return Ok(());
        }

        if current != last_status || !moves.is_empty() {
            last_progress_at = Instant::now();
        }
        let mut messages = Vec::new();
        if current != last_status && !current.remaining.is_empty() {
            messages.push(current.to_string());
        }
        display.update(&messages, moves)?;
        last_status = current;

        if !last_status.blockers.is_empty() && last_progress_at.elapsed() >= STALL_TIMEOUT {
            bail!("draining node {node} is blocked (continuing in the background): {last_status}");
        }
        if !timeout.is_zero() && started.elapsed() >= timeout {
            let limit = swarm_api::text::duration::format(timeout);
            bail!(
                "timed out after {limit} draining node {node} (continuing in the background): \
                 {last_status}"
            );
        }

        sleep(POLL_INTERVAL).await;
    }
}

async fn fetch_status(client: &Client, node_id: &str) -> Result<DrainStatus> {
    let request = ListTasksRequest { node_ids: vec![node_id.into()], ..Default::default() };
    let node_tasks = call!(client, list_tasks, request)?.tasks;
    let remaining: Vec<Task> = node_tasks.into_iter().filter(is_active).collect();
    if remaining.is_empty() {
        return Ok(DrainStatus::default());
    }

    let services: BTreeSet<String> = remaining.iter().map(|task| task.service_id.clone()).collect();
    let request =
        ListTasksRequest { service_ids: services.into_iter().collect(), ..Default::default() };
    Ok(DrainStatus::new(&remaining, &call!(client, list_tasks, request)?.tasks))
}

/// Returns whether the task is assigned to its node and has not terminated.
fn is_active(task: &Task) -> bool {
    (TaskState::Assigned..=TaskState::Running).contains(&task.state())
}

/// Tasks remaining on a draining node and the conditions that block their eviction.
#[derive(Debug, Default, PartialEq)]
struct DrainStatus {
    /// Names of the remaining tasks.
    remaining: BTreeSet<String>,
    /// Reasons why the replacement tasks are not running.
    blockers: BTreeSet<String>,
}

impl DrainStatus {
    /// Builds the status for the `remaining` tasks. `service_tasks` contains every task of their
    /// services.
    fn new(remaining: &[Task], service_tasks: &[Task]) -> DrainStatus {
        let mut blockers: BTreeSet<String> =
            service_tasks.iter().filter(|task| is_starting(task)).filter_map(blocker).collect();
        blockers.extend(remaining.iter().filter_map(|task| reason_to_keep(task, service_tasks)));

        DrainStatus { remaining: remaining.iter().map(Task::slot_name).collect(), blockers }
    }

    /// Adds tasks that are not running yet and whose volumes are still on the node.
    fn add_waiting(&mut self, tasks: &[Task]) {
        self.remaining.extend(tasks.iter().map(Task::slot_name));
        self.blockers.extend(tasks.iter().filter_map(blocker));
    }
}

/// Returns whether the task should run but is not running yet.
fn is_starting(task: &Task) -> bool {
    task.should_run() && task.state() < TaskState::Running
}

/// Explains why `task` is still on the node, if no other task of its service is running and one
/// in another slot is starting.
fn reason_to_keep(task: &Task, service_tasks: &[Task]) -> Option<String> {
    let siblings: Vec<&Task> = service_tasks
        .iter()
        .filter(|other| other.service_id == task.service_id && other.id != task.id)
        .collect();
    let has_running_sibling = siblings.iter().any(|other| other.state() == TaskState::Running);
    if has_running_sibling || task.desired_state() > TaskState::Running {
        return None;
    }

    let starting = siblings.iter().find(|other| is_starting(other) && other.slot != task.slot)?;
    Some(format!("{} is kept until {} is running", task.slot_name(), starting.slot_name()))
}

/// Returns the reason why a replacement task is not running, if there is one.
fn blocker(task: &Task) -> Option<String> {
    match (task.status_reason(), task.consecutive_failures) {
        ("", 0) => None,
        ("", n) => Some(format!("{} failed {n} consecutive times", task.slot_name())),
        (message, _) => Some(format!("{} is waiting: {message}", task.slot_name())),
    }
}

impl std::fmt::Display for DrainStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let tasks = if self.remaining.len() == 1 { "task" } else { "tasks" };
        write!(f, "{} {tasks} remaining: {}", self.remaining.len(), join_names(&self.remaining))?;
        if self.blockers.is_empty() {
            Ok(())
        } else {
            write!(f, " ({})", join_names(&self.blockers))
        }
    }
}

fn join_names(names: &BTreeSet<String>) -> String {
    names.iter().cloned().collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use swarm_api::{Annotations, TaskStatus};

    use super::*;

    fn task(slot: u64, state: TaskState, message: &str) -> Task {
        Task {
            slot,
            service_annotations: Some(Annotations { name: "web".into(), ..Default::default() }),
            status: Some(TaskStatus {
                state: state.into(),
                message: message.into(),
                ..TaskStatus::default()
            }),
            desired_state: TaskState::Running.into(),
            ..Task::default()
        }
    }

    #[test]
    fn reports_remaining_tasks_and_blockers() {
        let remaining = [task(1, TaskState::Running, ""), task(2, TaskState::Running, "")];
        let replacement = task(1, TaskState::Pending, "no suitable node (1 node not available)");
        let status = DrainStatus::new(&remaining, &[remaining[0].clone(), replacement]);
        let expected = "2 tasks remaining: web.1, web.2 (web.1 is waiting: no suitable node (1 \
                        node not available))";
        assert_eq!(status.to_string(), expected);
        assert!(DrainStatus::new(&remaining, &remaining).blockers.is_empty());
    }

    #[test]
    fn reports_last_running_task_awaiting_replacement() {
        let last = Task { id: "a".into(), ..task(1, TaskState::Running, "") };
        let next = Task { id: "b".into(), ..task(2, TaskState::Starting, "") };
        let remaining = std::slice::from_ref(&last);
        let status = DrainStatus::new(remaining, &[last.clone(), next.clone()]);
        assert_eq!(
            status.to_string(),
            "1 task remaining: web.1 (web.1 is kept until web.2 is running)"
        );
        let third = Task { id: "c".into(), ..task(3, TaskState::Running, "") };
        assert!(DrainStatus::new(remaining, &[last.clone(), next, third]).blockers.is_empty());
    }
}
