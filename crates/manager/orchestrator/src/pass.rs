//! Working state of a reconciliation pass: a store view overlaid with pending changes, so that each
//! step observes the results of earlier steps. Converted to a [`Plan`](crate::Plan) when the pass
//! completes.

pub(crate) mod addresses;
pub(crate) mod backlog;
pub(crate) mod cache;
pub(crate) mod plan;
pub(crate) mod scope;
pub(crate) mod volumes;
pub(crate) mod wake;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use rustc_hash::FxHashMap;
use swarm_api::cow_arc::CowArc;
use swarm_api::id::{Id, IdBuf};
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{Network, Node, Service, Task, TaskSpec, TaskState};
use swarm_raft_store::View;

use crate::orchestrate::clock_skew::timeout_start;
use cache::PassCache;
use volumes::VolumeChanges;

/// Maximum number of tasks written per pass. More would be unlikely to fit in one commit and would
/// have to be recomputed.
const MAX_TASKS_PER_PASS: usize = 5_000;

/// The ID of a service and its stored tasks.
type ServiceTasks<'a> = (IdBuf<Service>, Rc<[&'a Task]>);

/// Working copy of one pass.
pub(crate) struct Pass<'a> {
    /// Incrementally maintained indexes over the view.
    pub(crate) cache: &'a PassCache,
    pub(crate) view: &'a View,
    /// Timestamp of the pass.
    pub(crate) now: UnixTime,
    id_generator: &'a mut dyn FnMut() -> String,
    /// Pending task changes by ID. `None` marks a deletion. Tasks are boxed because they are
    /// expensive to move.
    pub(crate) tasks: FxHashMap<IdBuf<Task>, Option<Box<Task>>>,
    /// IDs of the tasks created in this pass, by service ID.
    created_by_service: BTreeMap<IdBuf<Service>, Vec<IdBuf<Task>>>,
    /// IDs of tasks assigned to a different node in this pass, by node ID.
    assigned_by_node: FxHashMap<IdBuf<Node>, BTreeSet<IdBuf<Task>>>,
    /// Stored tasks of the most recently queried service. Consecutive steps iterate over the same
    /// service.
    last_service_tasks: RefCell<Option<ServiceTasks<'a>>>,
    /// The most recently interned spec, shared by tasks created from the same template.
    last_spec: CowArc<TaskSpec>,
    pub(crate) services: BTreeMap<IdBuf<Service>, Service>,
    pub(crate) nodes: BTreeMap<IdBuf<Node>, Node>,
    pub(crate) networks: BTreeMap<IdBuf<Network>, Network>,
    /// Removed networks without remaining addresses.
    pub(crate) released_networks: Vec<IdBuf<Network>>,
    pub(crate) volumes: VolumeChanges,
}

impl<'a> Pass<'a> {
    /// Creates a pass over the view of `cache`.
    pub(crate) fn new(
        cache: &'a PassCache,
        now: UnixTime,
        id_generator: &'a mut dyn FnMut() -> String,
    ) -> Self {
        Pass {
            cache,
            view: cache.view(),
            now,
            id_generator,
            tasks: FxHashMap::default(),
            created_by_service: BTreeMap::new(),
            assigned_by_node: FxHashMap::default(),
            last_service_tasks: RefCell::new(None),
            last_spec: CowArc::default(),
            services: BTreeMap::new(),
            nodes: BTreeMap::new(),
            networks: BTreeMap::new(),
            released_networks: Vec::new(),
            volumes: VolumeChanges::default(),
        }
    }

    /// Returns the number of additional tasks that this pass can write.
    pub(crate) fn remaining_capacity(&self) -> usize {
        MAX_TASKS_PER_PASS.saturating_sub(self.tasks.len())
    }

    pub(crate) fn new_id(&mut self) -> String {
        (self.id_generator)()
    }

    /// Returns a shared copy of `template`.
    pub(crate) fn intern_spec(&mut self, template: &TaskSpec) -> CowArc<TaskSpec> {
        if *self.last_spec != *template {
            self.last_spec = template.clone().into();
        }
        self.last_spec.clone()
    }

