//! Selects the backup of a stack, and has the nodes download it as a snapshot.

use swarm_access::error::ApiError;
use swarm_api::id::IdBuf;
use swarm_control::context::ControlContext;
use swarm_control::stack::snapshot::import::Import;
use swarm_control::stack::snapshot::take;
use swarm_control::stack::{clone, remove};
use swarm_raft_store::View;
use swarm_rpc::prelude::*;

use super::archives::Archives;
use super::{access_error, check_name, select_repository};
use crate::AccessError;
use crate::restore::{default_node, select_backup};

/// Imports a backup, or continues to wait for the download of an earlier attempt.
pub async fn import(
    context: &ControlContext,
    archives: &Archives,
    request: ImportStackBackupRequest,
) -> Result<ImportStackBackupResponse, ApiError> {
    if request.to.is_empty() && request.clone_spec.is_some() {
        return Err(ApiError::Invalid("the options of a clone require its name".to_owned()));
    }
    let stack = if request.to.is_empty() { &request.stack } else { &request.to };
    check_name(stack)?;

    let id = take::new_id(context);
    let view = context.view().await?;
    if take::find_operation(&view, stack, &id).is_none() {
        let (target, mut archive) = read(&view, archives, &request).await?;
        let names = archive.volumes.iter().map(|volume| volume.annotations.clone());
        let source_volumes = names.map(|volume| volume.unwrap_or_default().name).collect();

        let mut clone_state = None;
        if !request.to.is_empty() {
            let options = request.clone_spec.clone().unwrap_or_default();
            let spec = CloneSpec { source: request.stack.clone(), ..options };
            let (view, now) = (context.store.view(), context.clock.now());
            clone_state = Some(clone::archive::isolate(&view, stack, spec, &mut archive, now)?);
        }

        let (id, stack) = (id.clone(), stack.clone());
        let import =
            Import { id, stack, archive, source_volumes, clone_state, target, select_node };
        import.begin(context).await?;
    }
    let result = take::await_end(context, stack, &id).await;
    let state = take::find_operation(&context.store.view(), stack, &id).cloned();

    // The empty clone would keep the next attempt from using its name.
    let has_failed = state
        .as_ref()
        .is_some_and(|state| matches!(state.phase(), VolumePhase::Failed | VolumePhase::Canceled));
    if has_failed && !request.to.is_empty() {
        remove(context, RemoveStackRequest { stack: stack.clone(), purge: true }).await?;
    }
    result.map(|()| ImportStackBackupResponse { snapshot: state.and_then(|state| state.snapshot) })
}

/// Returns the name of the target, and the archive in the requested backup.
async fn read(
    view: &View,
    archives: &Archives,
    request: &ImportStackBackupRequest,
) -> Result<(String, StackArchive), ApiError> {
    let stack = &request.stack;
    let (target, repository) = select_repository(view, stack, &request.target)?;
    let failed = |error: AccessError| access_error(stack, &target, &error);

    let backups = archives.list(&repository).await.map_err(failed)?;
    let selection =
        RestoreVolumeRequest { backup_id: request.backup_id.clone(), ..Default::default() };
    let backup = select_backup(&backups, &selection)
        .map_err(|error| error.at(&format!("stack {stack} in target {target}")))?;

    let archive = archives.download(&repository, &backup.id).await.map_err(failed)?;
    Ok((target, archive))
}

fn select_node(
    view: &View,
    volume: &Volume,
    source: &str,
    services: &[&Service],
) -> Result<IdBuf<Node>, ApiError> {
    Ok(default_node(view, volume, source, services)?.id().to_owned())
}
