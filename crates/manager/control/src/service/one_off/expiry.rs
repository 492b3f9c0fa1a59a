//! Removes the one-off jobs that their clients have left behind.

use std::time::Duration;

use swarm_api::time::UnixTime;
use swarm_api::{Service, TaskState};
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Store, StoreError, View};

/// Interval between checks while there are one-off jobs.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Time for which a job without a task on a node is kept, so that its logs can still be read.
const RETENTION: Duration = Duration::from_secs(600);

/// Removes one-off jobs that have ended, or that no node can run.
pub struct OneOffExpiry {
    pub store: Store,
    pub clock: Clock,
}

impl Controller for OneOffExpiry {
    /// Whether there are one-off jobs.
    type Input = bool;
    const NAME: &'static str = "one-off-expiry";

    fn is_relevant(change: &Change) -> bool {
        change.object::<Service>().is_some_and(Service::is_one_off)
    }

    fn inputs(&self, view: &View) -> Jobs<bool> {
        Jobs::with_input(Some(view.all::<Service>().any(Service::is_one_off)))
    }

    async fn run(&self, _key: &str, has_jobs: bool) -> Result<Next, JobError> {
        if !has_jobs {
            return Ok(Next::on_change());
        }

        let now = self.clock.retention_time();
        let removal = self.store.transact(self.clock.now(), |tx| {
            let view = tx.view().clone();
            for job in view.all::<Service>().filter(|job| is_expired(&view, job, now)) {
                tx.remove::<Service>(job.id())?;
            }
            Ok::<(), StoreError>(())
        });
        removal.await?;
        Ok(Next::after(CHECK_INTERVAL))
    }
}

fn is_expired(view: &View, job: &Service, now: UnixTime) -> bool {
    if !job.is_one_off() {
        return false;
    }

    let mut last_change = job.meta.and_then(|meta| meta.created_at);
    for task in view.tasks_by_service(job.id()) {
        if task.should_run() && (TaskState::Assigned..=TaskState::Running).contains(&task.state()) {
            return false;
        }
        last_change = task.status.as_ref().and_then(|status| status.timestamp);
    }
    last_change.is_some_and(|time| UnixTime::from(&time) + RETENTION <= now)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use swarm_api::service::one_off;
    use swarm_api::{Annotations, ReplicatedJobMode, ServiceSpec, service_spec};

    use super::*;

    #[tokio::test]
    async fn forward_step_of_the_clock_removes_no_job() {
        let labels = [(one_off::LABEL.to_owned(), String::new())].into();
        let spec = ServiceSpec {
            annotations: Some(Annotations { name: "job".into(), labels }),
            mode: Some(service_spec::Mode::ReplicatedJob(ReplicatedJobMode::default())),
            ..ServiceSpec::default()
        };
        let job = Service { id: "s1".into(), spec: Some(spec), ..Service::default() };

        let store = Store::standalone();
        store.transact(SystemTime::now().into(), |tx| tx.create(job.clone())).await.unwrap();

        let clock = Clock::with_steps(|| SystemTime::now() + RETENTION * 10);
        let without_step = clock.checkpoint();
        let controller = OneOffExpiry { store: store.clone(), clock: clock.clone() };

        clock.resume(Clock::system().checkpoint());
        assert!(controller.run("", true).await.is_ok());
        assert_eq!(store.view().count::<Service>(), 1);

        clock.resume(without_step);
        assert!(controller.run("", true).await.is_ok());
        assert_eq!(store.view().count::<Service>(), 0);
    }
}
