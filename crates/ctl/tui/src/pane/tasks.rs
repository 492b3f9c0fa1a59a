//! Tasks pane: placement, state and errors.

use std::time::SystemTime;

use swarm_api::{Task, id};
use swarm_client::cache::TaskSource;
use swarm_docker_types::display::{capitalize, format_ago, waiting_reason, without_digest};
use swarm_docker_types::task::state as state_name;

use super::{cpu_cell, memory_cell};
use crate::event::task_highlight;
use crate::state::State;
use crate::table::{Cell, Column, Highlight, Row};

pub const COLUMNS: &[Column] = &[
    Column::new("NAME", 20).growing(),
    Column::new("ID", 12).min_pane_width(120),
    Column::new("IMAGE", 16).growing().min_pane_width(120),
    Column::new("NODE", 10),
    Column::new("CURRENT STATE", 26),
    Column::new("CPU", 6).descending().min_pane_width(100),
    Column::new("MEMORY", 8).descending().min_pane_width(100),
    Column::new("ERROR", 20).growing(),
];

/// Restricts the task list to a service or node ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TaskScope {
    #[default]
    All,
    Service(String),
    Node(String),
}

impl TaskScope {
    /// Returns the object whose tasks are listed, or `None` for all tasks.
    pub fn source(&self) -> Option<TaskSource> {
        match self {
            Self::All => None,
            Self::Service(id) => Some(TaskSource::Service(id.clone())),
            Self::Node(id) => Some(TaskSource::Node(id.clone())),
        }
    }
}

/// Filter for the Tasks pane.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskFilter {
    pub scope: TaskScope,
    /// Whether to include terminated tasks that have been replaced.
    pub include_terminated: bool,
}

impl TaskFilter {
    fn matches(&self, task: &Task) -> bool {
        let in_scope = match &self.scope {
            TaskScope::All => true,
            TaskScope::Service(service) => task.service_id == *service,
            TaskScope::Node(node) => task.node_id == *node,
        };
        in_scope && (self.include_terminated || task.should_run() || task.occupies_node())
    }
}

/// Returns the rows newest first, so that the current task precedes older tasks with the same name.
pub fn rows(state: &State, task_filter: &TaskFilter, now: SystemTime) -> Vec<Row> {
    if task_filter.scope == TaskScope::All && !state.cache.has_all_tasks() {
        return Vec::new();
    }

    let mut tasks: Vec<&Task> =
        state.cache.tasks.values().filter(|task| task_filter.matches(task)).collect();
    tasks.sort_by_key(|task| {
        std::cmp::Reverse(task.meta.as_ref().map_or(0, |meta| meta.created_index))
    });
    tasks.into_iter().map(|task| row(task, state, now)).collect()
}

fn row(task: &Task, state: &State, now: SystemTime) -> Row {
    let since = task.status.as_ref().and_then(|status| status.timestamp.as_ref());
    let current_state = format!(
        "{} {}",
        capitalize(state_name(task.state())),
        format_ago(since, now).to_lowercase()
    );
    let node = match state.cache.nodes.get(&task.node_id) {
        Some(node) => node.hostname(),
        None => &task.node_id,
    };
    let sample = state.usage.tasks.get(&task.id);

    let cells = vec![
        Cell::new(&task.slot_name()),
        Cell::new(id::short(&task.id)),
        Cell::new(&without_digest(task.container().map_or("", |container| &container.image))),
        Cell::new(node),
        Cell::new(current_state.trim_end()).highlight(task_highlight(task)),
        cpu_cell(sample),
        memory_cell(sample),
        Cell::new(&waiting_reason(task, now)).highlight(Highlight::Error),
    ];
    Row { id: task.id.clone(), cells }
}
