//! Validates what only jobs may have, and what they may not have.

use swarm_api::ServiceSpec;

use super::invalid;
use crate::error::ApiError;
use crate::reconcile::cron::CronSchedule;

/// Most finished runs that a job may keep. They are stored with their tasks.
const MAX_HISTORY: u32 = 100;

pub(super) fn check(spec: &ServiceSpec) -> Result<(), ApiError> {
    if spec.is_job() && (spec.update.is_some() || spec.rollback.is_some()) {
        return Err(invalid("update and rollback configuration is not supported for jobs"));
    }
    let Some(schedule) = &spec.schedule else { return Ok(()) };
    if !spec.is_job() {
        return Err(invalid("only jobs have a schedule: want mode replicated-job or global-job"));
    }
    if schedule.history_limit > MAX_HISTORY {
        let message = format!(
            "history {} is more than the {MAX_HISTORY} runs allowed",
            schedule.history_limit
        );
        return Err(ApiError::Invalid(message));
    }
    CronSchedule::parse(schedule).map(drop).map_err(invalid)
}
