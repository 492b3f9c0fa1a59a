//! Cluster state, built from manager updates. Performs no I/O; the caller provides the current time.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant, SystemTime};

use swarm_api::object::Stored;
use swarm_api::{
    ChangeAction, GetUsageResponse, Node, Object, Service, Task, UsageSample, UsageSeries,
    WatchEvent,
};
use swarm_docker_types::time::human_duration;

use super::event::{self, Event, EventMessage};

/// Maximum number of events to retain.
const MAX_EVENTS: usize = 500;
/// Time after the last confirmation from a manager at which the state is considered stale.
const STALE_AFTER: Duration = Duration::from_secs(2);

/// The current monotonic and wall-clock time.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Monotonic time, for local durations.
    pub instant: Instant,
    /// Wall-clock time, for comparison with object timestamps.
    pub time: SystemTime,
}

/// An update from the managers.
#[derive(Debug)]
pub enum Update {
    /// Complete cluster state.
    Snapshot {
        nodes: Vec<Node>,
        services: Vec<Service>,
        tasks: Vec<Task>,
    },
    /// All nodes, including the leader and reachability status that watch events omit.
    Managers(Vec<Node>),
    Changed(Vec<WatchEvent>),
    /// Confirms that the state is still current.
    Unchanged,
    /// No manager is reachable; contains the error.
    Unreachable(String),
    /// Resource usage, or `None` if the managers do not provide it.
    Usage(Option<GetUsageResponse>),
}

/// Latest usage samples by object ID.
#[derive(Debug, Default)]
pub struct Usage {
    pub nodes: BTreeMap<String, UsageSample>,
    pub services: BTreeMap<String, UsageSample>,
    pub tasks: BTreeMap<String, UsageSample>,
}

/// Cluster objects by ID.
#[derive(Debug, Default)]
pub struct State {
    pub nodes: BTreeMap<String, Node>,
    pub services: BTreeMap<String, Service>,
    pub tasks: BTreeMap<String, Task>,
    pub usage: Usage,
    /// Recent events, newest first.
    pub events: VecDeque<Event>,
    /// Time at which a manager last confirmed the state.
    confirmed_at: Option<Instant>,
    last_error: String,
}

impl State {
    /// Applies an update received at `now`.
    pub fn apply(&mut self, update: Update, now: Now) {
        match update {
            Update::Snapshot { nodes, services, tasks } => {
                self.nodes = index_by_id(nodes);
                self.services = index_by_id(services);
                self.tasks = index_by_id(tasks);
            }
            Update::Managers(nodes) => {
                for node in nodes {
                    if let Some(existing) = self.nodes.get_mut(&node.id) {
                        existing.manager_status = node.manager_status;
                    }
                }
            }
            Update::Changed(events) => {
                events.iter().for_each(|event| self.apply_event(event, now.time));
            }
            Update::Unchanged => {}
            Update::Unreachable(reason) => {
                self.last_error = reason;
                return;
            }
            Update::Usage(usage) => {
                let usage = usage.unwrap_or_default();
                let [nodes, services, tasks] =
                    [usage.nodes, usage.services, usage.tasks].map(latest_samples);
                self.usage = Usage { nodes, services, tasks };
                return;
            }
        }
        self.confirmed_at = Some(now.instant);
        self.last_error.clear();
    }

    fn apply_event(&mut self, event: &WatchEvent, now: SystemTime) {
        let Some(object) = &event.object else { return };
        let removed = event.action() == ChangeAction::Removed;
        let (highlight, text) = match self.apply_object(object, removed) {
            Some(message) => message,
            None => return,
        };
        self.events.push_front(Event { time: now, highlight, text });
        self.events.truncate(MAX_EVENTS);
    }

    /// Stores a changed object and returns the resulting event, if any.
    fn apply_object(&mut self, object: &Object, removed: bool) -> EventMessage {
        if let Some(task) = Task::from_object(object) {
            let previous = upsert_or_remove(&mut self.tasks, task, removed)?;
            let host = self.nodes.get(&task.node_id).map_or("", Node::hostname);
            return event::task_event(previous.as_ref(), task, host).filter(|_| !removed);
        }
        if let Some(service) = Service::from_object(object) {
            let previous = upsert_or_remove(&mut self.services, service, removed)?;
            return event::service_event(previous.as_ref(), service, removed);
        }
        let node = Node::from_object(object)?;
        let previous = upsert_or_remove(&mut self.nodes, node, removed)?;
        // Watch events omit leader and reachability status.
        if let Some(existing) = self.nodes.get_mut(&node.id)
            && let (Some(status), Some(previous)) = (&mut existing.manager_status, &previous)
            && let Some(previous) = &previous.manager_status
        {
            (status.leader, status.reachability) = (previous.leader, previous.reachability);
        }
        event::node_event(previous.as_ref(), node, removed)
    }

