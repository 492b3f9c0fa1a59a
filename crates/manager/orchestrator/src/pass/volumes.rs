//! Volumes in a pass: the indexes that persist across passes, and the pending changes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

use swarm_api::id::{Id, IdBuf};
use swarm_api::object::Stored;
use swarm_api::{CopyRef, LocalVolume, Node, Service, Task, Volume, VolumeBinding};

use super::Pass;

/// The IDs of objects of kind `T` by key.
type MultiMap<K, T> = BTreeMap<K, BTreeSet<IdBuf<T>>>;

/// Indexes for finding the tasks, copies and operations of volumes without scanning the store.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct VolumeIndex {
    /// IDs of the bound tasks by volume ID, excluding tasks that were shut down and have
    /// terminated.
    tasks_by_volume: MultiMap<IdBuf<Volume>, Task>,
    /// IDs of the nodes that report a volume, by volume name.
    nodes_by_name: MultiMap<String, Node>,
    /// IDs of the nodes that report a sealed copy, by volume ID.
    sealing_nodes: MultiMap<IdBuf<Volume>, Node>,
    anonymous: AnonymousIndex,
    /// IDs of the volumes with an operation in progress.
    pub(crate) busy_volumes: BTreeSet<IdBuf<Volume>>,
}

impl VolumeIndex {
    pub(crate) fn replace_task(&mut self, old: Option<&Task>, new: Option<&Task>) {
        for (volume_id, task_id) in indexed_bindings(old) {
            remove_entry(&mut self.tasks_by_volume, volume_id, task_id);
        }
        for (volume_id, task_id) in indexed_bindings(new) {
            insert_entry(&mut self.tasks_by_volume, volume_id, task_id);
        }
    }

    pub(crate) fn replace_node(&mut self, old: Option<&Node>, new: Option<&Node>) {
        if let Some(old) = old {
            for local in &old.volumes {
                remove_entry(&mut self.nodes_by_name, local.name.as_str(), old.id());
            }
            for copy in &old.sealed_copies {
                remove_entry(&mut self.sealing_nodes, Id::<Volume>::new(&copy.volume_id), old.id());
            }
        }
        if let Some(new) = new {
            for copy in &new.sealed_copies {
                insert_entry(&mut self.sealing_nodes, Id::<Volume>::new(&copy.volume_id), new.id());
            }
            for local in &new.volumes {
                insert_entry(&mut self.nodes_by_name, local.name.as_str(), new.id());
            }
        }
    }

    pub(crate) fn replace_volume(&mut self, old: Option<&Volume>, new: Option<&Volume>) {
        if let Some(old) = old {
            self.busy_volumes.remove(old.id());
            self.anonymous.remove(old);
        }
        if let Some(new) = new {
            self.anonymous.insert(new);
        }
        if let Some(new) = new
            && new.operation.is_some()
        {
            self.busy_volumes.insert(new.id().to_owned());
        }
    }
}

/// IDs of the anonymous volumes by service and slot. Each is listed under the ID and the name of its
/// service, because a removed service has no name, and a new deployment has another ID.
#[derive(Clone, Debug, Default, PartialEq)]
struct AnonymousIndex(BTreeMap<String, MultiMap<u64, Volume>>);

impl AnonymousIndex {
    fn insert(&mut self, volume: &Volume) {
        let Some(anonymous) = &volume.anonymous else { return };
        for key in [&anonymous.service_id, &anonymous.service_name] {
            insert_entry(self.0.entry(key.clone()).or_default(), &anonymous.slot, volume.id());
        }
    }

    fn remove(&mut self, volume: &Volume) {
        let Some(anonymous) = &volume.anonymous else { return };
        for key in [&anonymous.service_id, &anonymous.service_name] {
            let Some(slots) = self.0.get_mut(key) else { continue };
            remove_entry(slots, &anonymous.slot, volume.id());
            if slots.is_empty() {
                self.0.remove(key);
            }
        }
    }
}

/// Returns the task's entries in [`VolumeIndex::tasks_by_volume`].
fn indexed_bindings(task: Option<&Task>) -> Vec<(&Id<Volume>, &Id<Task>)> {
    match task {
        Some(task) if task.should_run() || !task.is_terminal() => {
            task.volumes.iter().map(|binding| (binding.volume_id(), task.id())).collect()
        }
        _ => Vec::new(),
    }
}

fn insert_entry<K, T>(map: &mut MultiMap<K::Owned, T>, key: &K, value: &Id<T>)
where
    K: ToOwned<Owned: Ord> + ?Sized,
{
    map.entry(key.to_owned()).or_default().insert(value.to_owned());
}

/// Removes `value` from the set of `key`. Empty sets are not kept.
fn remove_entry<K, T>(map: &mut MultiMap<K::Owned, T>, key: &K, value: &Id<T>)
where
    K: ToOwned<Owned: Ord> + Ord + ?Sized,
{
    let Some(values) = map.get_mut(key) else { return };
    values.remove(value);
    if values.is_empty() {
        map.remove(key);
    }
}

