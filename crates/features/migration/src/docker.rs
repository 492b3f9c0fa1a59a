//! The services of a migration on Docker: their changes, and the state of their tasks.

pub(crate) mod spec;

use serde_json::Value;
use swarm_api::object::Stored;
use swarm_api::{MigratedService, StackMigration, TaskState, UpdateState};
use swarm_docker_source::{SourceService, SourceTask};

use self::spec::{Form, Marker};
use crate::error::{Incomplete, StepResult, sanitized};
use crate::hosts::Source;
use crate::placeholder;

impl Source {
    pub fn service(&self, name: &str) -> Option<&SourceService> {
        self.snapshot.services.iter().find(|service| service.name == name)
    }

    /// Returns the tasks of a service, including those that have ended.
    pub fn tasks<'s>(&'s self, name: &str) -> impl Iterator<Item = &'s SourceTask> + use<'s> {
        let id = self.service(name).map(|service| &service.id);
        self.snapshot.tasks.iter().filter(move |task| Some(&task.service_id) == id)
    }

    /// Returns the tasks that run and should, on nodes that are still reporting that.
    pub fn running_tasks(&self, name: &str) -> impl Iterator<Item = &SourceTask> {
        self.tasks(name).filter(|task| {
            task.state == TaskState::Running
                && task.desired_state == TaskState::Running
                && self.is_node_ready(&task.node_id)
        })
    }

    /// Returns the tasks of the real application that a node may be running.
    pub fn application_tasks(&self, name: &str) -> impl Iterator<Item = &SourceTask> {
        self.tasks(name).filter(|task| {
            (TaskState::Assigned..=TaskState::Running).contains(&task.state)
                && !is_placeholder(task)
        })
    }

    pub fn is_node_ready(&self, docker_node_id: &str) -> bool {
        self.snapshot.node(docker_node_id).is_some_and(|node| node.is_ready)
    }

    /// Returns the form that the migration has given a service, if any.
    pub fn form(&self, name: &str) -> Option<Form> {
        Marker::of(&self.service(name)?.spec).map(|marker| marker.form)
    }

    /// Returns the constraints that keep tasks off the hosts on which this cluster has no gateway.
    pub fn host_constraints(&self) -> Vec<String> {
        let mut constraints = Vec::new();
        for node in &self.snapshot.nodes {
            if !self.hosts.get(&node.id).is_some_and(|host| host.node.is_available()) {
                constraints.push(format!("node.id!={}", node.id));
            }
        }
        constraints
    }

    /// Returns the services of a stack that its record does not list.
    pub fn added_services(&self, migration: &StackMigration) -> Vec<String> {
        let mut added = Vec::new();
        for service in self.snapshot.services.iter().filter(|s| s.stack() == migration.name()) {
            let is_migrated = migration.services.iter().any(|known| known.name == service.name);
            if !is_migrated && !migration.remaining_services.contains(&service.name) {
                added.push(service.name.clone());
            }
        }
        added
    }

    /// Returns whether a task has failed during an update, and all of its replacements run by now.
    /// Repeating the update then stops the old tasks.
    fn can_resume(&self, service: &SourceService) -> bool {
        let mut wanted =
            self.tasks(&service.name).filter(|t| t.desired_state <= TaskState::Running);
        service.update_state == Some(UpdateState::UpdatePaused)
            && wanted.all(|task| task.state == TaskState::Running)
    }

    /// Gives a service `form`, unless it has it. Returns whether Docker was changed, in which case
    /// the snapshot is outdated.
    pub async fn reshape(
        &self,
        service: &MigratedService,
        form: Form,
        move_id: &str,
    ) -> StepResult<bool> {
        let current = self.service(&service.name);
        let is_needed = match current {
            Some(current) => {
                let has_form = !spec::is_forced(service) && self.form(&service.name) == Some(form);
                !has_form || self.can_resume(current)
            }
            None => form != Form::Stopped,
        };
        if !is_needed {
            return Ok(false);
        }

        let marker = Marker::new(form, move_id, current.map(|current| &current.spec));
        let mut new_spec = spec::in_form(service, &marker, &self.host_constraints())?;

        // `docker stack rm` also removes the stack's networks, but its clients are on the others.
        let exists = |id: &str| self.snapshot.networks.iter().any(|network| network.id == id);
        if form == Form::Placeholder && !spec::retain_networks(&mut new_spec, exists) {
            return Ok(false);
        }

        self.write_service(current, &new_spec).await?;
        Ok(true)
    }

    /// Creates or updates a service that only the migration uses.
    pub async fn ensure_helper(&self, name: &str, new_spec: Value) -> StepResult {
        let current = self.service(name);
        let new_spec = spec::with_revision(new_spec);
        if current.is_some_and(|current| spec::has_same_revision(&current.spec, &new_spec)) {
            return Ok(());
        }

        self.write_service(current, &new_spec).await?;
        Err(Incomplete::Waiting(format!("starting service {name} on Docker")))
    }

    /// Creates a service, or updates it unless it has changed since the snapshot.
    pub async fn write_service(&self, current: Option<&SourceService>, spec: &Value) -> StepResult {
        match current {
            Some(current) => self.docker.update_service(&current.id, current.version, spec).await?,
            None => drop(self.docker.create_service(spec).await?),
        }
        Ok(())
    }

    /// Removes a service if it exists.
    pub async fn remove_service(&self, name: &str) -> StepResult {
        let Some(service) = self.service(name) else { return Ok(()) };
        match self.docker.remove_service(&service.id).await {
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Returns the error for a service that lacks running tasks, with Docker's reason if it has one.
    pub fn waiting_for_start(&self, name: &str) -> Incomplete {
        let is_relevant = |task: &&SourceTask| !task.error.is_empty();
        let cause = self.tasks(name).filter(is_relevant).last();
        let cause = cause.map_or_else(String::new, |task| format!(": {}", sanitized(&task.error)));
        Incomplete::Waiting(format!("starting service {name} on Docker{cause}"))
    }
}

pub(crate) fn is_placeholder(task: &SourceTask) -> bool {
    task.image.starts_with(placeholder::IMAGE)
}