    /// Returns a warning if the state may be outdated, or `None` if it was confirmed recently.
    pub fn stale_warning(&self, now: Now) -> Option<String> {
        let age = match self
            .confirmed_at
            .map(|confirmed_at| now.instant.saturating_duration_since(confirmed_at))
        {
            Some(age) if age <= STALE_AFTER => return None,
            Some(age) => format!("last updated {} ago", human_duration(age).to_lowercase()),
            None => "waiting for cluster state".to_owned(),
        };
        Some(if self.last_error.is_empty() { age } else { format!("{age}: {}", self.last_error) })
    }
}

fn index_by_id<T: Stored>(objects: Vec<T>) -> BTreeMap<String, T> {
    objects.into_iter().map(|object| (object.id().to_owned(), object)).collect()
}

/// Stores or removes `object` and returns its previous value. Returns `None` for an outdated change, because a snapshot
/// may be newer than the events that follow it.
fn upsert_or_remove<T: Stored>(
    existing: &mut BTreeMap<String, T>,
    object: &T,
    removed: bool,
) -> Option<Option<T>> {
    if existing.get(object.id()).is_some_and(|existing| existing.version() > object.version()) {
        return None;
    }
    Some(if removed {
        existing.remove(object.id())
    } else {
        existing.insert(object.id().to_owned(), object.clone())
    })
}

fn latest_samples(series: Vec<UsageSeries>) -> BTreeMap<String, UsageSample> {
    let last = |mut entry: UsageSeries| Some((entry.id, entry.samples.pop()?));
    series.into_iter().filter_map(last).collect()
}

#[cfg(test)]
mod tests {
    use swarm_api::{ManagerStatus, Meta, NodeState, NodeStatus, Version};

    use super::*;

    fn now() -> Now {
        Now { instant: Instant::now(), time: SystemTime::UNIX_EPOCH }
    }

    fn node(version: u64, state: NodeState) -> Node {
        let version = Some(Version { index: version });
        let status = NodeStatus { state: state.into(), ..NodeStatus::default() };
        Node {
            id: "m1".into(),
            meta: Some(Meta { version, ..Meta::default() }),
            status: Some(status),
            manager_status: Some(ManagerStatus::default()),
            ..Node::default()
        }
    }

    fn changed(node: Node, action: ChangeAction) -> Update {
        let object = Some(node.into_object());
        Update::Changed(vec![WatchEvent { action: action.into(), object, previous: None }])
    }

    #[test]
    fn applies_changes_unless_snapshot_is_newer() {
        let (mut state, now) = (State::default(), now());
        let mut leader = node(5, NodeState::NodeReady);
        leader.manager_status = Some(ManagerStatus { leader: true, ..ManagerStatus::default() });
        let (services, tasks) = (Vec::new(), Vec::new());
        state.apply(Update::Snapshot { nodes: vec![leader], services, tasks }, now);
        state.apply(changed(node(4, NodeState::NodeDown), ChangeAction::Updated), now);
        assert!(state.nodes["m1"].is_ready() && state.events.is_empty(), "{state:?}");
        state.apply(changed(node(6, NodeState::NodeDown), ChangeAction::Updated), now);
        assert!(state.nodes["m1"].is_down());
        assert!(state.nodes["m1"].manager_status.as_ref().is_some_and(|status| status.leader));
        state.apply(changed(node(6, NodeState::NodeDown), ChangeAction::Removed), now);
        assert!(state.nodes.is_empty());
        let messages: Vec<&str> = state.events.iter().map(|event| event.text.as_str()).collect();
        assert_eq!(messages, ["node m1: removed", "node m1: down"]);
    }

    #[test]
    fn state_is_stale_after_two_seconds() {
        let (mut state, now) = (State::default(), now());
        let later = |seconds| Now { instant: now.instant + Duration::from_secs(seconds), ..now };
        assert_eq!(state.stale_warning(now).as_deref(), Some("waiting for cluster state"));
        state.apply(Update::Unchanged, now);
        assert_eq!(state.stale_warning(later(2)), None);
        state.apply(Update::Unreachable("no leader".into()), later(3));
        let warning = state.stale_warning(later(5));
        assert_eq!(warning.as_deref(), Some("last updated 5 seconds ago: no leader"));
        state.apply(Update::Unchanged, later(6));
        assert_eq!(state.stale_warning(later(7)), None);
    }

    #[test]
    fn keeps_only_latest_usage_sample() {
        let sample = |nano_cpus| UsageSample { nano_cpus, ..UsageSample::default() };
        let series = UsageSeries { id: "m1".into(), samples: vec![sample(1), sample(2)] };
        let usage = GetUsageResponse { nodes: vec![series], ..GetUsageResponse::default() };
        let mut state = State::default();
        state.apply(Update::Usage(Some(usage)), now());
        assert_eq!(state.usage.nodes["m1"].nano_cpus, 2);
        state.apply(Update::Usage(None), now());
        assert!(state.usage.nodes.is_empty());
    }
}
