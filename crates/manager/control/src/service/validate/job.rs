//! Validates job-specific settings.

use swarm_access::error::ApiError;
use swarm_api::ServiceSpec;
use swarm_orchestrator::cron::CronSchedule;

use super::{check_duration, invalid};

/// Maximum number of finished runs retained per job. Each retained run also keeps its tasks in the
/// store.
const MAX_RETAINED_RUNS: u32 = 100;

pub(super) fn check(spec: &ServiceSpec) -> Result<(), ApiError> {
    // SwarmKit accepts a rollback configuration, which has no effect on a job.
    if spec.is_job() && spec.update.is_some() {
        return Err(invalid(
            "Jobs may not have an update config: rolling updates are not supported for jobs",
        ));
    }

    let Some(schedule) = &spec.schedule else { return Ok(()) };
    if !spec.is_job() {
        return Err(invalid("a schedule requires mode replicated-job or global-job"));
    }
    if schedule.history_limit > MAX_RETAINED_RUNS {
        let message = format!(
            "job history {} exceeds the limit of {MAX_RETAINED_RUNS} runs",
            schedule.history_limit
        );
        return Err(ApiError::Invalid(message));
    }
    check_duration(schedule.timeout.as_ref(), "time limit of a run")?;
    CronSchedule::parse(schedule).map(drop).map_err(invalid)
}
