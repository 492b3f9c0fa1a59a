//! The steps around the start of a task's container: its lease, its post-start hooks and the wait for readiness.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use swarm_api::{Protocol, sanitize};
use swarm_engine::{ContainerState, HealthState};
use tokio::time::timeout;

use super::{ContainerController, fatal, to_exit};
use crate::networks::connections::ExpectedPorts;
use crate::tasks::controller::StepError;
use crate::tasks::lease;

/// Time for the engine to observe the exit of a container after that exit has killed a hook.
const EXIT_DELAY: Duration = Duration::from_millis(500);

impl ContainerController {
    /// Runs the post-start hooks, or waits for those that a previous daemon has started.
    pub(super) async fn run_post_start(&self, container: &ContainerState) -> Result<(), StepError> {
        if !self.post_start_pending.load(Ordering::SeqCst) {
            return Ok(());
        }

        let engine = &self.node.engine;
        let report = |number: usize| {
            self.progress.send_replace(format!("running post_start hook {number}"));
        };
        let Err(error) = engine.run_post_start(&container.id, report).await? else {
            self.post_start_pending.store(false, Ordering::SeqCst);
            self.progress.send_replace("post_start hooks succeeded".to_owned());
            return Ok(());
        };

        // A hook also fails if the container exits while it runs. The exit is then the better
        // explanation.
        let error = sanitize::escape_single_line(&error.to_string()).into_owned();
        Err(match timeout(EXIT_DELAY, engine.wait(&container.id)).await {
            Ok(Ok(exit)) if exit.code != 0 => fatal(format!("{}; {error}", to_exit(&exit))),
            Ok(Ok(_)) => fatal(format!("the container exited before its hooks succeeded; {error}")),
            _ => fatal(error),
        })
    }

    /// Waits until the container is healthy or, without a health check, listens on its ports.
    pub(super) async fn wait_until_ready(
        &self,
        container: &ContainerState,
    ) -> Result<(), StepError> {
        let engine = &self.node.engine;
        let mut health = engine.subscribe_health(&container.id)?;
        let ready = async {
            let settled = health.wait_for(|state| *state != HealthState::Starting);
            let state = settled.await.map(|state| *state).ok();
            if state == Some(HealthState::None) {
                self.connections().wait_for_ports(self.expected_ports().await).await;
            }
            state
        };

        tokio::select! {
            // Check for an exit first, because the health state is discarded on exit.
            biased;
            // An immediate exit with code 0 is a successful start. Any other exit code is a start failure.
            exit = engine.wait(&container.id) => match exit? {
                exit if exit.code == 0 => Ok(()),
                exit => Err(fatal(to_exit(&exit))),
            },
            state = ready => match state {
                Some(HealthState::Unhealthy) => Err(fatal(self.unhealthy_message())),
                _ => Ok(()),
            },
        }
    }

    /// Returns the ports that the task should listen on: the published and routed ports or, if there are none, the image's
    /// exposed ports.
    async fn expected_ports(&self) -> ExpectedPorts {
        let ports = self.endpoint_ports();
        let published: BTreeSet<u16> = ports
            .iter()
            .filter(|port| port.protocol() == Protocol::Tcp && port.target != 0)
            .map(|port| port.target)
            .chain(self.task.route_ports.iter().copied())
            .filter_map(|port| u16::try_from(port).ok())
            .collect();
        if !ports.is_empty() || !published.is_empty() {
            return ExpectedPorts::Published(published);
        }

        let reference = self.container_spec().map(|spec| spec.image.clone()).unwrap_or_default();
        let Ok(image) = self.node.engine.images().get(&reference).await else {
            return ExpectedPorts::Exposed(BTreeSet::new());
        };
        let names = image.config.exposed_ports.keys();
        ExpectedPorts::Exposed(
            names.filter_map(|name| name.strip_suffix("/tcp")?.parse().ok()).collect(),
        )
    }

    /// Grants a singleton container the lease that it requires to start.
    pub(super) async fn acquire_lease(&self, container: &ContainerState) -> Result<(), StepError> {
        if !container.labels().contains_key(lease::SINGLETON_LABEL) {
            return Ok(());
        }

        let Some(remaining) = self.node.lease.remaining() else {
            let message = "waiting for a singleton lease from the managers";
            return Err(StepError::Temporary(message.into()));
        };
        Ok(self.node.engine.renew_lease(&container.id, remaining).await?)
    }
}
