//! Services pane: replica counts, update status and task errors.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::SystemTime;

use swarm_api::{Service, ServiceSpec, Task, TaskState};
use swarm_docker_types::display::{mode, ports};
use swarm_docker_types::service::update_state;
use swarm_docker_types::task::state as state_name;

use super::{cpu_cell, memory_cell};
use crate::task_list::{status_reason, waiting_reason, without_digest};
use crate::top::state::State;
use crate::top::table::{Cell, Column, Highlight, Row};

pub const COLUMNS: &[Column] = &[
    Column::new("NAME", 18).growing(),
    Column::new("MODE", 14).min_pane_width(120),
    Column::new("REPLICAS", 8),
    Column::new("UPDATE", 18),
    Column::new("CPU", 6).descending(),
    Column::new("MEMORY", 8).descending(),
    Column::new("ERROR", 16).growing(),
    Column::new("IMAGE", 16).growing().min_pane_width(120),
    Column::new("PORTS", 16).growing().min_pane_width(120),
];

/// Aggregated task status of a service.
#[derive(Default)]
struct TaskSummary {
    running: u64,
    desired: u64,
    /// Most relevant error as `(rank, message)`. The rank is `(is_waiting, created_index)`, so a waiting task outranks a
    /// failed one, and a newer task outranks an older one.
    ranked_error: Option<((bool, u64), String)>,
}

impl TaskSummary {
    fn add(&mut self, task: &Task, state: &State, now: SystemTime) {
        let is_node_up = state.nodes.get(&task.node_id).is_none_or(|node| !node.is_down());
        if task.should_run() && !task.is_terminal() {
            self.desired += 1;
            self.running += u64::from(task.state() == TaskState::Running && is_node_up);
        }
        let has_failed = matches!(task.state(), TaskState::Failed | TaskState::Rejected);
        let is_waiting = task.should_run() && task.state() < TaskState::Running;
        let rank = (is_waiting, task.meta.as_ref().map_or(0, |meta| meta.created_index));
        let outranks = self.ranked_error.as_ref().is_none_or(|(current, _)| rank > *current);
        if !outranks || !(is_waiting || has_failed) {
            return;
        }
        let message = match is_waiting {
            true => waiting_reason(task, now),
            false => format!("{}: {}", state_name(task.state()), status_reason(task)),
        };
        if !message.is_empty() {
            self.ranked_error = Some((rank, message));
        }
    }
}

pub fn rows(state: &State, now: SystemTime) -> Vec<Row> {
    let mut tasks = BTreeMap::<&str, TaskSummary>::new();
    for task in state.tasks.values() {
        tasks.entry(&task.service_id).or_default().add(task, state, now);
    }
    let row = |service: &Service| {
        row(service, tasks.remove(service.id.as_str()).unwrap_or_default(), state)
    };
    state.services.values().map(row).collect()
}

fn row(service: &Service, tasks: TaskSummary, state: &State) -> Row {
    let desired = service.replicas().unwrap_or(tasks.desired);
    let replicas_highlight = match tasks.running.cmp(&desired) {
        Ordering::Less if tasks.running == 0 => Highlight::Error,
        Ordering::Equal => Highlight::Success,
        Ordering::Less | Ordering::Greater => Highlight::Warning,
    };
    let update_highlight = match service.is_updating() {
        _ if service.is_update_paused() => Highlight::Error,
        true => Highlight::Warning,
        false => Highlight::Muted,
    };
    let error = tasks.ranked_error.filter(|_| tasks.running < desired);
    let (_, error) = error.unwrap_or_default();
    let container = service.spec.as_ref().and_then(ServiceSpec::container);
    let sample = state.usage.services.get(&service.id);
    let published = service.endpoint.as_ref().map_or(&[][..], |endpoint| &endpoint.ports);
    let cells = vec![
        Cell::new(service.spec_name()),
        Cell::new(&mode(service)),
        Cell::new(&format!("{}/{desired}", tasks.running)).highlight(replicas_highlight),
        Cell::new(update_state(service.update_state())).highlight(update_highlight),
        cpu_cell(sample),
        memory_cell(sample),
        Cell::new(&error).highlight(Highlight::Error),
        Cell::new(&without_digest(container.map_or("", |container| &container.image))),
        Cell::new(&ports(published)),
    ];
    Row { id: service.id.clone(), cells }
}

#[cfg(test)]
mod tests {
    use swarm_api::{Meta, TaskStatus};

    use super::*;

    #[test]
    fn waiting_reason_outranks_earlier_failure() {
        let task = |created_index, state: TaskState, message: &str| Task {
            meta: Some(Meta { created_index, ..Meta::default() }),
            status: Some(TaskStatus {
                state: state.into(),
                message: message.into(),
                ..TaskStatus::default()
            }),
            ..Task::default()
        };
        let (mut tasks, state, now) =
            (TaskSummary::default(), State::default(), SystemTime::UNIX_EPOCH);
        let error =
            |tasks: &TaskSummary| tasks.ranked_error.as_ref().map(|(_, message)| message.clone());
        tasks.add(&task(3, TaskState::Failed, "exit 1"), &state, now);
        tasks.add(&task(2, TaskState::Failed, "exit 2"), &state, now);
        assert_eq!(error(&tasks).as_deref(), Some("failed: exit 1"));
        tasks.add(&task(1, TaskState::Pending, "no suitable node"), &state, now);
        tasks.add(&task(4, TaskState::Running, "started"), &state, now);
        assert_eq!(error(&tasks).as_deref(), Some("no suitable node"));
        assert_eq!((tasks.running, tasks.desired), (1, 2));
    }
}
