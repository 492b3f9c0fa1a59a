//! An immutable, consistent picture of the store, cheap to keep and to copy.

use std::any::Any;
use std::sync::Arc;

use swarm_api::object::Stored;
use swarm_api::{Cluster, Node, NodeState, Object, Service, Task, TaskState};

use super::id::Id;
use super::state::State;
use crate::error::ResolveError;

/// Name of the one cluster object.
const CLUSTER_NAME: &str = "default";

/// All objects at one version.
#[derive(Clone, Default)]
pub struct View(pub(crate) Arc<State>);

impl std::fmt::Debug for View {
    // Never the objects: they hold secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("View").field("version", &self.0.version).finish_non_exhaustive()
    }
}

/// Matches named in a message; more would be no help.
const MAX_LISTED_MATCHES: usize = 5;

/// Ids with names, and of nodes the state.
fn format_matches<T: Stored>(matches: &[&T]) -> String {
    let describe = |object: &&T| {
        let node = (*object as &dyn Any).downcast_ref::<Node>().map(|node| {
            let state = node.status.as_ref().map_or(NodeState::NodeUnknown, |s| s.state());
            let state_name = state.as_str_name().trim_start_matches("NODE_").to_lowercase();
            format!("{} is {state_name}", node.hostname())
        });
        let name = node.unwrap_or_else(|| object.name().to_owned());
        if name.is_empty() { object.id().to_owned() } else { format!("{} ({name})", object.id()) }
    };
    let mut items: Vec<String> = matches.iter().take(MAX_LISTED_MATCHES).map(describe).collect();
    if matches.len() > MAX_LISTED_MATCHES {
        items.push("…".to_owned());
    }
    items.join(", ")
}

fn downcast<T: Stored>(object: &Arc<Object>) -> Option<&T> {
    T::from_object(object)
}

/// Unless it is removed, and kept only for those who still live off it.
fn downcast_live<T: Stored>(object: &Arc<Object>) -> Option<&T> {
    downcast(object).filter(|object: &&T| !object.is_pending_delete())
}

impl View {
    /// Index of the last command in it.
    pub fn version(&self) -> u64 {
        self.0.version
    }

    /// The object of this id.
    pub fn get<T: Stored>(&self, id: &str) -> Option<&T> {
        self.0.table(T::KIND).get(id).and_then(downcast_live)
    }

    /// As [`Self::get`], also if it is removed and only kept for those who still live off it.
    pub fn get_including_deleted<T: Stored>(&self, id: &str) -> Option<&T> {
        self.0.table(T::KIND).get(id).and_then(downcast)
    }

    /// Those that are removed and only kept for those who still live off them.
    pub fn pending_delete<T: Stored>(&self) -> impl Iterator<Item = &T> {
        let all = self.0.table(T::KIND).iter().filter_map(downcast);
        all.filter(|object: &&T| object.is_pending_delete())
    }

    /// The object of exactly this name; tasks have none.
    pub fn by_name<T: Stored>(&self, name: &str) -> Option<&T> {
        self.0.table(T::KIND).by_name(name).and_then(downcast)
    }

    /// All objects of the kind, ordered by id.
    pub fn all<T: Stored>(&self) -> impl Iterator<Item = &T> {
        self.0.table(T::KIND).iter().filter_map(downcast_live)
    }

