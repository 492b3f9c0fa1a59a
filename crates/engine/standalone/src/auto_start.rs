//! Automatic starts, after an exit or when the daemon starts. A failed start is retried with
//! backoff, because mounts, devices, addresses and other containers may become available later, in
//! particular after a boot.

use std::time::Duration;

use swarm_engine::{ContainerAction, ContainerState, EngineError, HealthState, Phase};
use swarm_throttle::Backoff;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::containers::Containers;
use crate::dependencies::Dependency;
use crate::error::ContainersError;
use crate::host_config::ContainerSettings;
use crate::restart::RestartPolicy;

/// Bounds of the delay before a failed start is retried.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Delay before retrying a start that failed because no manager could allocate an address.
const MANAGER_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum time that a container waits for its dependencies when the daemon starts.
const DEPENDENCY_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which a waiting container checks its dependencies.
const DEPENDENCY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Options of an automatic start.
#[derive(Debug, Default)]
pub(crate) struct AutoStart {
    pub delay: Duration,
    /// Containers to wait for before the first attempt.
    pub after: Vec<Dependency>,
    /// Whether the start increments the restart count.
    pub counts_as_restart: bool,
}

impl Containers {
    /// Starts containers when the daemon starts, each after the containers that it depends on.
    pub(crate) fn start_in_order(&self, containers: &[ContainerState]) {
        let graph = self.dependency_graph(containers);
        // Register all starts first, because a container waits only for dependencies with a pending
        // start.
        let tokens: Vec<_> = containers.iter().map(|c| self.new_restart_token(&c.id)).collect();

        for (container, token) in containers.iter().zip(tokens) {
            let mut after = self.dependencies(container);
            after.retain(|dependency| graph.contains(&container.id, &dependency.id));

            // An exit while the daemon was down uses a restart attempt, unless a reboot caused it.
            let counts_as_restart = ContainerSettings::from_container(container).started
                && matches!(&container.phase, Phase::Exited(exit) if !exit.node_restarted);
            let start = AutoStart { delay: Duration::ZERO, after, counts_as_restart };
            self.spawn_start(container.id.clone(), start, token);
        }
    }

    /// Starts a container in the background, unless another operation cancels the start first.
    pub(crate) fn schedule_start(&self, id: String, start: AutoStart) {
        let token = self.new_restart_token(&id);
        self.spawn_start(id, start, token);
    }

    fn new_restart_token(&self, id: &str) -> CancellationToken {
        self.cancel_restart(id);
        let token = self.inner.host_shutdown.child_token();
        self.entry(id).state.lock().restart_token = Some(token.clone());
        token
    }

    pub(crate) fn has_pending_start(&self, id: &str) -> bool {
        self.entry(id).state.lock().restart_token.as_ref().is_some_and(|t| !t.is_cancelled())
    }

    fn spawn_start(&self, id: String, start: AutoStart, token: CancellationToken) {
        let containers = self.clone();
        self.spawn_background(
            async move { containers.start_with_retries(&id, start, &token).await },
        );
    }

    /// Canceling `token` ends the waits; [`Self::try_start`] then ends the loop. An attempt that
    /// has begun is completed.
    async fn start_with_retries(&self, id: &str, start: AutoStart, token: &CancellationToken) {
        let wait = async {
            sleep(start.delay).await;
            let _ = timeout(DEPENDENCY_TIMEOUT, self.wait_until_ready(&start.after)).await;
        };
        token.run_until_cancelled(wait).await;

        let mut counts_as_restart = start.counts_as_restart;
        while let Some(delay) = self.try_start(id, counts_as_restart, token).await {
            counts_as_restart = false;
            // The start of a dependency may remove the cause of the failure, so it ends the delay.
            let retry = timeout(delay, self.wait_for_dependency_start(id));
            token.run_until_cancelled(retry).await;
        }
    }

    /// Makes one attempt to start the container. Returns the delay before the next attempt, if
    /// there is one.
    async fn try_start(
        &self,
        id: &str,
        counts_as_restart: bool,
        token: &CancellationToken,
    ) -> Option<Duration> {
        if token.is_cancelled() {
            return None;
        }

        let entry = self.entry(id);
        let _guard = entry.op_lock.lock().await;
        if token.is_cancelled() {
            return None;
        }
        let container = self.get_standalone(id).ok()?;

        // The policy may have been updated since the start was scheduled.
        if ContainerSettings::from_container(&container).restart == RestartPolicy::Never {
            token.cancel();
            return None;
        }

        let result = self
            .start_container(id, |settings| {
                settings.restart_count += u32::from(counts_as_restart);
                settings.was_stopped = false;
            })
            .await;
        let Err(error) = result else { return None };

        let failures = {
            let mut state = entry.state.lock();
            state.failed_starts = state.failed_starts.saturating_add(1);
            state.failed_starts
        };

        let retry_in = retry_delay(&error, failures);
        tracing::warn!(container = %container.name, %error, ?retry_in, "failed to start container");
        if retry_in.is_none() {
            token.cancel();
        }
        retry_in
    }

    /// Waits until each dependency is ready or is no longer expected to start.
    async fn wait_until_ready(&self, dependencies: &[Dependency]) {
        for dependency in dependencies {
            while self.is_starting(dependency) {
                sleep(DEPENDENCY_POLL_INTERVAL).await;
            }
        }
    }

    fn is_starting(&self, dependency: &Dependency) -> bool {
        let Ok(container) = self.get_standalone(&dependency.id) else { return false };
        if container.phase != Phase::Running {
            return self.has_pending_start(&container.id);
        }
        dependency.must_be_healthy
            && container.healthcheck().is_some()
            && container.health != HealthState::Healthy
    }

    /// Waits until a container that `id` depends on starts.
    async fn wait_for_dependency_start(&self, id: &str) {
        let mut events = self.inner.engine.subscribe_events();
        let dependencies =
            self.get_standalone(id).map(|c| self.dependencies(&c)).unwrap_or_default();

        loop {
            match events.recv().await {
                Ok(event)
                    if matches!(event.action, ContainerAction::Start)
                        && dependencies.iter().any(|dependency| dependency.id == event.id) =>
                {
                    return;
                }
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => std::future::pending::<()>().await,
            }
        }
    }
}

/// Returns the delay before the next attempt after `failures` consecutive failures, or `None` if
/// the error is permanent.
fn retry_delay(error: &ContainersError, failures: u32) -> Option<Duration> {
    match error {
        // The command cannot run, or a required container was removed.
        ContainersError::Engine(EngineError::NotExecutable { .. } | EngineError::NotFound(_)) => {
            None
        }
        // The managers may still be starting, for example after all hosts were rebooted.
        ContainersError::ManagerUnavailable { .. } => Some(MANAGER_RETRY_DELAY),
        _ => Some(Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY).delay(failures)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transient_errors_back_off_and_permanent_errors_end_retries() {
        let missing = ContainersError::from(EngineError::BindSourceMissing("/data".into()));
        let delays = [1, 2, 3, u32::MAX].map(|n| retry_delay(&missing, n).unwrap().as_millis());
        assert_eq!(delays, [500, 1000, 2000, 30_000]);
        let (container, message) = (String::new(), String::new());
        let not_found = EngineError::NotExecutable { container, message, code: 127 };
        assert_eq!(retry_delay(&not_found.into(), 1), None);
    }
}
