//! The steps around the start of a task's container: its lease, its post-start hooks and the wait
//! for readiness.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use swarm_api::readiness::{self, ContainerPort};
use swarm_api::time::to_std_or;
use swarm_api::{defaults, duration, one_off, sanitize};
use swarm_engine::{ContainerState, HealthState};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::observe::tcp_number;
use super::{ContainerController, fatal, to_exit};
use crate::networks::connections::ExpectedPorts;
use crate::networks::requests::is_runnable;
use crate::tasks::controller::StepError;
use crate::tasks::lease;

/// Follows the output of a health check, which looks the same for a slow start as for a broken one.
const NEVER_HEALTHY: &str = "the check has never passed: raise its start period if the application starts slowly, or its \
     timeout if the check itself is slow";
/// Time to wait for the engine to notice that a container has exited, in case a hook failed only
/// because of that exit.
const EXIT_DELAY: Duration = Duration::from_millis(500);
/// Bounds of the interval between checks of the required ports, which grows with the time waited.
const MIN_PORT_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_PORT_POLL_INTERVAL: Duration = Duration::from_millis(500);
const PORT_POLL_DIVISOR: u32 = 8;
/// Time for which a task that listens on another fixed port still waits for an inferred one.
const MOVED_PORT_GRACE: Duration = Duration::from_secs(5);
/// Maximum time for which a busy task that does not listen yet counts as starting.
const MAX_BUSY_START: Duration = Duration::from_secs(60);
/// Number of consecutive checks that must find such a task asleep, and the interval between them.
const MIN_IDLE_CHECKS: u32 = 3;
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which a health check that has not passed yet is reported, and between those reports.
const HEALTH_REPORT_INTERVAL: Duration = Duration::from_secs(15);

/// Time for the client of a one-off task to attach, after which the command is not run.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(60);

impl ContainerController {
    /// Delays a one-off task until its client has attached, so that it misses no output.
    pub(super) async fn wait_for_client(
        &self,
        container: &ContainerState,
    ) -> Result<(), StepError> {
        if !one_off::is_one_off(container.labels()) {
            return Ok(());
        }

        match timeout(ATTACH_TIMEOUT, self.node.engine.wait_attached(&container.id)).await {
            Ok(result) => Ok(result?),
            Err(_) => Err(fatal("no client attached to the one-off task")),
        }
    }

    /// Runs the post-start hooks, or waits for those that a previous daemon has started.
    pub(super) async fn run_post_start(&self, container: &ContainerState) -> Result<(), StepError> {
        if !self.post_start_pending.load(Ordering::SeqCst) {
            return Ok(());
        }

        let engine = &self.node.engine;
        let report_hook = |number: usize| {
            self.progress.send_replace(format!("running post_start hook {number}"));
        };
        let outcome = engine.run_post_start(&container.id, report_hook).await?;
        if let Err(hook_error) = outcome {
            let message = sanitize::escape_single_line(&hook_error.to_string()).into_owned();
            return Err(self.explain_hook_failure(container, message).await);
        }

        self.post_start_pending.store(false, Ordering::SeqCst);
        self.progress.send_replace("post_start hooks succeeded".to_owned());
        Ok(())
    }

    /// Returns the task's error for a failed hook. A hook also fails if the container exits while
    /// it runs. The exit is then the real cause, so the error mentions it first.
    async fn explain_hook_failure(&self, container: &ContainerState, message: String) -> StepError {
        let Ok(Ok(exit)) = timeout(EXIT_DELAY, self.node.engine.wait(&container.id)).await else {
            return fatal(message);
        };

        if exit.code == 0 {
            fatal(format!("the container exited before its hooks succeeded; {message}"))
        } else {
            fatal(format!("{}; {message}", to_exit(&exit)))
        }
    }

    /// Waits until the container is healthy or, without a health check, listens on its ports. In
    /// both cases, it must accept connections on the task's required ports.
    pub(super) async fn wait_until_ready(
        &self,
        container: &ContainerState,
    ) -> Result<(), StepError> {
        let engine = &self.node.engine;
        let health = engine.subscribe_health(&container.id)?;

        tokio::select! {
            // An exit discards the health state, which would look like readiness, so check for the
            // exit first.
            biased;
            exit = engine.wait(&container.id) => {
                // A short job can finish before it is ever ready, which is a successful start.
                let exit = exit?;
                match self.task.ready_ports().first() {
                    _ if exit.code != 0 => Err(fatal(to_exit(&exit))),
                    Some(port) => Err(fatal(format!(
                        "the process exited with code 0 instead of serving port {port}"
                    ))),
                    None => Ok(()),
                }
            }
            result = self.wait_for_health_or_ports(health) => result,
        }
    }

    /// Waits for the first verdict of the health check or, without one, for the expected ports.
    async fn wait_for_health_or_ports(
        &self,
        mut health: watch::Receiver<HealthState>,
    ) -> Result<(), StepError> {
        let verdict = loop {
            let decided = health.wait_for(|state| *state != HealthState::Starting);
            match timeout(HEALTH_REPORT_INTERVAL, decided).await {
                Ok(verdict) => break verdict.map(|state| *state),
                Err(_) => self.report_failing_check(),
            }
        };
        let state = match verdict {
            Ok(state) => state,
            // The container has exited, which the task's next step reports.
            Err(_) if self.task.ready_ports().is_empty() => return Ok(()),
            Err(_) => return self.wait_for_required_ports(Instant::now(), HealthState::None).await,
        };
        let started_at = Instant::now();

        match state {
            HealthState::Unhealthy => {
                return Err(fatal(format!("{}; {NEVER_HEALTHY}", self.unhealthy_message())));
            }
            HealthState::None => {
                let ports = self.expected_ports().await;
                self.connections().wait_for_ports(ports).await;
                self.wait_while_busy().await;
            }
            HealthState::Healthy | HealthState::Starting => {}
        }

        if !self.has_own_sockets() {
            return Ok(());
        }
        self.wait_for_required_ports(started_at, state).await?;
        self.wait_until_accepting(started_at, state).await
    }

