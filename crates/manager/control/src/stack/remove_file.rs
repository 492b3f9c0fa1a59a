//! Removes one secret or config.
//!
//! `docker stack rm` removes the stack's services, and then each of its secrets and configs by ID. The
//! volumes stay, so each value stays too, as `NAME.old`. Its name becomes free, because a Docker client
//! cannot change the data of a name that exists.

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::{Service, Stack, Task, stack};
use swarm_raft_store::{Transaction, View};

use super::data::{StackData, holds_data};
use super::file::StackFile;
use super::versions::replaced_name;
use crate::context::ControlContext;
use crate::operator::ownership::{members, stack_name};
use crate::secret_config;

/// Removes the object. If the request `may_remove_stack`, a stack with data keeps the value.
pub async fn remove_file<T: StackFile>(
    context: &ControlContext,
    reference: &str,
    may_remove_stack: bool,
) -> Result<(), ApiError> {
    let kept_id = context.nth_new_id(0);
    let write = context.write_idempotent(|tx| {
        let before = tx.view().clone();
        remove_versions::<T>(tx, reference)?;

        let by_id = before.get::<T>(Id::new(reference)).filter(|_| may_remove_stack);
        match by_id.filter(|file| has_only_data(&before, stack_name(*file))) {
            Some(file) => keep_value(tx, file, &kept_id),
            None => Ok(()),
        }
    });
    write.await.map(drop)
}

/// Removes a secret or config. If `reference` is its name, also removes the unused versions that
/// updates have replaced.
fn remove_versions<T: StackFile>(tx: &mut Transaction, reference: &str) -> Result<(), ApiError> {
    let view = tx.view().clone();
    secret_config::remove_one::<T>(tx, reference)?;

    // Clients that remove all objects of a stack pass each ID, and expect each to exist. A removal
    // by ID therefore leaves the other versions alone.
    let Some(removed) = view.by_name::<T>(reference) else { return Ok(()) };

    // The versions that deployments have created are left to the stack's garbage collection.
    let managed = view.by_name::<Stack>(stack_name(removed)).map(|stack| &stack.managed_files);
    for file in
        members::<T>(&view, stack_name(removed)).filter(|file| file.version_of() == reference)
    {
        let is_managed = managed.is_some_and(|ids| ids.iter().any(|id| id == file.id().as_str()));
        if !is_managed && T::services_using(&view, file.id()).is_empty() {
            tx.remove::<T>(file.id())?;
        }
    }
    Ok(())
}

/// Returns whether the stack has data, but no longer any service. A Docker client's stack has no
/// history, so only the tasks that are still stopping show its bind mounts and shares.
fn has_only_data(view: &View, stack: &str) -> bool {
    if stack.is_empty() || members::<Service>(view, stack).next().is_some() {
        return false;
    }

    let is_member = |task: &&Task| stack::namespace(task.service_annotations.as_ref()) == stack;
    let specs = view.all::<Task>().filter(is_member).filter_map(|task| task.spec.as_deref());
    let mut mounts = specs.flat_map(|spec| &spec.container).flat_map(|container| &container.mounts);
    mounts.any(holds_data) || !StackData::find(view, stack).is_empty()
}

/// Stores the value of the `removed` object again, unless a replaced version already has that value.
fn keep_value<T: StackFile>(tx: &mut Transaction, removed: &T, id: &str) -> Result<(), ApiError> {
    let view = tx.view().clone();
    let is_version = !removed.version_of().is_empty();
    let base = if is_version { removed.version_of() } else { removed.name() };

    let mut versions = members::<T>(&view, stack_name(removed)).filter(|f| f.version_of() == base);
    if versions.any(|version| version.has_same_content(removed)) {
        return Ok(());
    }

    // The suffix may not fit, and a version needs none.
    let name = replaced_name(base, |name| view.by_name::<T>(name).is_some());
    let name = if is_version || name.is_empty() { removed.name() } else { &name };
    let mut kept = removed.with_identity(id, name);
    kept.set_version_of(base);
    Ok(tx.create(kept)?)
}
