//! The states of a service's tasks, and the verdict of the scheduler on each node.

use std::time::SystemTime;

use swarm_api::service::slot;
use swarm_api::{Task, TaskState};
use swarm_docker_types::display::{capitalize, waiting_reason};
use swarm_docker_types::task::state;
use swarm_rpc::{ExplainPlacementResponse, NodeFit};

use crate::natural_sort::natural_cmp;
use crate::output::listing::{Column, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("NODE", "_Node"),
    ("TASKS", "Tasks"),
    ("SERVICE TASKS", "ServiceTasks"),
    ("VERDICT", "Verdict"),
];

/// Returns whether a new task can run on each node. The best node comes first.
pub fn listing(response: &ExplainPlacementResponse) -> Listing {
    // Rank 0 means unranked, and those nodes come last.
    let mut nodes: Vec<&NodeFit> = response.nodes.iter().collect();
    nodes.sort_by(|a, b| {
        let by_rank = (a.rank == 0, a.rank).cmp(&(b.rank == 0, b.rank));
        by_rank.then_with(|| natural_cmp(&a.hostname, &b.hostname))
    });

    let current_node = node_of_single_slot(&response.tasks).unwrap_or_default();
    let is_global =
        response.service.as_ref().is_some_and(|service| service.is_global() && !service.is_job());
    let rows = nodes.into_iter().map(|node| row(node, current_node, is_global)).collect();
    Listing { columns: COLUMNS, rows, quiet_field: "ID" }
}

/// Returns the node of the first task, if all tasks belong to the same slot.
fn node_of_single_slot(tasks: &[Task]) -> Option<&str> {
    let (first, rest) = tasks.split_first()?;
    rest.iter().all(|task| task.slot_name() == first.slot_name()).then_some(&first.node_id)
}

/// Formats the task states and the number of restarts.
pub fn format_heading(response: &ExplainPlacementResponse, now: SystemTime) -> String {
    let (running, not_running): (Vec<&Task>, Vec<&Task>) =
        response.tasks.iter().partition(|task| task.state() == TaskState::Running);

    let mut lines: Vec<String> = Vec::new();
    match (running.as_slice(), not_running.as_slice()) {
        ([task], []) => lines.push(format!("{} is running", task.slot_name())),
        ([task], [next]) if next.slot_name() == task.slot_name() => {
            lines.push(format!("{} is running", task.slot_name()));
            lines.push(format!("replacement: {}", describe_task(next, now)));
        }
        (running, _) => {
            if !running.is_empty() {
                lines.push(format!("{} tasks running", running.len()));
            }
            lines.extend(not_running.iter().map(|task| describe_task(task, now)));
        }
    }

    if !response.last_failure.is_empty() {
        lines.push(format!("last failure: {}", response.last_failure));
    }
    if lines.is_empty() {
        lines.push(format!("no tasks: {}", response.no_tasks_reason));
    }

    let restarts = slot::restart_count(&response.tasks);
    if restarts > 0 {
        lines.push(format!("restarts: {restarts}"));
    }
    lines.join("\n")
}

fn describe_task(task: &Task, now: SystemTime) -> String {
    let name = task.slot_name();
    let state = if task.is_delayed() { "waiting to restart" } else { state(task.state()) };
    let verb = if task.state() == TaskState::Failed { "has" } else { "is" };

    match waiting_reason(task, now).as_str() {
        "" => format!("{name} {verb} {state}"),
        reason => format!("{name} {verb} {state}: {reason}"),
    }
}

fn row(node: &NodeFit, current_node: &str, is_global: bool) -> Record {
    let name = if node.hostname.is_empty() { &node.node_id } else { &node.hostname };
    Record::new()
        .set("ID", &node.node_id)
        .set("Node", name)
        .set("_Node", if node.node_id == current_node { format!("{name} *") } else { name.clone() })
        .set("Tasks", node.total_tasks)
        .set("ServiceTasks", node.service_tasks)
        .set("Rank", node.rank)
        .set("FailedFilters", &node.failed_filters)
        .set("Verdict", capitalize(&verdict(node, is_global)))
}

/// Describes a node's eligibility and rank. Nodes are not ranked for global services.
fn verdict(node: &NodeFit, is_global: bool) -> String {
    if !node.failed_filters.is_empty() {
        return format!("no: {}", node.failed_filters.join("; "));
    }

    let penalty = match node.recent_failures {
        0 => String::new(),
        n => format!(": deprioritized after {n} recent task failures with this spec"),
    };
    match node.rank {
        _ if is_global => "yes (global service)".to_owned(),
        1 if node.has_volumes => "first choice: has the task's volumes".to_owned(),
        1 => format!("first choice{penalty}"),
        n => format!("yes, rank {n}{penalty}"),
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
        assert_eq!(verdict(&node, false), "first choice: has the task's volumes");
        (node.rank, node.recent_failures) = (3, 6);
        assert!(verdict(&node, false).starts_with("yes, rank 3: deprioritized after 6 recent"));
        node.failed_filters = vec!["node is drained".into(), "insufficient memory".into()];
        assert_eq!(verdict(&node, false), "no: node is drained; insufficient memory");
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
        let text = format_heading(&response, SystemTime::UNIX_EPOCH);
        assert!(text.starts_with("2 tasks running\nweb.3 is pending: no suitable node"), "{text}");
        response.last_failure = "unhealthy container".into();
        let text = format_heading(&response, SystemTime::UNIX_EPOCH);
        assert!(text.contains("suitable node\nlast failure: unhealthy container"), "{text}");
        response.last_failure.clear();
        response.tasks = vec![running(1), task(1, TaskState::Pending, "no suitable node")];
        let text = format_heading(&response, SystemTime::UNIX_EPOCH);
        assert!(text.starts_with("web.1 is running\nreplacement: web.1 is pending"), "{text}");
        response.tasks.truncate(1);
        response.tasks[0].restart_count = 4;
        let text = format_heading(&response, SystemTime::UNIX_EPOCH);
        assert_eq!(text, "web.1 is running\nrestarts: 4");
    }
}
