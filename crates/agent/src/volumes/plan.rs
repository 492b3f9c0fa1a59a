//! Computes the changes to this node's copies from its assignments and its disk. Performs no I/O.
//!
//! A *copy* is one generation of a volume's data on one node. On the disk, it is:
//!
//! - *staged* while an operation writes it, and *sealed* once it is complete;
//! - *active* if containers can mount it. It is then the local volume of that name, and has a
//!   *stamp* that records its volume ID and generation;
//! - *retired* if it was active, and its data is kept until the managers let it expire.
//!
//! The managers know one *current* copy of each volume, and list the earlier ones as *retained*.

use std::collections::BTreeMap;

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{CopyRef, Node, Volume, VolumeCondition};
use swarm_engine::volume::{Copies, CopyId};
use swarm_rpc::CopyState;

/// The first generation of a volume adopts the data of an existing local volume with its name. A
/// later generation in the condition `New` replaces an abandoned one, and starts empty.
const FIRST_GENERATION: u64 = 1;

/// A change to a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Turns an active copy into a retired one, which frees its name.
    Retire {
        name: String,
        id: CopyId,
    },
    /// Activates a staged copy.
    Promote {
        name: String,
        id: CopyId,
    },
    /// Stamps an ordinary volume, or creates an empty one. `previous` is the stamp that the volume
    /// already has, if any. It refers to a managed volume that the managers do not know.
    Adopt {
        name: String,
        id: CopyId,
        previous: Option<CopyId>,
        labels: BTreeMap<String, String>,
    },
    /// Creates an empty copy. Another volume of that name is renamed and keeps its data.
    Create {
        name: String,
        id: CopyId,
        labels: BTreeMap<String, String>,
    },
    /// Like `Adopt`, but fails instead of creating an empty volume.
    AdoptExisting {
        name: String,
        id: CopyId,
        previous: Option<CopyId>,
    },
    /// Turns the retired or sealed copy `source` into the sealed copy `id`.
    Restage {
        name: String,
        source: CopyId,
        id: CopyId,
        labels: BTreeMap<String, String>,
    },
    LiftFence {
        name: String,
        operation_id: String,
    },
    /// Deletes a staged or retired copy.
    Delete(CopyId),
    /// Deletes an incomplete copy, but not a retired one with the same generation.
    DeleteStaged(CopyId),
}

impl Action {
    /// Returns the name of the volume that the action changes, or `None` for a deletion, which
    /// concerns only copies that containers cannot mount.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Retire { name, .. }
            | Self::Promote { name, .. }
            | Self::Adopt { name, .. }
            | Self::AdoptExisting { name, .. }
            | Self::Restage { name, .. }
            | Self::Create { name, .. }
            | Self::LiftFence { name, .. } => Some(name),
            Self::Delete(_) | Self::DeleteStaged(_) => None,
        }
    }
}

/// Result of planning.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Actions in the order of execution. Deletions are last, because no task waits for them.
    pub actions: Vec<Action>,
    /// States of the copies that require no further action.
    pub states: BTreeMap<CopyId, CopyState>,
}

/// Returns the identity of the volume's current copy.
pub fn current_copy(volume: &Volume) -> CopyId {
    CopyId { volume_id: volume.id.clone(), generation: volume.generation }
}

/// Returns the ID of the volume with which a copy on the disk is stamped.
fn volume_id_of(copy: &CopyId) -> &Id<Volume> {
    Id::new(&copy.volume_id)
}

/// Plans the changes on node `node_id`. `volumes` must be all of its assigned volumes, by ID.
pub fn plan(node_id: &Id<Node>, volumes: &BTreeMap<&Id<Volume>, &Volume>, copies: &Copies) -> Plan {
    let mut planner = Planner { node_id, volumes, copies, plan: Plan::default() };

    planner.plan_active_copies();
    for volume in volumes.values() {
        if volume.node_id() == Some(node_id) && !volume.pending_delete {
            planner.plan_current_copy(volume);
        }
    }
    planner.plan_deletions();

    planner.plan
}

struct Planner<'a> {
    node_id: &'a Id<Node>,
    volumes: &'a BTreeMap<&'a Id<Volume>, &'a Volume>,
    copies: &'a Copies,
    plan: Plan,
}

