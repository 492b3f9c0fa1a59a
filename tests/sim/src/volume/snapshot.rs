//! The workers' part in snapshots, rollbacks and clones: they capture, promote and delete copies.
//!
//! A violation is a snapshot whose copies are not from one instant, a promotion that nobody has asked
//! for or whose data is gone, and a copy that nothing refers to.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{CopyRef, SnapshotRef, Volume, VolumeCondition, VolumeOperation, VolumeStage};
use swarm_raft_store::View;
use swarm_rpc::{CopyReport, CopyState, VolumeInventory};

use super::{CopyId, VolumeDisks, Worker};

/// The facts against which the managers' decisions are checked.
#[derive(Default)]
pub(super) struct Records {
    /// The ID of each captured volume with its number of writes, by snapshot ID.
    captures: BTreeMap<String, Vec<(String, u64)>>,
    /// IDs of the snapshots with a volume that was written before the last one was captured.
    torn: BTreeSet<String>,
    /// The copies to which the operator has asked to roll back.
    requested: BTreeSet<CopyId>,
    rollback_count: usize,
    clone_count: usize,
}

impl VolumeDisks {
    /// Allows a copy to replace the data of its volume.
    pub fn expect_rollback(&mut self, copy: CopyId) {
        self.snapshots.requested.insert(copy);
    }

    /// Returns the numbers of volumes that were rolled back, and that were cloned.
    pub fn promotion_counts(&self) -> (usize, usize) {
        (self.snapshots.rollback_count, self.snapshots.clone_count)
    }

    /// Fails if a worker has a copy that is not the current one of a volume in `view`.
    pub fn check_only_current_copies(&self, view: &View) -> Result<(), String> {
        for (node_id, worker) in &self.workers {
            for copy in worker.copies.keys() {
                let mut volumes = view.all::<Volume>();
                if !volumes.any(|volume| volume.node_id == *node_id && current(volume) == *copy) {
                    return Err(format!("no orphaned copy: {node_id} still has {copy:?}"));
                }
            }
        }
        Ok(())
    }

    /// Copies the volume once the leader has set the time of the capture, and returns the stage.
    pub(super) fn capture(
        &mut self,
        volume: &Volume,
        operation: &VolumeOperation,
        snapshot: &SnapshotRef,
    ) -> VolumeStage {
        let worker = self.worker(&operation.node_id);
        let Some(count) = worker.copies.get(&current(volume)).copied() else {
            return VolumeStage::Working;
        };
        if snapshot.captured_at.is_none() {
            return VolumeStage::AwaitingStop;
        }

        let copy = (volume.id.clone(), operation.generation);
        if worker.sealed.get_or_insert_default().insert(copy.clone()) {
            worker.copies.insert(copy, count);

            let captures = self.snapshots.captures.entry(snapshot.id.clone()).or_default();
            captures.push((volume.id.clone(), count));
            let writes = |id: &String| self.writes.get(id).copied().unwrap_or(0);
            if captures.iter().any(|(id, count)| writes(id) != *count) {
                self.snapshots.torn.insert(snapshot.id.clone());
            }
        }
        VolumeStage::Finished
    }

    pub(super) fn check_one_instant(&mut self, volume: &Volume) {
        let torn = volume.snapshots().find(|(record, _)| self.snapshots.torn.contains(&record.id));
        if let Some((record, _)) = torn {
            self.violation = Some(format!("one instant: snapshot {} is torn", record.id));
        }
    }

    /// Renames the copy that becomes the volume's current one, unless a task still uses the replaced
    /// one. Returns whether the current copy exists.
    pub(super) fn promote(&mut self, volume: &Volume) -> bool {
        let worker = self.workers.entry(volume.node_id.clone()).or_default();
        let Some(from) = volume.promoted_from.as_ref().filter(|_| worker.awaits_promotion(volume))
        else {
            return true;
        };
        if worker.mounted.contains(&volume.id) {
            return false;
        }

        let source = (from.volume_id.clone(), from.generation);
        let was_sealed = worker.sealed.get_or_insert_default().remove(&source);
        let is_allowed = if from.volume_id == volume.id {
            self.snapshots.rollback_count += 1;
            self.snapshots.requested.contains(&source)
        } else {
            self.snapshots.clone_count += 1;
            was_sealed
        };

        let Some(count) = worker.copies.remove(&source).filter(|_| is_allowed) else {
            let name = volume.copy_name();
            self.violation =
                Some(format!("{name} takes {source:?}, which is gone or not meant for it"));
            return false;
        };
        worker.copies.insert(current(volume), count);
        self.writes.insert(volume.id.clone(), count);
        true
    }
}

impl Worker {
    pub(super) fn awaits_promotion(&self, volume: &Volume) -> bool {
        volume.condition() == VolumeCondition::New
            && volume.promoted_from.is_some()
            && !self.copies.contains_key(&current(volume))
    }

    /// Returns whether the volume's tasks are paused, because its snapshot has not ended yet.
    pub(super) fn is_frozen(&self, volume_id: &str) -> bool {
        let operation = self.assigned.get(volume_id).and_then(|volume| volume.operation.as_ref());
        operation.zip(self.sealed.as_ref()).is_some_and(|(operation, sealed)| {
            sealed.contains(&(volume_id.to_owned(), operation.generation))
        })
    }

    /// Deletes the expired copies, and reports the retained ones that the worker does not have.
    pub(super) fn delete_expired(&mut self, node_id: &str) -> Vec<CopyReport> {
        let mut reports = Vec::new();
        for volume in self.assigned.values() {
            for retained in volume.retained.iter().filter(|copy| copy.node_id == node_id) {
                let copy = (volume.id.clone(), retained.generation);
                let may_be_in_use = self.mounted.contains(&volume.id)
                    && (volume.node_id != node_id || self.awaits_promotion(volume));
                if retained.expired && !may_be_in_use {
                    self.copies.remove(&copy);
                    if let Some(sealed) = &mut self.sealed {
                        sealed.remove(&copy);
                    }
                }

                if !self.copies.contains_key(&copy) {
                    let (volume_id, generation) = copy;
                    let state = CopyState::Deleted.into();
                    reports.push(CopyReport { volume_id, generation, state, size_bytes: None });
                }
            }
        }
        reports
    }

    /// Lists the sealed copies, from which the managers learn of those that no snapshot has.
    pub(super) fn inventory(&self) -> Option<VolumeInventory> {
        let sealed = self.sealed.as_ref()?.iter().cloned();
        let sealed_copies = sealed.map(|(volume_id, generation)| CopyRef {
            volume_id,
            generation,
            ..CopyRef::default()
        });
        Some(VolumeInventory { sealed_copies: sealed_copies.collect(), ..Default::default() })
    }
}

fn current(volume: &Volume) -> CopyId {
    (volume.id.clone(), volume.generation)
}
