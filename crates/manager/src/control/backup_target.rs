//! Backup targets. Their credentials are stored with the cluster keys, which responses never include.

use swarm_api::*;
use swarm_raft_store::View;

use super::context::stored_cluster;
use crate::error::ApiError;

/// Returns the repository at `path` within a target, with the password derived for it. Fails if the target does not exist.
pub(crate) fn repository(
    view: &View,
    target: &str,
    path: &str,
) -> Result<BackupRepository, ApiError> {
    let BackupTarget { url, region, ca_pem, .. } = find(view, target)?.clone();
    let keys = stored_cluster(view)?.keys.as_ref();
    let missing = || ApiError::Internal(format!("backup target {target} has no credentials"));
    let stored = keys.and_then(|keys| keys.backup_credentials.get(target)).ok_or_else(missing)?;
    let password = swarm_ca::repository_password(&stored.password, path);
    let credentials = Some(BackupCredentials { password, ..stored.clone() });
    Ok(BackupRepository { url, path: path.to_owned(), region, ca_pem, credentials })
}

/// Returns the target with this name.
pub(super) fn find<'v>(view: &'v View, name: &str) -> Result<&'v BackupTarget, ApiError> {
    let targets = &stored_cluster(view)?.backup_targets;
    targets.iter().find(|target| target.name == name).ok_or_else(|| {
        ApiError::NotFound(format!("backup target {name} not found: {}", describe_choices(targets)))
    })
}

/// Lists the targets for an error message, or explains how to create one.
pub(super) fn describe_choices(targets: &[BackupTarget]) -> String {
    if targets.is_empty() {
        return "an admin can create one with 'swarmctl backup-target create'".into();
    }
    let names: Vec<&str> = targets.iter().map(|target| target.name.as_str()).collect();
    format!("expected one of {}", names.join(", "))
}
