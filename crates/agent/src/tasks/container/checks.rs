//! Runs the checks of a task's spec while its container runs, and publishes their verdicts.
//!
//! An exit code is a verdict. A command that times out or cannot start shows only that the node or the
//! container is overloaded or paused, so the previous verdict remains unless that keeps happening.

use std::collections::BTreeMap;
use std::convert::Infallible;

use futures::future::join_all;
use swarm_api::TaskCheck;
use swarm_engine::spec::ExecSpec;
use tokio::time::sleep;

use super::ContainerController;

/// Number of consecutive runs without an exit code after which a check fails.
const MAX_INCONCLUSIVE_RUNS: u32 = 3;

/// Whether each check passes, by name.
pub(super) type Verdicts = BTreeMap<String, bool>;

impl ContainerController {
    /// Runs each traffic check once, so that a task that passes gets connections as soon as it is
    /// running, which is when an update stops its predecessor.
    pub(super) async fn run_traffic_checks(&self, container_id: &str) {
        for check in self.task.checks() {
            if check.traffic
                && let Some(passes) = self.run_task_check(container_id, check).await
            {
                self.record_verdict(check, passes);
            }
        }
    }

    /// Runs all checks at their intervals.
    pub(super) async fn repeat_checks(&self, container_id: &str) -> Infallible {
        let checks = self.task.checks().iter();
        join_all(checks.map(|check| self.repeat_check(container_id, check))).await;
        std::future::pending().await
    }

    /// Returns once the verdicts differ from `reported`.
    pub(super) async fn verdicts_changed(&self, reported: &Verdicts) {
        // The wait cannot fail, because `self` has the sender.
        let _ = self.verdicts.subscribe().wait_for(|verdicts| verdicts != reported).await;
    }

    async fn repeat_check(&self, container_id: &str, check: &TaskCheck) {
        let mut inconclusive_runs: u32 = 0;
        loop {
            let verdict = self.run_task_check(container_id, check).await;
            inconclusive_runs = verdict.map_or(inconclusive_runs.saturating_add(1), |_| 0);
            if verdict.is_some() || inconclusive_runs >= MAX_INCONCLUSIVE_RUNS {
                self.record_verdict(check, verdict == Some(true));
            }
            sleep(check.effective_interval()).await;
        }
    }

    /// Returns whether the command has succeeded, or `None` if it has no exit code.
    async fn run_task_check(&self, container_id: &str, check: &TaskCheck) -> Option<bool> {
        let timeout = Some(check.effective_timeout());
        let spec = ExecSpec { cmd: check.command.clone(), timeout, ..ExecSpec::default() };

        match Box::pin(self.node.engine.exec(container_id, spec)).await {
            Ok(result) => (!result.timed_out).then_some(result.code == 0),
            Err(error) => {
                tracing::debug!(task = %self.task.id, check = check.name, %error, "failed to run check");
                None
            }
        }
    }

    fn record_verdict(&self, check: &TaskCheck, passes: bool) {
        self.verdicts.send_if_modified(|verdicts| {
            verdicts.insert(check.name.clone(), passes) != Some(passes)
        });
    }
}
