//! Tables and secondary indexes, stored in persistent maps so that cloning only increments a few
//! reference counts.
//!
//! This module performs no validation; `apply` validates before writing. Reads use [`crate::View`].

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::stack::NAMESPACE_LABEL;
use swarm_api::{AuditBatch, Config, Kind, Network, Node, Object, Secret, Service, Task, TaskSpec};

use super::key::Key;
use super::node_index::NodeIndex;
use super::object;
use super::object::KIND_COUNT;
use super::summary::TaskSummaries;
use super::terms::Terms;
use crate::tables::change::{Action, Change};

/// Number of request IDs retained for deduplication. This covers minutes at full load, and clients
/// retry within seconds.
pub(crate) const MAX_REQUEST_IDS: usize = 10_000;

/// Key in the node index for the tasks that have no node. It is the empty ID, which no node has.
pub(crate) const UNASSIGNED: Key = Key::MIN;

/// Table row, compared by pointer. Every write allocates a new object, and comparing by value would
/// force a diff to read all neighbors of each changed row.
#[derive(Clone)]
struct Row(Arc<Object>);

impl PartialEq for Row {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// Objects of one kind.
#[derive(Clone, Default)]
pub(crate) struct Table {
    by_id: OrdMap<Key, Row>,
    by_name: OrdMap<Arc<str>, Key>,
}

impl Table {
    pub(crate) fn get(&self, id: impl Into<Key>) -> Option<&Arc<Object>> {
        self.get_by_id(&id.into())
    }

    // Not generic and not inlined, so that callers that are optimized for size do not compile their
    // own, slower lookup.
    #[inline(never)]
    fn get_by_id(&self, id: &Key) -> Option<&Arc<Object>> {
        self.by_id.get(id).map(|Row(object)| object)
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<&Arc<Object>> {
        self.get(*self.by_name.get(name)?)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.by_id.values().map(|Row(object)| object)
    }

    /// Returns the objects with an ID above `id`, ordered by ID.
    pub(crate) fn iter_after(&self, id: Key) -> impl Iterator<Item = &Arc<Object>> {
        let rows = self.by_id.range(id..).skip_while(move |(other, _)| **other == id);
        rows.map(|(_, Row(object))| object)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns the old and new value of every object that differs in `later`.
    pub(crate) fn diff<'a>(
        &'a self,
        later: &'a Table,
    ) -> impl Iterator<Item = (Option<&'a Arc<Object>>, Option<&'a Arc<Object>>)> {
        let is_unchanged = self.by_id.ptr_eq(&later.by_id);
        let diff = if is_unchanged { None } else { Some(self.by_id.diff(&later.by_id)) };
        diff.into_iter().flatten().map(|item| match item {
            DiffItem::Add(_, Row(new)) => (None, Some(new)),
            DiffItem::Update { old: (_, Row(old)), new: (_, Row(new)) } => (Some(old), Some(new)),
            DiffItem::Remove(_, Row(old)) => (Some(old), None),
        })
    }

    fn remove_name(&mut self, name: &str, id: &Key) {
        // The name may have moved to another object in the same transaction.
        if self.by_name.get(name) == Some(id) {
            self.by_name.remove(name);
        }
    }

    /// Returns the objects with an ID that starts with `prefix`, ordered by ID.
    pub(crate) fn by_prefix(&self, prefix: &str) -> impl Iterator<Item = &Arc<Object>> {
        let prefix = Key::from(prefix);
        self.by_id
            .range(prefix..)
            .take_while(move |(id, _)| id.starts_with(prefix))
            .map(|(_, Row(object))| object)
    }
}

/// Secondary index from a key to object IDs. It uses a single set because most groups are small,
/// and stores only IDs because most updates do not change indexed fields.
#[derive(Clone)]
pub(crate) struct Index<K>(OrdSet<(K, Key)>);

impl<K> Default for Index<K> {
    fn default() -> Self {
        Self(OrdSet::new())
    }
}

impl<K: Ord + Clone> Index<K> {
    /// Moves an object from the `old` key to the `new` key.
    fn update(&mut self, id: &Key, old: Option<K>, new: Option<K>) {
        if old == new {
            return;
        }
        if let Some(old) = old {
            self.0.remove(&(old, *id));
        }
        if let Some(new) = new {
            self.0.insert((new, *id));
        }
    }

