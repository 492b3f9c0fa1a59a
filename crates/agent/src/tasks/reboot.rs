//! Decides which tasks a rebooted node starts again without the managers.
//!
//! The node cannot know what the managers have decided since it lost contact. A task is started
//! only if it does no harm next to a replacement on another node, which a partition also permits.

use std::time::Duration;

use swarm_api::{RestartCondition, Task, TaskState, TerminationReason};

/// Time for which a rebooted node waits for assignments before it acts without them.
pub const MANAGER_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns whether the task was running when the previous daemon ended, or was stopped by a host
/// shutdown that no manager confirmed.
pub fn was_interrupted(task: &Task) -> bool {
    let Some(status) = &task.status else { return false };
    let was_running = match status.state() {
        TaskState::Running => true,
        TaskState::Shutdown => status.termination_reason() == TerminationReason::NodeRestarted,
        _ => false,
    };
    // A job has another desired state. Its replacement may already have done the work.
    was_running && task.desired_state() == TaskState::Running
}

/// Returns the reason that only the managers can start the task again, if there is one.
pub fn obstacle(task: &Task) -> Option<&'static str> {
    let spec = task.spec.as_deref()?;
    let container = spec.container.as_ref()?;
    let joins_services =
        container.host_access.as_ref().is_some_and(|access| !access.joined_services().is_empty());

    if spec.singleton {
        Some("a singleton needs a lease")
    } else if !task.volumes.is_empty() || task.volumes_with_data().next().is_some() {
        Some("its managed volume may be outdated")
    } else if !container.secrets.is_empty() {
        Some("secrets are not stored on this node")
    } else if spec.has_static_address() {
        Some("another task may have its static address")
    } else if joins_services {
        Some("it shares namespaces with another service")
    } else if spec.restart.is_some_and(|policy| policy.condition() == RestartCondition::None) {
        Some("its restart condition is none")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{ContainerSpec, SecretReference, TaskSpec, VolumeBinding};

    use super::*;

    fn task(edit: impl FnOnce(&mut TaskSpec)) -> Task {
        let mut spec = TaskSpec { container: Some(ContainerSpec::default()), ..Default::default() };
        edit(&mut spec);
        Task { spec: Some(spec.into()), ..Task::default() }
    }

    #[test]
    fn singletons_volumes_and_secrets_need_the_managers() {
        assert_eq!(obstacle(&task(|_| {})), None);

        let singleton = task(|spec| spec.singleton = true);
        let stateful = Task { volumes: vec![VolumeBinding::default()], ..task(|_| {}) };
        let with_secret = task(|spec| {
            spec.container.as_mut().unwrap().secrets.push(SecretReference::default());
        });
        for task in [singleton, stateful, with_secret] {
            assert!(obstacle(&task).is_some(), "{task:?}");
        }
    }
}
