//! The steps of a move from Docker to this cluster.

use std::time::Duration;

use swarm_api::object::Stored;
use swarm_api::{MigratedService, MigrationStep, PortHandover};
use swarm_rpc::copy_volume_response::State;

use super::{Attempt, MIN_UPTIME, running_before};
use crate::cluster::{self, Presence};
use crate::docker::is_placeholder;
use crate::docker::spec::{self, Form};
use crate::error::{Incomplete, StepResult};
use crate::links::Links;
use crate::{plan, ports, provision, record, volume_owner, volumes};

/// Replaces [`MIN_UPTIME`] if a part of the stack is down in the meantime.
const MIN_UPTIME_DURING_DOWNTIME: Duration = Duration::from_secs(2);

impl Attempt<'_> {
    pub(super) async fn move_to_cluster(&mut self) -> StepResult {
        match self.migration.step() {
            MigrationStep::Preparing => self.prepare_cluster().await,
            MigrationStep::Stopping => self.stop_writers_on_docker().await,
            MigrationStep::Copying => {
                self.copy_to_cluster(State::Finished).await?;
                volumes::forget_tasks(self.source, self.migration);
                Ok(())
            }
            MigrationStep::Starting => self.start_here().await,
            MigrationStep::Switching => self.switch_to_cluster().await,
            MigrationStep::Retiring => self.retire_on_docker().await,
            MigrationStep::Done => Ok(()),
        }
    }

    async fn prepare_cluster(&mut self) -> StepResult {
        // After `--force` or a canceled undo, this cluster has everything already.
        if !record::needs_copy(self.migration) {
            return Ok(());
        }

        let context = self.context;
        let source = self.source;
        let assessment = plan::assess(&context.store.view(), source, &Default::default());
        let name = self.migration.name();
        let Some(stack) = assessment.stacks.iter().find(|stack| stack.plan.name == name) else {
            return Err(Incomplete::Rejected(format!("stack {name} no longer exists on Docker")));
        };

        context.write(|tx| provision::plain_objects(tx, source, stack)).await?;
        provision::secrets(context, source, stack).await?;
        for service in &mut self.migration.services {
            provision::image(source, service).await?;
        }

        if Links::are_needed(self.migration) {
            let links = Links::extended(context, source, &assessment);
            links.reconcile().await?;
            links.wait_until_ready().await?;
        }

        for volume in &self.migration.volumes {
            volume_owner::release_if_remote(context, &self.migration.id, volume).await?;
        }
        self.copy_to_cluster(State::Converged).await?;

        Ok(plan::check_placement(context, &self.migration.services).await?)
    }

    async fn copy_to_cluster(&self, goal: State) -> StepResult {
        if !record::needs_copy(self.migration) {
            return Ok(());
        }

        volumes::check_unmoved(self.source, self.migration)?;
        volumes::copy(self.source, self.migration, goal).await
    }

    async fn stop_writers_on_docker(&self) -> StepResult {
        // The nodes abandon a copy that is not polled, and a failed one must prevent the stop.
        self.copy_to_cluster(State::Copying).await?;

        let form_of = |service: &MigratedService| {
            let is_relaying = self.source.form(&service.name) == Some(Form::Placeholder);
            let may_write = service.is_writer && (!is_relaying || spec::is_forced(service));
            may_write.then_some(Form::Stopped)
        };
        self.reshape(form_of, "stopping the services that write data").await?;

        // An admin can have scaled one up while an undo was halted.
        let write = self.context.write(|tx| {
            for service in self.writers() {
                if Presence::of(tx.view(), &service.name) == Presence::Interim(Form::Stopped) {
                    cluster::stop(self.context, tx, &service.name)?;
                }
            }
            Ok(())
        });
        write.await?;
        self.wait_for_stopped_writers()
    }

    async fn start_here(&self) -> StepResult {
        // Since then, the services may have been updated or removed here, which must not be undone.
        if self.migration.has_served {
            return Ok(());
        }

        let context = self.context;
        let services = &self.migration.services;
        for volume in &self.migration.volumes {
            volume_owner::assign(context, &self.migration.id, volume).await?;
        }

        let write = context.write(|tx| {
            for service in services {
                plan::check_name(tx.view(), service)?;
                if !Presence::of(tx.view(), &service.name).is_application() {
                    cluster::start(context, tx, service)?;
                }
            }
            Ok(())
        });
        write.await?;

        let has_downtime = self.writers().next().is_some();
        let min_uptime = if has_downtime { MIN_UPTIME_DURING_DOWNTIME } else { MIN_UPTIME };
        self.wait_for_tasks_here(min_uptime).await
    }

    /// The later steps repeat this, so that a node that fails in the meantime does not end in success.
    async fn wait_for_tasks_here(&self, min_uptime: Duration) -> StepResult {
        for service in &self.migration.services {
            let name = &service.name;
            if Presence::of(&self.context.store.view(), name) == Presence::Interim(Form::Starting) {
                let wanted = running_before(service);
                cluster::wait_until_ready(self.context, name, wanted, min_uptime).await?;
            }
        }
        Ok(())
    }

    async fn switch_to_cluster(&self) -> StepResult {
        let switched =
            ports::switch(self.context, self.source, self.migration, PortHandover::Overriding)
                .await;

        // The clients of a writer have no service until its placeholder runs, so that does not wait.
        let form_of = |service: &MigratedService| service.is_writer.then(|| retired_form(service));
        self.reshape(form_of, "starting the placeholders on Docker").await?;
        switched
    }

    async fn retire_on_docker(&mut self) -> StepResult {
        self.wait_for_tasks_here(Duration::ZERO).await?;
        self.wait_for_drain()?;
        self.reshape(|service| Some(retired_form(service)), "stopping the services on Docker")
            .await?;

        for service in &mut self.migration.services {
            if self.source.service(&service.name).is_none() {
                spec::expect_absent(service);
                continue;
            }

            let name = &service.name;
            let mut placeholders =
                self.source.running_tasks(name).filter(|task| is_placeholder(task));
            if service.is_shared && running_before(service) > 0 && placeholders.next().is_none() {
                return Err(self.source.waiting_for_start(name));
            }

            // A task on a node that is down never reports its end, and gets no requests.
            let mut tasks = self.source.application_tasks(name);
            if tasks.any(|task| self.source.is_node_ready(&task.node_id)) {
                return Err(Incomplete::Waiting(format!("stopping service {name} on Docker")));
            }
        }

        let write = self.context.write(|tx| {
            for service in &self.migration.services {
                cluster::release(self.context, tx, service)?;
            }
            Ok(())
        });
        write.await?;
        ports::end(self.context, self.migration).await
    }
}

fn retired_form(service: &MigratedService) -> Form {
    if service.is_shared { Form::Placeholder } else { Form::Stopped }
}
