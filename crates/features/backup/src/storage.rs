//! The kind of storage behind a target, which decides what its backups survive.

use std::path::PathBuf;

use swarm_api::BackupRepository;
use swarm_spec::backup_location::Location;
use swarm_volume::share;

use crate::{AccessError, s3};

/// The storage of a target, as seen from this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StorageKind {
    /// A directory that is lost with the node.
    LocalDisk,
    NetworkFilesystem,
    /// A bucket in which a deletion is final.
    UnversionedBucket,
    VersionedBucket,
}

/// Examines the storage of the target of `repository`.
pub(crate) async fn examine(repository: &BackupRepository) -> Result<StorageKind, AccessError> {
    match Location::parse(&repository.url)? {
        Location::Directory(path) => {
            let path = PathBuf::from(path);
            let is_share = tokio::task::spawn_blocking(move || share::is_mounted(&path)).await??;
            Ok(if is_share { StorageKind::NetworkFilesystem } else { StorageKind::LocalDisk })
        }
        Location::S3 { scheme, host, bucket, .. } => {
            let bucket = s3::Bucket::new(&format!("{scheme}://{host}"), bucket, repository)?;
            let is_versioned = bucket.is_versioned().await?;
            Ok(if is_versioned {
                StorageKind::VersionedBucket
            } else {
                StorageKind::UnversionedBucket
            })
        }
    }
}
