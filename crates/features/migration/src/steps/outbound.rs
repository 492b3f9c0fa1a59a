//! The steps of a move from this cluster back to Docker. The move to this cluster may have ended at
//! any step, so each one skips the services that it had not reached.

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{MigratedService, MigrationStep, Node, PortHandover, Service};
use swarm_rpc::copy_volume_response::State;

use super::{Attempt, MIN_UPTIME, running_before};
use crate::cluster::{self, Presence};
use crate::docker::is_placeholder;
use crate::docker::spec::{self, Form};
use crate::error::{Incomplete, StepResult};
use crate::links::Links;
use crate::provision::{self, SECRET_READER};
use crate::{plan, ports, record, volumes, way_back};

impl Attempt<'_> {
    pub(super) async fn move_to_docker(&mut self) -> StepResult {
        match self.migration.step() {
            MigrationStep::Preparing => self.prepare_docker().await,
            MigrationStep::Stopping => self.stop_writers_here().await,
            MigrationStep::Copying => {
                self.copy_to_docker(State::Finished).await?;
                volumes::pin_services(self.source, self.migration)?;
                if record::needs_copy(self.migration) || self.migration.is_forced {
                    volumes::forget_tasks(self.source, self.migration);
                }
                Ok(())
            }
            MigrationStep::Starting => self.start_on_docker().await,
            MigrationStep::Switching => self.switch_to_docker().await,
            MigrationStep::Retiring => self.retire_here().await,
            MigrationStep::Done => Ok(()),
        }
    }

    async fn prepare_docker(&mut self) -> StepResult {
        self.source.remove_service(SECRET_READER).await?;

        // A move that is canceled before it has started anything here has nothing to lose by trying.
        let view = self.context.store.view();
        way_back::check_moved_volumes(&view, self.source, self.migration).await?;
        let checked = way_back::check(&view, self.source, self.migration);
        if record::needs_copy(self.migration) {
            checked?;
        }

        // The change of a writer on Docker may have restarted it on the data that is about to be replaced.
        let form_of = |service: &MigratedService| {
            (service.is_writer && spec::is_forced(service)).then_some(Form::Stopped)
        };
        self.reshape(form_of, "stopping the changed services on Docker").await?;

        ports::release_sockets(self.context, self.source, self.migration).await?;
        self.copy_to_docker(State::Converged).await
    }

    async fn copy_to_docker(&mut self, goal: State) -> StepResult {
        if !record::needs_copy(self.migration) {
            return Ok(());
        }

        let view = self.context.store.view();
        way_back::check_moved_volumes(&view, self.source, self.migration).await?;
        volumes::locate(&view, self.source, self.migration)?;
        volumes::copy(self.source, self.migration, goal).await
    }

    async fn stop_writers_here(&mut self) -> StepResult {
        self.copy_to_docker(State::Copying).await?;
        self.save_current_specs()?;

        let write = self.context.write(|tx| {
            for service in self.writers() {
                // A stopped one can have been scaled up while the move was halted.
                let presence = Presence::of(tx.view(), &service.name);
                let can_run = presence != Presence::Interim(Form::Placeholder);
                if can_run && !cluster::is_foreign(tx.view(), service) {
                    cluster::stop(self.context, tx, &service.name)?;
                }
            }
            Ok(())
        });
        write.await?;
        self.wait_for_stopped_writers()
    }

    /// Records the updates since the move, so that a canceled undo does not undo them. Waits until
    /// the controller has stored that.
    fn save_current_specs(&mut self) -> StepResult {
        let view = self.context.store.view();
        let mut is_changed = false;
        for migrated in &mut self.migration.services {
            let Some(service) = view.by_name::<Service>(&migrated.name) else { continue };
            let is_final = Presence::of(&view, &migrated.name) == Presence::Final;

            if is_final && !cluster::is_foreign(&view, migrated) && migrated.spec != service.spec {
                migrated.spec.clone_from(&service.spec);
                is_changed = true;
            }
        }

        if is_changed { Err(Incomplete::Waiting("saving the specs".into())) } else { Ok(()) }
    }

    async fn start_on_docker(&self) -> StepResult {
        let form_of =
            |service: &MigratedService| (!spec::is_untouched(service)).then_some(Form::Starting);
        self.reshape(form_of, "starting the services on Docker").await?;
        self.wait_for_tasks_on_docker()
    }

    /// The later steps repeat this, so that a node that fails in the meantime does not end in success.
    fn wait_for_tasks_on_docker(&self) -> StepResult {
        for service in &self.migration.services {
            if self.source.form(&service.name) != Some(Form::Starting) {
                continue;
            }

            let running: Vec<_> = self.source.running_tasks(&service.name).collect();
            let required = running_before(service).min(self.capacity(service));

            if running.iter().any(|task| is_placeholder(task)) || (running.len() as u64) < required
            {
                return Err(self.source.waiting_for_start(&service.name));
            }
        }
        Ok(())
    }

    /// Returns the number of tasks that Docker can be expected to run. A global service has fewer than
    /// before if a node has failed since.
    fn capacity(&self, service: &MigratedService) -> u64 {
        let spec = self.source.service(&service.name).map(|service| &service.spec);
        if let Some(replicas) = spec.and_then(|s| s["Mode"]["Replicated"]["Replicas"].as_u64()) {
            return replicas;
        }

        let mut count = 0;
        for task in service.docker_tasks.iter().filter(|task| task.is_running) {
            let node = self.source.snapshot.node(&task.docker_node_id);
            count += u64::from(node.is_some_and(provision::is_active));
        }
        count.max(1)
    }

    async fn switch_to_docker(&self) -> StepResult {
        self.wait_for_tasks_on_docker()?;

        // Without a health check, Docker calls a task running before it serves. That is worth a delay
        // as long as the whole stack still serves here.
        if self.writers().next().is_none() && self.has_ports() && self.elapsed < MIN_UPTIME {
            return Err(Incomplete::Waiting("waiting for Docker's tasks to settle".into()));
        }

        let switched =
            ports::switch(self.context, self.source, self.migration, PortHandover::Withheld).await;

        // The clients of a writer have no service until its placeholder runs, so that does not wait.
        self.retire_services(|service| service.is_writer).await?;
        switched
    }

    async fn retire_here(&self) -> StepResult {
        self.wait_for_tasks_on_docker()?;
        self.wait_for_drain()?;
        self.retire_services(|_| true).await?;

        let view = self.context.store.view();
        for service in self.migration.services.iter().filter(|s| !cluster::is_foreign(&view, s)) {
            let task = cluster::application_task(&view, &service.name);
            let node = task.and_then(|task| view.get::<Node>(Id::new(&task.node_id)));
            if node.is_some_and(Node::is_ready) {
                return Err(Incomplete::Waiting(format!("stopping service {}", service.name)));
            }
        }

        for service in &self.migration.services {
            let Some(current) = self.source.service(&service.name) else { continue };
            if self.source.form(&service.name) == Some(Form::Starting) {
                let released = spec::released(service, &current.spec)?;
                self.source.write_service(Some(current), &released).await?;
            }
        }
        ports::end(self.context, self.migration).await
    }

    /// Replaces the selected services with placeholders, or removes them.
    async fn retire_services(
        &self,
        is_selected: impl Fn(&MigratedService) -> bool + Sync,
    ) -> StepResult {
        let assessment = plan::assess(&self.context.store.view(), self.source, &Default::default());
        let links = Links::existing(self.context, self.source, &assessment);

        let write = self.context.write(|tx| {
            for service in self.migration.services.iter().filter(|service| is_selected(service)) {
                let presence = Presence::of(tx.view(), &service.name);
                let is_retired = presence == Presence::Interim(Form::Placeholder);
                if !is_retired && !cluster::is_foreign(tx.view(), service) {
                    links.retire(tx, self.migration.name(), &service.name)?;
                }
            }
            Ok(())
        });
        Ok(write.await?)
    }
}
