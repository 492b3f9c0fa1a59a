//! The steps of a move. Each compares both clusters with what it wants, and can be repeated.
//!
//! A step may change the record in memory, which the controller then stores. It returns `Ok` only
//! with the evidence that `docs/design/migration.md` lists.

mod inbound;
mod outbound;

use std::time::Duration;

use swarm_api::{MigratedService, MigrationSide, StackMigration};
use swarm_control::ControlContext;

use crate::cluster::{self, Presence};
use crate::docker::spec::Form;
use crate::error::{Incomplete, StepResult};
use crate::hosts::Source;

/// Time for which a task must have run before its ports are switched to it.
const MIN_UPTIME: Duration = Duration::from_secs(5);
/// Time for the requests on established connections to finish after the ports have switched.
const DRAIN_PERIOD: Duration = Duration::from_secs(3);

/// One attempt at the current step of a move.
pub(crate) struct Attempt<'a> {
    pub context: &'a ControlContext,
    pub source: &'a Source,
    pub migration: &'a mut StackMigration,
    /// Time since the step began.
    pub elapsed: Duration,
}

impl Attempt<'_> {
    pub async fn run(mut self) -> StepResult {
        match self.migration.destination() {
            MigrationSide::Cluster => self.move_to_cluster().await,
            MigrationSide::Docker => self.move_to_docker().await,
        }
    }

    fn writers(&self) -> impl Iterator<Item = &MigratedService> {
        self.migration.services.iter().filter(|service| service.is_writer)
    }

    /// Gives each of Docker's services the form that `form_of` returns for it, if any. Waits for the
    /// next snapshot if that has changed one.
    async fn reshape(
        &self,
        form_of: impl Fn(&MigratedService) -> Option<Form>,
        activity: &str,
    ) -> StepResult {
        let mut is_changed = false;
        for service in &self.migration.services {
            if let Some(form) = form_of(service) {
                is_changed |= self.source.reshape(service, form, &self.migration.move_id).await?;
            }
        }

        if is_changed { Err(Incomplete::Waiting(activity.to_owned())) } else { Ok(()) }
    }

    /// Waits until the writers that were asked to stop have stopped. That includes the destination's:
    /// after a reversal, a new task must not start next to one that is still shutting down.
    fn wait_for_stopped_writers(&self) -> StepResult {
        let view = self.context.store.view();
        for service in self.writers() {
            let name = &service.name;

            let is_stopped =
                matches!(self.source.form(name), Some(Form::Stopped | Form::Placeholder));
            if let Some(task) = self.source.application_tasks(name).next().filter(|_| is_stopped) {
                let node = self.source.node_name(&task.node_id);
                return Err(Incomplete::Waiting(format!(
                    "stopping {name} on Docker's node {node}"
                )));
            }

            let is_stopped = !Presence::of(&view, name).is_application();
            if is_stopped && cluster::application_task(&view, name).is_some() {
                return Err(Incomplete::Waiting(format!("stopping service {name}")));
            }
        }
        Ok(())
    }

    fn has_ports(&self) -> bool {
        let mut specs = self.migration.services.iter().filter_map(|service| service.spec.as_ref());
        specs.any(|spec| !spec.ports().is_empty())
    }

    fn wait_for_drain(&self) -> StepResult {
        if self.elapsed < DRAIN_PERIOD && self.has_ports() {
            return Err(Incomplete::Waiting("waiting for requests to finish".into()));
        }
        Ok(())
    }
}

/// Returns the number of tasks that ran before the move. A service that was broken need not recover.
fn running_before(service: &MigratedService) -> u64 {
    service.docker_tasks.iter().filter(|task| task.is_running).count() as u64
}
