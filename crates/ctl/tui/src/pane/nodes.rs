//! Nodes pane: status and resource usage.

use std::collections::BTreeMap;

use swarm_api::{Node, NodeAvailability};
use swarm_docker_types::display::{capitalize, manager_status};
use swarm_docker_types::node::{availability, state as state_name};
use swarm_rpc::UsageSample;

use super::percent_cell;
use crate::state::State;
use crate::table::{Cell, Column, Highlight, Row};

pub const COLUMNS: &[Column] = &[
    Column::new("HOSTNAME", 20),
    Column::new("ID", 25).min_pane_width(120),
    Column::new("ADDRESS", 15).min_pane_width(120),
    Column::new("STATUS", 12),
    Column::new("AVAILABILITY", 12),
    Column::new("MANAGER", 11),
    Column::new("TASKS", 5).descending(),
    Column::new("CPU", 4).descending(),
    Column::new("MEM", 4).descending(),
    Column::new("DISK", 4).descending(),
    Column::new("ENGINE", 10).growing().min_pane_width(120),
];

pub fn rows(state: &State) -> Vec<Row> {
    let mut task_counts = BTreeMap::<&str, u64>::new();
    for task in state.cache.tasks.values().filter(|task| task.occupies_node()) {
        *task_counts.entry(&task.node_id).or_default() += 1;
    }

    let mut rows = Vec::new();
    for node in state.cache.nodes.values() {
        // The count is unknown if the cache has only some of the tasks.
        let task_count = task_counts.get(node.id.as_str()).copied().unwrap_or(0);
        let task_count = state.cache.has_all_tasks().then_some(task_count);
        rows.push(row(node, task_count, state.usage.nodes.get(&node.id)));
    }
    rows
}

fn row(node: &Node, task_count: Option<u64>, sample: Option<&UsageSample>) -> Row {
    let state_highlight = if node.is_ready() { Highlight::Success } else { Highlight::Error };
    let availability_highlight = match node.availability() {
        NodeAvailability::Active => Highlight::Plain,
        NodeAvailability::Pause | NodeAvailability::Drain => Highlight::Warning,
    };
    let engine = node.description.as_ref().and_then(|description| description.engine.as_ref());
    let tasks = match task_count {
        Some(count) => Cell::new(&count.to_string()).sort_key(count),
        None => Cell::unknown(),
    };
    let [cpu, memory, disk] = usage_cells(node, sample);

    let cells = vec![
        Cell::new(node.hostname()),
        Cell::new(&node.id),
        Cell::new(node.status.as_ref().map_or("", |status| &status.addr)),
        Cell::new(&capitalize(state_name(node.state()))).highlight(state_highlight),
        Cell::new(&capitalize(availability(node.availability()))).highlight(availability_highlight),
        Cell::new(&manager_status(node)),
        tasks,
        cpu,
        memory,
        disk,
        Cell::new(engine.map_or("", |engine| &engine.version)),
    ];
    Row { id: node.id.clone(), cells }
}

/// Returns the CPU, memory and container disk usage cells.
fn usage_cells(node: &Node, sample: Option<&UsageSample>) -> [Cell; 3] {
    let Some(sample) = sample else { return [Cell::unknown(), Cell::unknown(), Cell::unknown()] };

    let resources =
        node.description.as_ref().and_then(|description| description.resources.as_ref());
    let total_cpus = resources.map_or(0, |resources| resources.nano_cpus);
    let total_memory = resources.map_or(0, |resources| resources.memory_bytes);

    // High usage is highlighted only for memory and disk.
    let cpu = percent_cell(sample.nano_cpus, u64::try_from(total_cpus).unwrap_or(0));
    let memory = percent_cell(sample.memory_bytes, u64::try_from(total_memory).unwrap_or(0));
    let disk = percent_cell(sample.disk_bytes, sample.disk_total);
    [cpu.highlight(Highlight::Plain), memory, disk]
}
