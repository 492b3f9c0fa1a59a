//! Reads what a target contains. The leader does that itself, because a new target has no volume
//! whose node could.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::time::UnixTime;
use swarm_api::{Backup, BackupCredentials, BackupRepository, BackupTarget};
use swarm_control::volume::reported::{sanitize_backup, sanitize_error};
use swarm_identity::backup_target::repository_in;
use swarm_raft_store::View;
use swarm_rpc::BackupTargetContents;
use swarm_spec::backup_location::{CLUSTER_REPOSITORY, volume_repository};
use swarm_volume::job::ErrorKind;
use tokio::time::timeout;

use crate::{RepositoryClient, RepositoryError};

/// Timeout for reading a target. It is less than that of clients.
const READ_TIMEOUT: Duration = Duration::from_secs(90);

/// Failure to read a target.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("the target has backups that this password does not open")]
    WrongPassword,
    #[error("the leader cannot read the target: {0}")]
    Unreadable(String),
    #[error(transparent)]
    Cluster(#[from] ApiError),
}

/// Lists the contents of a target. If it has any backups, the password must open one of them.
pub(super) async fn read(
    client: &dyn RepositoryClient,
    view: &View,
    target: &BackupTarget,
    credentials: &BackupCredentials,
) -> Result<BackupTargetContents, ReadError> {
    let result = timeout(READ_TIMEOUT, read_repositories(client, view, target, credentials)).await;
    result.map_err(|_| ReadError::Unreadable(format!("no response within {READ_TIMEOUT:?}")))?
}

async fn read_repositories(
    client: &dyn RepositoryClient,
    view: &View,
    target: &BackupTarget,
    credentials: &BackupCredentials,
) -> Result<BackupTargetContents, ReadError> {
    let cluster = repository_in(view, target, credentials, CLUSTER_REPOSITORY)?;
    let volumes = client.list_volumes(&cluster).await.map_err(unreadable)?;
    let cluster_snapshots = list_backups(client, &cluster).await?;

    // Each repository takes a second to open, so the first one with a backup ends the check.
    if cluster_snapshots.is_empty() {
        for name in &volumes {
            let repository = repository_in(view, target, credentials, &volume_repository(name))?;
            if !list_backups(client, &repository).await?.is_empty() {
                break;
            }
        }
    }
    Ok(BackupTargetContents { volumes, cluster_snapshots })
}

async fn list_backups(
    client: &dyn RepositoryClient,
    repository: &BackupRepository,
) -> Result<Vec<Backup>, ReadError> {
    match client.list_backups(repository).await {
        Ok(backups) => {
            Ok(backups.iter().filter_map(|backup| sanitize_backup(backup, UnixTime::MAX)).collect())
        }
        Err(RepositoryError::Job(error)) if error.kind == ErrorKind::WrongPassword => {
            Err(ReadError::WrongPassword)
        }
        Err(error) => Err(unreadable(error)),
    }
}

fn unreadable(error: impl ToString) -> ReadError {
    ReadError::Unreadable(sanitize_error(&error.to_string()))
}
