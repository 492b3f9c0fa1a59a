//! Job run history, stored in the service object. The control API starts a run whenever a job
//! changes, and the orchestrator starts the runs of a cron schedule. Only the orchestrator creates
//! tasks.

use swarm_api::service::defaults;
use swarm_api::time::UnixTime;
use swarm_api::{Concurrency, JobRun, RunState, Service};

/// Starts a new run. Active runs are replaced unless the schedule allows concurrent runs.
pub fn start_run(service: &mut Service, now: UnixTime, message: &str) {
    let iteration = service.latest_run().map_or(0, |run| run.iteration) + 1;
    let allows_concurrent =
        service.schedule().is_some_and(|s| s.concurrency() == Concurrency::Allow);

    let runs = &mut service.job_status.get_or_insert_default().runs;
    if !allows_concurrent {
        for run in runs.iter_mut().filter(|run| run.state() == RunState::Active) {
            finish_run(run, now, RunState::Replaced, format!("replaced by run {iteration}"));
        }
    }

    runs.push(JobRun {
        iteration,
        started_at: Some(now.into()),
        message: message.to_owned(),
        ..JobRun::default()
    });
    prune_history(service);
}

/// Records the result of a run.
pub fn finish_run(run: &mut JobRun, now: UnixTime, state: RunState, message: String) {
    run.set_state(state);
    run.finished_at = Some(now.into());
    run.message = message;
}

/// Prunes finished runs beyond the history limit. The newest run is always retained; a job without
/// a cron schedule retains no other finished run.
pub fn prune_history(service: &mut Service) {
    let keep = match service.schedule() {
        None => 0,
        Some(schedule) if schedule.history_limit == 0 => defaults::JOB_HISTORY,
        Some(schedule) => usize::try_from(schedule.history_limit).unwrap_or(usize::MAX),
    };

    let runs = &mut service.job_status.get_or_insert_default().runs;
    let finished = runs.iter().filter(|run| run.state() != RunState::Active).count();
    let mut excess = finished.saturating_sub(keep);
    // The runs are ordered from oldest to newest, so the oldest finished ones are pruned.
    let newest = runs.last().map(|run| run.iteration);
    runs.retain(|run| {
        let should_prune =
            excess > 0 && run.state() != RunState::Active && Some(run.iteration) != newest;
        if should_prune {
            excess -= 1;
        }
        !should_prune
    });
}

#[cfg(test)]
mod tests {
    use swarm_api::{ReplicatedJobMode, Schedule, ServiceSpec, service_spec};

    use super::*;

    fn job(schedule: Option<Schedule>) -> Service {
        let mode = Some(service_spec::Mode::ReplicatedJob(ReplicatedJobMode::default()));
        Service {
            spec: Some(ServiceSpec { mode, schedule, ..ServiceSpec::default() }),
            ..Service::default()
        }
    }

    fn iterations(service: &Service) -> Vec<u64> {
        service.job_status.iter().flat_map(|s| &s.runs).map(|run| run.iteration).collect()
    }

    #[test]
    fn job_without_schedule_retains_only_newest_run() {
        let mut service = job(None);
        (0..3).for_each(|now| start_run(&mut service, UnixTime::from_nanos(now), ""));
        assert_eq!(iterations(&service), [3]);
    }

    #[test]
    fn cron_job_retains_active_and_recent_runs() {
        let schedule = Schedule {
            history_limit: 2,
            concurrency: Concurrency::Allow.into(),
            ..Schedule::default()
        };
        let mut service = job(Some(schedule));
        (0..5).for_each(|now| start_run(&mut service, UnixTime::from_nanos(now), ""));
        assert_eq!(iterations(&service), [1, 2, 3, 4, 5]);
        for run in &mut service.job_status.as_mut().unwrap().runs[1..] {
            finish_run(run, UnixTime::from_nanos(9), RunState::Complete, String::new());
        }
        start_run(&mut service, UnixTime::from_nanos(10), "");
        assert_eq!(iterations(&service), [1, 4, 5, 6]);
    }
}
