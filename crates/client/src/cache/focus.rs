//! The tasks that a client displays in a cluster that has too many to cache. They are polled
//! together with the service statuses, so the cost does not depend on the number of tasks in the
//! cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_api::{ServiceCounts, ServiceStatus, Task};
use swarm_rpc::{GetServiceRequest, GetTaskRequest, ListServicesRequest, ListTasksRequest};
use tokio::sync::watch;

use super::index_by_id;
use crate::{CallError, Client, call};

/// Number of replicas in a cluster above which a cache holds only the tasks in focus.
pub const MAX_CACHED_TASKS: u64 = 20_000;
/// Maximum number of sources that are polled.
const MAX_SOURCES: usize = 64;

/// An object whose tasks are displayed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskSource {
    /// A task ID.
    Task(String),
    /// A node ID.
    Node(String),
    /// A service ID or name.
    Service(String),
}

/// Whether a cache has the tasks of a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// All of its tasks are cached.
    Complete,
    /// The source was not in focus at the last poll.
    Loading,
    /// Its tasks would exceed the limits of the cache.
    TooLarge,
}

/// The sources in focus, each with its number of guards. Clones share the same set.
#[derive(Debug, Clone, Default)]
pub struct Focus(Arc<watch::Sender<BTreeMap<TaskSource, usize>>>);

/// Keeps a source in focus until it is dropped.
#[derive(Debug)]
pub struct FocusGuard {
    focus: Focus,
    source: TaskSource,
}

/// The result of one poll.
#[derive(Debug, Default)]
pub struct Sample {
    pub statuses: BTreeMap<String, ServiceStatus>,
    pub tasks: BTreeMap<String, Task>,
    pub sources: BTreeMap<TaskSource, Coverage>,
}

impl Focus {
    /// Adds a source. A new source is loaded immediately.
    pub fn add(&self, source: TaskSource) -> FocusGuard {
        self.0.send_if_modified(|sources| {
            let guards = sources.entry(source.clone()).or_default();
            *guards += 1;
            *guards == 1
        });
        FocusGuard { focus: self.clone(), source }
    }

    /// Returns a receiver that is notified when a source is added.
    pub(super) fn subscribe(&self) -> watch::Receiver<BTreeMap<TaskSource, usize>> {
        self.0.subscribe()
    }
}

impl FocusGuard {
    pub fn source(&self) -> &TaskSource {
        &self.source
    }
}

impl Drop for FocusGuard {
    fn drop(&mut self) {
        self.focus.0.send_if_modified(|sources| {
            sources.entry(self.source.clone()).and_modify(|guards| *guards -= 1);
            sources.retain(|_, guards| *guards > 0);

            // A removed source needs no immediate poll.
            false
        });
    }
}

/// Returns whether the cluster has too many tasks to cache.
pub(super) async fn is_large_cluster(client: &Client) -> Result<bool, CallError> {
    let request = ListServicesRequest { versions_only: true, ..ListServicesRequest::default() };
    let counts = call!(client, list_services, request)?.counts;
    Ok(counts.values().map(task_estimate).fold(0, u64::saturating_add) > MAX_CACHED_TASKS)
}

fn task_estimate(counts: &ServiceCounts) -> u64 {
    counts.running.max(counts.desired).saturating_add(counts.completed)
}

/// Fetches the statuses of all services and the tasks of `sources`.
pub(super) async fn poll(client: &Client, sources: Vec<TaskSource>) -> Result<Sample, CallError> {
    let request =
        ListServicesRequest { versions_only: true, include_status: true, ..Default::default() };
    let statuses = call!(client, list_services, request)?.statuses;
    let mut sample = Sample { statuses, ..Sample::default() };

    for (index, source) in sources.into_iter().enumerate() {
        let capacity = MAX_CACHED_TASKS.saturating_sub(sample.tasks.len() as u64);
        if index >= MAX_SOURCES || capacity == 0 {
            sample.sources.insert(source, Coverage::TooLarge);
            continue;
        }

        let coverage = match fetch(client, &source, capacity).await {
            Ok(Some(tasks)) => {
                sample.tasks.extend(index_by_id(tasks));
                Coverage::Complete
            }
            Ok(None) => Coverage::TooLarge,
            // The object does not exist, or a prefix is ambiguous, so there are no tasks to show.
            Err(CallError::Rejected(status)) if is_bad_reference(&status) => Coverage::Complete,
            Err(error) => return Err(error),
        };
        sample.sources.insert(source, coverage);
    }

    Ok(sample)
}

fn is_bad_reference(status: &tonic::Status) -> bool {
    matches!(status.code(), tonic::Code::NotFound | tonic::Code::InvalidArgument)
}

/// Returns the tasks of `source`, or `None` for a service with more than `capacity` replicas.
async fn fetch(
    client: &Client,
    source: &TaskSource,
    capacity: u64,
) -> Result<Option<Vec<Task>>, CallError> {
    let mut request = ListTasksRequest::default();
    match source.clone() {
        TaskSource::Task(task) => {
            let task = call!(client, get_task, GetTaskRequest { task })?.task;
            return Ok(Some(task.into_iter().collect()));
        }
        TaskSource::Node(id) => request.node_ids.push(id),
        TaskSource::Service(service) => {
            request.service_ids.push(service.clone());
            let counts = call!(client, get_service, GetServiceRequest { service })?.counts;
            if task_estimate(&counts.unwrap_or_default()) > capacity {
                return Ok(None);
            }
        }
    }

    Ok(Some(call!(client, list_tasks, request)?.tasks))
}
