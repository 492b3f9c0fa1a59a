//! Per-node scheduler state: available resources, assigned tasks and recent failures.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;
use swarm_api::id::{ArcId, Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{GenericResource, Node, Service, Task};

use crate::reservation::Reservation;
use crate::resources::NodeResources;

/// Time window in which task failures affect a node's rank.
const FAILURE_WINDOW: Duration = Duration::from_secs(5 * 60);
/// Number of recent failures of a spec at which a node is penalized. One rejection is enough, because
/// the task has not run, and what it lacks is often missing only on that node.
const FAILURE_THRESHOLD: usize = 5;
/// Maximum number of failures recorded per node and spec. Additional entries would not affect any
/// decision.
const MAX_RECORDED_FAILURES: usize = 64;

/// A node and its tasks.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeInfo {
    pub(crate) node: Arc<Node>,
    pub(crate) tasks: FxHashMap<ArcId<Task>, PlacedTask>,
    active_by_service: FxHashMap<ArcId<Service>, usize>,
    active_count: usize,
    pub(crate) resources: NodeResources,
    /// Number of tasks using each protocol and port. The count is 2 while a replacement waits for
    /// its predecessor to stop.
    host_ports: HashMap<(i32, u32), usize>,
    /// Failures by task ID, keyed by service ID and spec version.
    failures: HashMap<(IdBuf<Service>, u64), BTreeMap<IdBuf<Task>, Failure>>,
}

/// The failure of one task.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Failure {
    at: UnixTime,
    /// Number of consecutive failures in the task's slot, including this one. The task history is too
    /// short to count them.
    streak: usize,
    is_rejection: bool,
}

/// Resources and ports reserved by a task on its node.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PlacedTask {
    pub(crate) reservation: Arc<Reservation>,
    /// Generic resources assigned to the task.
    pub(crate) generic_resources: Vec<GenericResource>,
    /// Whether the task should keep running. Only active tasks are counted for spreading.
    pub(crate) active: bool,
}

impl NodeInfo {
    /// Returns the number of active tasks of a service on this node.
    pub fn active_for_service(&self, service_id: &Id<Service>) -> usize {
        self.active_by_service.get(service_id).copied().unwrap_or(0)
    }

    /// Returns whether an active task of the service with this name is stored as assigned to this
    /// node.
    pub(crate) fn has_active_task_of(&self, service_name: &str) -> bool {
        self.tasks.values().any(|task| task.active && task.reservation.service_name == service_name)
    }

    /// Returns the total number of active tasks on this node.
    pub fn active_count(&self) -> usize {
        self.active_count
    }

    pub(crate) fn is_available(&self) -> bool {
        self.node.is_available()
    }

    pub(crate) fn has_free_resources(&self, reservation: &Reservation) -> bool {
        self.resources.shortages(reservation).next().is_none()
    }

    pub(crate) fn has_free_ports(&self, reservation: &Reservation) -> bool {
        !reservation.host_ports.iter().any(|port| self.is_port_in_use(port))
    }

    pub(crate) fn is_port_in_use(&self, port: &(i32, u32)) -> bool {
        self.host_ports.contains_key(port)
    }

    /// Returns the number of recent failures of a spec on this node, or 0 if the node is not
    /// penalized; see [`FAILURE_THRESHOLD`].
    pub(crate) fn recent_failures(
        &self,
        service_id: &Id<Service>,
        spec_version: u64,
        now: UnixTime,
    ) -> usize {
        if self.failures.is_empty() {
            return 0;
        }

        let key = (service_id.to_owned(), spec_version);
        let Some(failures) = self.failures.get(&key) else { return 0 };
        let recent = || {
            failures
                .values()
                .filter(|failure| now.saturating_duration_since(failure.at) <= FAILURE_WINDOW)
        };
        let count = recent().map(|failure| failure.streak).fold(recent().count(), usize::max);
        let is_penalized =
            count >= FAILURE_THRESHOLD || recent().any(|failure| failure.is_rejection);
        if is_penalized { count } else { 0 }
    }

    /// Reserves the resources of a newly assigned task.
    pub(crate) fn reserve(&mut self, task_id: &Id<Task>, reservation: &Arc<Reservation>) {
        self.release(task_id);
        let generic_resources = self.resources.select_generic_resources(reservation);
        let reservation = Arc::clone(reservation);
        self.insert_task(task_id, PlacedTask { reservation, generic_resources, active: true });
    }

    pub(crate) fn insert_task(&mut self, task_id: &Id<Task>, placed: PlacedTask) {
        self.update_counts(&placed, 1);
        self.tasks.insert(task_id.into(), placed);
    }

    pub(crate) fn release(&mut self, task_id: &Id<Task>) -> Option<PlacedTask> {
        let placed = self.tasks.remove(task_id)?;
        self.update_counts(&placed, -1);
        Some(placed)
    }

    /// Adds (`sign` = 1) or removes (`sign` = -1) the task's share of the resources and counters.
    fn update_counts(&mut self, placed: &PlacedTask, sign: i64) {
        let reservation = &placed.reservation;
        self.resources.update_reserved(reservation, &placed.generic_resources, sign);
        for port in &reservation.host_ports {
            adjust_count(&mut self.host_ports, *port, sign);
        }
        if placed.active {
            adjust_count(&mut self.active_by_service, reservation.service_id.clone(), sign);
            self.active_count = self.active_count.saturating_add_signed(sign as isize);
        }
    }

    pub(crate) fn remove_failure(&mut self, task: &Task) {
        if self.failures.is_empty() {
            return;
        }

        let key = (task.service_id().to_owned(), task.spec_version);
        if let Some(times) = self.failures.get_mut(&key) {
            times.remove(task.id());
            if times.is_empty() {
                self.failures.remove(&key);
            }
        }
    }

    pub(crate) fn record_failure(&mut self, task: &Task) {
        let failed_at = task.status.as_ref().and_then(|s| s.timestamp.as_ref());
        let failed_at = failed_at.map_or(UnixTime::EPOCH, UnixTime::from);

        let failure = Failure {
            at: failed_at,
            streak: (task.consecutive_failures as usize).saturating_add(1),
            is_rejection: task.was_rejected_by_node(),
        };

        let failures =
            self.failures.entry((task.service_id().to_owned(), task.spec_version)).or_default();
        failures.insert(task.id().to_owned(), failure);

        if failures.len() > MAX_RECORDED_FAILURES
            && let Some(oldest) =
                failures.iter().min_by_key(|(_, failure)| failure.at).map(|(id, _)| id.clone())
        {
            failures.remove(&oldest);
        }
    }
}

/// Increments or decrements a counter, removing it when it reaches zero.
fn adjust_count<K: Eq + Hash>(counts: &mut HashMap<K, usize, impl BuildHasher>, key: K, sign: i64) {
    match counts.entry(key) {
        Entry::Occupied(entry) if sign < 0 && *entry.get() == 1 => {
            entry.remove();
        }
        Entry::Vacant(_) if sign < 0 => {}
        entry => {
            let count = entry.or_default();
            *count = count.saturating_add_signed(sign as isize);
        }
    }
}
