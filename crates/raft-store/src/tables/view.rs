//! Immutable, consistent view of the store that is cheap to clone.
//!
//! A view keeps alive every object and index page that has been replaced since. A task that exists
//! once per node or client must therefore not hold one while it waits for an event.

use std::any::Any;
use std::sync::Arc;

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{
    Cluster, Config, Network, Node, NodeState, Object, Secret, Service, Task, TaskState, Volume,
};

use super::key::Key;
use super::state::{State, UNASSIGNED};
use super::summary::TaskSummary;
use super::terms::{Position, RecentTerms};
use crate::error::ResolveError;

/// Name of the singleton cluster object.
pub(super) const CLUSTER_NAME: &str = "default";

/// All objects at a single version.
#[derive(Clone, Default)]
pub struct View(pub(crate) Arc<State>);

impl std::fmt::Debug for View {
    // Omit the objects, which may contain secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("View").field("version", &self.0.version).finish_non_exhaustive()
    }
}

/// Maximum number of matches listed in an error message.
const MAX_LISTED_MATCHES: usize = 5;

/// Formats the IDs and names of the matches, including the state for nodes.
fn format_matches<T: Stored>(matches: &[&T]) -> String {
    let mut items: Vec<String> =
        matches.iter().take(MAX_LISTED_MATCHES).map(|object| describe_match(*object)).collect();
    if matches.len() > MAX_LISTED_MATCHES {
        items.push("…".to_owned());
    }
    items.join(", ")
}

fn describe_match<T: Stored>(object: &T) -> String {
    let name = match (object as &dyn Any).downcast_ref::<Node>() {
        Some(node) => {
            let state = node.status.as_ref().map_or(NodeState::NodeUnknown, |s| s.state());
            let state_name = state.as_str_name().trim_start_matches("NODE_").to_lowercase();
            format!("{} is {state_name}", node.hostname())
        }
        None => object.name().to_owned(),
    };

    if name.is_empty() { object.id().into() } else { format!("{} ({name})", object.id()) }
}

fn not_found<T: Stored>(reference: &str) -> ResolveError {
    ResolveError::NotFound { kind: T::NOUN, reference: reference.to_owned() }
}

/// Calls [`Stored::from_object`] on a table row, in a form that can be passed to `filter_map`.
fn downcast<T: Stored>(object: &Arc<Object>) -> Option<&T> {
    T::from_object(object)
}

/// Downcasts an object unless it is pending deletion.
fn downcast_live<T: Stored>(object: &Arc<Object>) -> Option<&T> {
    downcast(object).filter(|object: &&T| !object.is_pending_delete())
}

impl View {
    /// Returns the log index of the last applied command.
    pub fn version(&self) -> u64 {
        self.0.version
    }

    /// Returns the position of the last applied entry.
    pub fn position(&self) -> Position {
        self.0.terms.position(self.0.version)
    }

    pub(crate) fn recent_terms(&self) -> RecentTerms {
        self.0.terms.recent(self.0.version)
    }

    /// Like [`Self::contradicts`], for a view that may be some terms ahead.
    pub(crate) fn has_forked_from(&self, other: &RecentTerms) -> bool {
        self.0.terms.have_forked_from(self.0.version, other)
    }

    /// Returns whether this view and one at `position` cannot be versions of the same history,
    /// which proves that committed entries were lost.
    pub fn contradicts(&self, position: Position) -> bool {
        self.0.terms.contradict(self.0.version, position)
    }

    /// Returns whether one view is a clone of the other.
    pub fn ptr_eq(&self, other: &View) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Returns the number of clones of this view, including itself. Tests use it to detect leaks.
    pub fn strong_count(&self) -> usize {
        Arc::strong_count(&self.0)
    }

    /// Returns the object with this ID, unless it is pending deletion.
    pub fn get<T: Stored>(&self, id: &Id<T>) -> Option<&T> {
        self.0.table(T::KIND).get(id).and_then(downcast_live)
    }

