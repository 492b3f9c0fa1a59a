//! Tries a deployment on a temporary clone, and reports the outcome and the durations.

use std::fmt;
use std::time::Duration;

use swarm_api::text::duration;
use swarm_api::time::UnixTime;
use swarm_api::{CloneSpec, Task, id};
use swarm_rpc::{ApplyStackRequest, CloneRequest, ListTasksRequest};
use tokio::time::{Instant, sleep, timeout};

use super::{
    CloneError, POLL_INTERVAL, Step, apply, describe_failure, exists, log_of, remove,
    wait_for_outcome,
};
use crate::stack::list_services;
use crate::{CallError, Client, call};

/// Number of random characters in the name of the clone. The names of its services have a limit.
const SUFFIX_LEN: usize = 4;
/// Time for which a rehearsal waits for its clone to disappear.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(120);

/// The report of a rehearsal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rehearsal {
    /// The reason that the deployment has failed, or `None` if it has succeeded.
    pub failure: Option<String>,
    /// The last log lines of the task that has failed. Not for callers who may not read the logs.
    pub log: Vec<String>,
    pub warnings: Vec<String>,
    pub copy_time: Duration,
    /// Time from the deployment to its outcome. It includes migrations that a service runs at its start.
    pub start_time: Duration,
    /// The jobs that have ended, without the stack's prefix, and the time for which each has run.
    pub jobs: Vec<(String, Duration)>,
}

impl fmt::Display for Rehearsal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Copying the data took {}", format_time(self.copy_time))?;
        for (name, time) in &self.jobs {
            writeln!(f, "Job {name} ran for {}", format_time(*time))?;
        }

        let time = format_time(self.start_time);
        let Some(reason) = &self.failure else {
            return write!(f, "The rehearsal succeeded after {time}");
        };
        write!(f, "The rehearsal failed after {time}: {reason}")?;
        self.log.iter().try_for_each(|line| write!(f, "\n    {line}"))
    }
}

fn format_time(time: Duration) -> String {
    duration::format(Duration::new(time.as_secs(), time.subsec_millis() * 1_000_000))
}

/// Deploys `request` to a temporary clone of its stack, which stays unchanged. `allow` has the exceptions
/// to the clone's isolation. A deployment that fails is no error, but a report with a failure.
pub async fn rehearse(
    client: &Client,
    mut request: ApplyStackRequest,
    allow: Vec<String>,
    on_step: &(dyn Fn(Step<'_>) + Sync),
) -> Result<Rehearsal, CloneError> {
    let source = request.spec.as_ref().map(|spec| spec.name.clone()).unwrap_or_default();
    let suffix: String = id::random_id().chars().rev().take(SUFFIX_LEN).collect();
    let name = format!("{source}-try-{suffix}");
    let spec = Some(CloneSpec { source, allow, is_rehearsal: true, ..CloneSpec::default() });
    request.clone_request = Some(CloneRequest { name: name.clone(), spec });

    on_step(Step::Copying(&name));
    let started = Instant::now();
    let result = apply(client, request).await?;
    let copy_time = started.elapsed();

    on_step(Step::Starting(&result));
    let observed = observe(client, &name).await;

    on_step(Step::Removing);
    let removal = timeout(REMOVAL_TIMEOUT, remove_and_wait(client, &name)).await;

    let mut report = observed?;
    report.copy_time = copy_time;
    report.warnings.extend(result.warnings);
    if !matches!(removal, Ok(Ok(()))) {
        report.warnings.push(format!("clone {name} still exists: the managers will remove it"));
    }
    Ok(report)
}

/// Waits for the outcome of the clone `name`.
async fn observe(client: &Client, name: &str) -> Result<Rehearsal, CallError> {
    let started = Instant::now();
    let outcome = wait_for_outcome(client, name).await?.outcome.unwrap_or_default();
    let mut report = Rehearsal { start_time: started.elapsed(), ..Rehearsal::default() };

    if !outcome.result().has_worked() {
        report.failure = Some(describe_failure(&outcome));
        report.log = log_of(client, &outcome).await;
    } else if !outcome.reason.is_empty() {
        report.warnings.push(outcome.reason);
    }

    let prefix = format!("{name}_");
    for job in list_services(client, name).await?.into_iter().filter(|service| service.is_job()) {
        let request = ListTasksRequest { service_ids: vec![job.id.clone()], ..Default::default() };
        let tasks = call!(client, list_tasks, request)?.tasks;
        let key = job.spec_name().strip_prefix(&prefix).unwrap_or(job.spec_name());
        report.jobs.extend(run_time(&tasks).map(|time| (key.to_owned(), time)));
    }
    Ok(report)
}

/// Returns the time from the start of a job's first task to the end of its last one. The time of the run
/// would include the wait for its dependencies and for its image.
fn run_time(tasks: &[Task]) -> Option<Duration> {
    let ended = || tasks.iter().filter(|task| task.is_terminal());
    let end_of = |task: &Task| task.status.as_ref()?.timestamp.map(UnixTime::from);

    let end = ended().filter_map(end_of).max()?;
    let start = ended().filter_map(|task| task.running_since.map(UnixTime::from)).min();
    Some(end.saturating_duration_since(start.unwrap_or(end)))
}

async fn remove_and_wait(client: &Client, name: &str) -> Result<(), CallError> {
    remove(client, name).await?;
    while exists(client, name).await? {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use swarm_api::{TaskState, TaskStatus};

    use super::*;

    fn task(state: TaskState, start: u64, end: u64) -> Task {
        let at = |seconds| Some((UnixTime::EPOCH + Duration::from_secs(seconds)).into());
        let status = TaskStatus { state: state.into(), timestamp: at(end), ..Default::default() };
        Task { status: Some(status), running_since: at(start), ..Task::default() }
    }

    #[test]
    fn time_of_a_job_covers_only_its_tasks_that_have_ended() {
        let running = task(TaskState::Running, 1, 90);
        assert_eq!(run_time(std::slice::from_ref(&running)), None);

        let tasks = [running, task(TaskState::Failed, 10, 12), task(TaskState::Complete, 15, 40)];
        assert_eq!(run_time(&tasks), Some(Duration::from_secs(30)));
    }
}
