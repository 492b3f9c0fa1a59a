//! Backup target handlers. The credentials are stored with the cluster keys, which responses never include.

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

/// Maximum number of targets. They are part of the cluster object, which is rewritten on every change.
const MAX_TARGETS: usize = 32;

pub(crate) async fn set(
    context: &ControlContext,
    request: SetBackupTargetRequest,
) -> Result<SetBackupTargetResponse, ApiError> {
    let missing = || ApiError::Invalid("backup target must be provided".into());
    let target = request.target.ok_or_else(missing)?;
    validate::target(&target)?;
    let credentials = request.credentials.unwrap_or_default();
    let write = |tx: &mut Transaction| {
        let (target, credentials) = (target.clone(), credentials.clone());
        if request.update {
            update(tx, target, credentials)
        } else {
            create(tx, target, credentials)
        }
    };
    context.write_idempotent(write).await?;
    Ok(SetBackupTargetResponse { target: Some(find(&context.store.view(), &target.name)?.clone()) })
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
    store(
        tx,
        BackupTarget { last_snapshot: None, snapshot_error: String::new(), ..target },
        credentials,
    )
}

fn update(
    tx: &mut Transaction,
    mut target: BackupTarget,
    mut credentials: BackupCredentials,
) -> Result<(), ApiError> {
    let stored = find(tx.view(), &target.name)?;
    let is_same_location = stored.url == target.url;
    target.last_snapshot = stored.last_snapshot.clone().filter(|_| is_same_location);
    let keeps_error = is_same_location && target.cluster_snapshots;
    target.snapshot_error = if keeps_error { stored.snapshot_error.clone() } else { String::new() };
    let keep = |new: &mut String, old: &String| {
        if new.is_empty() {
            new.clone_from(old);
        }
    };
    let old = stored_credentials(tx.view(), &target.name)?;
    keep(&mut credentials.password, &old.password);
    if !validate::is_directory(&target) {
        keep(&mut credentials.access_key_id, &old.access_key_id);
        keep(&mut credentials.secret_access_key, &old.secret_access_key);
    }
    store(tx, target, credentials)
}

fn store(
    tx: &mut Transaction,
    target: BackupTarget,
    credentials: BackupCredentials,
) -> Result<(), ApiError> {
    validate::credentials(&target, &credentials)?;
    let mut cluster = stored_cluster(tx.view())?.clone();
    cluster
        .keys
        .get_or_insert_default()
        .backup_credentials
        .insert(target.name.clone(), credentials);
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
    let commit = context.write_idempotent(|tx| {
        find(tx.view(), name)?;
        check_unused(tx.view(), name)?;
        let mut cluster = stored_cluster(tx.view())?.clone();
        cluster.backup_targets.retain(|target| target.name != *name);
        cluster.keys.get_or_insert_default().backup_credentials.remove(name);
        Ok(tx.update(cluster)?)
    });
    commit.await.map(|_| RemoveBackupTargetResponse {})
}

fn check_unused(view: &View, name: &str) -> Result<(), ApiError> {
    let in_use =
        |user| Err(ApiError::Conflict(format!("backup target {name} is in use by {user}")));
    let uses_target = |spec: &ServiceSpec| referenced_targets(spec).any(|target| target == name);
    let current = view.all::<Service>().filter(|s| s.spec.as_ref().is_some_and(uses_target));
    let services = in_use::service_names(current, view, uses_target);
    if !services.is_empty() {
        return in_use(format!("service {}", services.join(", ")));
    }
    let is_busy = |volume: &&Volume| volume.operation.as_ref().is_some_and(|op| op.target == name);
    match view.all::<Volume>().find(is_busy) {
        Some(volume) => in_use(format!("an operation on volume {}", volume.name())),
        None => Ok(()),
    }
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

/// Returns the path of a volume's repository. Fails for an invalid name, which could lead to another repository.
pub(crate) fn volume_path(volume: &str) -> Result<String, ApiError> {
    name::validate_volume(volume).map_err(|error| ApiError::Invalid(format!("volume: {error}")))?;
    Ok(backup::volume_repository(volume))
}

/// Rejects a service whose backup policies name a target that does not exist.
pub(crate) struct TargetReferences;

impl WriteCheck for TargetReferences {
    fn check_service(&self, view: &View, service: &Service) -> Result<(), ApiError> {
        let mut targets = service.spec.iter().flat_map(referenced_targets);
        let result = targets.try_for_each(|target| find(view, target).map(drop));
        result.map_err(|error| error.at(&format!("service {}", service.name())))
    }
}

fn referenced_targets(spec: &ServiceSpec) -> impl Iterator<Item = &String> {
    let mounts = spec.task.iter().flat_map(claim::named_mounts);
    mounts.filter_map(|mount| mount.volume_labels.get(policy::TARGET_LABEL))
}