    /// Like [`Self::get`], but includes objects that are pending deletion because they are still in
    /// use.
    pub fn get_including_deleted<T: Stored>(&self, id: &Id<T>) -> Option<&T> {
        self.0.table(T::KIND).get(id).and_then(downcast)
    }

    /// Returns the objects that are pending deletion because they are still in use.
    pub fn pending_delete<T: Stored>(&self) -> impl Iterator<Item = &T> {
        let all = self.0.table(T::KIND).iter().filter_map(downcast);
        all.filter(|object: &&T| object.is_pending_delete())
    }

    /// Returns the object with exactly this name. Tasks have no name.
    pub fn by_name<T: Stored>(&self, name: &str) -> Option<&T> {
        self.0.table(T::KIND).by_name(name).and_then(downcast)
    }

    /// Returns all objects of kind `T` that are not pending deletion, ordered by ID.
    pub fn all<T: Stored>(&self) -> impl Iterator<Item = &T> {
        self.0.table(T::KIND).iter().filter_map(downcast_live)
    }

    /// Like [`Self::all`], but starts after `id`, which need not exist.
    pub fn all_after<'a, T: Stored>(
        &'a self,
        id: &str,
    ) -> impl Iterator<Item = &'a T> + use<'a, T> {
        self.0.table(T::KIND).iter_after(id.into()).filter_map(downcast_live)
    }

    /// Returns the objects of kind `T` that have the label of `stack` and are not pending deletion,
    /// ordered by ID. The empty name selects those outside of stacks. Tasks are not indexed by stack:
    /// use [`Self::tasks_by_service`].
    pub fn by_stack<'a, T: Stored>(
        &'a self,
        stack: &str,
    ) -> impl Iterator<Item = &'a T> + use<'a, T> {
        let ids = self.0.indexes().objects_by_stack.get((T::KIND, Arc::from(stack)));
        self.lookup::<T>(ids).filter(|object| !object.is_pending_delete())
    }

    /// Returns the ingress network, if the cluster has one.
    pub fn ingress_network(&self) -> Option<&Network> {
        let mut networks = self.lookup::<Network>(self.0.indexes().ingress_networks.get(()));
        networks.find(|network| !network.pending_delete)
    }

    /// Returns the old and new value of each object that differs from the `earlier` view. The cost
    /// is proportional to the number of changes.
    pub fn changes_since<'a, T: Stored>(
        &'a self,
        earlier: &'a View,
    ) -> impl Iterator<Item = (Option<&'a T>, Option<&'a T>)> {
        let changes = earlier.0.table(T::KIND).diff(self.0.table(T::KIND));
        changes.map(|(old, new)| (old.and_then(downcast), new.and_then(downcast)))
    }

    /// Returns the number of objects of kind `T`, including objects that are pending deletion.
    pub fn count<T: Stored>(&self) -> usize {
        self.0.table(T::KIND).len()
    }

    /// Resolves a user-supplied reference by full ID, then by exact name (or hostname for nodes),
    /// then by unique ID prefix.
    ///
    /// A host that left and rejoined has multiple node entries. A shared hostname resolves to the
    /// only node that is not down, unless that node has a hostname conflict.
    pub fn resolve<'a, T: Stored>(&'a self, reference: &str) -> Result<&'a T, ResolveError> {
        if reference.is_empty() {
            return Err(not_found::<T>(reference));
        }
        if let Some(object) = self.get(Id::new(reference)).or_else(|| self.by_name(reference)) {
            return Ok(object);
        }

        let mut matches = self.by_hostname::<T>(reference);
        if matches.is_empty() {
            matches =
                self.0.table(T::KIND).by_prefix(reference).filter_map(downcast_live).collect();
        }

        match matches.as_slice() {
            [] => Err(not_found::<T>(reference)),
            [object] => Ok(object),
            _ => Err(ResolveError::Ambiguous {
                kind: T::NOUN,
                reference: reference.to_owned(),
                count: matches.len(),
                matches: format_matches(&matches),
            }),
        }
    }

    /// Returns the nodes that the hostname can refer to. Empty for other kinds.
    ///
    /// A host that left and rejoined has old entries that are down. They are omitted if exactly one
    /// node is up. A *hostname conflict* means that another node registered the name first. If the
    /// node that is up has one, all entries are returned, so that the name is ambiguous.
    fn by_hostname<'a, T: Stored>(&'a self, hostname: &str) -> Vec<&'a T> {
        if T::KIND != Node::KIND {
            return Vec::new();
        }

        let mut up = Vec::new();
        let mut down = Vec::new();
        let mut is_any_up_in_conflict = false;
        for object in self.0.table(T::KIND).iter() {
            let Some(node) = Node::from_object(object) else { continue };

            if node.hostname() != hostname {
                continue;
            }
            // Ignore a node that has changed its hostname to one that was already in use. It could
            // otherwise make the name of any other node ambiguous.
            let took_used_name = node.is_renamed() && node.has_hostname_conflict();
            if took_used_name {
                continue;
            }

            if node.is_down() {
                down.push(object);
            } else {
                is_any_up_in_conflict |= node.has_hostname_conflict();
                up.push(object);
            }
        }

        let has_clear_owner = up.len() == 1 && !is_any_up_in_conflict;
        let candidates = if has_clear_owner { up } else { [up, down].concat() };
        candidates.into_iter().filter_map(downcast).collect()
    }

    /// Returns the objects with the IDs that an index has yielded.
    fn lookup<'a, T: Stored>(
        &'a self,
        ids: impl Iterator<Item = &'a Key>,
    ) -> impl Iterator<Item = &'a T> {
        let table = self.0.table(T::KIND);
        ids.filter_map(|id| table.get(*id)).filter_map(downcast)
    }

    /// Returns the service's tasks, ordered by spec version and then by ID.
    pub fn tasks_by_service(&self, service_id: &Id<Service>) -> impl Iterator<Item = &Task> {
        let service = Key::from(service_id);
        let index = &self.0.indexes().tasks_by_spec_version;
        let first = (service, u64::MIN);
        self.lookup(index.range_while(first, move |(id, _)| *id == service))
    }

    /// Returns the service's tasks that have another spec version than the service, without reading
    /// its other tasks.
    pub fn outdated_tasks<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = &'a Task> {
        let id = Key::from(service.id());
        let current = service.spec_version;

        // The index is ordered by service and spec version. Tasks can be newer than their service,
        // because an automatic rollback restores an earlier version.
        let index = &self.0.indexes().tasks_by_spec_version;
        let older = index
            .range_while((id, u64::MIN), move |&(other, version)| other == id && version < current);
        let newer = index.range_while((id, current + 1), move |&(other, _)| other == id);
        self.lookup(older.chain(newer))
    }

    /// Returns the summary of the service's tasks without reading them.
    pub fn task_summary(&self, service_id: &Id<Service>) -> TaskSummary {
        self.0.indexes().task_summaries.get(service_id)
    }

    /// Returns the first task of each service, including removed services. The cost is proportional
    /// to the number of services.
    pub fn first_task_per_service(&self) -> impl Iterator<Item = &Task> {
        let index = &self.0.indexes().tasks_by_spec_version;
        let mut next = (Key::MIN, u64::MIN);
        std::iter::from_fn(move || {
            let ((service, _), task) = index.first_at_or_after(next)?;
            // No task has this spec version, so the next search lands on the next service.
            next = (*service, u64::MAX);
            self.0.table(Task::KIND).get(*task).and_then(downcast)
        })
    }

    /// Returns the tasks assigned to the node, ordered by ID.
    pub fn tasks_by_node(&self, node_id: &Id<Node>) -> impl Iterator<Item = &Task> {
        self.lookup(self.0.indexes().tasks_by_node.get(node_id.into()))
    }

    /// Returns the tasks that have no node, ordered by ID.
    pub fn unassigned_tasks(&self) -> impl Iterator<Item = &Task> {
        self.lookup(self.0.indexes().tasks_by_node.get(UNASSIGNED))
    }

    /// Returns the node of the task, or `None` if the task is unassigned or its node was removed.
    pub fn node_of(&self, task: &Task) -> Option<&Node> {
        self.get(task.node_id()?)
    }

    /// Returns the node that holds the volume's current copy, or `None` if there is no copy or the
    /// node was removed.
    pub fn owner_of(&self, volume: &Volume) -> Option<&Node> {
        self.get(volume.node_id()?)
    }

    /// Returns the tasks with this desired state, ordered by ID. Reads all tasks.
    pub fn tasks_by_desired_state(&self, state: TaskState) -> impl Iterator<Item = &Task> {
        self.all::<Task>().filter(move |task| task.desired_state() == state)
    }

    /// Returns the tasks that should no longer run, whether or not they have stopped.
    pub fn tasks_desired_to_stop(&self) -> impl Iterator<Item = &Task> {
        // This index has a single group, whose key is `()`.
        self.lookup(self.0.indexes().tasks_desired_to_stop.get(()))
    }

    /// Returns the services that reference the secret with this ID.
    pub fn services_using_secret(&self, id: &Id<Secret>) -> impl Iterator<Item = &Service> {
        self.lookup(self.0.indexes().services_by_secret.get(id.into()))
    }

    /// Returns the services that reference the config with this ID.
    pub fn services_using_config(&self, id: &Id<Config>) -> impl Iterator<Item = &Service> {
        self.lookup(self.0.indexes().services_by_config.get(id.into()))
    }

    /// Returns the services attached to the network with this ID.
    pub fn services_using_network(&self, id: &Id<Network>) -> impl Iterator<Item = &Service> {
        self.lookup(self.0.indexes().services_by_network.get(id.into()))
    }

    /// Returns the cluster object, or `None` before the cluster is initialized.
    pub fn cluster(&self) -> Option<&Cluster> {
        self.by_name(CLUSTER_NAME)
    }

    /// Returns the version at which the request was applied, if it is still retained.
    pub fn request_version(&self, request_id: &str) -> Option<u64> {
        self.0.request_version(request_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(id: &str, stack: &str, ingress: bool) -> Network {
        let labels = [(swarm_api::stack::NAMESPACE_LABEL.to_owned(), stack.to_owned())].into();
        let annotations = Some(swarm_api::Annotations { name: id.into(), labels });
        let spec = Some(swarm_api::NetworkSpec { annotations, ingress, ..Default::default() });
        Network { id: id.into(), spec, ..Network::default() }
    }

    #[test]
    fn indexes_follow_the_stack_and_the_ingress_network() {
        let mut state = State::default();
        let versions = [
            network("a", "shop", false),
            network("b", "shop", false),
            network("b", "blog", false),
            network("c", "", true),
            Network { pending_delete: true, ..network("d", "shop", false) },
        ];
        for version in versions {
            state.put(version.into_object().into());
        }

        let view = View(state.clone().into());
        let members = |stack| view.by_stack::<Network>(stack).map(|n| &*n.id).collect::<Vec<_>>();
        assert_eq!(["shop", "blog", ""].map(members), [["a"], ["b"], ["c"]]);
        assert_eq!(view.by_stack::<Service>("shop").count(), 0);
        assert_eq!(view.ingress_network().unwrap().id, "c");
        assert!(view.all_after::<Network>("a").map(|n| n.id.as_str()).eq(["b", "c"]));

        state.remove(Network::KIND, "c");
        assert!(View(state.into()).ingress_network().is_none());
    }

    #[test]
    fn outdated_tasks_include_older_and_newer_versions_of_one_service() {
        let mut state = State::default();
        for (service, spec_version) in [("a", 1), ("b", 0), ("b", 5), ("b", 6), ("c", 0)] {
            let (id, service_id) = (format!("{service}{spec_version}"), service.to_owned());
            state
                .put(Task { id, service_id, spec_version, ..Task::default() }.into_object().into());
        }
        let view = View(state.into());
        let service = Service { id: "b".into(), spec_version: 5, ..Service::default() };
        let ids: Vec<&str> = view.outdated_tasks(&service).map(|task| task.id.as_str()).collect();
        assert_eq!(ids, ["b0", "b6"]);
    }
}