    /// Shows why the task is not ready, which can take minutes to fail with a long start period.
    fn report_failing_check(&self) {
        let Some(container) = self.find_container() else { return };
        if !container.health_failure.is_empty() {
            let message = format!("health check has not passed yet: {}", container.health_failure);
            self.progress.send_replace(message);
        }
    }

    /// Waits while a task without any of its public ports keeps computing. A port that no old task
    /// has served may be unused, but a busy task is probably still loading. If it counted as running,
    /// a crash at the end of its start would come after the monitor period.
    async fn wait_while_busy(&self) {
        let public = self.task.public_ports();
        if public.is_empty() || !self.task.ready_ports().is_empty() {
            return;
        }

        let deadline = Instant::now() + MAX_BUSY_START;
        let mut idle_checks = 0;
        while idle_checks < MIN_IDLE_CHECKS && Instant::now() < deadline {
            let Some(sockets) = self.observe_sockets().await else { return };
            let Some(container) = self.find_container() else { return };
            if public.iter().any(|port| sockets.accepts(*port) || sockets.is_loopback_only(*port)) {
                return;
            }

            let is_busy = is_runnable(&self.node.engine, &container.id).await;
            idle_checks = if is_busy { 0 } else { idle_checks + 1 };
            sleep(IDLE_CHECK_INTERVAL).await;
        }
    }

    /// Waits until the task listens on the ports that its predecessor serves, and records its
    /// sockets. A health check is no evidence of that, because it usually connects to localhost.
    ///
    /// Nothing says that an inferred port is still wanted. A task that is healthy or has another
    /// port is therefore ready without it, and the managers warn about the change.
    async fn wait_for_required_ports(
        &self,
        started_at: Instant,
        health: HealthState,
    ) -> Result<(), StepError> {
        let limit = to_std_or(self.task.ready_timeout.as_ref(), defaults::READY_TIMEOUT);
        let required = self.task.ready_ports();

        loop {
            let sockets = self.observe_sockets().await;
            let open = sockets.as_ref().map(|sockets| sockets.open_ports()).unwrap_or_default();
            let Some(port) = required.difference(&open).next().copied() else { return Ok(()) };

            let actual = match &sockets {
                Some(sockets) => format!("it listens on {}", sockets.describe()),
                None => "its sockets cannot be listed".to_owned(),
            };
            let waited = started_at.elapsed();
            let has_moved =
                waited >= MOVED_PORT_GRACE.min(limit) && !self.observed_open_ports().is_empty();
            if self.is_inferred(port) && (health == HealthState::Healthy || has_moved) {
                return Ok(());
            }

            if waited >= limit {
                let limit = duration::format(limit);
                let hint = self.port_change_hint(port);
                return Err(fatal(format!(
                    "port {port} accepted no connections within {limit}: {actual}{hint}"
                )));
            }

            self.progress.send_replace(format!("waiting for port {port}: {actual}"));
            let interval = waited / PORT_POLL_DIVISOR;
            sleep(interval.clamp(MIN_PORT_POLL_INTERVAL, MAX_PORT_POLL_INTERVAL)).await;
        }
    }

    /// Returns whether `port` is required only because the old task had it, and no setting of the
    /// service names it.
    pub(super) fn is_inferred(&self, port: ContainerPort) -> bool {
        let container = self.task.container();
        let has_label = container.is_some_and(|spec| spec.labels.contains_key(readiness::LABEL));
        !has_label && !self.task.public_ports().contains(&port)
    }

    /// Returns the way to give up an inferred port on purpose. It is part of the error, because
    /// Docker clients show nothing else.
    fn port_change_hint(&self, port: ContainerPort) -> String {
        if !self.is_inferred(port) {
            return String::new();
        }

        let label = readiness::LABEL;
        format!("; if that is intended, set the container label {label} to its ports or to none")
    }

    /// Returns the ports that the task should listen on: the published and routed ports or, if
    /// there are none, the image's exposed ports.
    async fn expected_ports(&self) -> ExpectedPorts {
        let tcp_numbers = |ports: BTreeSet<ContainerPort>| -> BTreeSet<u16> {
            ports.into_iter().filter_map(tcp_number).collect()
        };

        // If the service publishes no TCP port, the set is empty.
        let public = self.task.public_ports();
        if !self.endpoint_ports().is_empty() || !public.is_empty() {
            return ExpectedPorts::Published(tcp_numbers(public));
        }
        ExpectedPorts::Exposed(tcp_numbers(self.exposed_ports().await))
    }

    /// Grants a singleton container the lease that it requires to start.
    pub(super) async fn acquire_lease(&self, container: &ContainerState) -> Result<(), StepError> {
        if !container.labels().contains_key(lease::SINGLETON_LABEL) {
            return Ok(());
        }

        // The wait has no limit, because a failure would blame the service for a loss of quorum.
        let message = "waiting for a singleton lease from the managers";
        self.progress.send_replace(message.into());
        let assignments = self.node.assignments.clone();
        let Some(remaining) = self.node.lease.wait(self.task.id(), assignments).await else {
            return Err(StepError::Temporary(message.into()));
        };

        self.progress.send_replace("starting the container".into());
        Ok(self.node.engine.renew_lease(&container.id, remaining).await?)
    }
}
