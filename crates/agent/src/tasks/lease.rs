//! Leases of singletons, which are services whose tasks never run twice. When the managers do not hear a node, they start its
//! singletons elsewhere, so these must have ended here before. Each answer to a heartbeat renews a lease for all singletons of
//! the node. The containers' shims get it, and end the containers when it expires, with or without a daemon.

use std::time::Duration;

use swarm_engine::{ContainerState, Engine, Phase};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Label on containers that need a lease.
pub const LABEL: &str = "com.docker.swarm.singleton";

/// The time until which singletons may run on this node; `None` before the first heartbeat.
#[derive(Clone, Debug)]
pub struct Lease(watch::Receiver<Option<Instant>>);

impl Lease {
    pub fn new(expiry: watch::Receiver<Option<Instant>>) -> Self {
        Self(expiry)
    }

    /// The time that is left; `None` if the lease has expired.
    pub fn remaining(&self) -> Option<Duration> {
        let remaining = (*self.0.borrow())?.saturating_duration_since(Instant::now());
        (!remaining.is_zero()).then_some(remaining)
    }

    /// Passes each renewal on to the shims, until cancelled.
    pub async fn run(mut self, engine: Engine, cancel: CancellationToken) {
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                changed = self.0.changed() => if changed.is_err() { return },
            }
            self.0.borrow_and_update();
            for container in engine.list().into_iter().filter(is_leased) {
                // One whose shim hangs must not cost the others their lease.
                tokio::spawn(self.clone().renew(engine.clone(), container));
            }
        }
    }

    async fn renew(self, engine: Engine, container: ContainerState) {
        let Some(remaining) = self.remaining() else { return };
        if let Err(error) = engine.lease(&container.id, remaining).await {
            tracing::warn!(
                container = %container.name, %error,
                "could not renew the lease of a container"
            );
        }
    }
}

fn is_leased(container: &ContainerState) -> bool {
    container.phase == Phase::Running
        && container.task_labels().is_some_and(|labels| labels.contains_key(LABEL))
}
