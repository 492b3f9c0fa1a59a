//! Backup target handlers. The credentials are stored with the cluster keys, which responses never
//! include. [`swarm_spec::backup_location`] defines the kinds of targets, and parses their locations.

mod contents;
mod safety;
mod validate;

use std::sync::Arc;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_control::in_use;
use swarm_control::write::WriteCheck;
use swarm_identity::backup_target::{find, repository, repository_in, stored_credentials};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;
use swarm_spec::backup_location;
use swarm_spec::volume::{claim, policy};

use self::contents::ReadError;
use crate::RepositoryClient;

/// Maximum number of targets. They are part of the cluster object, which is rewritten on every
/// change.
const MAX_TARGETS: usize = 32;

/// Creates a target, or replaces it if `request.update` is set. The target is read first, so that a
/// wrong address, key or password is rejected now, and not when a backup is due or needed.
pub(crate) async fn set(
    context: &ControlContext,
    client: &Arc<dyn RepositoryClient>,
    mut request: SetBackupTargetRequest,
) -> Result<SetBackupTargetResponse, ApiError> {
    let view = context.view().await?;
    let (target, mut credentials) = resolve(&view, &request)?;

    // The transaction rejects a name that is taken, unless this request is a retry.
    let is_duplicate = !request.update && find(&view, &target.name).is_ok();
    let is_checked = !request.skip_check && !is_duplicate;
    let mut contents = None;
    if is_checked && changes_access(&view, &target, &credentials) {
        let mut result = contents::read(&**client, &view, &target, &credentials).await;
        if matches!(result, Err(ReadError::WrongPassword)) {
            credentials.password = password_with_mark(&credentials.password);
            result = contents::read(&**client, &view, &target, &credentials).await;
            request.credentials.get_or_insert_default().password.clone_from(&credentials.password);
        }
        contents = Some(result.map_err(|error| rejection(&target, error))?);
    }
    if contents.as_ref().is_some_and(|found| *found == BackupTargetContents::default()) {
        validate::new_password(&view, &target, &credentials.password)?;
    }
    if is_checked && changes_storage(&view, &target) {
        let repository =
            repository_in(&view, &target, &credentials, backup_location::CLUSTER_REPOSITORY)?;
        safety::check(&**client, &target, &repository, request.allow_unversioned).await?;
    }

    context
        .write_idempotent(|tx| {
            if !request.update {
                check_can_create(tx.view(), &target.name)?;
            }
            let (target, credentials) = resolve(tx.view(), &request)?;
            store(tx, target, credentials)
        })
        .await?;

    let stored = find(&context.store.view(), &target.name)?.clone();
    Ok(SetBackupTargetResponse { target: Some(stored), contents })
}

/// Returns the password that 0.1.0 read from a file with a byte order mark. The backups of such a
/// target open only with the mark, so this is tried if `password` is wrong.
pub fn password_with_mark(password: &str) -> String {
    format!("{}{password}", swarm_text::BYTE_ORDER_MARK)
}

/// Returns the validated target and credentials that the request would store.
fn resolve(
    view: &View,
    request: &SetBackupTargetRequest,
) -> Result<(BackupTarget, BackupCredentials), ApiError> {
    let Some(requested) = request.target.clone() else {
        return Err(ApiError::Invalid("backup target must be provided".into()));
    };
    validate::target(&requested)?;

    let mut target = BackupTarget {
        last_snapshot: None,
        snapshot_error: String::new(),
        retention_error: String::new(),
        ..requested
    };
    let mut credentials = request.credentials.clone().unwrap_or_default();
    if request.update {
        keep_stored_values(view, &mut target, &mut credentials)?;
    } else if stored_cluster(view)?.backup_targets.is_empty() {
        // Volumes alone do not bring a cluster back: a database needs its stack and its password.
        target.cluster_snapshots |= !request.without_cluster_snapshots;
    }

    validate::credentials(&target, &credentials)?;
    Ok((target, credentials))
}

/// Returns whether the target is new, or would be accessed differently than the stored one. Other
/// settings must remain changeable while the target is unreachable.
fn changes_access(view: &View, target: &BackupTarget, credentials: &BackupCredentials) -> bool {
    let Ok(stored) = find(view, &target.name) else { return true };
    stored.url != target.url
        || stored.region != target.region
        || stored.ca_pem != target.ca_pem
        || stored_credentials(view, &target.name).ok() != Some(credentials)
}

/// Returns whether the target is new, moves, or may no longer be on a node's own disk.
fn changes_storage(view: &View, target: &BackupTarget) -> bool {
    let Ok(stored) = find(view, &target.name) else { return true };
    stored.url != target.url || stored.is_local != target.is_local
}

fn rejection(target: &BackupTarget, error: ReadError) -> ApiError {
    let remedy = match error {
        ReadError::Cluster(error) => return error,
        ReadError::WrongPassword => {
            "pass the password of these backups with --password-file, or choose another location"
        }
        ReadError::Unreadable(_) => "correct that, or use --skip-check if it is expected",
    };
    ApiError::Conflict(format!("{}: {error}: {remedy}", target.url))
}

fn check_can_create(view: &View, name: &str) -> Result<(), ApiError> {
    if find(view, name).is_ok() {
        return Err(ApiError::AlreadyExists(format!("backup target {name} already exists")));
    }

    if stored_cluster(view)?.backup_targets.len() >= MAX_TARGETS {
        return Err(ApiError::Conflict(format!(
            "cannot create backup target {name}: the limit is {MAX_TARGETS} targets"
        )));
    }
    Ok(())
}

