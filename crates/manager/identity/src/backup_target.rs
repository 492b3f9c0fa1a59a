//! Lookup of backup targets and their repositories.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{BackupCredentials, BackupRepository, BackupTarget, KnownBackups, Volume};
use swarm_raft_store::View;

/// Returns the credentials of a target, with the password from which those of its repositories are
/// derived.
pub fn stored_credentials<'v>(
    view: &'v View,
    name: &str,
) -> Result<&'v BackupCredentials, ApiError> {
    let keys = view.cluster().ok_or_else(ApiError::initializing)?.keys.as_ref();
    keys.and_then(|keys| keys.backup_credentials.get(name))
        .ok_or_else(|| ApiError::Internal(format!("backup target {name} has no credentials")))
}

/// Returns the repository at `path` within a target, with the password derived for it. Fails if the
/// target does not exist.
pub fn repository(view: &View, target: &str, path: &str) -> Result<BackupRepository, ApiError> {
    repository_in(view, find(view, target)?, stored_credentials(view, target)?, path)
}

/// Like [`repository`], for a target that need not be stored yet.
pub fn repository_in(
    view: &View,
    target: &BackupTarget,
    credentials: &BackupCredentials,
    path: &str,
) -> Result<BackupRepository, ApiError> {
    let known_backups = known_backups(view, target, path).into();
    let BackupTarget { url, region, ca_pem, is_local, .. } = target.clone();

    let password = swarm_ca::repository_password(&credentials.password, path);
    let credentials = Some(BackupCredentials { password, ..credentials.clone() });
    let cluster = view.cluster().ok_or_else(ApiError::initializing)?;
    Ok(BackupRepository {
        url,
        path: path.to_owned(),
        region,
        ca_pem,
        credentials,
        known_backups,
        is_local,
        owner: format!("{}.{:x}", cluster.id, cluster.recovery_id),
        last_backup_at: last_backup_at(view, target, path).map(Into::into),
    })
}

/// Returns the time of the last backup of the volume with the repository `path`, if it was stored in
/// `target`.
pub fn last_backup_at(view: &View, target: &BackupTarget, path: &str) -> Option<UnixTime> {
    let mut volumes = view.all::<Volume>();
    let volume = volumes
        .find(|volume| swarm_spec::backup_location::volume_repository(volume.name()) == path)?;

    // The target may have had another URL at the time.
    let status = volume.backup.as_ref()?;
    let is_in_target = status.target == target.name && status.target_urls.contains(&target.url);
    let last = status.last.as_ref().filter(|_| is_in_target)?;
    last.created_at.as_ref().map(UnixTime::from)
}

/// Returns where the cluster has stored backups in the target, relative to the repository `path`.
fn known_backups(view: &View, target: &BackupTarget, path: &str) -> KnownBackups {
    let mut known = match target.last_snapshot {
        Some(_) => KnownBackups::InTarget,
        None => KnownBackups::None,
    };

    for volume in view.all::<Volume>() {
        if volume.backup.as_ref().is_some_and(|status| status.target_urls.contains(&target.url)) {
            if swarm_spec::backup_location::volume_repository(volume.name()) == path {
                return KnownBackups::InRepository;
            }
            known = KnownBackups::InTarget;
        }
    }

    // Each node may have its own directory. The snapshots in the leader's say nothing about that of
    // a volume's node.
    if target.is_local { KnownBackups::None } else { known }
}

/// Returns the target with this name.
pub fn find<'v>(view: &'v View, name: &str) -> Result<&'v BackupTarget, ApiError> {
    let targets = &view.cluster().ok_or_else(ApiError::initializing)?.backup_targets;
    targets.iter().find(|target| target.name == name).ok_or_else(|| {
        ApiError::NotFound(format!("backup target {name} not found: {}", describe_choices(targets)))
    })
}

/// Lists the targets for an error message, or explains how to create one.
pub fn describe_choices(targets: &[BackupTarget]) -> String {
    if targets.is_empty() {
        return "an admin can create one with 'swarmctl backup-target create'".into();
    }
    let names: Vec<&str> = targets.iter().map(|target| target.name.as_str()).collect();
    format!("expected one of {}", names.join(", "))
}
