//! Conversions between the backup types of the API and those of `swarmd-volume`.

use swarm_api::{Backup, BackupConsistency, BackupRepository, BackupRetention, KnownBackups, time};
use swarm_spec::backup_location::{self, InvalidUrl, Location};
use swarm_volume::job::{Bucket, Expected, Repository, Retention, Snapshot, Storage};

/// Converts a repository for use in a job.
pub fn to_job_repository(repository: &BackupRepository) -> Result<Repository, InvalidUrl> {
    let expected = match repository.known_backups() {
        KnownBackups::None => Expected::Nothing,
        KnownBackups::InTarget => Expected::NonEmptyTarget,
        KnownBackups::InRepository => Expected::Repository,
    };

    let BackupRepository { url, path, region, ca_pem, credentials, is_local, owner, .. } =
        repository.clone();
    let credentials = credentials.unwrap_or_default();
    let storage = match Location::parse(&backup_location::repository_url(&url, &path))? {
        Location::Directory(_) => Storage::Directory { target: url.into(), path: path.into() },
        Location::S3 { scheme, host, bucket, prefix } => Storage::S3(Bucket {
            endpoint: format!("{scheme}://{host}"),
            name: bucket.to_owned(),
            prefix: prefix.to_owned(),
            region,
            ca_pem,
            access_key_id: credentials.access_key_id,
            secret_access_key: credentials.secret_access_key,
        }),
    };
    let last_backup_at = repository.last_backup_at.as_ref().map(time::to_nanos);
    Ok(Repository {
        storage,
        password: credentials.password,
        expected,
        is_local,
        owner,
        last_backup_at,
    })
}

/// Converts a retention policy for use in a job.
pub fn to_job_retention(retention: BackupRetention) -> Retention {
    let BackupRetention { last, hourly, daily, weekly, monthly, yearly, min_age_seconds } =
        retention;
    Retention { last, hourly, daily, weekly, monthly, yearly, min_age_seconds }
}

/// Converts a snapshot to its API representation.
pub fn to_backup(snapshot: Snapshot) -> Backup {
    Backup {
        id: snapshot.id,
        created_at: Some(time::from_nanos(snapshot.created_at)),
        size_bytes: snapshot.size_bytes,
        added_bytes: snapshot.added_bytes,
        consistency: BackupConsistency::from_name(&snapshot.consistency).into(),
        hostname: snapshot.hostname,
        other_owner: snapshot.other_owner.unwrap_or_default(),
        shrunk_from_bytes: snapshot.shrunk_from_bytes.unwrap_or_default(),
    }
}