/// Adds the status of the stored target, and the credentials that an update omits.
fn keep_stored_values(
    view: &View,
    target: &mut BackupTarget,
    credentials: &mut BackupCredentials,
) -> Result<(), ApiError> {
    let stored = find(view, &target.name)?;

    // The status describes the uploads to one location.
    if stored.url == target.url {
        target.last_snapshot.clone_from(&stored.last_snapshot);
        if target.cluster_snapshots {
            target.snapshot_error.clone_from(&stored.snapshot_error);
            target.retention_error.clone_from(&stored.retention_error);
        }
    }

    let old = stored_credentials(view, &target.name)?;
    if old.password == password_with_mark(&credentials.password) {
        credentials.password.clone_from(&old.password);
    }
    keep_if_omitted(&mut credentials.password, &old.password);
    if !validate::is_directory(target) {
        keep_if_omitted(&mut credentials.access_key_id, &old.access_key_id);
        keep_if_omitted(&mut credentials.secret_access_key, &old.secret_access_key);
    }
    Ok(())
}

fn keep_if_omitted(new: &mut String, old: &str) {
    if new.is_empty() {
        old.clone_into(new);
    }
}

fn store(
    tx: &mut Transaction,
    target: BackupTarget,
    credentials: BackupCredentials,
) -> Result<(), ApiError> {
    let mut cluster = stored_cluster(tx.view())?.clone();
    let keys = cluster.keys.get_or_insert_default();
    keys.backup_credentials.insert(target.name.clone(), credentials);

    cluster.backup_targets.retain(|other| other.name != target.name);
    cluster.backup_targets.push(target);
    cluster.backup_targets.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(tx.update(cluster)?)
}

/// Lists the volumes and the cluster snapshots in a target.
pub(crate) async fn list_contents(
    context: &ControlContext,
    client: &Arc<dyn RepositoryClient>,
    request: ListBackupTargetContentsRequest,
) -> Result<ListBackupTargetContentsResponse, ApiError> {
    let view = context.view().await?;
    let target = find(&view, &request.target)?;
    let credentials = stored_credentials(&view, &target.name)?;

    match contents::read(&**client, &view, target, credentials).await {
        Ok(contents) => Ok(ListBackupTargetContentsResponse { contents: Some(contents) }),
        Err(ReadError::Cluster(error)) => Err(error),
        Err(error) => Err(ApiError::Conflict(format!("{}: {error}", target.url))),
    }
}

pub(crate) async fn remove(
    context: &ControlContext,
    request: RemoveBackupTargetRequest,
) -> Result<RemoveBackupTargetResponse, ApiError> {
    let name = &request.name;
    context
        .write_idempotent(|tx| {
            find(tx.view(), name)?;
            check_unused(tx.view(), name)?;

            let mut cluster = stored_cluster(tx.view())?.clone();
            cluster.backup_targets.retain(|target| target.name != *name);
            cluster.keys.get_or_insert_default().backup_credentials.remove(name);
            Ok(tx.update(cluster)?)
        })
        .await?;
    Ok(RemoveBackupTargetResponse {})
}

fn check_unused(view: &View, name: &str) -> Result<(), ApiError> {
    let uses_target = |spec: &ServiceSpec| referenced_targets(spec).any(|target| target == name);
    let current =
        view.all::<Service>().filter(|service| service.spec.as_ref().is_some_and(uses_target));
    let services = in_use::service_names(current, view, uses_target);
    if !services.is_empty() {
        let services = services.join(", ");
        return Err(ApiError::Conflict(format!(
            "backup target {name} is in use by service {services}"
        )));
    }

    for volume in view.all::<Volume>() {
        if volume.operation.as_ref().is_some_and(|operation| operation.target == name) {
            return Err(ApiError::Conflict(format!(
                "backup target {name} is in use by an operation on volume {}",
                volume.name()
            )));
        }
    }
    Ok(())
}

pub(crate) async fn get_repository(
    context: &ControlContext,
    request: GetBackupRepositoryRequest,
) -> Result<GetBackupRepositoryResponse, ApiError> {
    let path = match request.volume.as_str() {
        "" => backup_location::CLUSTER_REPOSITORY.to_owned(),
        volume => volume_path(volume)?,
    };
    let repository = repository(&context.view().await?, &request.target, &path)?;
    Ok(GetBackupRepositoryResponse { repository: Some(repository) })
}

/// Returns the path of a volume's repository. Fails for an invalid name, which could lead to
/// another repository.
pub(crate) fn volume_path(volume: &str) -> Result<String, ApiError> {
    name::validate_volume(volume).map_err(|error| ApiError::Invalid(format!("volume: {error}")))?;
    Ok(backup_location::volume_repository(volume))
}

/// Rejects a service whose backup policies name a target that does not exist.
pub(crate) struct TargetReferences;

impl WriteCheck for TargetReferences {
    fn check_service(&self, view: &View, service: &Service) -> Result<(), ApiError> {
        for target in service.spec.iter().flat_map(referenced_targets) {
            find(view, target).map_err(|error| error.at(&format!("service {}", service.name())))?;
        }
        Ok(())
    }
}

fn referenced_targets(spec: &ServiceSpec) -> impl Iterator<Item = &String> {
    let mounts = spec.task.iter().flat_map(claim::named_mounts);
    mounts.filter_map(|mount| mount.volume_labels.get(policy::TARGET_LABEL))
}
