//! The conditions that a node must meet to keep a new version. All functions are pure.

use std::time::Duration;

use swarm_api::time::UnixTime;
use swarm_api::{PeerPath, Task, TaskState, TerminationReason};

use crate::plan::{Member, abbreviate};

/// Time for which a node must stay healthy. Its first task statuses arrive within it.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Time for which a node may stay unhealthy after its daemon has started.
const UNHEALTHY_TIMEOUT: Duration = Duration::from_secs(30);
/// Age from which the failure of a task is attributed to the upgrade. Younger tasks may belong to
/// a service that was crashing anyway.
const STABLE_AGE: Duration = Duration::from_secs(60);

/// Returns whether a result of the health checks that has `lasted` this long is final.
pub(crate) fn is_conclusive(is_healthy: bool, lasted: Duration) -> bool {
    lasted >= if is_healthy { SETTLE_TIME } else { UNHEALTHY_TIMEOUT }
}

/// Returns whether `task` has lost its lease since an install `started_at`, or had been stable and
/// was killed or lost.
pub(crate) fn has_failed_since(task: &Task, started_at: UnixTime) -> bool {
    // These times come from the leader's clock, unlike the one in the status.
    let meta = task.meta.unwrap_or_default();
    let created_at = meta.created_at.map_or(UnixTime::EPOCH, UnixTime::from);
    let updated_at = meta.updated_at.map_or(UnixTime::EPOCH, UnixTime::from);

    // A program that has chosen its exit code says nothing about the daemon.
    let container = task.status.as_ref().and_then(|status| status.container.as_ref());
    let has_exited = container.is_some_and(|container| (1..128).contains(&container.exit_code));

    let was_stable = started_at.saturating_duration_since(created_at) >= STABLE_AGE;

    task.state() == TaskState::Failed
        && updated_at >= started_at
        && (has_lost_lease(task) || (was_stable && !has_exited))
}

/// Describes a task for which [`has_failed_since`] is true.
pub(crate) fn describe_failure(task: &Task) -> String {
    let name = task.slot_name();
    if has_lost_lease(task) {
        return format!("the daemon took so long to restart that the singleton {name} was stopped");
    }
    format!("task {name} failed when the daemon restarted")
}

fn has_lost_lease(task: &Task) -> bool {
    let reason = task.status.as_ref().map(|status| status.termination_reason());
    reason == Some(TerminationReason::LeaseExpired)
}

/// Checks the result of a probe of one network. `peers` are the other nodes on the network that
/// should reply. Returns the names of those that did not as the error.
pub(crate) fn check_paths(paths: &[PeerPath], peers: &[&Member]) -> Result<(), String> {
    let mut silent = Vec::new();
    for peer in peers {
        // A peer without a path was not probed, which is no evidence either.
        if !paths.iter().any(|path| path.node_id == peer.id && path.rtt.is_some()) {
            silent.push(peer.name.clone());
        }
    }
    if silent.is_empty() { Ok(()) } else { Err(abbreviate(&silent, ", ")) }
}

#[cfg(test)]
mod tests {
    use swarm_api::{ContainerStatus, Meta, TaskStatus};

    use super::*;
    use crate::plan::Role;

    fn at(seconds: i64) -> UnixTime {
        UnixTime::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn only_a_new_failure_of_a_stable_task_counts() {
        let counts = |state: TaskState, exit_code: i32, created: i64, updated: i64| {
            let meta = Meta {
                created_at: Some(at(created).into()),
                updated_at: Some(at(updated).into()),
                ..Meta::default()
            };
            let container = Some(ContainerStatus { exit_code, ..ContainerStatus::default() });
            let status = TaskStatus { state: state.into(), container, ..TaskStatus::default() };
            let task = Task { meta: Some(meta), status: Some(status), ..Task::default() };
            has_failed_since(&task, at(1000))
        };

        assert!(counts(TaskState::Failed, 137, 0, 1001));
        assert!(!counts(TaskState::Failed, 137, 0, 999));
        assert!(!counts(TaskState::Failed, 137, 990, 1001));
        assert!(counts(TaskState::Failed, 0, 0, 1001));
        assert!(!counts(TaskState::Failed, 1, 0, 1001));
        assert!(!counts(TaskState::Complete, 137, 0, 1001));
        assert!(!counts(TaskState::Shutdown, 137, 0, 1001));
    }

    #[test]
    fn expired_lease_counts_at_any_age() {
        let meta = Meta {
            created_at: Some(at(990).into()),
            updated_at: Some(at(1020).into()),
            ..Meta::default()
        };
        let mut status = TaskStatus { state: TaskState::Failed.into(), ..TaskStatus::default() };
        status.set_termination_reason(TerminationReason::LeaseExpired);
        let task = Task { meta: Some(meta), status: Some(status), ..Task::default() };

        assert!(has_failed_since(&task, at(1000)));
        assert!(!has_failed_since(&task, at(1030)));
    }

    #[test]
    fn every_expected_peer_must_reply() {
        let peer = |name: &str| Member {
            id: name.into(),
            name: name.into(),
            role: Role::Worker,
            version: None,
            is_healthy: true,
        };
        let path = |name: &str, has_replied: bool| PeerPath {
            node_id: name.into(),
            rtt: has_replied.then(Default::default),
            ..PeerPath::default()
        };
        let paths = [path("w1", true), path("w2", false)];

        assert_eq!(check_paths(&paths, &[&peer("w1")]), Ok(()));
        let all = [&peer("w1"), &peer("w2"), &peer("w3")];
        assert_eq!(check_paths(&paths, &all), Err("w2, w3".into()));
    }

    #[test]
    fn failure_takes_longer_to_confirm_than_success() {
        assert!(!is_conclusive(true, Duration::ZERO));
        assert!(is_conclusive(true, SETTLE_TIME));
        assert!(!is_conclusive(false, SETTLE_TIME));
        assert!(is_conclusive(false, UNHEALTHY_TIMEOUT));
    }
}
