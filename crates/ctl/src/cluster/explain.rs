//! `swarmctl explain`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use swarm_api::{ExplainPlacementRequest, ExplainPlacementResponse, NodeFit, Task, TaskState};

use crate::client::{Client, call};
use crate::listing::{Column, Listing, TableFlags};
use crate::natural_sort::natural_cmp;
use crate::output;
use crate::tasks::{capitalize, waiting_reason};
use swarm_docker_types::task::state;

const COLUMNS: &[Column] = &[
    ("NODE", "_Node"),
    ("TASKS", "Tasks"),
    ("OF SERVICE", "TasksOfService"),
    ("VERDICT", "Verdict"),
];

/// Flags of `explain`.
#[derive(Args, Debug)]
pub struct ExplainFlags {
    #[command(flatten)]
    table: TableFlags,
    /// Service, or task by its name or id
    #[arg(value_name = "TASK|SERVICE")]
    reference: String,
}

impl ExplainFlags {
    /// Shows what the task waits for, and for each node why it can or cannot run there.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = ExplainPlacementRequest { reference: self.reference };
        let response = call!(client, explain_placement, request)?;
        if self.table.is_plain() {
            output::multiline(&heading(&response, SystemTime::now()))?;
        }
        let current_node = match (&response.service, response.tasks.as_slice()) {
            (_, [task]) => task.node_id.clone(),
            _ => String::new(),
        };
        let mut nodes = response.nodes;
        nodes.sort_by(|a, b| {
            let is_unranked = |node: &NodeFit| node.rank == 0;
            let order = (is_unranked(a), a.rank).cmp(&(is_unranked(b), b.rank));
            order.then_with(|| natural_cmp(&a.hostname, &b.hostname))
        });
        let is_global = response.service.as_ref().is_some_and(|s| s.is_global() && !s.is_job());
        let rows = nodes.iter().map(|node| row(node, &current_node, is_global)).collect();
        Listing { columns: COLUMNS, rows, key: "ID" }.print(&self.table.into())
    }
}

/// The state of the tasks, and a heading for the table.
fn heading(response: &ExplainPlacementResponse, now: SystemTime) -> String {
    let is_running = |task: &&Task| task.state() == TaskState::Running;
    let (running, inactive): (Vec<&Task>, Vec<&Task>) = response.tasks.iter().partition(is_running);
    let mut lines: Vec<String> = Vec::new();
    match (running.as_slice(), inactive.as_slice()) {
        ([task], []) => lines.push(format!("{} runs", task.slot_name())),
        (running, _) => {
            if !running.is_empty() {
                lines.push(format!("{} tasks run", running.len()));
            }
            lines.extend(inactive.iter().map(|task| describe_task(task, now)));
        }
    }
    if !response.last_failure.is_empty() {
        lines.push(format!("last failure: {}", response.last_failure));
    }
    if lines.is_empty() {
        lines.push(format!("no task is there: {}", response.no_tasks_reason));
    }
    format!("{}\n\nWere a task placed now, the nodes would say:\n", lines.join("\n"))
}

fn describe_task(task: &Task, now: SystemTime) -> String {
    let (name, state) = (task.slot_name(), state(task.state()));
    let verb = if task.state() == TaskState::Failed { "has" } else { "is" };
    match waiting_reason(task, now).as_str() {
        "" => format!("{name} {verb} {state}"),
        reason => format!("{name} {verb} {state}: {reason}"),
    }
}

fn row(node: &NodeFit, current_node: &str, is_global: bool) -> Value {
    let name = if node.hostname.is_empty() { &node.node_id } else { &node.hostname };
    json!({
        "ID": node.node_id,
        "Node": name,
        "_Node": if node.node_id == current_node { format!("{name} *") } else { name.clone() },
        "Tasks": node.total_tasks,
        "TasksOfService": node.service_tasks,
        "Choice": node.rank,
        "Obstacles": node.failed_filters,
        "Verdict": capitalize(&verdict(node, is_global)),
    })
}

/// A node's row. For services that run `everywhere`, no node is preferred.
fn verdict(node: &NodeFit, is_global: bool) -> String {
    if !node.failed_filters.is_empty() {
        return format!("no: {}", node.failed_filters.join("; "));
    }
    let penalty = match node.recent_failures {
        0 => String::new(),
        n => format!(": avoided, {n} tasks of this spec failed there lately"),
    };
    match node.rank {
        _ if is_global => "yes, as every node".to_owned(),
        1 if node.has_volumes => "first choice: its volumes are there".to_owned(),
        1 => format!("first choice{penalty}"),
        n => format!("yes, as choice {n}{penalty}"),
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{Annotations, TaskStatus};

    use super::*;

    #[test]
    fn verdict_shows_rank_or_failed_filters() {
        let mut node = NodeFit { rank: 1, ..NodeFit::default() };
        assert_eq!(verdict(&node, false), "first choice");
        node.has_volumes = true;
        assert_eq!(verdict(&node, false), "first choice: its volumes are there");
        (node.rank, node.recent_failures) = (3, 6);
        assert!(verdict(&node, false).starts_with("yes, as choice 3: avoided, 6 tasks"));
        node.failed_filters = vec!["it is drained".into(), "it is small".into()];
        assert_eq!(verdict(&node, false), "no: it is drained; it is small");
    }

    #[test]
    fn heading_counts_running_and_explains_pending_tasks() {
        let task = |slot, state: TaskState, message: &str| Task {
            slot,
            service_annotations: Some(Annotations { name: "web".into(), ..Default::default() }),
            status: Some(TaskStatus {
                state: state.into(),
                message: message.into(),
                ..Default::default()
            }),
            desired_state: TaskState::Running.into(),
            ..Task::default()
        };
        let running = |slot| task(slot, TaskState::Running, "started");
        let tasks = vec![running(1), running(2), task(3, TaskState::Pending, "no suitable node")];
        let mut response = ExplainPlacementResponse { tasks, ..Default::default() };
        let text = heading(&response, SystemTime::UNIX_EPOCH);
        assert!(text.starts_with("2 tasks run\nweb.3 is pending: no suitable node\n\n"), "{text}");
        response.last_failure = "unhealthy container".into();
        let text = heading(&response, SystemTime::UNIX_EPOCH);
        assert!(text.contains("suitable node\nlast failure: unhealthy container\n"), "{text}");
        response.last_failure.clear();
        response.tasks.truncate(1);
        assert!(heading(&response, SystemTime::UNIX_EPOCH).starts_with("web.1 runs\n\n"));
    }
}
