//! Recognizes that another change has replaced the caller's, whose wait must then fail instead of
//! reporting the other's outcome. Performs no I/O.

use swarm_api::{RolloutStatus, Service, StackRevision, UpdateState};

use super::progress::{Status, WaitTarget};

/// The caller's change of one service.
#[derive(Debug, Default)]
pub struct OwnChange {
    revision: Option<u64>,
    has_replicas: Option<bool>,
}

impl OwnChange {
    pub fn new(target: &WaitTarget) -> Self {
        Self { revision: target.revision, has_replicas: None }
    }

    /// Returns the status of the wait if `rollout` does not describe the caller's change. With
    /// `follows_rollback`, a rollback of that change counts as a part of it.
    pub fn check(
        &mut self,
        service: &Service,
        rollout: &RolloutStatus,
        follows_rollback: bool,
    ) -> Option<Status> {
        use UpdateState::{RollbackCompleted, RollbackPaused, RollbackStarted};

        let current = rollout.revision;
        let own = *self.revision.get_or_insert(current);
        // The watch has yet to deliver the change. A manager of version 0.1 reports no revision.
        if (1..own).contains(&current) {
            return Some(Status::InProgress);
        }

        let is_rollback = current == own + 1
            && matches!(
                service.update_state(),
                RollbackStarted | RollbackPaused | RollbackCompleted
            );
        if current > own && !(is_rollback && follows_rollback) {
            return Some(Status::Failed(describe(own, current, &service.author)));
        }

        // A service without replicas converges at once, whether or not its tasks would work.
        let is_autoscaled = service.spec.as_ref().is_some_and(|spec| spec.autoscale.is_some());
        let has_replicas = service.replicas() != Some(0) || is_autoscaled;
        let was_stopped = *self.has_replicas.get_or_insert(has_replicas) && !has_replicas;
        was_stopped.then(|| Status::Failed("service was scaled to zero in the meantime".to_owned()))
    }
}

/// Describes how revision `number` of a stack was replaced before it had worked, if it was.
/// `has_failed` says whether the wait has another error, which describes a failed revision better.
pub fn in_stack(revisions: &[StackRevision], number: u64, has_failed: bool) -> Option<String> {
    let result = revisions.iter().find(|own| own.number == number).map(StackRevision::result);
    if result.is_some_and(|result| result.has_worked() || (result.is_failure() && has_failed)) {
        return None;
    }

    let later = revisions.iter().filter(|revision| revision.number > number);
    let next = later.min_by_key(|revision| revision.number)?;
    Some(describe(number, next.number, &next.author))
}

fn describe(own: u64, next: u64, author: &str) -> String {
    let text = format!("revision {own} was superseded by revision {next}");
    if author.is_empty() { text } else { format!("{text} ({author})") }
}

#[cfg(test)]
mod tests {
    use swarm_api::{DeployOutcome, DeployResult};

    use super::*;

    #[test]
    fn stack_revision_is_superseded_unless_it_has_its_own_result() {
        let revision = |number, result| StackRevision {
            number,
            author: "ann".into(),
            outcome: Some(DeployOutcome::new(result)),
            ..StackRevision::default()
        };
        let superseded = Some("revision 2 was superseded by revision 3 (ann)");

        for (result, has_failed, expected) in [
            (DeployResult::Superseded, false, superseded),
            (DeployResult::Superseded, true, superseded),
            (DeployResult::Failed, false, superseded),
            (DeployResult::Failed, true, None),
            (DeployResult::Succeeded, false, None),
        ] {
            let revisions = [revision(2, result), revision(3, DeployResult::Succeeded)];
            assert_eq!(in_stack(&revisions, 2, has_failed).as_deref(), expected, "{result:?}");
            assert_eq!(in_stack(&revisions, 3, has_failed), None);
        }
    }
}
