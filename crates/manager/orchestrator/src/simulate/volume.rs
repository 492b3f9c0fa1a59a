//! Volume operations of simulated agents, which copy data instantly.

use swarm_api::{Node, Task, Volume, VolumeOperation, VolumePhase, VolumeStage};
use swarm_raft_store::{StoreError, Transaction, View};

use crate::slot::bound_copy::uses_staged_copy;

/// Reports the next stage of each operation on a reachable node. Returns whether any was reported.
pub(crate) fn report_operations(tx: &mut Transaction) -> Result<bool, StoreError> {
    let view = tx.view().clone();
    let mut has_reported = false;
    for volume in view.all::<Volume>() {
        let Some(stage) = volume.operation.as_ref().and_then(|op| next_stage(&view, op)) else {
            continue;
        };

        let mut volume = volume.clone();
        volume.operation.get_or_insert_default().progress.get_or_insert_default().set_stage(stage);
        tx.update(volume)?;
        has_reported = true;
    }
    Ok(has_reported)
}

fn next_stage(view: &View, operation: &VolumeOperation) -> Option<VolumeStage> {
    let node = view.get::<Node>(operation.node_id())?;
    if node.is_down() {
        return None;
    }

    let must_wait =
        operation.kind().creates_generation() && operation.phase() == VolumePhase::Preparing;
    let stage = if must_wait { VolumeStage::AwaitingStop } else { VolumeStage::Finished };
    if stage > operation.stage() { Some(stage) } else { None }
}

/// Returns whether the task should run but cannot be prepared until a move or restore is committed.
pub(crate) fn is_awaiting_volumes(view: &View, task: &Task) -> bool {
    let mut volumes = task.volumes.iter().filter_map(|b| view.get::<Volume>(b.volume_id()));
    task.should_run() && volumes.any(|volume| uses_staged_copy(task, volume))
}
