//! Formats the task and node prefix of a log line.

use std::collections::BTreeMap;

use anyhow::Result;
use swarm_api::text::sanitize::escape_single_line;
use swarm_api::{Annotations, Task};
use swarm_rpc::{GetTaskRequest, ListNodesRequest, ListTasksRequest, LogContext, LogSelector};

use super::ReadFlags;
use crate::client::{Client, call};
use crate::error::is_not_found;
use crate::view::task_list::hostnames;

/// Cache of task and node names for log prefixes.
#[derive(Default)]
pub struct NameCache {
    tasks_by_id: BTreeMap<String, Task>,
    node_hostnames: BTreeMap<String, String>,
    /// Width of the longest service name and slot, used to align prefixes.
    max_name_width: usize,
    /// The results of [`Self::escaped_prefix`] for the current width, by task ID.
    prefixes: BTreeMap<String, String>,
}

impl NameCache {
    /// Fetches the node hostnames and the tasks of the selected services.
    pub async fn load(client: &Client, selector: &LogSelector) -> Result<Self> {
        let mut names = NameCache::default();
        if !selector.service_ids.is_empty() {
            let request = ListTasksRequest {
                service_ids: selector.service_ids.clone(),
                ..ListTasksRequest::default()
            };
            for task in call!(client, list_tasks, request)?.tasks {
                names.insert(task);
            }
        }

        let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
        names.node_hostnames = hostnames(&nodes);
        Ok(names)
    }

    fn insert(&mut self, task: Task) {
        self.max_name_width = self.max_name_width.max(name_width(&task));
        self.tasks_by_id.insert(task.id.clone(), task);
        self.prefixes.clear();
    }

    /// Fetches the task of a log line unless it is already cached.
    pub async fn ensure_task(&mut self, client: &Client, context: &LogContext) -> Result<()> {
        if self.tasks_by_id.contains_key(&context.task_id) || is_access_log(context) {
            return Ok(());
        }
        let task = context.task_id.clone();

        // The cluster has deleted the task, so its lines carry its name.
        if !context.service_name.is_empty() {
            let name = context.service_name.clone();
            let service_annotations = Some(Annotations { name, ..Annotations::default() });
            self.insert(Task {
                id: task,
                slot: context.slot,
                service_annotations,
                ..Task::default()
            });
            return Ok(());
        }

        match call!(client, get_task, GetTaskRequest { task: task.clone() }) {
            Ok(response) => self.insert(response.task.unwrap_or_default()),
            // The task was removed; fall back to its ID.
            Err(error) if is_not_found(&error) => {
                self.insert(Task { id: task, ..Task::default() });
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns the prefix of a task's lines, without control characters.
    pub fn escaped_prefix(&mut self, context: &LogContext, flags: &ReadFlags) -> &str {
        if !self.prefixes.contains_key(&context.task_id) {
            let prefix = escape_single_line(&self.prefix(context, flags)).into_owned();
            self.prefixes.insert(context.task_id.clone(), prefix);
        }
        &self.prefixes[&context.task_id]
    }

    /// Returns the prefix of a task's lines, e.g. `web.1.<id>@node    | `.
    fn prefix(&self, context: &LogContext, flags: &ReadFlags) -> String {
        let node = match self.node_hostnames.get(&context.node_id) {
            Some(host) if !flags.no_resolve => host.as_str(),
            _ => swarm_api::id::short(&context.node_id),
        };
        if is_access_log(context) {
            return format!("{node}    | ");
        }

        let task = self.tasks_by_id.get(&context.task_id);
        let id = if flags.no_trunc {
            context.task_id.as_str()
        } else {
            swarm_api::id::short(&context.task_id)
        };
        let name = match task {
            Some(task) if task.service_annotations.is_some() && !flags.no_resolve => {
                let slot = format!("{}.{}", task.service_name(), task.slot);
                if flags.no_task_ids { slot } else { format!("{slot}.{id}") }
            }
            _ => id.to_owned(),
        };

        let padding = " ".repeat(self.max_name_width.saturating_sub(task.map_or(0, name_width)));
        format!("{name}@{node}{padding}    | ")
    }
}

/// Returns whether a line is from the HTTP proxy of a node, whose ID takes the place of the task
/// ID.
fn is_access_log(context: &LogContext) -> bool {
    context.task_id == context.node_id
}

fn name_width(task: &Task) -> usize {
    task.service_name().chars().count() + task.slot.to_string().len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(tasks: &[(&str, u64)]) -> NameCache {
        let mut names = NameCache::default();
        for (service, slot) in tasks {
            let annotations = Annotations { name: (*service).into(), ..Default::default() };
            names.insert(Task {
                id: format!("task{slot}xxxxxxxxxxxxxxxx"),
                slot: *slot,
                service_annotations: Some(annotations),
                ..Task::default()
            });
        }
        names.node_hostnames.insert("n1".into(), "m1".into());
        names
    }

    fn context(task: &str) -> LogContext {
        LogContext { task_id: task.into(), node_id: "n1".into(), ..LogContext::default() }
    }

    #[test]
    fn prefixes_show_task_and_node_aligned() {
        let flags = ReadFlags::default();
        let line = |names: &NameCache, task: &str| names.prefix(&context(task), &flags);
        let web = names(&[("web", 1), ("web", 10)]);
        assert_eq!(line(&web, "task1xxxxxxxxxxxxxxxx"), "web.1.task1xxxxxxx@m1     | ");
        assert_eq!(line(&web, "task10xxxxxxxxxxxxxxxx"), "web.10.task10xxxxxx@m1    | ");
        let shop = names(&[("web", 1), ("store", 2)]);
        assert_eq!(line(&shop, "task1xxxxxxxxxxxxxxxx"), "web.1.task1xxxxxxx@m1      | ");
        assert_eq!(line(&shop, "task2xxxxxxxxxxxxxxxx"), "store.2.task2xxxxxxx@m1    | ");
    }

    #[test]
    fn honors_no_task_ids_and_no_resolve() {
        let names = names(&[("web", 1), ("web", 10)]);
        let short = ReadFlags { no_task_ids: true, ..ReadFlags::default() };
        let task = "task10xxxxxxxxxxxxxxxx";
        assert_eq!(names.prefix(&context(task), &short), "web.10@m1    | ");
        let raw = ReadFlags { no_resolve: true, ..ReadFlags::default() };
        assert_eq!(names.prefix(&context(task), &raw), "task10xxxxxx@n1    | ");
    }
}
