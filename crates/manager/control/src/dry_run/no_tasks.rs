//! Explains why a service has no tasks.

use swarm_api::Service;
use swarm_api::time::UnixTime;
use swarm_orchestrator::cron::CronSchedule;
use swarm_raft_store::View;

/// Returns the reason as a message for the user.
pub fn reason(view: &View, service: &Service, now: UnixTime) -> String {
    let cron = service.schedule().and_then(|schedule| CronSchedule::parse(schedule).ok());
    if let Some(cron) = cron
        && let Some(next) = cron.next_after(now)
    {
        return format!("next run is at {}", cron.format_time(next));
    }

    if service.is_sleeping() {
        "the service is sleeping until its route receives a request".into()
    } else if service.replicas() == Some(0) {
        "the service is scaled to 0 replicas".into()
    } else if service.is_global() && !has_eligible_node(view, service, now) {
        "no available node satisfies the placement constraints".into()
    } else {
        "no tasks have been created yet".into()
    }
}

fn has_eligible_node(view: &View, service: &Service, now: UnixTime) -> bool {
    // Without a task, the nodes are evaluated for a new one. Only eligible nodes have a rank.
    swarm_orchestrator::explain(view, service, None, now).iter().any(|fit| fit.rank > 0)
}