    /// Returns the IDs for `key` in order.
    pub(crate) fn get(&self, key: K) -> impl Iterator<Item = &Key> {
        self.range_while(key.clone(), move |candidate| *candidate == key)
    }

    /// Returns the first entry with a key at or after `first`.
    pub(crate) fn first_at_or_after(&self, first: K) -> Option<&(K, Key)> {
        self.0.range((first, Key::MIN)..).next()
    }

    /// Returns the IDs of all consecutive keys, starting at `first`, that satisfy `in_group`.
    pub(crate) fn range_while(
        &self,
        first: K,
        in_group: impl Fn(&K) -> bool,
    ) -> impl Iterator<Item = &Key> {
        let group = self.0.range((first, Key::MIN)..);
        group.take_while(move |(key, _)| in_group(key)).map(|(_, id)| id)
    }
}

impl Index<Key> {
    /// Replaces all keys of an object that can have several, such as the secrets of a service.
    fn update_all<'a, T: 'a>(
        &mut self,
        id: &Key,
        old: impl Iterator<Item = &'a Id<T>>,
        new: impl Iterator<Item = &'a Id<T>>,
    ) {
        for key in old {
            self.update(id, Some(key.into()), None);
        }
        for key in new {
            self.update(id, None, Some(key.into()));
        }
    }
}

/// Secondary indexes for lookups other than by ID or name.
#[derive(Clone, Default)]
pub(crate) struct Indexes {
    /// Keyed by service ID and spec version.
    pub(crate) tasks_by_spec_version: Index<(Key, u64)>,
    pub(crate) tasks_by_node: NodeIndex,
    /// Omits the tasks that should run, which are the majority.
    pub(crate) tasks_desired_to_stop: Index<()>,
    pub(crate) task_summaries: TaskSummaries,
    pub(crate) services_by_network: Index<Key>,
    pub(crate) services_by_secret: Index<Key>,
    pub(crate) services_by_config: Index<Key>,
    /// Keyed by kind and stack name, which is empty outside of stacks. Omits tasks.
    pub(crate) objects_by_stack: Index<(Kind, Arc<str>)>,
    pub(crate) ingress_networks: Index<()>,
}

impl Indexes {
    /// Updates the indexes for an object that changes from `old` to `new`. `None` means that the
    /// object does not exist.
    fn update(&mut self, id: &Key, old: Option<&Object>, new: Option<&Object>) {
        let object = old.or(new);
        if object.and_then(Task::from_object).is_some() {
            self.update_task(id, old.and_then(Task::from_object), new.and_then(Task::from_object));
            return;
        }

        self.objects_by_stack.update(id, old.map(stack_key), new.map(stack_key));
        self.ingress_networks.update(id, old.and_then(ingress_key), new.and_then(ingress_key));
        if object.and_then(Service::from_object).is_some() {
            self.update_service(id, old.and_then(task_template), new.and_then(task_template));
        }
    }

    fn update_task(&mut self, id: &Key, old: Option<&Task>, new: Option<&Task>) {
        self.task_summaries.update_task(old, new);
        self.tasks_by_spec_version.update(id, old.map(spec_version_key), new.map(spec_version_key));
        self.tasks_by_node.update(*id, old.map(node_key), new.map(node_key));
        self.tasks_desired_to_stop.update(id, old.and_then(stop_key), new.and_then(stop_key));
    }

