//! Cluster state for the web UI, and queries on that state. This module does not read the clock.

pub mod service_summary;
pub mod stack_health;
pub mod task_style;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::ops::Deref;

use swarm_api::text::natural_sort::natural_cmp;
use swarm_api::{HttpSettings, LogExport, Node, Service, StackQuotaStatus, Task, stack};
use swarm_client::cache::Cache;
use swarm_rpc::{UsageSample, VolumeSummary};

/// Snapshot of the cluster objects that pages display.
#[derive(Debug, Default)]
pub struct ClusterState {
    /// The watched objects, which are also accessible through `Deref`.
    pub objects: Cache,
    /// Latest usage sample of each node, if the managers provide one.
    pub usage: BTreeMap<String, UsageSample>,
    /// Stack quotas with their usage, by stack name.
    pub quotas: BTreeMap<String, StackQuotaStatus>,
    /// Named volumes of all nodes, with the status that the managers compute.
    pub volume_summaries: Vec<VolumeSummary>,
    /// Causes of the problems that the statuses of services do not show, by service ID.
    pub service_problems: BTreeMap<String, String>,
    /// Comparisons of the canary releases in progress, by service ID.
    pub canaries: BTreeMap<String, swarm_api::CanaryStatus>,
    /// The cluster's log export setting, as redacted by the managers.
    pub log_export: Option<LogExport>,
    /// The settings of the HTTP proxies, for their ports.
    pub http_settings: HttpSettings,
}

impl Deref for ClusterState {
    type Target = Cache;

    fn deref(&self) -> &Cache {
        &self.objects
    }
}

/// Tasks grouped by service ID.
pub type TaskGroups<'a> = HashMap<&'a str, Vec<&'a Task>>;

impl ClusterState {
    /// Looks up a service by ID or name.
    pub fn service(&self, reference: &str) -> Option<&Service> {
        self.services
            .get(reference)
            .or_else(|| self.services.values().find(|service| service.spec_name() == reference))
    }

    /// Returns the node's hostname, or its ID if the node no longer exists.
    pub fn hostname<'a>(&'a self, node_id: &'a str) -> &'a str {
        self.nodes.get(node_id).map_or(node_id, Node::hostname)
    }

    /// Returns the task's display name: `web.2`, or `web@m1` for a global service.
    pub fn task_name(&self, task: &Task) -> String {
        match task.slot {
            0 if task.node_id.is_empty() => task.service_name().to_owned(),
            0 => format!("{}@{}", task.service_name(), self.hostname(&task.node_id)),
            _ => task.slot_name(),
        }
    }

    /// Returns the nodes with managers first. Within a role, down nodes are last, and ties are
    /// sorted by hostname.
    pub fn sorted_nodes(&self) -> Vec<&Node> {
        let mut nodes: Vec<&Node> = self.nodes.values().collect();
        nodes.sort_by(|a, b| {
            (Reverse(a.role), a.is_down())
                .cmp(&(Reverse(b.role), b.is_down()))
                .then_with(|| natural_cmp(a.hostname(), b.hostname()))
        });
        nodes
    }

    /// Returns the services grouped by stack. Services without a stack are last.
    pub fn stacks(&self) -> Vec<(&str, Vec<&Service>)> {
        let mut stacks: BTreeMap<(bool, &str), Vec<&Service>> = BTreeMap::new();
        for service in self.services.values() {
            let stack = stack_name(service);
            stacks.entry((stack.is_empty(), stack)).or_default().push(service);
        }

        for services in stacks.values_mut() {
            services.sort_by(|a, b| natural_cmp(a.spec_name(), b.spec_name()));
        }
        stacks.into_iter().map(|((_, name), services)| (name, services)).collect()
    }

    /// Returns the cached tasks of a service, newest first.
    pub fn tasks_of_service(&self, id: &str) -> Vec<&Task> {
        let mut tasks: Vec<&Task> =
            self.tasks.values().filter(|task| task.service_id == id).collect();
        tasks.sort_by_key(|task| Reverse(created_index(task)));
        tasks
    }

    /// Returns the cached tasks that are assigned to `node` and have not ended.
    pub fn tasks_on<'a>(&'a self, node: &'a Node) -> impl Iterator<Item = &'a Task> {
        self.tasks.values().filter(|task| task.node_id == node.id && task.occupies_node())
    }

    /// Returns all tasks, or none if the cache has only those that other pages display.
    pub fn overview_tasks(&self) -> impl Iterator<Item = &Task> {
        let tasks = if self.has_all_tasks() { Some(self.tasks.values()) } else { None };
        tasks.into_iter().flatten()
    }

    /// Returns the [overview tasks](Self::overview_tasks) grouped by service, newest first.
    pub fn tasks_by_service(&self) -> TaskGroups<'_> {
        let mut groups = TaskGroups::new();
        for task in self.overview_tasks() {
            groups.entry(task.service_id.as_str()).or_default().push(task);
        }

        for tasks in groups.values_mut() {
            tasks.sort_by_key(|task| Reverse(created_index(task)));
        }
        groups
    }
}

/// Returns the Raft log index at which the task was created.
pub fn created_index(task: &Task) -> u64 {
    task.meta.as_ref().map_or(0, |meta| meta.created_index)
}

/// Returns the service's stack name, or an empty string if it has none.
pub fn stack_name(service: &Service) -> &str {
    stack::namespace(service.spec.as_ref().and_then(|spec| spec.annotations.as_ref()))
}
