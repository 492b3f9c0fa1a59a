//! Computes the delays expected from a service spec, so that a wait does not time out prematurely.

use std::time::Duration;

use swarm_api::time::to_std;
use swarm_api::{Service, Task, TaskState};

use super::Progress;
use crate::volume::retry_reason;

/// Returns the longest expected time without a task state change: the update or rollback delay, the
/// restart delay, the time to a health check result, or the stop grace period.
pub fn max_expected_delay(service: &Service) -> Duration {
    let Some(spec) = &service.spec else { return Duration::ZERO };
    let mut delays = Vec::new();

    for config in [&spec.update, &spec.rollback].into_iter().flatten() {
        delays.push(or_zero(config.delay) + or_zero(config.monitor));
        delays.push(or_zero(config.ready_timeout));
    }

    if let Some(restart) = spec.task.as_ref().and_then(|task| task.restart) {
        delays.push(or_zero(restart.delay));
    }

    if let Some(container) = spec.container() {
        delays.push(or_zero(container.stop_grace_period));

        if let Some(check) = &container.healthcheck {
            let attempt = or_zero(check.interval).saturating_add(or_zero(check.timeout));
            let all_attempts = attempt.saturating_mul(check.retries.max(1));
            delays.push(or_zero(check.start_period).saturating_add(all_attempts));
        }
    }

    delays.into_iter().max().unwrap_or_default()
}

fn or_zero(duration: Option<prost_types::Duration>) -> Duration {
    duration.as_ref().map_or(Duration::ZERO, to_std)
}

/// Returns whether a task is in a long-running operation: running a job or pulling an image. Nodes
/// abort stalled pulls automatically.
pub fn has_long_running_task(service: &Service, tasks: &[&Task]) -> bool {
    tasks.iter().any(|task| match task.state() {
        TaskState::Preparing => true,
        TaskState::Running => service.job_status.is_some(),
        _ => false,
    })
}

/// Returns whether tasks wait for a volume operation that has advanced, or that is working without
/// errors.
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
