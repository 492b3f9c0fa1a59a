//! Backup target handlers. The credentials are stored with the cluster keys, which responses never
//! include.

mod validate;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_control::in_use;
use swarm_control::write::WriteCheck;
use swarm_identity::backup_target::{find, repository, stored_credentials};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;
use swarm_spec::backup;
use swarm_spec::volume::{claim, policy};

/// Maximum number of targets. They are part of the cluster object, which is rewritten on every
/// change.
const MAX_TARGETS: usize = 32;

/// Creates a target, or replaces it if `request.update` is set.
pub(crate) async fn set(
    context: &ControlContext,
    request: SetBackupTargetRequest,
) -> Result<SetBackupTargetResponse, ApiError> {
    let target =
        request.target.ok_or_else(|| ApiError::Invalid("backup target must be provided".into()))?;
    validate::target(&target)?;
    let credentials = request.credentials.unwrap_or_default();

    context
        .write_idempotent(|tx| {
            if request.update {
                update(tx, target.clone(), credentials.clone())
            } else {
                create(tx, target.clone(), credentials.clone())
            }
        })
        .await?;

    let stored = find(&context.store.view(), &target.name)?.clone();
    Ok(SetBackupTargetResponse { target: Some(stored) })
}

fn create(
    tx: &mut Transaction,
    target: BackupTarget,
    credentials: BackupCredentials,
) -> Result<(), ApiError> {
    let name = &target.name;
    if find(tx.view(), name).is_ok() {
        return Err(ApiError::AlreadyExists(format!("backup target {name} already exists")));
    }

    if stored_cluster(tx.view())?.backup_targets.len() >= MAX_TARGETS {
        return Err(ApiError::Conflict(format!(
            "cannot create backup target {name}: the limit is {MAX_TARGETS} targets"
        )));
    }

    let target = BackupTarget { last_snapshot: None, snapshot_error: String::new(), ..target };
    store(tx, target, credentials)
}

fn update(
    tx: &mut Transaction,
    mut target: BackupTarget,
    mut credentials: BackupCredentials,
) -> Result<(), ApiError> {
    let stored = find(tx.view(), &target.name)?;

    // The status describes the uploads to one location.
    let is_same_location = stored.url == target.url;
    target.last_snapshot = if is_same_location { stored.last_snapshot.clone() } else { None };
    let keeps_error = is_same_location && target.cluster_snapshots;
    target.snapshot_error = if keeps_error { stored.snapshot_error.clone() } else { String::new() };

    let old = stored_credentials(tx.view(), &target.name)?;
    keep_if_omitted(&mut credentials.password, &old.password);
    if !validate::is_directory(&target) {
        keep_if_omitted(&mut credentials.access_key_id, &old.access_key_id);
        keep_if_omitted(&mut credentials.secret_access_key, &old.secret_access_key);
    }

    store(tx, target, credentials)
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
    validate::credentials(&target, &credentials)?;

    let mut cluster = stored_cluster(tx.view())?.clone();
    let keys = cluster.keys.get_or_insert_default();
    keys.backup_credentials.insert(target.name.clone(), credentials);

    cluster.backup_targets.retain(|other| other.name != target.name);
    cluster.backup_targets.push(target);
    cluster.backup_targets.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(tx.update(cluster)?)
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
        "" => backup::CLUSTER_REPOSITORY.to_owned(),
        volume => volume_path(volume)?,
    };
    let repository = repository(&context.view().await?, &request.target, &path)?;
    Ok(GetBackupRepositoryResponse { repository: Some(repository) })
}

/// Returns the path of a volume's repository. Fails for an invalid name, which could lead to
/// another repository.
pub(crate) fn volume_path(volume: &str) -> Result<String, ApiError> {
    name::validate_volume(volume).map_err(|error| ApiError::Invalid(format!("volume: {error}")))?;
    Ok(backup::volume_repository(volume))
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
