//! Computes the delays expected from a service spec, so that a wait does not time out prematurely.

use std::time::Duration;

use swarm_api::time::{to_std, to_std_or};
use swarm_api::{Service, Task, TaskState};

use super::Progress;
use crate::volume::retry_reason;

/// Returns the longest expected time without a task state change: the update or rollback delay, the restart delay, the
/// time to a health check result, or the stop grace period.
pub fn max_expected_delay(service: &Service) -> Duration {
    let Some(spec) = &service.spec else { return Duration::ZERO };
    let or_zero =
        |duration: Option<&prost_types::Duration>| duration.map_or(Duration::ZERO, to_std);
    let updates = [&spec.update, &spec.rollback].into_iter().flatten();
    let update_delays = updates.map(|u| or_zero(u.delay.as_ref()) + or_zero(u.monitor.as_ref()));
    let task = spec.task.as_ref();
    let restart_delay = task.and_then(|t| t.restart).and_then(|r| r.delay);
    let container = task.and_then(|t| t.container.as_ref());
    let health_delay =
        container.and_then(|c| c.healthcheck.as_ref()).map_or(Duration::ZERO, |check| {
            let attempt = to_std_or(check.interval.as_ref(), Duration::ZERO)
                .saturating_add(or_zero(check.timeout.as_ref()));
            or_zero(check.start_period.as_ref())
                .saturating_add(attempt.saturating_mul(check.retries.max(1)))
        });
    let stop_grace_period =
        container.map_or(Duration::ZERO, |c| or_zero(c.stop_grace_period.as_ref()));
    update_delays
        .chain([or_zero(restart_delay.as_ref()), health_delay, stop_grace_period])
        .max()
        .unwrap_or_default()
}

/// Returns whether a task is in a long-running operation: running a job or pulling an image. Nodes abort stalled pulls
/// automatically.
pub fn has_long_running_task(service: &Service, tasks: &[&Task]) -> bool {
    let is_busy_state = |state| match state {
        TaskState::Preparing => true,
        TaskState::Running => service.job_status.is_some(),
        _ => false,
    };
    tasks.iter().any(|t| is_busy_state(t.state()))
}

/// Returns whether tasks wait for a volume operation that has advanced, or that is working without errors.
pub fn has_active_volume_operation(previous: &Progress, current: &Progress) -> bool {
    let mut operations = current.volume_operations.iter();
    previous.volume_operations != current.volume_operations
        || operations.any(|(_, operation)| retry_reason(operation).is_empty())
}

#[cfg(test)]
mod tests {
    use swarm_api::time::to_proto;
    use swarm_api::{ServiceSpec, UpdateConfig, VolumeOperation, VolumeProgress};

    use super::*;

    #[test]
    fn volume_operation_is_active_unless_it_repeats_an_error() {
        let moving = |done_bytes, error: &str| {
            let progress = VolumeProgress { done_bytes, error: error.into(), ..Default::default() };
            let operation = VolumeOperation { progress: Some(progress), ..Default::default() };
            Progress { volume_operations: vec![("db".into(), operation)], ..Progress::default() }
        };
        assert!(has_active_volume_operation(&moving(1, ""), &moving(1, "")));
        assert!(has_active_volume_operation(&moving(1, "reset"), &moving(2, "reset")));
        assert!(!has_active_volume_operation(&moving(1, "reset"), &moving(1, "reset")));
        assert!(!has_active_volume_operation(&Progress::default(), &Progress::default()));
    }

    #[test]
    fn update_delay_extends_deadline() {
        let delay = Some(to_proto(Duration::from_secs(900)));
        let update = Some(UpdateConfig { delay, ..UpdateConfig::default() });
        let spec = Some(ServiceSpec { update, ..ServiceSpec::default() });
        assert_eq!(
            max_expected_delay(&Service { spec, ..Service::default() }),
            Duration::from_secs(900)
        );
        assert_eq!(max_expected_delay(&Service::default()), Duration::ZERO);
    }
}
