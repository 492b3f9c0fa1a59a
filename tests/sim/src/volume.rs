//! Volume copies on the simulated workers. The contents of a copy are the number of writes that it
//! contains, so a task that runs on an empty, outdated or diverged copy is detected at its first
//! write.
//!
//! Each worker acts only on its own assignments, which may be outdated, as a real agent does.

mod snapshot;

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{
    Backup, Volume, VolumeBinding, VolumeCondition, VolumeOperation, VolumeOperationKind,
    VolumePhase, VolumeProgress, VolumeStage,
};
use swarm_rpc::{CopyReport, OperationReport, ReportVolumesRequest};

/// Volume state of one worker.
#[derive(Default)]
struct Worker {
    /// Assigned volumes by ID.
    assigned: BTreeMap<String, Volume>,
    /// Number of writes in each copy, by volume ID and generation.
    copies: BTreeMap<CopyId, u64>,
    /// IDs of the volumes that a started task has mounted.
    mounted: BTreeSet<String>,
    /// The copies that snapshots have created, as long as no volume has taken them over. `None` before
    /// the first one.
    sealed: Option<BTreeSet<CopyId>>,
}

/// Volume ID and generation.
pub type CopyId = (String, u64);

/// The volumes of all workers.
#[derive(Default)]
pub struct VolumeDisks {
    workers: BTreeMap<String, Worker>,
    /// Number of acknowledged writes by volume ID, without those that a rollback has set aside.
    writes: BTreeMap<String, u64>,
    snapshots: snapshot::Records,
    /// A violation that the next write reports.
    violation: Option<String>,
}

impl VolumeDisks {
    fn worker(&mut self, node_id: &str) -> &mut Worker {
        self.workers.entry(node_id.to_owned()).or_default()
    }

    /// Records an assignment, and creates the empty copy of a new volume.
    pub fn assign(&mut self, node_id: &str, volume: &Volume) {
        self.check_one_instant(volume);

        let worker = self.worker(node_id);
        let is_new = volume.node_id == node_id && volume.condition() == VolumeCondition::New;
        if is_new && volume.promoted_from.is_none() {
            worker.copies.entry((volume.id.clone(), volume.generation)).or_default();
        }
        worker.assigned.insert(volume.id.clone(), volume.clone());
    }

    /// Removes the worker's assignments for which `should_remove` returns `true`. The copies
    /// remain.
    pub fn unassign(&mut self, node_id: &str, should_remove: impl Fn(&str) -> bool) {
        self.worker(node_id).assigned.retain(|id, _| !should_remove(id));
    }

    /// Returns whether the bound copy is current on the worker and not fenced.
    pub fn can_mount(&self, node_id: &str, binding: &VolumeBinding) -> bool {
        let Some(worker) = self.workers.get(node_id) else { return false };
        worker.assigned.get(&binding.volume_id).is_some_and(|volume| {
            let is_current = volume.node_id == node_id && volume.generation == binding.generation;
            is_current
                && !worker.awaits_promotion(volume)
                && !volume.operation.as_ref().is_some_and(is_finalizing)
        })
    }

    /// Writes once through each binding of the worker's started tasks. Fails if a copy lacks
    /// earlier writes or if another worker has mounted the volume.
    pub fn write(&mut self, node_id: &str, bindings: &[&VolumeBinding]) -> Result<(), String> {
        if let Some(violation) = self.violation.take() {
            return Err(violation);
        }
        self.worker(node_id).mounted = bindings.iter().map(|b| b.volume_id.clone()).collect();

        for VolumeBinding { name, volume_id, generation, .. } in bindings.iter().copied() {
            let mut others = self.workers.iter().filter(|(id, _)| *id != node_id);
            if let Some((other, _)) = others.find(|(_, w)| w.mounted.contains(volume_id)) {
                return Err(format!(
                    "one current copy: {name} is mounted on {node_id} and {other}"
                ));
            }

            if self.worker(node_id).is_frozen(volume_id) {
                continue;
            }

            let expected = self.writes.get(volume_id).copied().unwrap_or(0);
            match self.worker(node_id).copies.get_mut(&(volume_id.clone(), *generation)) {
                Some(count) if *count == expected => *count += 1,
                count => {
                    return Err(format!(
                        "one current copy: generation {generation} of {name} on {node_id} has \
                         {count:?} of {expected} writes"
                    ));
                }
            }
            self.writes.insert(volume_id.clone(), expected + 1);
        }
        Ok(())
    }