    pub(crate) fn task(&self, id: &Id<Task>) -> Option<&Task> {
        match self.tasks.get(id) {
            Some(pending) => pending.as_deref(),
            None => self.view.get(id),
        }
    }

    pub(crate) fn service(&self, id: &Id<Service>) -> Option<&Service> {
        self.services.get(id).or_else(|| self.view.get(id))
    }

    pub(crate) fn node(&self, id: &Id<Node>) -> Option<&Node> {
        self.nodes.get(id).or_else(|| self.view.get(id))
    }

    /// Returns the node of the task, or `None` if the task is unassigned or its node was removed.
    pub(crate) fn node_of(&self, task: &Task) -> Option<&Node> {
        self.node(task.node_id()?)
    }

    pub(crate) fn network(&self, id: &Id<Network>) -> Option<&Network> {
        self.networks.get(id).or_else(|| self.view.get(id))
    }

    pub(crate) fn all_nodes(&self) -> impl Iterator<Item = &Node> {
        self.view.all::<Node>().map(|n| self.nodes.get(n.id()).unwrap_or(n))
    }

    pub(crate) fn all_services(&self) -> impl Iterator<Item = &Service> {
        self.view.all::<Service>().map(|s| self.services.get(s.id()).unwrap_or(s))
    }

    pub(crate) fn all_networks(&self) -> impl Iterator<Item = &Network> {
        self.view.all::<Network>().map(|n| self.networks.get(n.id()).unwrap_or(n))
    }

    /// Returns all networks, including removed networks that are retained until their tasks stop.
    pub(crate) fn networks_with_removed(&self) -> impl Iterator<Item = &Network> {
        self.all_networks().chain(self.view.pending_delete())
    }

    /// Returns the stored tasks with pending changes applied, followed by the tasks created in this
    /// pass.
    pub(crate) fn all_tasks(&self) -> impl Iterator<Item = &Task> {
        let created = self.created_by_service.values().flatten();
        self.with_pending_changes(self.view.all::<Task>())
            .chain(created.filter_map(|id| self.task(id)))
    }

    pub(crate) fn tasks_of_service(&self, service_id: &Id<Service>) -> impl Iterator<Item = &Task> {
        let created = self.created_by_service.get(service_id).into_iter().flatten();
        let stored = self.stored_tasks(service_id);
        // Indexing lets the iterator own the `Rc` instead of borrowing from it.
        let stored = (0..stored.len()).map(move |index| stored[index]);
        self.with_pending_changes(stored).chain(created.filter_map(|id| self.task(id)))
    }

    fn stored_tasks(&self, service_id: &Id<Service>) -> Rc<[&'a Task]> {
        let mut last = self.last_service_tasks.borrow_mut();
        if let Some((cached_id, tasks)) = &*last
            && *cached_id == service_id
        {
            return Rc::clone(tasks);
        }

        let tasks: Rc<[&Task]> = self.view.tasks_by_service(service_id).collect();
        *last = Some((service_id.to_owned(), Rc::clone(&tasks)));
        tasks
    }

    /// Returns the tasks assigned or preassigned to the node.
    pub(crate) fn tasks_of_node(&self, node_id: &Id<Node>) -> impl Iterator<Item = &Task> {
        let assigned = self.assigned_by_node.get(node_id).into_iter().flatten();
        let assigned =
            assigned.filter_map(|id| self.task(id)).filter(move |t| t.node_id() == Some(node_id));
        self.with_pending_changes(self.view.tasks_by_node(node_id)).chain(assigned)
    }

