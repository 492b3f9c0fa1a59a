//! Task table and filters shared by `service ps`, `node ps` and `stack ps`.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::{Node, Task};
use swarm_docker_types::display::{
    capitalize, format_ago, host_ports, waiting_reason, without_digest,
};
use swarm_rpc::{ListNodesRequest, ListTasksRequest};
use swarm_spec::filter::{Filter, FilterSet};

use crate::client::{Client, call};
use crate::input::filter::FilterKeys;
use crate::natural_sort::natural_cmp;
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;
use swarm_docker_types::spec::userns_mode;
use swarm_docker_types::task::{parse_state, state};

/// Maximum width of the `ERROR` column in characters.
const ERROR_WIDTH: usize = 30;

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("NAME", "_Name"),
    ("IMAGE", "Image"),
    ("NODE", "Node"),
    ("DESIRED STATE", "DesiredState"),
    ("CURRENT STATE", "CurrentState"),
    ("ERROR", "Error"),
    ("PORTS", "Ports"),
];

const FILTERS: FilterKeys = FilterKeys(&[
    ("desired-state", TASK_STATES),
    ("id", &[]),
    ("label", &[]),
    ("name", &[]),
    ("node", &[]),
]);
/// Valid values of the `desired-state` filter.
const TASK_STATES: &[&str] = &[
    "new",
    "pending",
    "assigned",
    "accepted",
    "preparing",
    "ready",
    "starting",
    "running",
    "complete",
    "shutdown",
    "failed",
    "rejected",
    "remove",
    "orphaned",
];

// Options shared by all task listings.
#[derive(Args, Debug, Default)]
pub struct TaskFlags {
    /// Only show results that match a filter (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = FILTERS)]
    filter: Vec<Filter>,
    /// Show IDs instead of names
    #[arg(long)]
    no_resolve: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    #[command(flatten)]
    list: ListFlags,
}

/// Prints the tasks that match `request` and the filters.
pub async fn print_tasks(
    client: &Client,
    flags: &TaskFlags,
    request: ListTasksRequest,
) -> Result<()> {
    let filters = FilterSet::from(flags.filter.as_slice());
    let tasks = call!(client, list_tasks, request)?.tasks;
    let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
    let node_id = if filters.values("node").iter().any(|node| node == "self") {
        client.info().await?.node_id
    } else {
        String::new()
    };

    let table = TaskTable {
        flags,
        hostnames: hostnames(&nodes),
        local_node_id: node_id,
        now: SystemTime::now(),
    };

    let matching: Vec<Task> =
        tasks.into_iter().filter(|task| table.matches_filters(task, &filters)).collect();
    let mut notes = swarm_client::doctor::userns_fallback_notes(&matching);
    if !flags.no_trunc {
        notes.extend(truncated_errors(&matching));
    }
    Listing { columns: COLUMNS, rows: table.rows(matching), quiet_field: "ID" }
        .print(&flags.list)?;

    if !flags.list.quiet && flags.list.table.format.is_none() {
        for note in &notes {
            output::diagnostic(format_args!("note: {note}"));
        }
    }
    Ok(())
}

/// Returns the complete error of the task of each service that has failed last, if the table cuts
/// it and no later revision has tasks. The column has Docker's width, which is too narrow for most
/// causes.
fn truncated_errors(tasks: &[Task]) -> Vec<String> {
    let mut failed: Vec<&Task> = tasks.iter().filter(|task| task.has_failed()).collect();
    failed.sort_by(|a, b| a.service_id.cmp(&b.service_id).then_with(|| newest_first(a, b)));
    failed.dedup_by(|a, b| a.service_id == b.service_id);

    failed.retain(|task| {
        let mut others = tasks.iter().filter(|other| other.service_id == task.service_id);
        others.all(|other| other.spec_version <= task.spec_version)
    });
    failed.retain(|task| task.state() != swarm_api::TaskState::Orphaned);
    failed.retain(|task| task.status_reason().chars().count() > ERROR_WIDTH);
    failed.into_iter().map(Task::describe_failure).collect()
}

/// Returns a map from node ID to hostname.
pub fn hostnames(nodes: &[Node]) -> BTreeMap<String, String> {
    nodes.iter().map(|node| (node.id.clone(), node.hostname().to_owned())).collect()
}

struct TaskTable<'a> {
    flags: &'a TaskFlags,
    hostnames: BTreeMap<String, String>,
    local_node_id: String,
    now: SystemTime,
}