impl Planner<'_> {
    /// Retires outdated copies and lifts the fences of ended operations.
    fn plan_active_copies(&mut self) {
        for (name, copy) in &self.copies.active {
            let volume = self.volume_of(name, &copy.id);
            if volume.is_some_and(|volume| self.is_outdated(volume, &copy.id)) {
                self.plan.actions.push(Action::Retire { name: name.clone(), id: copy.id.clone() });
                continue;
            }

            let Some(fence) = &copy.fence else { continue };
            let can_lift = match volume {
                Some(volume) => {
                    let operation = volume.operation.as_ref();
                    let is_in_progress = operation.is_some_and(|operation| operation.id == *fence);
                    self.is_current(volume, &copy.id) && !is_in_progress
                }
                // A copy that the managers do not know is an ordinary volume.
                None => true,
            };
            if can_lift {
                self.plan
                    .actions
                    .push(Action::LiftFence { name: name.clone(), operation_id: fence.clone() });
            }
        }
    }

    /// Activates or creates the volume's current copy, or records that it is present or missing.
    fn plan_current_copy(&mut self, volume: &Volume) {
        let name = volume.copy_name().to_owned();
        let id = current_copy(volume);
        let stamp = self.copies.active.get(&name).map(|copy| &copy.id);
        if stamp == Some(&id) {
            self.plan.states.insert(id, CopyState::Present);
            return;
        }

        // Another copy may be active under this name. It is replaced only if this pass retires it
        // or if the managers do not know it. A copy of a newer generation, for example, is kept.
        let mut is_name_free = true;
        let mut unknown_stamp = None;
        if let Some(stamp) = stamp {
            match self.volume_of(&name, stamp) {
                Some(owner) => is_name_free = self.is_outdated(owner, stamp),
                None => unknown_stamp = Some(stamp.clone()),
            }
        }

        let is_sealed = self.copies.staged.get(&id).is_some_and(|&is_sealed| is_sealed);
        let can_create = is_name_free && volume.condition() == VolumeCondition::New;
        if is_name_free && is_sealed {
            self.plan.actions.push(Action::Promote { name, id });
        } else if can_create && let Some(source) = &volume.promoted_from {
            self.plan_promotion(volume, source, unknown_stamp);
        } else if can_create {
            let labels = volume.labels().cloned().unwrap_or_default();
            self.plan.actions.push(if id.generation == FIRST_GENERATION {
                Action::Adopt { name, id, previous: unknown_stamp, labels }
            } else {
                Action::Create { name, id, labels }
            });
        } else {
            self.plan.states.insert(id, CopyState::Missing);
        }
    }

    /// Makes the data of `source` the volume's current copy. Never creates an empty one.
    fn plan_promotion(&mut self, volume: &Volume, source: &CopyRef, previous: Option<CopyId>) {
        let name = volume.copy_name().to_owned();
        let id = current_copy(volume);
        if source.volume_id.is_empty() {
            self.plan.actions.push(Action::AdoptExisting { name, id, previous });
            return;
        }

        let source = CopyId { volume_id: source.volume_id.clone(), generation: source.generation };
        let is_active = self.copies.active.get(&name).is_some_and(|active| active.id == source);
        if self.copies.retired.contains(&source) || self.copies.staged.get(&source) == Some(&true) {
            let labels = volume.labels().cloned().unwrap_or_default();
            self.plan.actions.push(Action::Restage { name, source, id, labels });
        } else if !is_active {
            // An active source is being retired, and the next pass continues with it.
            self.plan.states.insert(id, CopyState::Missing);
        }
    }

    /// Deletes expired copies, and the incomplete copies of operations that have ended. A sealed
    /// copy must expire too, because managers that were recovered from a snapshot may have lost its
    /// commit.
    fn plan_deletions(&mut self) {
        let copies = self.copies;
        for (id, &is_sealed) in &copies.staged {
            let volume = self.volumes.get(volume_id_of(id));
            if !is_sealed && !volume.is_some_and(|volume| self.is_referenced(volume, id)) {
                self.plan.actions.push(Action::DeleteStaged(id.clone()));
            }
        }

        for volume in self.volumes.values() {
            for copy in volume.retained.iter().filter(|copy| copy.node_id() == self.node_id) {
                let id = CopyId { volume_id: volume.id.clone(), generation: copy.generation };
                if self.is_current(volume, &id) {
                    continue;
                }

                // An expired copy that is still active is retired first, and deleted in a later
                // pass.
                let is_active =
                    copies.active.get(volume.copy_name()).is_some_and(|active| active.id == id);
                let is_inactive = copies.retired.contains(&id) || copies.staged.contains_key(&id);
                if is_inactive && copy.expired {
                    self.plan.actions.push(Action::Delete(id));
                } else if !is_inactive && !is_active {
                    self.plan.states.insert(id, CopyState::Deleted);
                }
            }
        }
    }

    /// Returns the assigned volume to which the active copy `id` under `name` belongs.
    fn volume_of(&self, name: &str, id: &CopyId) -> Option<&Volume> {
        self.volumes.get(volume_id_of(id)).copied().filter(|volume| volume.copy_name() == name)
    }

    fn is_current(&self, volume: &Volume, id: &CopyId) -> bool {
        volume.node_id() == Some(self.node_id) && volume.generation == id.generation
    }

    fn is_retained(&self, volume: &Volume, id: &CopyId) -> bool {
        volume
            .retained
            .iter()
            .any(|copy| copy.node_id() == self.node_id && copy.generation == id.generation)
    }

    /// Returns whether another copy has replaced `id`. A copy that is newer than the assignment is
    /// not outdated, unless the managers list it as retained.
    fn is_outdated(&self, volume: &Volume, id: &CopyId) -> bool {
        !self.is_current(volume, id)
            && (id.generation < volume.generation || self.is_retained(volume, id))
    }

    /// Returns whether a staged copy was committed or may still be committed.
    fn is_referenced(&self, volume: &Volume, id: &CopyId) -> bool {
        self.is_current(volume, id)
            || self.is_retained(volume, id)
            || volume.is_standby_copy(self.node_id.as_str(), id.generation)
            || volume
                .operation
                .as_ref()
                .is_some_and(|operation| operation.generation == id.generation)
    }
}

#[cfg(test)]
mod tests;