    fn with_pending_changes<'s>(
        &'s self,
        stored: impl Iterator<Item = &'s Task>,
    ) -> impl Iterator<Item = &'s Task> {
        stored.filter_map(|t| match self.tasks.get(t.id()) {
            Some(pending) => pending.as_deref(),
            None => Some(t),
        })
    }

    /// Adds or replaces a task.
    pub(crate) fn put_task(&mut self, task: Task) {
        // `pending` is `Some(None)` if the task was deleted in this pass.
        let stored = self.view.get::<Task>(task.id());
        let pending = self.tasks.get(task.id()).map(Option::as_deref);
        let current = pending.unwrap_or(stored);
        if current == Some(&task) {
            return;
        }

        // A task that was deleted in this pass has been registered before, and is not new.
        let is_new = stored.is_none() && pending.is_none();
        if let Some(node_id) = task.node_id()
            && stored.is_none_or(|stored| stored.node_id != task.node_id)
        {
            self.record_assignment(task.id(), node_id);
        }
        if is_new {
            let created = self.created_by_service.entry(task.service_id().to_owned()).or_default();
            created.push(task.id().to_owned());
        }
        self.tasks.insert(task.id().to_owned(), Some(Box::new(task)));
    }

    /// Records that the task was assigned to the node in this pass, for [`Self::tasks_of_node`].
    fn record_assignment(&mut self, id: &Id<Task>, node_id: &Id<Node>) {
        self.assigned_by_node.entry(node_id.to_owned()).or_default().insert(id.to_owned());
    }

    pub(crate) fn remove_task(&mut self, id: &Id<Task>) {
        self.tasks.insert(id.to_owned(), None);
    }

    /// Applies `edit` to the task. No-op if the task does not exist.
    pub(crate) fn edit_task(&mut self, id: &Id<Task>, edit: impl FnOnce(&mut Task)) {
        let Some(pending) = self.tasks.get_mut(id) else {
            let Some(mut task) = self.view.get::<Task>(id).cloned() else { return };
            edit(&mut task);
            return self.put_task(task);
        };

        // Edit in place: most tasks are edited several times in the pass that creates them.
        let Some(task) = pending else { return };
        let old_node_id = task.node_id.clone();
        edit(task);
        if task.node_id != old_node_id
            && let Some(node_id) = task.node_id()
        {
            let node_id = node_id.to_owned();
            self.record_assignment(id, &node_id);
        }
    }

    /// Raises the task's desired state. The desired state never decreases.
    pub(crate) fn raise_desired_state(&mut self, id: &Id<Task>, desired: TaskState) {
        if self.task(id).is_some_and(|t| t.desired_state() < desired) {
            self.edit_task(id, |t| t.set_desired_state(desired));
        }
    }

    /// Sets the task's observed state, for transitions determined by the manager.
    pub(crate) fn set_observed_state(&mut self, id: &Id<Task>, state: TaskState, message: &str) {
        let now = self.now;
        self.edit_task(id, |t| {
            let status = t.status.get_or_insert_default();
            if status.state() == state && status.message == message {
                return;
            }
            status.set_state(state);
            message.clone_into(&mut status.message);
            status.timestamp = Some(now.into());
        });
    }

    pub(crate) fn put_service(&mut self, service: Service) {
        if self.service(service.id()) != Some(&service) {
            self.services.insert(service.id().to_owned(), service);
        }
    }

    pub(crate) fn put_node(&mut self, node: Node) {
        if self.node(node.id()) != Some(&node) {
            self.nodes.insert(node.id().to_owned(), node);
        }
    }

    /// Returns a sort key by creation; higher is newer. Uses the store index because manager clocks
    /// may differ. A task that was created in this pass has no index yet, and is the newest.
    pub(crate) fn creation_order(&self, task: &Task) -> u64 {
        task.meta().map_or(u64::MAX, |m| m.created_index)
    }

    /// Returns the time of the task's last change, at most the current time. Tasks changed in this
    /// pass return the current time.
    pub(crate) fn changed_at(&self, task: &Task) -> UnixTime {
        if self.tasks.contains_key(task.id()) {
            return self.now;
        }

        let stored = task.meta().and_then(|m| m.updated_at.as_ref().or(m.created_at.as_ref()));
        timeout_start(self, stored.map_or(self.now, UnixTime::from)).min(self.now)
    }

    /// Returns the task's creation time, or the current time if it was created in this pass.
    pub(crate) fn created_at(&self, task: &Task) -> UnixTime {
        let Some(meta) = task.meta() else { return self.now };

        // The creation time cannot be corrected, but the correction of a task that was created
        // while the clock was ahead counts as an update.
        let times = [meta.created_at, meta.updated_at];
        times.into_iter().flatten().map(UnixTime::from).min().unwrap_or(self.now)
    }
}
