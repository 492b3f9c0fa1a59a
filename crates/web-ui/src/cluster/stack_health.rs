//! The health of a stack, derived from the statuses of its services.

use swarm_api::Service;

use super::ClusterState;
use super::service_summary::ServiceSummary;

/// State of a stack. A stack has the highest state of any of its services.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    #[default]
    Empty,
    /// No task should run.
    Idle,
    Healthy,
    /// Tasks are starting or being replaced, without errors.
    Converging,
    /// Tasks fail or cannot be scheduled, an update is paused, or `doctor` reports a problem.
    Degraded,
}

/// The health and the task counts of a stack. Jobs are not counted.
#[derive(Debug, Default)]
pub struct StackHealth {
    pub health: Health,
    pub running: u64,
    pub desired: u64,
}

impl StackHealth {
    /// Combines the statuses of `services`.
    pub fn new(cluster: &ClusterState, services: &[&Service]) -> Self {
        let mut total = Self::default();
        for service in services {
            let status = ServiceSummary::new(cluster, service, &[]);
            total.health = total.health.max(service_health(&status));
            if !service.is_job() {
                total.running += status.counts.running;
                total.desired += status.counts.desired;
            }
        }
        total
    }
}

fn service_health(status: &ServiceSummary<'_>) -> Health {
    let is_converging = status.is_degraded || status.service.is_updating();
    let is_blocked =
        status.service.is_update_paused() || (is_converging && status.has_task_errors());
    if is_blocked || status.problem.is_some() {
        Health::Degraded
    } else if is_converging {
        Health::Converging
    } else if status.counts.desired == 0 {
        Health::Idle
    } else {
        Health::Healthy
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{ServiceCounts, ServiceStatus};

    use super::*;

    #[test]
    fn service_with_all_its_tasks_and_a_problem_is_degraded() {
        let service = Service { id: "s".into(), ..Service::default() };
        let counts = Some(ServiceCounts { running: 1, desired: 1, ..ServiceCounts::default() });
        let mut cluster = ClusterState::default();
        cluster.objects.statuses.insert("s".into(), ServiceStatus { counts, ..Default::default() });
        assert_eq!(StackHealth::new(&cluster, &[&service]).health, Health::Healthy);

        cluster.service_problems.insert("s".into(), "web.1 does not listen on port 80".into());
        assert_eq!(StackHealth::new(&cluster, &[&service]).health, Health::Degraded);
    }
}