/// Pending volume changes of a pass.
#[derive(Default)]
pub(crate) struct VolumeChanges {
    /// Created and updated volumes by ID.
    pub(super) written: BTreeMap<IdBuf<Volume>, Volume>,
    pub(crate) removed_ids: Vec<IdBuf<Volume>>,
    /// IDs of the tasks that were shut down because of a volume.
    pub(crate) stopped_task_ids: BTreeSet<IdBuf<Task>>,
    /// IDs of the created volumes by name.
    created_ids: BTreeMap<String, IdBuf<Volume>>,
    created_anonymous: AnonymousIndex,
    /// IDs of the tasks bound in this pass, by volume ID.
    bound_tasks: MultiMap<IdBuf<Volume>, Task>,
}

impl Pass<'_> {
    pub(crate) fn volume(&self, id: &Id<Volume>) -> Option<&Volume> {
        self.volume_including_deleted(id).filter(|volume| !volume.pending_delete)
    }

    pub(crate) fn volume_including_deleted(&self, id: &Id<Volume>) -> Option<&Volume> {
        self.volumes.written.get(id).or_else(|| self.view.get_including_deleted(id))
    }

    pub(crate) fn volume_by_name(&self, name: &str) -> Option<&Volume> {
        match self.view.by_name::<Volume>(name) {
            Some(stored) => self.volume(stored.id()),
            None => self.volume(self.volumes.created_ids.get(name)?),
        }
    }

    /// Returns the anonymous volumes of these slots of a service, which may have been removed.
    pub(crate) fn anonymous_volumes(
        &self,
        service_id: &Id<Service>,
        slots: impl RangeBounds<u64> + Clone,
    ) -> Vec<&Volume> {
        let service = self.service(service_id);
        let key = service.map_or(service_id.as_str(), Service::spec_name);

        let mut volumes = Vec::new();
        for index in [&self.cache.volumes().anonymous, &self.volumes.created_anonymous] {
            let Some(by_slot) = index.0.get(key) else { continue };
            let ids = by_slot.range(slots.clone()).flat_map(|(_, ids)| ids);
            volumes.extend(ids.filter_map(|id| self.volume(id)));
        }
        volumes.retain(|volume| {
            volume.anonymous.as_ref().is_some_and(|anonymous| match service {
                Some(service) => anonymous.belongs_to(service),
                None => anonymous.service_id == key,
            })
        });
        volumes
    }

    /// Returns the node with the current copy, unless there is no copy or the node was removed.
    pub(crate) fn owner_of(&self, volume: &Volume) -> Option<&Node> {
        self.node(volume.node_id()?)
    }

    /// Adds or replaces a volume.
    pub(crate) fn put_volume(&mut self, volume: Volume) {
        match self.volume_including_deleted(volume.id()) {
            Some(current) if *current == volume => return,
            Some(_) => {}
            None => {
                self.volumes.created_ids.insert(volume.name().to_owned(), volume.id().to_owned());
                self.volumes.created_anonymous.insert(&volume);
            }
        }
        self.volumes.written.insert(volume.id().to_owned(), volume);
    }

    /// Adds `binding` to the task.
    pub(crate) fn bind_task(&mut self, task_id: &Id<Task>, binding: VolumeBinding) {
        insert_entry(&mut self.volumes.bound_tasks, binding.volume_id(), task_id);
        self.edit_task(task_id, |task| task.volumes.push(binding));
    }

    /// Returns the tasks that are bound to any generation of the volume and should run or have not
    /// terminated.
    pub(crate) fn tasks_of_volume(&self, volume_id: &Id<Volume>) -> impl Iterator<Item = &Task> {
        let stored = self.cache.volumes().tasks_by_volume.get(volume_id);
        let ids = stored.into_iter().chain(self.volumes.bound_tasks.get(volume_id)).flatten();
        ids.filter_map(|id| self.task(id))
    }

    /// Returns the sealed copies of the volume that the nodes report.
    pub(crate) fn sealed_copies(&self, volume_id: &Id<Volume>) -> Vec<&CopyRef> {
        let node_ids = self.cache.volumes().sealing_nodes.get(volume_id).into_iter().flatten();
        let copies = node_ids.filter_map(|id| self.node(id)).flat_map(|node| &node.sealed_copies);
        copies.filter(|copy| copy.volume_id == volume_id.as_str()).collect()
    }

    /// Returns the inventory entries with this name, and their nodes.
    pub(crate) fn local_volumes(&self, name: &str) -> Vec<(&Node, &LocalVolume)> {
        let node_ids = self.cache.volumes().nodes_by_name.get(name).into_iter().flatten();
        let nodes = node_ids.filter_map(|id| self.node(id));
        nodes.filter_map(|n| Some((n, n.volumes.iter().find(|v| v.name == name)?))).collect()
    }
}
