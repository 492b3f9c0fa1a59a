//! Describes an uploaded snapshot as an archive, from which any cluster can [`import`](super::import)
//! the stack.

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::snapshot_ref::Cause;
use swarm_api::stack::snapshots::upload_id;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;

use super::{scope, take, volumes_of};
use crate::context::ControlContext;
use crate::stack::file::StackFile;

/// Begins the snapshot `id`, which the nodes upload. `configure` sets the target of each volume.
pub fn begin(
    context: &ControlContext,
    tx: &mut Transaction,
    stack: &str,
    id: &str,
    configure: impl Fn(&View, &str, &mut VolumeOperation),
) -> Result<(), ApiError> {
    scope::check_complete(context, tx.view(), stack)?;
    take::begin(context, tx, stack, id, Cause::Backup)?;

    let view = tx.view().clone();
    for volume in volumes_of(&view, stack) {
        let Some(mut operation) = volume.operation.clone().filter(|state| state.id == id) else {
            continue;
        };
        configure(&view, volume.name(), &mut operation);
        tx.update(Volume { operation: Some(operation), ..volume.clone() })?;
    }
    Ok(())
}

/// Returns the archive of the snapshot `id`, whose upload has succeeded.
pub fn archive(view: &View, stack: &str, id: &str) -> Result<StackArchive, ApiError> {
    let changed = || {
        ApiError::Conflict(format!("stack {stack} has changed at the end of its backup: try again"))
    };
    let mut manifest = view.get::<StackManifest>(Id::new(id)).ok_or_else(changed)?.clone();
    manifest.secrets = with_data(view, &manifest.secrets).ok_or_else(changed)?;
    manifest.configs = with_data(view, &manifest.configs).ok_or_else(changed)?;
    for container in containers_mut(&mut manifest.services) {
        use_names_of(&manifest.secrets, container);
        use_names_of(&manifest.configs, container);
    }

    let upload_id = upload_id(id);
    let mut volumes = Vec::new();
    for volume in volumes_of(view, stack) {
        let upload = volume.find_operation(&upload_id);
        if let Some(backup) = upload.and_then(|upload| upload.progress.as_ref()?.backup.clone()) {
            volumes.push(ArchivedVolume {
                annotations: volume.annotations.clone(),
                anonymous: volume.anonymous.clone(),
                backup: Some(backup),
            });
        }
    }

    let upload = take::find_operation(view, stack, &upload_id);
    let snapshot = upload.and_then(|upload| upload.snapshot.clone()).ok_or_else(changed)?;
    if usize::try_from(snapshot.volume_count) != Ok(volumes.len()) {
        return Err(changed());
    }

    let stored = view.by_name::<Stack>(stack).cloned().unwrap_or_default();
    Ok(StackArchive {
        snapshot: Some(snapshot),
        manifest: Some(manifest),
        variables: stored.variables,
        update_snapshots: stored.update_snapshots,
        volumes,
    })
}

/// Returns a manifest's secrets or configs with their data, unless one has been removed.
fn with_data<T: StackFile>(view: &View, files: &[T]) -> Option<Vec<T>> {
    let mut complete = Vec::new();
    for file in files {
        // Routes refer to the recorded name, which an update of the data changes.
        let mut stored = view.get::<T>(file.id())?.clone();
        stored.rename(file.name());
        complete.push(stored);
    }
    Some(complete)
}

/// Gives each reference the name of its file, because IDs mean nothing in another cluster.
fn use_names_of<T: StackFile>(files: &[T], container: &mut ContainerSpec) {
    for (id, name) in T::references_mut(container) {
        if let Some(file) = files.iter().find(|file| file.id().as_str() == id.as_str()) {
            file.name().clone_into(name);
        }
    }
}

pub(super) fn containers_mut(services: &mut [Service]) -> impl Iterator<Item = &mut ContainerSpec> {
    services
        .iter_mut()
        .filter_map(|service| service.spec.as_mut()?.task.as_mut()?.container.as_mut())
}

/// Removes the manifest of the snapshot `id`, whose copies expire by themselves.
pub fn end(tx: &mut Transaction, id: &str) -> Result<(), ApiError> {
    if tx.view().get::<StackManifest>(Id::new(id)).is_some() {
        tx.remove::<StackManifest>(Id::new(id))?;
    }
    Ok(())
}
