//! Backups of whole stacks. The nodes upload a snapshot as ordinary backups of its volumes. The leader
//! then stores an archive that names them, so a listed backup of a stack has all of its parts. See
//! `docs/design/snapshots.md`.

pub mod archives;
pub mod import;

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::stack::snapshots::upload_id;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_control::operator;
use swarm_control::operator::ownership::stack_name;
use swarm_control::stack::snapshot::{export, take};
use swarm_control::volume::reported::sanitize_error;
use swarm_identity::backup_target;
use swarm_raft_store::View;
use swarm_rpc::prelude::*;
use swarm_spec::backup_location::stack_repository;

use self::archives::Archives;
use crate::AccessError;
use crate::volume_backup::DeclaredPolicy;

/// Backs up a stack, or continues to wait for the backup of an earlier attempt.
pub async fn back_up(
    context: &ControlContext,
    archives: &Archives,
    request: BackupStackRequest,
) -> Result<BackupStackResponse, ApiError> {
    let stack = request.stack.as_str();
    operator::check_stack(context.client.as_ref(), stack)?;

    let id = take::new_id(context);
    let begin = context.write(|tx| {
        if let Some(earlier_attempt) = take::find_operation(tx.view(), stack, &id) {
            return Ok(earlier_attempt.target.clone());
        }
        let (target, _) = select_repository(tx.view(), stack, &request.target)?;
        export::begin(context, tx, stack, &id, |view, volume, operation| {
            operation.target.clone_from(&target);
            operation.exclude = exclusions(view, volume);
            // The earlier backups can be larger because of their dumps.
            operation.accept_shrink = true;
        })?;
        Ok(target)
    });
    let target = begin.await?;
    take::await_end(context, stack, &id).await?;
    take::await_end(context, stack, &upload_id(&id)).await?;

    let view = context.store.view();
    let archive = export::archive(&view, stack, &id)?;
    let (target, repository) = select_repository(&view, stack, &target)?;
    let uploaded = archives.upload(&repository, &archive).await;
    context.write(|tx| export::end(tx, &id)).await?;

    let backup = uploaded.map_err(|error| access_error(stack, &target, &error))?;
    Ok(describe(backup.id, target, &archive))
}

/// Returns the paths to leave out. A policy with a dump may exclude the database's own files, but a
/// snapshot has no current dump.
fn exclusions(view: &View, volume: &str) -> Vec<String> {
    let policy = DeclaredPolicy::of(view, volume).map(|declared| declared.policy);
    policy.filter(|policy| policy.before.is_empty()).unwrap_or_default().exclude
}

fn describe(id: String, target: String, archive: &StackArchive) -> BackupStackResponse {
    let warnings = archive.manifest.iter().filter_map(external_files_warning).collect();
    let mut response = BackupStackResponse { id, target, warnings, ..Default::default() };

    for ArchivedVolume { annotations, backup, .. } in &archive.volumes {
        response.volumes.extend(annotations.iter().map(|volume| volume.name.clone()));
        if let Some(backup) = backup {
            response.size_bytes = response.size_bytes.saturating_add(backup.size_bytes);
            response.added_bytes = response.added_bytes.saturating_add(backup.added_bytes);
        }
    }
    response
}

fn external_files_warning(manifest: &StackManifest) -> Option<String> {
    let own: BTreeSet<&str> = manifest.file_ids().collect();
    let mut names = BTreeSet::new();
    for container in manifest.services.iter().filter_map(Service::container) {
        let secrets = container.secrets.iter().map(|file| (&file.secret_id, &file.secret_name));
        let configs = container.configs.iter().map(|file| (&file.config_id, &file.config_name));
        let external = secrets.chain(configs).filter(|(id, _)| !own.contains(id.as_str()));
        names.extend(external.map(|(_, name)| name.as_str()));
    }

    let names = Vec::from_iter(names).join(", ");
    (!names.is_empty()).then(|| {
        format!(
            "the backup lacks {names}, because external secrets and configs do not belong to the \
             stack: keep their data for a restore in another cluster"
        )
    })
}

/// Lists the backups of a stack, which need not exist any longer.
pub async fn list(
    context: &ControlContext,
    archives: &Archives,
    request: ListStackBackupsRequest,
) -> Result<ListBackupsResponse, ApiError> {
    let stack = request.stack.as_str();
    operator::check_stack(context.client.as_ref(), stack)?;

    let (target, repository) = select_repository(&context.view().await?, stack, &request.target)?;
    let listed = archives.list(&repository).await;
    let backups = listed.map_err(|error| access_error(stack, &target, &error))?;
    Ok(ListBackupsResponse { backups, target })
}

/// Returns the stack's repository, and the name of its target: `requested`, that of the volumes'
/// policies, or the only one.
fn select_repository(
    view: &View,
    stack: &str,
    requested: &str,
) -> Result<(String, BackupRepository), ApiError> {
    check_name(stack)?;
    let targets = &stored_cluster(view)?.backup_targets;

    let volumes = view.all::<Volume>().filter(|volume| stack_name(*volume) == stack);
    let policies = volumes.filter_map(|volume| DeclaredPolicy::of(view, volume.name()));
    let mut names: BTreeSet<String> = policies.map(|declared| declared.policy.target).collect();
    if !requested.is_empty() {
        names = [requested.to_owned()].into();
    } else if names.is_empty() {
        names.extend(targets.iter().map(|target| target.name.clone()));
    }

    let Some(name) = names.pop_first().filter(|_| names.is_empty()) else {
        return Err(ApiError::Invalid(format!(
            "stack {stack}: a backup target is required: {}",
            backup_target::describe_choices(targets)
        )));
    };
    let repository = backup_target::repository(view, &name, &stack_repository(stack))?;
    Ok((name, repository))
}

fn check_name(stack: &str) -> Result<(), ApiError> {
    name::validate_service(stack).map_err(|error| ApiError::Invalid(format!("stack: {error}")))?;
    Ok(())
}

/// Clients retry `Unavailable`, which would only delay the error for an unreachable target.
fn access_error(stack: &str, target: &str, error: &AccessError) -> ApiError {
    let cause = sanitize_error(&error.to_string());
    ApiError::Conflict(format!(
        "failed to access the backups of stack {stack} in target {target}: {cause}"
    ))
}
