//! Applies a node's volume report in a transaction. Entries about other nodes' copies and
//! operations are ignored, because an honest node sends them too when a report crosses a change of
//! ownership.

use prost::Message;
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{Node, Volume, VolumeCondition};
use swarm_orchestrator::budget::CommitBudget;
use swarm_raft_store::Transaction;
use swarm_rpc::{CopyReport, CopyState, ReportVolumesRequest, VolumeInventory};

use super::{inventory, progress};

/// Extent to which a report was recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Complete,
    /// Some changes exceeded the rate limit or the size of a commit. The node must repeat the
    /// report.
    Partial,
}

/// Records the report of node `node_id`. `acquire` is called before each change that a node could
/// repeat indefinitely, and returns whether it is allowed. Fails if the node was removed.
pub fn apply_report(
    tx: &mut Transaction,
    node_id: &Id<Node>,
    request: &ReportVolumesRequest,
    now: UnixTime,
    acquire: &mut dyn FnMut() -> bool,
) -> Result<Outcome, ApiError> {
    if tx.view().get::<Node>(node_id).is_none() {
        return Err(ApiError::NodeRemoved(node_id.into()));
    }

    let mut writer =
        Writer { tx, node_id, acquire, budget: CommitBudget::new(), outcome: Outcome::Complete };
    for report in &request.operations {
        let Some(volume) = writer.tx.view().get::<Volume>(Id::new(&report.volume_id)) else {
            continue;
        };
        let Some(progress) = progress::accept(volume, node_id, report, now) else { continue };

        let mut volume = volume.clone();
        if let Some(operation) = &mut volume.operation {
            operation.progress = Some(progress);
        }
        writer.update_volume(volume)?;
    }

    for report in &request.copies {
        writer.record_copy(report)?;
    }
    if let Some(inventory) = &request.inventory {
        writer.record_inventory(inventory)?;
    }

    Ok(writer.outcome)
}

/// The transaction of one report, with its limits.
struct Writer<'a> {
    tx: &'a mut Transaction,
    node_id: &'a Id<Node>,
    acquire: &'a mut dyn FnMut() -> bool,
    budget: CommitBudget,
    outcome: Outcome,
}

impl Writer<'_> {
    fn record_copy(&mut self, report: &CopyReport) -> Result<(), ApiError> {
        let Some(stored) =
            self.tx.view().get_including_deleted::<Volume>(Id::new(&report.volume_id))
        else {
            return Ok(());
        };
        if !stored.involved_nodes().any(|id| id == self.node_id) {
            return Ok(());
        }

        let mut volume = stored.clone();
        let is_current =
            volume.node_id() == Some(self.node_id) && volume.generation == report.generation;
        match CopyState::try_from(report.state) {
            Ok(CopyState::Deleted) => {
                volume.retained.retain(|copy| {
                    let is_reported =
                        copy.node_id() == self.node_id && copy.generation == report.generation;
                    !(is_reported && copy.expired)
                });
            }
            Ok(CopyState::Missing) if is_current && volume.condition() != VolumeCondition::New => {
                volume.set_condition(VolumeCondition::Missing);
            }
            Ok(CopyState::Present) if is_current => {
                self.mark_present(&mut volume, report.size_bytes)
            }
            _ => {}
        }
        self.update_volume(volume)
    }

    fn mark_present(&mut self, volume: &mut Volume, size: Option<u64>) {
        let stored_size = volume.size_bytes;
        let size = size.map_or(stored_size, |size| inventory::settle_size(stored_size, size));

        // A volume is new only once. The other changes can be repeated, so they are rate-limited.
        let is_allowed = match volume.condition() {
            VolumeCondition::New => true,
            VolumeCondition::Present => size != stored_size && self.acquire_write(),
            VolumeCondition::Missing => self.acquire_write(),
        };

        if is_allowed {
            volume.set_condition(VolumeCondition::Present);
            volume.size_bytes = size;
        }
    }

    fn record_inventory(&mut self, reported: &VolumeInventory) -> Result<(), ApiError> {
        let Some(node) = self.tx.view().get::<Node>(self.node_id) else { return Ok(()) };
        let volumes = inventory::sanitize(&node.volumes, &reported.volumes);
        if volumes == node.volumes {
            return Ok(());
        }

        let node = Node { volumes, ..node.clone() };
        if self.acquire_write() && self.reserve(node.encoded_len()) {
            self.tx.update(node)?;
        }
        Ok(())
    }

    /// Writes the volume if it has changed.
    fn update_volume(&mut self, volume: Volume) -> Result<(), ApiError> {
        let is_changed = self.tx.view().get_including_deleted(volume.id()) != Some(&volume);
        if is_changed && self.reserve(volume.encoded_len()) {
            self.tx.update(volume)?;
        }
        Ok(())
    }

    fn acquire_write(&mut self) -> bool {
        let is_allowed = (self.acquire)();
        self.require(is_allowed)
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        let fits = self.budget.try_reserve(bytes);
        self.require(fits)
    }

    /// Returns `condition`, and marks the report as partial if it is false.
    fn require(&mut self, condition: bool) -> bool {
        if !condition {
            self.outcome = Outcome::Partial;
        }
        condition
    }
}
