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
    /// Tasks fail or cannot be scheduled, or an update is paused.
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
    if status.service.is_update_paused() || (is_converging && !status.errors.is_empty()) {
        Health::Degraded
    } else if is_converging {
        Health::Converging
    } else if status.counts.desired == 0 {
        Health::Idle
    } else {
        Health::Healthy
    }
}