    fn update_service(&mut self, id: &Key, old: Option<&TaskSpec>, new: Option<&TaskSpec>) {
        self.services_by_network.update_all(id, network_ids(old), network_ids(new));
        self.services_by_secret.update_all(id, secret_ids(old), secret_ids(new));
        self.services_by_config.update_all(id, config_ids(old), config_ids(new));
    }
}

fn spec_version_key(task: &Task) -> (Key, u64) {
    (task.service_id().into(), task.spec_version)
}

fn node_key(task: &Task) -> Key {
    task.node_id().map_or(UNASSIGNED, Key::from)
}

/// Returns the key for `tasks_desired_to_stop`, or `None` if the task does not belong in that
/// index. The index is a plain set, so all of its tasks have the key `()`.
fn stop_key(task: &Task) -> Option<()> {
    if task.should_run() { None } else { Some(()) }
}

fn stack_key(object: &Object) -> (Kind, Arc<str>) {
    let stack = object::labels(object).and_then(|labels| labels.get(NAMESPACE_LABEL));
    (object::kind(object), stack.map_or("", String::as_str).into())
}

/// Returns the key for `ingress_networks`, or `None` if the object does not belong in that index.
fn ingress_key(object: &Object) -> Option<()> {
    Network::from_object(object)?.is_ingress().then_some(())
}

/// Returns the task template, if the object is a service.
fn task_template(object: &Object) -> Option<&TaskSpec> {
    Service::from_object(object)?.spec.as_ref()?.task.as_ref()
}

fn is_down_node(object: &Object) -> bool {
    Node::from_object(object).is_some_and(Node::is_down)
}

fn network_ids(task: Option<&TaskSpec>) -> impl Iterator<Item = &Id<Network>> {
    task.into_iter().flat_map(|t| t.networks.iter().map(|n| n.network_id()))
}

fn secret_ids(task: Option<&TaskSpec>) -> impl Iterator<Item = &Id<Secret>> {
    let container = task.and_then(|t| t.container.as_ref());
    container.into_iter().flat_map(|c| c.secrets.iter().map(|r| r.secret_id()))
}

fn config_ids(task: Option<&TaskSpec>) -> impl Iterator<Item = &Id<Config>> {
    let container = task.and_then(|t| t.container.as_ref());
    container.into_iter().flat_map(|c| c.configs.iter().map(|r| r.config_id()))
}

/// Complete replicated state.
#[derive(Clone, Default)]
pub(crate) struct State {
    pub(crate) version: u64,
    pub(crate) terms: Terms,
    tables: [Table; KIND_COUNT],
    indexes: Indexes,
    /// Applied requests, indexed by ID for lookup and by version for eviction.
    requests: OrdMap<Arc<str>, u64>,
    requests_by_version: OrdSet<(u64, Arc<str>)>,
}

impl State {
    pub(crate) fn table(&self, kind: Kind) -> &Table {
        // Kinds are numbered consecutively from 0 to `KIND_COUNT - 1`.
        &self.tables[kind as usize]
    }

    /// Records the checksum of the encoded `command` if it is the first of its term.
    pub(crate) fn identify_term(self: &mut Arc<Self>, command: &[u8]) {
        if self.terms.needs_checksum() {
            Arc::make_mut(self).terms.set_checksum(command);
        }
    }

    /// Returns the version at which the request was applied, if it is still retained.
    pub(crate) fn request_version(&self, id: &str) -> Option<u64> {
        self.requests.get(id).copied()
    }

    /// Records an applied request and evicts the oldest requests above the limit.
    pub(crate) fn record_request(&mut self, id: &str, version: u64) {
        let id: Arc<str> = id.into();
        self.requests.insert(Arc::clone(&id), version);
        self.requests_by_version.insert((version, id));

        while self.requests_by_version.len() > MAX_REQUEST_IDS {
            let Some(oldest) = self.requests_by_version.get_min().cloned() else { break };
            self.requests_by_version.remove(&oldest);
            self.requests.remove(&*oldest.1);
        }
    }

    /// Returns the retained requests, oldest first.
    pub(crate) fn requests(&self) -> impl Iterator<Item = (&str, u64)> {
        self.requests_by_version.iter().map(|(version, id)| (&**id, *version))
    }

