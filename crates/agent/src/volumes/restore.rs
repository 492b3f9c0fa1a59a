//! Restores of a backup: into a new generation of the volume, or into a temporary directory to
//! verify it.

use std::path::PathBuf;

use swarm_api::VolumeStage;
use swarm_volume::job::{Job, JobError};

use super::operation::{Operation, failure, min_free_bytes};
use super::plan::current_copy;
use super::repository::to_backup;

/// Restores into a staged copy. The current copy is not modified.
pub async fn restore(operation: &Operation) -> Result<(), JobError> {
    if !operation.open_new_copy().await?.is_sealed {
        operation.check_replaceable().await?;
        // An interrupted restore cannot be resumed.
        operation.delete_new_copy().await?;
        restore_into(operation, operation.open_new_copy().await?.data_dir).await?;
        operation.seal_new_copy().await?;
    }

    operation.check_replaceable().await?;
    operation.report_stage(VolumeStage::AwaitingStop);
    operation.wait_until_finalizing().await;

    // A container that started on the local copy would prevent its replacement after the commit.
    let store = operation.context.engine.volumes();
    let current = current_copy(&operation.volume);
    if store.get_copy(operation.name(), &current).await.is_ok() {
        operation.fence_when_stopped().await?;
    }

    operation.report_stage(VolumeStage::Finished);
    Ok(())
}

/// Restores into a temporary directory, which is then deleted.
pub async fn verify(operation: &Operation) -> Result<(), JobError> {
    let scratch = operation.context.engine.volumes().scratch_dir().await.map_err(failure)?;
    restore_into(operation, scratch.path()).await?;
    operation.report_stage(VolumeStage::Finished);
    Ok(())
}

async fn restore_into(operation: &Operation, destination: PathBuf) -> Result<(), JobError> {
    let (repository, _access) = operation.open_repository().await?;
    let snapshot = Some(operation.spec.backup_id.clone()).filter(|id| !id.is_empty());
    let min_free_bytes = min_free_bytes(&destination).await?;
    let job = Job::Restore { repository, snapshot, destination, min_free_bytes };
    operation.report_backup(to_backup(operation.run_snapshot_job(&job).await?));
    Ok(())
}
