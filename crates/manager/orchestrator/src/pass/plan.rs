//! Result of a pass: the writes to apply and the next wake-up times. `runner` applies it within the
//! store transaction.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{Network, Node, Service, Task, Volume};
use swarm_raft_store::{StoreError, Transaction, View};

use super::Pass;
use crate::budget::CommitBudget;
use crate::slot::bound_copy::replacing_operation;

/// Changes computed by a reconciliation pass.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Networks to update.
    pub networks: Vec<Network>,
    /// Nodes to update.
    pub nodes: Vec<Node>,
    /// Services to update.
    pub services: Vec<Service>,
    /// Volumes to create or update. The volumes of one operation form a group, which is written
    /// atomically.
    pub volume_groups: Vec<Vec<Volume>>,
    /// IDs of volumes to delete.
    pub removed_volume_ids: Vec<IdBuf<Volume>>,
    /// Tasks to create.
    pub created_tasks: Vec<Task>,
    /// Tasks to update.
    pub updated_tasks: Vec<Task>,
    /// Tasks to update that are shut down because of a volume.
    pub stopped_tasks: Vec<Task>,
    /// IDs of tasks to delete.
    pub removed_task_ids: Vec<IdBuf<Task>>,
    /// IDs of networks to delete.
    pub released_networks: Vec<IdBuf<Network>>,
    /// Next wake-up time of each reconciled service.
    pub wakeup_times: BTreeMap<IdBuf<Service>, Option<UnixTime>>,
    /// Next wake-up time of each reconciled volume.
    pub volume_wakeup_times: BTreeMap<IdBuf<Volume>, Option<UnixTime>>,
    /// Reconciled services with tasks that are waiting for a node or an address.
    pub waiting_services: BTreeSet<IdBuf<Service>>,
    /// Reconciled services that are waiting for a dependency.
    pub blocked_services: BTreeSet<IdBuf<Service>>,
    /// Reconciled services that can ignore normal task progress.
    pub settled_services: BTreeSet<IdBuf<Service>>,
    /// Services deferred to the next pass because this plan is full.
    pub postponed_services: BTreeSet<IdBuf<Service>>,
}

impl Plan {
    /// Collects the pending changes of `pass`.
    pub(crate) fn from_pass(pass: Pass<'_>) -> Plan {
        let view = pass.view;
        let mut plan = Plan {
            released_networks: pass.released_networks,
            networks: pass.networks.into_values().filter(|n| view.get(n.id()) != Some(n)).collect(),
            nodes: pass.nodes.into_values().filter(|n| view.get(n.id()) != Some(n)).collect(),
            services: pass.services.into_values().filter(|s| view.get(s.id()) != Some(s)).collect(),
            volume_groups: group_by_operation(view, pass.volumes.written),
            removed_volume_ids: pass.volumes.removed_ids,
            ..Plan::default()
        };

        // A restart of dependents writes a new spec version to each dependent, and a record of the
        // restart to the dependency. If the commit fills up after the record but before a
        // dependent, that dependent would never restart. Services with a new spec version (key
        // `false`) therefore go first.
        plan.services.sort_by_key(|service| {
            let stored = view.get::<Service>(service.id());
            stored.is_some_and(|stored| stored.spec_version == service.spec_version)
        });

        let mut tasks: Vec<(IdBuf<Task>, Option<Box<Task>>)> = pass.tasks.into_iter().collect();
        tasks.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        plan.created_tasks.reserve(tasks.len());
        for (id, task) in tasks {
            plan.add_task(view, id, task.map(|task| *task));
        }

        plan.stopped_tasks = plan
            .updated_tasks
            .extract_if(.., |task| pass.volumes.stopped_task_ids.contains(task.id()))
            .collect();
        plan
    }

    fn add_task(&mut self, view: &View, id: IdBuf<Task>, task: Option<Task>) {
        match (view.get::<Task>(&id), task) {
            (None, None) => {}
            (Some(_), None) => self.removed_task_ids.push(id),
            (None, Some(task)) => self.created_tasks.push(task),
            (Some(stored), Some(task)) if *stored != task => self.updated_tasks.push(task),
            (Some(_), Some(_)) => {}
        }
    }

