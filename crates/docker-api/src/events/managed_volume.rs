//! Events of managed volumes, and of tasks that start on a new, empty volume. Progress and size
//! reports emit no events.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_api::object::Stored;
use swarm_api::time::to_nanos;
use swarm_api::{
    ChangeAction, Kind, Meta, Node, Service, Task, TaskSpec, TaskState, Volume, VolumeCondition,
    VolumeOperation,
};
use swarm_client::volume::phase_name;
use swarm_client::watch::select_all;
use swarm_client::{CallError, Client, call};
use swarm_rpc::{
    ListServicesRequest, ListTasksRequest, ListVolumesRequest, WatchEvent, WatchSelector,
};
use swarm_spec::volume::claim::named_mounts;
use tokio::time::timeout;

use super::{Event, Scope};

/// Timeout for listing the objects, during which no cluster events are emitted.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of services above which all tasks are watched instead of those of each service.
const MAX_TASK_SELECTORS: usize = 256;

/// Converts store changes to volume events.
#[derive(Debug, Default)]
pub struct VolumeEvents {
    /// Name and node ID of each managed volume, by volume ID.
    volumes: BTreeMap<String, (String, String)>,
    /// Services with named volumes, by ID. The values map each slot to the creation index of its
    /// first task that ran.
    services: BTreeMap<String, BTreeMap<u64, u64>>,
    /// Whether the maps are complete, because the objects have been listed.
    is_listed: bool,
    /// Whether services were added or removed since the task selectors were last taken.
    has_new_selectors: bool,
}

impl VolumeEvents {
    /// Lists the objects if that has not succeeded yet, or if changes were missed.
    pub async fn sync(&mut self, client: &Client, missed_changes: bool) {
        if self.is_listed && !missed_changes {
            return;
        }

        self.is_listed = false;
        match timeout(LIST_TIMEOUT, Self::list(client)).await {
            Ok(Ok(state)) => *self = state,
            Ok(Err(error)) => tracing::debug!(%error, "failed to list volumes for events"),
            Err(_) => tracing::debug!("timed out listing volumes for events"),
        }
    }

    async fn list(client: &Client) -> Result<Self, CallError> {
        let mut state = Self { is_listed: true, ..Self::default() };

        let summaries = call!(client, list_volumes, ListVolumesRequest::default())?.volumes;
        for volume in summaries.iter().filter_map(|summary| summary.volume.as_ref()) {
            state.record_volume(volume);
        }

        let request = ListServicesRequest { omit_history: true, ..Default::default() };
        for service in call!(client, list_services, request)?.services {
            state.record_service(&service, false);
        }

        if !state.services.is_empty() {
            let service_ids = state.filtered_service_ids().unwrap_or_default();
            let request = ListTasksRequest { service_ids, ..Default::default() };
            for task in &call!(client, list_tasks, request)?.tasks {
                state.record_task(task);
            }
        }

        Ok(state)
    }

    /// Returns the IDs of the services whose tasks are needed, or `None` if there are too many to
    /// filter by.
    fn filtered_service_ids(&self) -> Option<Vec<String>> {
        (self.services.len() <= MAX_TASK_SELECTORS).then(|| self.services.keys().cloned().collect())
    }

    /// Returns the selectors for the tasks with named volumes, if they changed since the last call.
    pub fn take_changed_selectors(&mut self) -> Option<Vec<WatchSelector>> {
        if !std::mem::take(&mut self.has_new_selectors) {
            return None;
        }

        let Some(service_ids) = self.filtered_service_ids() else {
            return Some(vec![select_all(Kind::Task)]);
        };
        let selectors = service_ids
            .into_iter()
            .map(|service_id| WatchSelector { service_id, ..select_all(Kind::Task) });
        Some(selectors.collect())
    }

    /// Records a change and returns its events. `now` is the time of removals.
    pub fn apply(&mut self, change: &WatchEvent, now: i64) -> Vec<Event> {
        let Some(object) = &change.object else { return Vec::new() };
        let previous = change.previous.as_ref();
        let is_removed = change.action() == ChangeAction::Removed;

        if let Some(volume) = Volume::from_object(object) {
            let time = if is_removed { now } else { update_time(volume.meta(), now) };
            if is_removed || volume.pending_delete {
                return match self.volumes.remove(&volume.id) {
                    Some((name, _)) => vec![event("remove", &name, time)],
                    None => Vec::new(),
                };
            }

            self.record_volume(volume);
            return volume_events(previous.and_then(Volume::from_object), volume, time);
        }

        if let Some(node) = Node::from_object(object) {
            let previous = previous.and_then(Node::from_object);
            let time = if is_removed { now } else { update_time(node.meta(), now) };
            return self.node_events(previous, node, is_removed, time);
        }

        if !is_removed && let Some(task) = Task::from_object(object) {
            self.record_task(task);
            let previous = previous.and_then(Task::from_object);
            return self.task_events(previous, task, update_time(task.meta(), now));
        }

        if let Some(service) = Service::from_object(object) {
            self.record_service(service, is_removed);
        }
        Vec::new()
    }

    fn record_volume(&mut self, volume: &Volume) {
        self.volumes.insert(volume.id.clone(), (volume.name().to_owned(), volume.node_id.clone()));
    }

    fn record_service(&mut self, service: &Service, is_removed: bool) {
        let count = self.services.len();
        if !is_removed && !service.is_global() && has_named_volume(service.task_spec()) {
            self.services.entry(service.id.clone()).or_default();
        } else {
            self.services.remove(&service.id);
        }
        self.has_new_selectors |= self.services.len() != count;
    }

