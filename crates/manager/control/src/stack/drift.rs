//! Detects changes to a followed stack that did not come from its repository.

use swarm_api::object::Stored;
use swarm_api::{FollowStatus, Service, Stack, StackManifest};
use swarm_raft_store::View;

use super::outcome::earlier_rollback;
use super::{manifest, revision};
use crate::status::outcome::of_rolled_back;

/// Returns whether the objects of a followed stack differ from its applied commit. A manual
/// deployment records a revision, so the comparison uses the commit's revision instead of the
/// latest. If that is no longer retained, the stack has drifted.
pub fn has_drifted(view: &View, stack: &Stack) -> bool {
    let status = stack.follow.as_ref().and_then(|follow| follow.status.as_ref());
    let Some(status) = status.filter(|status| status.applied_revision > 0) else { return false };
    let Ok(applied) = revision::find(view, stack.name(), baseline(stack, status)) else {
        return true;
    };

    let current = manifest::capture(view, stack.name(), applied.file_ids());
    !manifest::has_same_specs(applied, &current)
}

/// Returns whether the services of the stack differ from `applied` for any reason other than an
/// automatic rollback.
pub fn has_edited_services(view: &View, stack: &str, applied: &StackManifest) -> bool {
    let current = manifest::capture(view, stack, applied.file_ids());
    if current.services.len() != applied.services.len() {
        return true;
    }

    for (current, declared) in current.services.iter().zip(&applied.services) {
        let Some(service) = view.by_name::<Service>(declared.spec_name()) else { return true };
        if current.spec != declared.spec && !was_rolled_back_from(view, service, declared) {
            return true;
        }
    }
    false
}

/// Returns whether the last change of the service was an automatic rollback of the `declared` spec.
/// After a hotfix and a second, failed update, the service has been rolled back to the hotfix.
fn was_rolled_back_from(view: &View, service: &Service, declared: &Service) -> bool {
    if of_rolled_back(service).is_none() || earlier_rollback(service).is_none() {
        return false;
    }

    let spec = service.history.last().and_then(|replaced| replaced.spec.clone());
    manifest::declared_state(view, &Service { spec, ..service.clone() }).spec == declared.spec
}

/// Returns the latest revision that matches the applied commit. An update of an external secret or
/// config records a revision with the commit of its predecessor.
fn baseline(stack: &Stack, status: &FollowStatus) -> u64 {
    let applied = stack.revisions.iter().find(|r| r.number == status.applied_revision);
    let commit = applied.map_or(&status.applied_commit, |revision| &revision.commit);
    if commit.is_empty() {
        return status.applied_revision;
    }

    let successor = stack.revisions.iter().rfind(|revision| {
        let is_rollback = revision.restored != 0;
        revision.number > status.applied_revision && !is_rollback && revision.commit == *commit
    });
    successor.map_or(status.applied_revision, |revision| revision.number)
}