    /// What is not as in the `earlier` view: each object as it was and as it is. Costs as much as has changed, not as there
    /// is.
    pub fn changes_since<'a, T: Stored>(
        &'a self,
        earlier: &'a View,
    ) -> impl Iterator<Item = (Option<&'a T>, Option<&'a T>)> {
        let changes = earlier.0.table(T::KIND).diff(self.0.table(T::KIND));
        changes.map(|(old, new)| (old.and_then(downcast), new.and_then(downcast)))
    }

    /// How many objects of the kind there are.
    pub fn count<T: Stored>(&self) -> usize {
        self.0.table(T::KIND).len()
    }

    /// The object that the user means: by full id, else by exact name (a node also by its
    /// hostname), else by the only id that starts so. Of nodes with one hostname, the only one that is
    /// not down is meant if it has the name by right: a host that left and joined again has an entry for
    /// each time. One that took the name of another is not meant in its place.
    pub fn resolve<'a, T: Stored>(&'a self, reference: &str) -> Result<&'a T, ResolveError> {
        let not_found =
            || ResolveError::NotFound { kind: T::NOUN, reference: reference.to_owned() };
        if reference.is_empty() {
            return Err(not_found());
        }
        if let Some(object) = self.get(reference).or_else(|| self.by_name(reference)) {
            return Ok(object);
        }
        let mut matches = self.by_hostname::<T>(reference);
        if matches.is_empty() {
            matches =
                self.0.table(T::KIND).by_prefix(reference).filter_map(downcast_live).collect();
        }
        match matches.as_slice() {
            [] => Err(not_found()),
            [object] => Ok(object),
            _ => Err(ResolveError::Ambiguous {
                kind: T::NOUN,
                reference: reference.to_owned(),
                count: matches.len(),
                matches: format_matches(&matches),
            }),
        }
    }

    /// Nodes of this hostname, which need not be unique: the only one that is not down, if there is such
    /// a one and nobody had the name before it, otherwise all. Nothing for other kinds.
    fn by_hostname<'a, T: Stored>(&'a self, hostname: &str) -> Vec<&'a T> {
        if T::KIND != Node::KIND {
            return Vec::new();
        }
        let nodes = self.0.table(T::KIND).iter().filter_map(|o| Some((o, Node::from_object(o)?)));
        // A node that renames itself must not make another node's name ambiguous.
        let is_impostor = |node: &Node| node.is_renamed() && node.has_hostname_conflict();
        let named = nodes.filter(|(_, node)| node.hostname() == hostname && !is_impostor(node));
        let (down, up): (Vec<_>, Vec<_>) = named.partition(|(_, node)| node.is_down());
        let is_unique = matches!(up.as_slice(), [(_, node)] if !node.has_hostname_conflict());
        let candidates = if is_unique { up } else { [up, down].concat() };
        candidates.into_iter().filter_map(|(object, _)| downcast(object)).collect()
    }

    fn lookup<'a, T: Stored>(
        &'a self,
        ids: impl Iterator<Item = &'a Id>,
    ) -> impl Iterator<Item = &'a T> {
        let table = self.0.table(T::KIND);
        ids.filter_map(|id| table.get(*id)).filter_map(downcast)
    }

    /// Tasks of the service, ordered by the version of their template, then by id.
    pub fn tasks_of_service(&self, service_id: &str) -> impl Iterator<Item = &Task> {
        let service = Id::from(service_id);
        let first = (service, 0);
        self.lookup(self.0.indexes().tasks_by_template.group(first, move |(id, _)| *id == service))
    }

    /// Of each service that has tasks, removed ones too, the first. Costs as much as there are services.
    pub fn first_tasks(&self) -> impl Iterator<Item = &Task> {
        let mut next = (Id::FIRST, 0);
        std::iter::from_fn(move || {
            let ((service, _), task) = self.0.indexes().tasks_by_template.next(next)?;
            next = (*service, u64::MAX);
            self.0.table(Task::KIND).get(*task).and_then(downcast)
        })
    }

    /// Tasks assigned to the node, ordered by id; `""` for those not assigned yet.
    pub fn tasks_of_node(&self, node_id: &str) -> impl Iterator<Item = &Task> {
        self.lookup(self.0.indexes().tasks_by_node.get(node_id.into()))
    }

    /// Tasks that are to be in this state, ordered by id.
    pub fn tasks_desired(&self, state: TaskState) -> impl Iterator<Item = &Task> {
        self.lookup(self.0.indexes().tasks_by_desired.get(state as i32))
    }

    /// Services whose spec mounts the secret of this id.
    pub fn services_using_secret(&self, id: &str) -> impl Iterator<Item = &Service> {
        self.lookup(self.0.indexes().services_by_secret.get(id.into()))
    }

    /// Services whose spec mounts the config of this id.
    pub fn services_using_config(&self, id: &str) -> impl Iterator<Item = &Service> {
        self.lookup(self.0.indexes().services_by_config.get(id.into()))
    }

    /// Services whose spec attaches to the network of this id.
    pub fn services_using_network(&self, id: &str) -> impl Iterator<Item = &Service> {
        self.lookup(self.0.indexes().services_by_network.get(id.into()))
    }

    /// The cluster object; none before the cluster is initialised.
    pub fn cluster(&self) -> Option<&Cluster> {
        self.by_name(CLUSTER_NAME)
    }

    /// Version at which the request of this id was applied, if it is still remembered.
    pub fn request_applied(&self, request_id: &str) -> Option<u64> {
        self.0.request(request_id)
    }
}