    fn record_task(&mut self, task: &Task) {
        let has_run = task.state() >= TaskState::Running && task.state() != TaskState::Rejected;
        if has_run
            && !task.node_id.is_empty()
            && has_named_volume(task.spec.as_deref())
            && let Some(slots) = self.services.get_mut(&task.service_id)
        {
            let first = slots.entry(task.slot).or_insert(u64::MAX);
            *first = task.created_index().min(*first);
        }
    }

    /// Returns an event for each managed volume of a node that was lost or has returned.
    fn node_events(
        &self,
        previous: Option<&Node>,
        node: &Node,
        is_removed: bool,
        time: i64,
    ) -> Vec<Event> {
        let (action, reason) = match previous.map(Node::is_down) {
            _ if is_removed => ("unavailable", "node was removed"),
            Some(false) if node.is_down() => ("unavailable", "node is down"),
            Some(true) if !node.is_down() => ("available", "node has returned"),
            _ => return Vec::new(),
        };

        let mut events = Vec::new();
        for (name, node_id) in self.volumes.values() {
            if *node_id == node.id {
                let event = event(action, name, time);
                events.push(event.with("node", node.hostname()).with("reason", reason));
            }
        }
        events
    }

    /// Returns an event for each volume that was created for the task although its data exists, or
    /// existed, on another node.
    fn task_events(&self, previous: Option<&Task>, task: &Task, time: i64) -> Vec<Event> {
        // If an earlier task ran in this slot, it used volumes with the same names.
        let first = self.services.get(&task.service_id).and_then(|slots| slots.get(&task.slot));
        let is_replacement = first.is_some_and(|first| *first < task.created_index());
        let reported = previous.map_or(&[][..], created_volumes);

        let mut events = Vec::new();
        for name in created_volumes(task) {
            if reported.contains(name) {
                continue;
            }
            if is_replacement || self.exists_on_other_node(name, &task.node_id) {
                let event = event("recreate", name, time)
                    .with("task", task.slot_name())
                    .with("node.id", &task.node_id)
                    .with("reason", "task started on a new, empty volume");
                events.push(event);
            }
        }
        events
    }

    fn exists_on_other_node(&self, name: &str, node_id: &str) -> bool {
        self.volumes
            .values()
            .any(|(other_name, other_node)| other_name == name && other_node != node_id)
    }
}

/// Returns the time of an object's last update in Unix nanoseconds, or `now` if it has none.
fn update_time(meta: Option<&Meta>, now: i64) -> i64 {
    meta.and_then(|meta| meta.updated_at.as_ref()).map_or(now, to_nanos)
}

fn has_named_volume(spec: Option<&TaskSpec>) -> bool {
    spec.is_some_and(|spec| named_mounts(spec).next().is_some())
}

fn created_volumes(task: &Task) -> &[String] {
    task.status.as_ref().map_or(&[], |status| &status.created_volumes)
}

/// Creates an event. As for local volumes, the name serves as the ID.
fn event(action: &str, name: &str, time: i64) -> Event {
    Event::new("volume", action, name, Scope::Swarm, time).with("name", name)
}

/// Adds the attributes that have a value.
fn with_nonempty(mut event: Event, attributes: &[(&str, &str)]) -> Event {
    for (key, value) in attributes {
        if !value.is_empty() {
            event = event.with(key, value);
        }
    }
    event
}

/// Returns the events for the creation or update of a volume.
fn volume_events(previous: Option<&Volume>, volume: &Volume, time: i64) -> Vec<Event> {
    let mut events = match previous {
        Some(previous) => update_events(previous, volume, time),
        None => vec![event_on_node("create", volume, &volume.hostname, time)],
    };

    if let Some(operation) = &volume.operation
        && previous.is_none_or(|previous| previous.find_operation(&operation.id).is_none())
    {
        events.push(operation_event("start", volume, operation, time));
    }
    events
}

/// Returns the events for an operation that has ended, and for data that was abandoned or lost.
fn update_events(previous: &Volume, volume: &Volume, time: i64) -> Vec<Event> {
    let mut events = Vec::new();

    if let Some(running) = &previous.operation
        && let Some(ended) = volume.history.iter().find(|operation| operation.id == running.id)
    {
        let event = operation_event("end", volume, ended, time);
        events.push(event.with("result", phase_name(ended.phase())));
    }

    if volume.node_id.is_empty() && volume.generation != previous.generation {
        events.push(event_on_node("abandon", volume, &previous.hostname, time));
    }

    if volume.condition() == VolumeCondition::Missing
        && previous.condition() != VolumeCondition::Missing
    {
        let event = event_on_node("unavailable", volume, &volume.hostname, time);
        events.push(event.with("reason", "node no longer has the data"));
    }

    events
}

fn event_on_node(action: &str, volume: &Volume, hostname: &str, time: i64) -> Event {
    with_nonempty(event(action, volume.name(), time), &[("node", hostname)])
}

/// Creates an event whose action is the kind of the operation, followed by `_start` or `_end`.
fn operation_event(suffix: &str, volume: &Volume, operation: &VolumeOperation, time: i64) -> Event {
    let action = format!("{}_{suffix}", operation.kind().noun());
    let event = event_on_node(&action, volume, &volume.hostname, time);

    let VolumeOperation { id, reason, target, error, .. } = operation;
    with_nonempty(
        event,
        &[("operation", id), ("reason", reason), ("target", target), ("error", error)],
    )
}

#[cfg(test)]
mod tests;