impl TaskTable<'_> {
    fn hostname<'a>(&'a self, id: &'a str) -> &'a str {
        if self.flags.no_resolve { id } else { self.hostnames.get(id).map_or(id, String::as_str) }
    }

    /// Returns whether the task is on `node`, which is a hostname, an ID prefix or `self`.
    fn is_on_node(&self, task: &Task, node: &str) -> bool {
        let hostname = self.hostnames.get(&task.node_id).map_or("", String::as_str);
        node == hostname
            || task.node_id.starts_with(node)
            || (node == "self" && task.node_id == self.local_node_id)
    }

    fn matches_filters(&self, task: &Task, filters: &FilterSet) -> bool {
        let labels = task.service_annotations.as_ref().map(|annotations| &annotations.labels);

        filters.match_any("id", |id| task.id.starts_with(id))
            && filters.match_any("name", |name| task.slot_name().starts_with(name))
            && filters.match_any("desired-state", |state| {
                parse_state(state) == Some(task.desired_state())
            })
            && filters.match_any("node", |node| self.is_on_node(task, node))
            && filters.match_labels("label", labels)
    }

    /// Builds the rows, sorted by name and then newest first. Older tasks of a slot are indented as
    /// history.
    fn rows(&self, mut tasks: Vec<Task>) -> Vec<Record> {
        tasks.sort_by(|a, b| {
            natural_cmp(&a.slot_name(), &b.slot_name()).then_with(|| newest_first(a, b))
        });

        let mut seen = BTreeSet::new();
        let mut rows = Vec::new();
        for task in &tasks {
            let name = task.slot_name();
            let is_newest = seen.insert(name.clone());
            rows.push(self.row(task, &name, is_newest));
        }
        rows
    }

    fn row(&self, task: &Task, name: &str, is_newest: bool) -> Record {
        let no_trunc = self.flags.no_trunc;
        let image = task.container().map_or("", |container| &container.image);
        let status = task.status.clone().unwrap_or_default();
        let since = format_ago(status.timestamp.as_ref(), self.now).to_lowercase();
        let userns =
            status.container.as_ref().and_then(|container| userns_mode(container.userns()));

        Record::new()
            .set("ID", if no_trunc { &task.id } else { swarm_api::id::short(&task.id) })
            .set("Name", name)
            .set("_Name", if is_newest { name.to_owned() } else { format!(" \\_ {name}") })
            .set("Image", if no_trunc { image.to_owned() } else { without_digest(image) })
            .set("Node", self.hostname(&task.node_id))
            .set("DesiredState", capitalize(state(task.desired_state())))
            .set("CurrentState", format!("{} {since}", capitalize(state(status.state()))))
            .set("Error", format_error_cell(&waiting_reason(task, self.now), no_trunc))
            .set("Restarts", task.restart_count)
            .set("Ports", host_ports(task))
            .set("UsernsMode", userns)
            .set("UsernsFallback", task.userns_fallback().unwrap_or_default())
    }
}

fn newest_first(a: &Task, b: &Task) -> Ordering {
    created_index(b).cmp(&created_index(a)).then_with(|| b.id.cmp(&a.id))
}

fn created_index(task: &Task) -> u64 {
    task.meta.as_ref().map_or(0, |meta| meta.created_index)
}

fn format_error_cell(reason: &str, no_trunc: bool) -> String {
    if reason.is_empty() {
        return String::new();
    }

    // Keep each task on one line.
    let line = reason.replace(['\n', '\t'], " ");
    let text = if no_trunc { line } else { output::ellipsize(&line, ERROR_WIDTH) };
    format!("\"{text}\"")
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp;
    use swarm_api::{Annotations, Meta, TaskState, TaskStatus};

    use super::*;

    fn task(id: &str, slot: u64, created: i64, state: TaskState, message: &str) -> Task {
        Task {
            id: id.into(),
            slot,
            node_id: "n1".into(),
            meta: Some(Meta {
                created_at: Some(Timestamp { seconds: created, nanos: 0 }),
                created_index: created.unsigned_abs(),
                ..Meta::default()
            }),
            service_annotations: Some(Annotations { name: "web".into(), ..Default::default() }),
            status: Some(TaskStatus {
                state: state.into(),
                message: message.into(),
                timestamp: Some(Timestamp { seconds: created, nanos: 0 }),
                ..TaskStatus::default()
            }),
            desired_state: TaskState::Running.into(),
            ..Task::default()
        }
    }

    fn table(flags: &TaskFlags) -> TaskTable<'_> {
        TaskTable {
            flags,
            hostnames: BTreeMap::from([("n1".into(), "m1".into())]),
            local_node_id: String::new(),
            now: SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(400),
        }
    }

    #[test]
    fn sorts_newest_task_before_slot_history() {
        let flags = TaskFlags::default();
        let rows = table(&flags).rows(vec![
            task("old", 2, 100, TaskState::Shutdown, ""),
            task("ten", 10, 100, TaskState::Running, ""),
            task("new", 2, 340, TaskState::Running, "running"),
        ]);
        let cells: Vec<_> = rows
            .iter()
            .map(|r| [r["ID"].clone(), r["_Name"].clone(), r["CurrentState"].clone()])
            .collect();
        assert_eq!(cells[0], ["new", "web.2", "Running about a minute ago"]);
        assert_eq!(cells[1], ["old", " \\_ web.2", "Shutdown 5 minutes ago"]);
        assert_eq!(cells[2], ["ten", "web.10", "Running 5 minutes ago"]);
        assert_eq!(rows[0]["Node"], "m1");
    }

    #[test]
    fn non_running_task_shows_reason() {
        let message = "no suitable node (insufficient resources on 2 nodes)";
        let pending = task("a", 1, 0, TaskState::Pending, message);
        assert_eq!(pending.status_reason(), message);
        assert_eq!(format_error_cell(message, true), format!("\"{message}\""));
        assert_eq!(format_error_cell(message, false), "\"no suitable node (insufficien…\"");
        assert_eq!(task("b", 1, 0, TaskState::Running, "started").status_reason(), "");
        assert_eq!(task("c", 1, 0, TaskState::Starting, "starting").status_reason(), "");
    }

    #[test]
    fn delayed_restart_shows_delay_and_cause() {
        let flags = TaskFlags { no_trunc: true, ..TaskFlags::default() };
        let mut waiting = task("a", 1, 399, TaskState::Ready, "prepared");
        waiting.set_desired_state(TaskState::Ready);
        waiting.start_after = Some(Timestamp { seconds: 440, nanos: 0 });
        waiting.consecutive_failures = 4;
        let rows = table(&flags).rows(vec![waiting]);
        assert_eq!(rows[0]["Error"], "\"starts in 40 seconds, after 4 consecutive failures\"");
    }
}
