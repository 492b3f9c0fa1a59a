//! The steps around the start of a task's container: its lease, its post-start hooks and the wait
//! for readiness.

use std::time::Duration;

use swarm_api::service::one_off;
use swarm_api::text::sanitize;
use swarm_engine::{ContainerState, HealthState};
use tokio::sync::watch;
use tokio::time::timeout;

use super::{ContainerController, fatal, to_exit};
use crate::tasks::controller::StepError;
use crate::tasks::lease;

/// Follows the failure of a health check, which looks the same for a slow start as for a broken one.
const NEVER_HEALTHY: &str = "the check has never passed: raise its start period if the application starts slowly, or its \
     timeout if the check itself is slow";
/// Follows the failure of a health check that cannot start, or whose shell exits with 126 or 127.
const CANNOT_RUN: &str =
    "the check's command is missing or cannot run: correct it, or add it to the image";
/// Time to wait for the engine to notice that a container has exited, in case a hook failed only
/// because of that exit.
const EXIT_DELAY: Duration = Duration::from_millis(500);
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
        if !self.progress.borrow().is_post_start_pending {
            return Ok(());
        }

        let engine = &self.node.engine;
        let report_hook = |number: usize| {
            self.report_progress(format!("running post_start hook {number}"));
        };
        let outcome = engine.run_post_start(&container.id, report_hook).await?;
        if let Err(hook_error) = outcome {
            let message = sanitize::escape_single_line(&hook_error.to_string()).into_owned();
            return Err(self.explain_hook_failure(container, message).await);
        }

        self.progress.send_modify(|progress| {
            "post_start hooks succeeded".clone_into(&mut progress.message);
            progress.is_post_start_pending = false;
        });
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

    /// Waits until the container is healthy, if it has a health check, and passes its readiness check.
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
                if exit.code != 0 {
                    return Err(fatal(to_exit(&exit)));
                }
                if self.readiness_check().must_listen {
                    return Err(fatal("the process exited with code 0 instead of listening"));
                }
                Ok(())
            }
            result = self.wait_for_checks(health) => result,
        }
    }

    /// Waits for the first verdict of the health check and then for the readiness check.
    async fn wait_for_checks(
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

        match verdict {
            Ok(HealthState::Unhealthy) => {
                Err(fatal(format!("{}; {}", self.unhealthy_message(), self.unhealthy_remedy())))
            }
            Ok(state) => {
                self.wait_for_readiness(state).await;
                Ok(())
            }
            // The container has exited. The caller reports that for a server, and the next step for
            // any other task.
            Err(_) if self.readiness_check().must_listen => std::future::pending().await,
            Err(_) => Ok(()),
        }
    }

    /// Returns the remedy for a health check that has never passed.
    fn unhealthy_remedy(&self) -> &'static str {
        let Some(container) = self.find_container() else { return NEVER_HEALTHY };
        match container.health_log.checks.back() {
            Some(check) if check.is_not_executable || matches!(check.code, 126 | 127) => CANNOT_RUN,
            _ => NEVER_HEALTHY,
        }
    }

    /// Shows why the task is not ready, which can take minutes to fail with a long start period.
    fn report_failing_check(&self) {
        let Some(container) = self.find_container() else { return };
        if !container.health_failure.is_empty() {
            let message = format!("health check has not passed yet: {}", container.health_failure);
            self.report_progress(message);
        }
    }

    /// Grants a singleton container the lease that it requires to start.
    pub(super) async fn acquire_lease(&self, container: &ContainerState) -> Result<(), StepError> {
        if !container.labels().contains_key(lease::SINGLETON_LABEL) {
            return Ok(());
        }

        // The wait has no limit, because a failure would blame the service for a loss of quorum.
        let message = "waiting for a singleton lease from the managers";
        self.report_progress(message);
        let assignments = self.node.assignments.clone();
        let Some(remaining) = self.node.lease.wait(self.task.id(), assignments).await else {
            return Err(StepError::Temporary(message.into()));
        };

        self.report_progress("starting the container");
        Ok(self.node.engine.renew_lease(&container.id, remaining).await?)
    }
}
