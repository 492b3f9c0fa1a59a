//! Leases for singletons, which are services that must never run a task twice concurrently. The
//! managers reschedule the singletons of an unreachable node, so the old containers must have
//! stopped by then. Each heartbeat response renews one lease for all singletons on the node. The
//! lease is passed to the shims, which stop the containers when it expires, even if the daemon is
//! not running.

use std::time::Duration;

use swarm_engine::{ContainerState, Engine, Phase};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Label of containers that require a lease.
pub const SINGLETON_LABEL: &str = "com.docker.swarm.singleton";

/// Expiration time of this node's singleton lease, or `None` before the first heartbeat.
#[derive(Clone, Debug)]
pub struct Lease(watch::Receiver<Option<Instant>>);

impl Lease {
    pub fn new(expiry: watch::Receiver<Option<Instant>>) -> Self {
        Self(expiry)
    }

    /// Returns the remaining time, or `None` if the lease has expired.
    pub fn remaining(&self) -> Option<Duration> {
        let expiry = (*self.0.borrow())?;
        let remaining = expiry.saturating_duration_since(Instant::now());
        if remaining.is_zero() { None } else { Some(remaining) }
    }

    /// Waits until the node holds the lease, and returns the remaining time. Returns `None` if the
    /// agent has stopped.
    pub async fn wait(&self) -> Option<Duration> {
        let mut renewals = self.0.clone();
        loop {
            if let Some(remaining) = self.remaining() {
                return Some(remaining);
            }
            renewals.changed().await.ok()?;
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

    use super::*;

    #[tokio::test]
    async fn wait_ignores_a_renewal_that_has_already_expired() {
        let expiry = watch::Sender::new(None);
        let lease = Lease::new(expiry.subscribe());
        let mut wait = Box::pin(lease.wait());

        expiry.send_replace(Some(Instant::now()));
        assert_eq!((&mut wait).now_or_never(), None);

        expiry.send_replace(Some(Instant::now() + Duration::from_secs(3600)));
        assert!(wait.await.is_some());
    }
}
