//! Events of managed volumes, and of tasks that start on a new, empty volume. Progress and size reports emit no events.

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
    /// Services with named volumes, by ID. The values map each slot to the creation index of its first task that ran.
    services: BTreeMap<String, BTreeMap<u64, u64>>,
    is_listed: bool,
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
        summaries.iter().filter_map(|s| s.volume.as_ref()).for_each(|v| state.record_volume(v));
        let request = ListServicesRequest { omit_history: true, ..Default::default() };
        for service in call!(client, list_services, request)?.services {
            state.record_service(&service, false);
        }
        if !state.services.is_empty() {
            let service_ids = state.filtered_service_ids().unwrap_or_default();
            let request = ListTasksRequest { service_ids, ..Default::default() };
            call!(client, list_tasks, request)?.tasks.iter().for_each(|t| state.record_task(t));
        }
        Ok(state)
    }

    /// Returns the IDs of the services whose tasks are needed, or `None` if there are too many to filter by.
    fn filtered_service_ids(&self) -> Option<Vec<String>> {
        (self.services.len() <= MAX_TASK_SELECTORS).then(|| self.services.keys().cloned().collect())
    }

    /// Returns the selectors for the tasks with named volumes, if they changed since the last call.
    pub fn take_changed_selectors(&mut self) -> Option<Vec<WatchSelector>> {
        let of_service = |service_id| WatchSelector { service_id, ..select_all(Kind::Task) };
        std::mem::take(&mut self.has_new_selectors).then(|| match self.filtered_service_ids() {
            Some(ids) => ids.into_iter().map(of_service).collect(),
            None => vec![select_all(Kind::Task)],
        })
    }

    /// Records a change and returns its events. `now` is the time of removals.
    pub fn apply(&mut self, change: &WatchEvent, now: i64) -> Vec<Event> {
        let Some(object) = &change.object else { return Vec::new() };
        let (previous, is_removed) =
            (change.previous.as_ref(), change.action() == ChangeAction::Removed);
        let time = |meta: Option<&Meta>| {
            let updated_at = meta.filter(|_| !is_removed).and_then(|meta| meta.updated_at);
            updated_at.as_ref().map_or(now, to_nanos)
        };
        if let Some(volume) = Volume::from_object(object) {
            let time = time(volume.meta());
            if is_removed || volume.pending_delete {
                let removed = self.volumes.remove(&volume.id);
                return removed.iter().map(|(name, _)| event("remove", name, time)).collect();
            }
            self.record_volume(volume);
            return volume_events(previous.and_then(Volume::from_object), volume, time);
        }
        if let Some(node) = Node::from_object(object) {
            let previous = previous.and_then(Node::from_object);
            return self.node_events(previous, node, is_removed, time(node.meta()));
        }
        if let Some(task) = Task::from_object(object).filter(|_| !is_removed) {
            self.record_task(task);
            return self.task_events(previous.and_then(Task::from_object), task, time(task.meta()));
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
        let names = self.volumes.values().filter(|(_, node_id)| *node_id == node.id);
        let events = names.map(|(name, _)| event(action, name, time));
        events.map(|event| event.with("node", node.hostname()).with("reason", reason)).collect()
    }

    /// Returns an event for each volume that was created for the task although its data exists, or existed, on another node.
    fn task_events(&self, previous: Option<&Task>, task: &Task, time: i64) -> Vec<Event> {
        let first = self.services.get(&task.service_id).and_then(|slots| slots.get(&task.slot));
        let is_replacement = first.is_some_and(|first| *first < task.created_index());
        let has_remote_copy = |name: &String| {
            let mut volumes = self.volumes.values();
            volumes.any(|(other, node_id)| other == name && *node_id != task.node_id)
        };
        let reported = previous.map_or(&[][..], created_volumes);
        let names = created_volumes(task).iter().filter(|name| !reported.contains(name));
        let names = names.filter(|name| is_replacement || has_remote_copy(name));
        let to_event = |name: &String| {
            event("recreate", name, time)
                .with("task", task.slot_name())
                .with("node.id", &task.node_id)
                .with("reason", "task started on a new, empty volume")
        };
        names.map(to_event).collect()
    }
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
fn with_nonempty<const N: usize>(event: Event, attributes: [(&str, &str); N]) -> Event {
    let attributes = attributes.into_iter().filter(|(_, value)| !value.is_empty());
    attributes.fold(event, |event, (key, value)| event.with(key, value))
}

/// Returns the events for the creation or update of a volume.
fn volume_events(previous: Option<&Volume>, volume: &Volume, time: i64) -> Vec<Event> {
    let on_node = |action: &str, node: &str| {
        with_nonempty(event(action, volume.name(), time), [("node", node)])
    };
    let of_operation = |suffix: &str, operation: &VolumeOperation| {
        let event = on_node(&format!("{}_{suffix}", operation.kind().noun()), &volume.hostname);
        let VolumeOperation { id, reason, target, error, .. } = operation;
        let attributes =
            [("operation", id), ("reason", reason), ("target", target), ("error", error)];
        with_nonempty(event, attributes.map(|(key, value)| (key, value.as_str())))
    };
    let mut events = Vec::new();
    match previous {
        None => events.push(on_node("create", &volume.hostname)),
        Some(previous) => {
            let ended = previous.operation.iter().filter_map(|running| {
                volume.history.iter().find(|operation| operation.id == running.id)
            });
            events.extend(
                ended.map(|op| of_operation("end", op).with("result", phase_name(op.phase()))),
            );
            if volume.node_id.is_empty() && volume.generation != previous.generation {
                events.push(on_node("abandon", &previous.hostname));
            }
            let is_missing = |volume: &Volume| volume.condition() == VolumeCondition::Missing;
            if is_missing(volume) && !is_missing(previous) {
                let reason = "node no longer has the data";
                events.push(on_node("unavailable", &volume.hostname).with("reason", reason));
            }
        }
    }
    let is_known = |id| previous.is_some_and(|previous| previous.find_operation(id).is_some());
    let started = volume.operation.as_ref().filter(|operation| !is_known(&operation.id));
    events.extend(started.map(|operation| of_operation("start", operation)));
    events
}

#[cfg(test)]
mod tests;
