//! Decides whether a failed revision has lost a built image. Pure.
//!
//! Without a cluster registry, a new image exists only on the leader until another node has copied
//! it. If the leader fails before that, the commit is not at fault, and can be built again.

use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{Service, Stack, StackRevision, Task};
use swarm_control::stack::{drift, revision, state};
use swarm_raft_store::View;
use swarm_reference::ImageRef;
use swarm_reference::stack_tag::REPOSITORY_TAG;

/// Number of failed revisions of one commit after which it is no longer rebuilt.
const MAX_FAILURES: usize = 3;

/// The decision to build and deploy the applied commit again.
pub struct Rebuild {
    /// Precondition of the deployment, so that it does not undo a change made during the build.
    pub stack_state: String,
}

/// Returns a rebuild if a task of the failed revision could not get an image that was built for it.
pub fn plan(view: &View, stack: &Stack) -> Option<Rebuild> {
    let failed = repeatable_revision(stack)?;
    let manifest = revision::find(view, stack.name(), failed.number).ok()?;
    if drift::has_edited_services(view, stack.name(), manifest) {
        return None;
    }

    let deployed_at = UnixTime::from(failed.created_at?);
    for spec in manifest.services.iter().filter_map(|service| service.spec.as_ref()) {
        let Some(image) = spec.container().map(|container| &container.image) else { continue };
        let Some(service) = view.by_name::<Service>(spec.name()) else { continue };

        let mut tasks = view.tasks_by_service(service.id());
        if is_local_build(image) && tasks.any(|task| has_missed(task, image, deployed_at)) {
            return Some(Rebuild { stack_state: state::identify(view, stack.name()) });
        }
    }
    None
}

/// Returns the latest revision if it belongs to the applied commit, has failed, and may be retried.
fn repeatable_revision(stack: &Stack) -> Option<&StackRevision> {
    let status = stack.follow.as_ref()?.status.as_ref()?;
    let latest = stack.revisions.last().filter(|last| last.number == status.applied_revision)?;
    let outcome = latest.outcome.as_ref().filter(|outcome| outcome.result().is_failure())?;

    // The status has a copy of the revision's failure, unless a sync has been rejected since.
    if status.failure.as_ref().is_some_and(|failure| failure.occurred_at != outcome.finished_at) {
        return None;
    }

    let attempts = stack.revisions.iter().filter(|revision| revision.commit == latest.commit);
    let failures = attempts.filter(|revision| revision.result().is_failure()).count();
    (failures < MAX_FAILURES).then_some(latest)
}

/// Returns whether a repository's build has produced the image, without pushing it to a registry.
fn is_local_build(reference: &str) -> bool {
    let Ok(image) = ImageRef::parse(reference) else { return false };
    image.tag.as_deref() == Some(REPOSITORY_TAG) && !image.has_registry_host()
}

/// Returns whether the task could not get `image`. One from before `deployed_at` does not count,
/// because a rebuild can produce the same digest.
fn has_missed(task: &Task, image: &str, deployed_at: UnixTime) -> bool {
    let created_at = task.meta.and_then(|meta| meta.created_at).map(UnixTime::from);

    created_at.is_some_and(|created_at| created_at >= deployed_at)
        && task.status.as_ref().is_some_and(|status| status.image_unavailable)
        && task.container().is_some_and(|container| container.image == image)
}