    /// Advances the worker's promotions and operations, and returns its report. `should_fail` injects
    /// failures.
    pub fn advance(
        &mut self,
        node_id: &str,
        should_fail: impl Fn() -> bool,
    ) -> ReportVolumesRequest {
        let mut report = ReportVolumesRequest::default();
        for volume in self.worker(node_id).assigned.clone().values() {
            let is_new = volume.node_id == node_id && volume.condition() == VolumeCondition::New;
            if is_new && self.promote(volume) {
                report.copies.push(CopyReport {
                    volume_id: volume.id.clone(),
                    generation: volume.generation,
                    ..CopyReport::default()
                });
            }

            let Some(operation) = volume.operation.as_ref().filter(|op| op.node_id == node_id)
            else {
                continue;
            };

            let mut progress = VolumeProgress::default();
            if should_fail() {
                progress.set_stage(VolumeStage::Failed);
            } else if operation.kind() == VolumeOperationKind::Backup {
                let writes = self.writes.get(&volume.id).copied().unwrap_or(0);
                progress.backup = Some(Backup { id: format!("{writes:x}"), ..Backup::default() });
                progress.set_stage(VolumeStage::Finished);
            } else if let Some(snapshot) = &operation.snapshot {
                progress.set_stage(self.capture(volume, operation, snapshot));
            } else {
                progress.set_stage(self.copy(volume, operation));
            }

            report.operations.push(OperationReport {
                volume_id: volume.id.clone(),
                operation_id: operation.id.clone(),
                progress: Some(progress),
            });
        }

        let worker = self.worker(node_id);
        report.copies.extend(worker.delete_expired(node_id));
        report.inventory = worker.inventory();
        report
    }

    /// Copies the volume from the source of the move, and returns the resulting stage.
    fn copy(&mut self, volume: &Volume, operation: &VolumeOperation) -> VolumeStage {
        let source = self.worker(&volume.node_id);
        let at_source = source.assigned.get(&volume.id).and_then(|v| v.operation.as_ref());
        let at_source = at_source.filter(|known| known.id == operation.id);
        let count = source.copies.get(&(volume.id.clone(), volume.generation)).copied();

        let (Some(at_source), Some(count)) = (at_source, count) else {
            return VolumeStage::Working;
        };

        let is_fenced = is_finalizing(at_source) && !source.mounted.contains(&volume.id);
        self.worker(&operation.node_id)
            .copies
            .insert((volume.id.clone(), operation.generation), count);
        if is_fenced { VolumeStage::Finished } else { VolumeStage::AwaitingStop }
    }

    /// Checks that the volume's current copy contains all acknowledged writes.
    pub fn check_current_copy(&mut self, volume: &Volume) -> Result<(), String> {
        let expected = self.writes.get(&volume.id).copied().unwrap_or(0);
        let copy = (volume.id.clone(), volume.generation);
        match self.worker(&volume.node_id).copies.get(&copy).copied().unwrap_or(0) {
            count if count == expected => Ok(()),
            count => Err(format!("one current copy: {copy:?} has {count} of {expected} writes")),
        }
    }
}

fn is_finalizing(operation: &VolumeOperation) -> bool {
    operation.phase() == VolumePhase::Finalizing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_concurrent_and_outdated_copies() {
        let on = |node_id: &str| Volume {
            id: "v".into(),
            node_id: node_id.into(),
            ..Default::default()
        };
        let (mut disks, binding) = (VolumeDisks::default(), on("a").binding());
        ["a", "b"].iter().for_each(|node_id| disks.assign(node_id, &on(node_id)));
        disks.write("a", &[&binding]).unwrap();
        assert!(disks.write("b", &[&binding]).unwrap_err().contains("mounted on b and a"));
        disks.write("a", &[]).unwrap();
        assert!(disks.write("b", &[&binding]).unwrap_err().contains("Some(0) of 1 writes"));
        assert!(disks.check_current_copy(&on("a")).is_ok());
        assert!(disks.check_current_copy(&on("b")).is_err());
    }
}