    /// Returns whether the plan has no writes.
    pub fn is_empty(&self) -> bool {
        self.networks.is_empty()
            && self.nodes.is_empty()
            && self.services.is_empty()
            && self.volume_groups.is_empty()
            && self.removed_volume_ids.is_empty()
            && self.stopped_tasks.is_empty()
            && self.created_tasks.is_empty()
            && self.updated_tasks.is_empty()
            && self.removed_task_ids.is_empty()
            && self.released_networks.is_empty()
    }

    /// Moves the plan's writes into `tx`; the wake-up times and service sets remain in the plan.
    /// Returns whether all writes fit in one commit; if not, the next pass recomputes the rest.
    ///
    /// The order of the writes keeps a truncated plan consistent:
    ///
    /// - Other objects precede tasks, so that no task has an unreserved address or an unknown
    ///   volume generation.
    /// - A task that is stopped for a volume follows its replacement. If only the stop were
    ///   written, the restart policy might not create another replacement.
    pub fn apply(&mut self, tx: &mut Transaction) -> Result<bool, StoreError> {
        let mut budget = CommitBudget::new();

        for network in self.networks.drain(..) {
            if !budget.try_reserve(network.encoded_len()) {
                return Ok(false);
            }
            tx.update(network)?;
        }

        for node in self.nodes.drain(..) {
            if !budget.try_reserve(node.encoded_len()) {
                return Ok(false);
            }
            tx.update(node)?;
        }

        for id in self.released_networks.drain(..) {
            if !budget.try_reserve(removal_size(&id)) {
                return Ok(false);
            }
            tx.remove::<Network>(&id)?;
        }

        for service in self.services.drain(..) {
            if !budget.try_reserve(service.encoded_len()) {
                return Ok(false);
            }
            tx.update(service)?;
        }

        Ok(self.apply_volumes(tx, &mut budget)? && self.apply_tasks(tx, &mut budget)?)
    }

    fn apply_volumes(
        &mut self,
        tx: &mut Transaction,
        budget: &mut CommitBudget,
    ) -> Result<bool, StoreError> {
        for group in self.volume_groups.drain(..) {
            if !budget.try_reserve(group.iter().map(Volume::encoded_len).sum()) {
                return Ok(false);
            }
            for volume in group {
                // Only a volume that has been stored has metadata.
                if volume.meta.is_some() { tx.update(volume)? } else { tx.create(volume)? }
            }
        }

        for id in self.removed_volume_ids.drain(..) {
            if !budget.try_reserve(removal_size(&id)) {
                return Ok(false);
            }
            tx.remove::<Volume>(&id)?;
        }
        Ok(true)
    }

    fn apply_tasks(
        &mut self,
        tx: &mut Transaction,
        budget: &mut CommitBudget,
    ) -> Result<bool, StoreError> {
        for id in self.removed_task_ids.drain(..) {
            if !budget.try_reserve(removal_size(&id)) {
                return Ok(false);
            }
            tx.remove::<Task>(&id)?;
        }

        for task in self.updated_tasks.drain(..) {
            if !budget.try_reserve(task.encoded_len()) {
                return Ok(false);
            }
            tx.update(task)?;
        }

        for task in self.created_tasks.drain(..) {
            if !budget.try_reserve(task.encoded_len()) {
                return Ok(false);
            }
            tx.create(task)?;
        }

        for task in self.stopped_tasks.drain(..) {
            if !budget.try_reserve(task.encoded_len()) {
                return Ok(false);
            }
            tx.update(task)?;
        }

        Ok(true)
    }
}

/// Estimates the number of bytes that the removal of an object adds to a commit: its ID, and as
/// much again for overhead.
fn removal_size<T>(id: &Id<T>) -> usize {
    id.len() * 2
}

/// Groups the changed volumes by the move or restore that they take part in or start.
fn group_by_operation(view: &View, volumes: BTreeMap<IdBuf<Volume>, Volume>) -> Vec<Vec<Volume>> {
    let mut groups: BTreeMap<String, Vec<Volume>> = BTreeMap::new();
    for (id, volume) in volumes {
        let stored = view.get_including_deleted::<Volume>(&id);
        if stored == Some(&volume) {
            continue;
        }

        // If this pass ends an operation, only the stored version has it. If this pass starts one,
        // only the new version has it.
        let operation = stored.and_then(replacing_operation).or(replacing_operation(&volume));
        let key = match operation {
            Some(operation) => operation.id.clone(),
            None => id.into(),
        };
        groups.entry(key).or_default().push(volume);
    }
    groups.into_values().collect()
}
