//! A backup repository for the snapshots of the cluster. It reports a violation if an upload has no
//! snapshot to read.

use std::path::Path;

use futures::future::BoxFuture;
use swarm_api::{Backup, BackupRepository};
use swarm_backup::{AccessError, RepositoryClient, RepositoryError, StorageKind};

use super::ExternalClient;

impl RepositoryClient for ExternalClient {
    fn list_volumes<'a>(
        &'a self,
        _: &'a BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<String>, AccessError>> {
        // The simulation has no volume data.
        Box::pin(async move { Ok(Vec::new()) })
    }

    fn examine_storage<'a>(
        &'a self,
        _: &'a BackupRepository,
    ) -> BoxFuture<'a, Result<StorageKind, AccessError>> {
        Box::pin(async move { Ok(StorageKind::VersionedBucket) })
    }

    fn list_backups<'a>(
        &'a self,
        _: &'a BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<Backup>, RepositoryError>> {
        Box::pin(async move { Ok(self.0.external.lock().snapshots.clone()) })
    }

    fn back_up<'a>(
        &'a self,
        _: &'a BackupRepository,
        dir: &'a Path,
    ) -> BoxFuture<'a, Result<Backup, AccessError>> {
        Box::pin(async move {
            self.0.transmit().await?;

            if !dir.read_dir().is_ok_and(|mut files| files.next().is_some()) {
                self.0.report_violation("snapshot-uploads: the directory is empty".to_owned());
            }

            let created_at = Some(self.0.now(0).into());
            let backup = Backup {
                id: self.0.with_rng(swarm_api::id::new_id),
                created_at,
                ..Backup::default()
            };
            self.0.external.lock().snapshots.push(backup.clone());
            Ok(backup)
        })
    }

    fn download<'a>(
        &'a self,
        _: &'a BackupRepository,
        _: &'a str,
        _: &'a Path,
    ) -> BoxFuture<'a, Result<(), AccessError>> {
        Box::pin(async move { Err("the simulation stores no files".into()) })
    }

    fn forget<'a>(
        &'a self,
        _: &'a BackupRepository,
        keep: u32,
    ) -> BoxFuture<'a, Result<(), AccessError>> {
        Box::pin(async move {
            self.0.transmit().await?;

            let snapshots = &mut self.0.external.lock().snapshots;
            snapshots.drain(..snapshots.len().saturating_sub(keep as usize));
            Ok(())
        })
    }
}