    /// Prepares an object for storage. Tasks with the same service and spec version share one spec
    /// allocation. `old` is the stored version of the object, if the caller has it.
    pub(crate) fn compact(&self, mut object: Object, old: Option<&Object>) -> Arc<Object> {
        if let Some(task) = Task::from_object_mut(&mut object) {
            let stored = old.and_then(Task::from_object).and_then(|old| old.spec.as_ref());
            // An update usually starts from a clone of the stored task, which shares its spec.
            let is_shared = match (stored, &task.spec) {
                (Some(stored), Some(new)) => stored.ptr_eq(new),
                _ => false,
            };
            if !is_shared {
                self.share_task_spec(task);
            }
        }

        // Decoding and appending leave spare capacity, and the elements of these lists are large.
        if let Some(service) = Service::from_object_mut(&mut object) {
            service.history.shrink_to_fit();
        } else if let Some(batch) = AuditBatch::from_object_mut(&mut object) {
            batch.events.shrink_to_fit();
        }
        Arc::new(object)
    }

    /// Replaces the task's spec with that of a stored task of the same service and spec version, if
    /// the two specs are equal.
    pub(crate) fn share_task_spec(&self, task: &mut Task) {
        let mut siblings = self.indexes.tasks_by_spec_version.get(spec_version_key(task));
        let sibling = siblings.next().and_then(|id| self.table(Kind::Task).get(*id));
        let shared = sibling.and_then(|sibling| Task::from_object(sibling)?.spec.as_ref());
        if let Some(shared) = shared
            && task.spec.as_ref() == Some(shared)
        {
            task.spec = Some(shared.clone());
        }
    }

    /// Inserts or replaces an object and returns the previous value.
    pub(crate) fn put(&mut self, object: Arc<Object>) -> Option<Arc<Object>> {
        let table = &mut self.tables[object::kind(&object) as usize];
        let id = Key::from(object::id(&object));
        let name = object::name(&object);
        let old = table.by_id.insert(id, Row(Arc::clone(&object))).map(|Row(old)| old);

        let renamed = old.as_ref().is_none_or(|old| object::name(old) != name);
        if renamed {
            if let Some(old) = &old {
                table.remove_name(object::name(old), &id);
            }
            if !name.is_empty() {
                table.by_name.insert(name.into(), id);
            }
        }

        self.update_indexes(id, old.as_deref(), Some(&object));
        old
    }

    /// Removes an object and returns it.
    pub(crate) fn remove(&mut self, kind: Kind, id: impl Into<Key>) -> Option<Arc<Object>> {
        let table = &mut self.tables[kind as usize];
        let (id, Row(old)) = table.by_id.remove_with_key(&id.into())?;
        table.remove_name(object::name(&old), &id);
        self.update_indexes(id, Some(&old), None);
        Some(old)
    }

    fn update_indexes(&mut self, id: Key, old: Option<&Object>, new: Option<&Object>) {
        self.indexes.update(&id, old, new);

        // The tasks of a node that is down do not count as running.
        let is_down = new.is_some_and(is_down_node);
        if old.is_some_and(is_down_node) != is_down {
            let Indexes { tasks_by_node, task_summaries, .. } = &mut self.indexes;
            let table = &self.tables[Kind::Task as usize];
            let tasks = tasks_by_node.get(id).filter_map(|id| Task::from_object(table.get(*id)?));
            task_summaries.update_node(id, is_down, tasks);
        }
    }

    /// Returns the changes from this state to `later`, grouped by kind.
    pub(crate) fn changes_until<'a>(
        &'a self,
        later: &'a State,
    ) -> impl Iterator<Item = Change> + 'a {
        let tables = self.tables.iter().zip(&later.tables);
        tables.flat_map(|(before, after)| before.diff(after)).filter_map(|(old, new)| {
            let action = match (old, new) {
                (None, _) => Action::Created,
                (Some(_), Some(_)) => Action::Updated,
                (Some(_), None) => Action::Removed,
            };
            Some(Change { action, object: Arc::clone(new.or(old)?), old: old.cloned() })
        })
    }

    pub(crate) fn indexes(&self) -> &Indexes {
        &self.indexes
    }
}
