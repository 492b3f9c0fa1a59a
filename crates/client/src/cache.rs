//! Client-side cache of cluster objects and service statuses.
//!
//! A [`Subscription`] lists and watches the objects, and produces [`Update`]s. A [`Cache`] applies
//! them and performs no I/O.

mod focus;
mod subscription;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Instant;

use swarm_api::object::Stored;
use swarm_api::{ChangeAction, Network, Node, Object, Service, ServiceStatus, Task, Volume};
use swarm_rpc::{WatchEvent, WatchMessage};

pub use focus::{Coverage, Focus, FocusGuard, MAX_CACHED_TASKS, Sample, TaskSource};
pub use subscription::{Selection, Subscription, SyncError};

/// Cluster objects by ID.
#[derive(Debug, Default)]
pub struct Cache {
    /// Name of the cluster.
    pub name: String,
    pub nodes: BTreeMap<String, Node>,
    pub services: BTreeMap<String, Service>,
    /// Statuses computed by the managers, by service ID.
    pub statuses: BTreeMap<String, ServiceStatus>,
    pub tasks: BTreeMap<String, Task>,
    /// Set if the cluster is too large for all tasks to be cached. `tasks` then contains only those
    /// of these sources.
    pub task_sources: Option<BTreeMap<TaskSource, Coverage>>,
    pub networks: BTreeMap<String, Network>,
    /// Managed volumes, without those that are pending deletion.
    pub volumes: BTreeMap<String, Volume>,
    pub sync: SyncStatus,
}

/// Freshness of a cache.
#[derive(Debug, Clone, Default)]
pub struct SyncStatus {
    /// Time at which the leader last confirmed the cache as current. `None` before the first
    /// snapshot.
    pub confirmed_at: Option<Instant>,
    /// Error since the last confirmation, if any.
    pub error: Option<SyncError>,
}

/// An update from the managers.
#[derive(Debug)]
pub enum Update {
    /// All selected objects, which replace the content of the cache.
    Snapshot(Box<Cache>),
    /// Changes since the previous update.
    Changed(WatchMessage),
    /// The statuses and the tasks in focus of a large cluster, which replace the previous ones.
    Polled(Sample),
    /// The leader responded, so the cache is current. Contains the managers, with the leadership
    /// and reachability that watch events omit.
    Confirmed(Vec<Node>),
    /// The connection failed and is being replaced.
    Disconnected(SyncError),
}

impl Cache {
    /// Returns whether `tasks` contains all selected tasks.
    pub fn has_all_tasks(&self) -> bool {
        self.task_sources.is_none()
    }

    /// Returns whether `tasks` contains the tasks of `source`.
    pub fn coverage(&self, source: &TaskSource) -> Coverage {
        let Some(sources) = &self.task_sources else { return Coverage::Complete };
        sources.get(source).copied().unwrap_or(Coverage::Loading)
    }

    /// Returns the numbers of running and of desired tasks in all services.
    pub fn replica_totals(&self) -> (u64, u64) {
        let mut running: u64 = 0;
        let mut desired: u64 = 0;
        for counts in self.statuses.values().filter_map(|status| status.counts) {
            running += counts.running;
            desired = desired.saturating_add(counts.desired);
        }
        (running, desired)
    }

    /// Applies an update received at `now`. Returns whether any object may have changed.
    pub fn apply(&mut self, update: Update, now: Instant) -> bool {
        self.apply_with(update, now, |_, _| {})
    }

    /// Like [`Self::apply`], but calls `observe` for each event while the cache still contains the
    /// previous object.
    pub fn apply_with(
        &mut self,
        update: Update,
        now: Instant,
        mut observe: impl FnMut(&Self, &WatchEvent),
    ) -> bool {
        let confirmed = SyncStatus { confirmed_at: Some(now), error: None };
        match update {
            Update::Snapshot(snapshot) => {
                *self = Self { sync: confirmed, ..*snapshot };
                true
            }
            Update::Changed(message) => {
                for event in &message.events {
                    let Some(object) = &event.object else { continue };
                    if self.is_outdated(object) {
                        continue;
                    }

                    observe(self, event);
                    self.store(object, event.action() == ChangeAction::Removed);
                }
                self.statuses.extend(message.statuses);
                true
            }
            Update::Polled(Sample { statuses, tasks, sources }) => {
                let sources = Some(sources);
                let is_changed = statuses != self.statuses
                    || tasks != self.tasks
                    || sources != self.task_sources;

                self.statuses = statuses;
                self.tasks = tasks;
                self.task_sources = sources;
                is_changed
            }
            Update::Confirmed(managers) => {
                self.sync = confirmed;
                self.update_managers(managers)
            }
            Update::Disconnected(error) => {
                self.sync.error = Some(error);
                false
            }
        }
    }

    /// Returns whether the cache has a newer version of the object. A snapshot can be newer than
    /// the events that follow it.
    fn is_outdated(&self, object: &Object) -> bool {
        has_newer(&self.nodes, object)
            || has_newer(&self.services, object)
            || has_newer(&self.tasks, object)
            || has_newer(&self.networks, object)
            || has_newer(&self.volumes, object)
    }

    /// Inserts or removes `object` in the map of its kind. The other maps ignore it.
    fn store(&mut self, object: &Object, is_removed: bool) {
        store(&mut self.tasks, object, is_removed);
        store(&mut self.networks, object, is_removed);

        let is_pending_delete = Volume::from_object(object).is_some_and(Stored::is_pending_delete);
        store(&mut self.volumes, object, is_removed || is_pending_delete);

        if let Some(service) = store(&mut self.services, object, is_removed)
            && is_removed
        {
            self.statuses.remove(&service.id);
        }

        // Leadership and reachability are not stored, so watch events omit them.
        if let Some(previous) = store(&mut self.nodes, object, is_removed)
            && let Some(node) = self.nodes.get_mut(&previous.id)
            && let Some(status) = &mut node.manager_status
            && let Some(known) = previous.manager_status
        {
            status.leader = known.leader;
            status.reachability = known.reachability;
        }
    }

    /// Copies the manager statuses to the cached nodes. Returns whether any of them changed.
    fn update_managers(&mut self, managers: Vec<Node>) -> bool {
        let mut has_changed = false;
        for manager in managers {
            let Some(node) = self.nodes.get_mut(&manager.id) else { continue };
            has_changed |= node.manager_status != manager.manager_status;
            node.manager_status = manager.manager_status;
        }
        has_changed
    }
}

fn has_newer<T: Stored>(objects: &BTreeMap<String, T>, object: &Object) -> bool {
    let Some(object) = T::from_object(object) else { return false };
    objects.get(object.id().as_str()).is_some_and(|cached| cached.version() > object.version())
}

/// Inserts or removes `object` if it has type `T`, and returns the previous value.
fn store<T: Stored>(
    objects: &mut BTreeMap<String, T>,
    object: &Object,
    is_removed: bool,
) -> Option<T> {
    let object = T::from_object(object)?;
    if is_removed {
        objects.remove(object.id().as_str())
    } else {
        objects.insert(object.id().into(), object.clone())
    }
}

/// Indexes objects by ID.
pub fn index_by_id<T: Stored>(objects: impl IntoIterator<Item = T>) -> BTreeMap<String, T> {
    objects.into_iter().map(|object| (object.id().into(), object)).collect()
}
