//! Leases for singletons, which are services that must never run a task twice concurrently. The
//! managers reschedule the singletons of an unreachable node, so the old containers must have
//! stopped by then. Each heartbeat response renews one lease for all singletons on the node. The
//! lease is passed to the shims, which stop the containers when it expires, even if the daemon is
//! not running.

use std::sync::Arc;
use std::time::Duration;

use swarm_api::Task;
use swarm_api::id::Id;
use swarm_engine::{ContainerState, Engine, Phase};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::assignment::Assignments;

/// Label of containers that require a lease.
pub const SINGLETON_LABEL: &str = "com.docker.swarm.singleton";

/// The lease that one heartbeat response has granted.
#[derive(Clone, Debug)]
pub struct Renewal {
    pub session_id: String,
    pub expires_at: Instant,
}

impl Renewal {
    fn remaining(&self) -> Option<Duration> {
        let remaining = self.expires_at.saturating_duration_since(Instant::now());
        if remaining.is_zero() { None } else { Some(remaining) }
    }

    /// After a partition, a renewal can arrive before the new assignments. The old ones may still
    /// list a task whose replacement is already running on another node.
    fn permits_start(&self, task_id: &Id<Task>, assignments: &Assignments) -> bool {
        assignments.session_id.as_ref() == Some(&self.session_id)
            && assignments.tasks.get(task_id).is_some_and(|task| task.should_run())
    }
}

/// This node's singleton lease, which has no renewal before the first heartbeat.
#[derive(Clone, Debug)]
pub struct Lease(watch::Receiver<Option<Renewal>>);

impl Lease {
    pub fn new(renewals: watch::Receiver<Option<Renewal>>) -> Self {
        Self(renewals)
    }

    /// Returns the remaining time, or `None` if the lease has expired.
    pub fn remaining(&self) -> Option<Duration> {
        self.0.borrow().as_ref()?.remaining()
    }

    /// Waits until the lease covers the start of a task, and returns the remaining time. Returns
    /// `None` if the agent has stopped.
    pub async fn wait(
        &self,
        task_id: &Id<Task>,
        mut assignments: watch::Receiver<Option<Arc<Assignments>>>,
    ) -> Option<Duration> {
        let mut renewals = self.0.clone();
        loop {
            let renewal = renewals.borrow_and_update().clone();
            let assigned = assignments.borrow_and_update().clone();
            if let (Some(renewal), Some(assigned)) = (renewal, assigned)
                && renewal.permits_start(task_id, &assigned)
                && let Some(remaining) = renewal.remaining()
            {
                return Some(remaining);
            }

            tokio::select! {
                changed = renewals.changed() => changed.ok()?,
                changed = assignments.changed() => changed.ok()?,
            }
        }
    }

    /// Forwards each renewal to the shims until canceled.
    pub async fn run(mut self, engine: Engine, cancel: CancellationToken) {
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                changed = self.0.changed() => if changed.is_err() { return },
            }
            self.0.mark_unchanged();

            for container in engine.list().into_iter().filter(is_running_singleton) {
                // Renew concurrently, so that a hung shim does not cause other leases to expire.
                tokio::spawn(self.clone().renew(engine.clone(), container));
            }
        }
    }

    async fn renew(self, engine: Engine, container: ContainerState) {
        let Some(remaining) = self.remaining() else { return };
        if let Err(error) = engine.renew_lease(&container.id, remaining).await {
            tracing::warn!(
                container = %container.name, %error,
                "failed to renew container lease"
            );
        }
    }
}

fn is_running_singleton(container: &ContainerState) -> bool {
    container.phase == Phase::Running
        && container.task_labels().is_some_and(|labels| labels.contains_key(SINGLETON_LABEL))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use swarm_api::TaskState;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn renewal(session_id: &str, duration: Duration) -> Option<Renewal> {
        Some(Renewal { session_id: session_id.into(), expires_at: Instant::now() + duration })
    }

    fn assigned(session_id: &str, desired: TaskState) -> Option<Arc<Assignments>> {
        let task = Task { id: "db".into(), desired_state: desired.into(), ..Task::default() };
        Some(Arc::new(Assignments {
            session_id: Some(session_id.into()),
            tasks: [(task.id().to_owned(), Arc::new(task))].into(),
            ..Assignments::default()
        }))
    }

    #[tokio::test]
    async fn wait_ignores_a_renewal_that_has_already_expired() {
        let renewals = watch::Sender::new(renewal("a", Duration::ZERO));
        let assignments = watch::Sender::new(assigned("a", TaskState::Running));
        let lease = Lease::new(renewals.subscribe());

        let mut wait = Box::pin(lease.wait(Id::new("db"), assignments.subscribe()));
        assert_eq!((&mut wait).now_or_never(), None);

        renewals.send_replace(renewal("a", HOUR));
        assert!(wait.await.is_some());
    }

    #[tokio::test]
    async fn task_starts_after_a_partition_only_if_it_is_still_desired() {
        for (desired, starts) in [(TaskState::Running, true), (TaskState::Shutdown, false)] {
            let renewals = watch::Sender::new(renewal("after", HOUR));
            let assignments = watch::Sender::new(assigned("before", TaskState::Running));
            let lease = Lease::new(renewals.subscribe());

            let mut wait = Box::pin(lease.wait(Id::new("db"), assignments.subscribe()));
            assert_eq!((&mut wait).now_or_never(), None);

            assignments.send_replace(assigned("after", desired));
            assert_eq!(wait.now_or_never().flatten().is_some(), starts);
        }
    }
}
