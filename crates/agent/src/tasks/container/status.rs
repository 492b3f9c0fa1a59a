//! The reports of a task's controller to its actor: the progress of a step, and the container's status.

use swarm_api::text::sanitize;
use swarm_api::{ContainerStatus, Userns};
use swarm_engine::{ContainerState, ExitStatus, Phase};

use super::ContainerController;
use crate::tasks::controller::ControllerStatus;

impl ContainerController {
    /// Publishes what the current step is doing.
    pub(super) fn report_progress(&self, message: impl Into<String>) {
        self.progress.send_modify(|progress| {
            progress.message = message.into();
            progress.is_awaiting_volumes = false;
        });
    }

    pub(super) async fn current_status(&self) -> ControllerStatus {
        let container = self.find_container();
        if let Some(container) = &container {
            Box::pin(self.observe_data(container)).await;
        }

        let exit = container.as_ref().and_then(exit_of);
        let pre_stop_errors = self.pre_stop_errors(container.as_ref()).await;

        ControllerStatus {
            container: container.as_ref().map(container_status),
            was_lost_in_reboot: exit.is_some_and(|exit| exit.node_restarted),
            has_lost_lease: exit.is_some_and(|exit| exit.lease_expired),
            host_ports: self.host_ports.lock().clone(),
            allocated_addresses: self.node.networks.instance_addresses(&self.task),
            created_volumes: self.created_volumes.lock().iter().cloned().collect(),
            observations: self.current_observations(),
            pre_stop_errors,
        }
    }

    async fn pre_stop_errors(&self, container: Option<&ContainerState>) -> Vec<String> {
        let drain_error = *self.drain_error.lock();
        let mut errors: Vec<String> = drain_error.iter().map(ToString::to_string).collect();

        if let Some(container) = container
            && exit_of(container).is_some()
            && let Some(error) = self.node.engine.pre_stop_error(&container.id).await
        {
            errors.push(sanitize::escape_single_line(&error.to_string()).into_owned());
        }
        errors
    }
}

fn exit_of(container: &ContainerState) -> Option<&ExitStatus> {
    match &container.phase {
        Phase::Exited(exit) => Some(exit),
        Phase::Created | Phase::Running => None,
    }
}

fn container_status(container: &ContainerState) -> ContainerStatus {
    let spec = container.spec();
    let userns = if spec.users.is_some() { Userns::Private } else { Userns::Host };

    ContainerStatus {
        container_id: container.id.clone(),
        pid: container.pid.unwrap_or_default().into(),
        exit_code: exit_of(container).map_or(0, |exit| exit.code),
        hostname: spec.effective_hostname(&container.id).to_owned(),
        userns: userns.into(),
        userns_fallback: spec.userns_fallback.clone(),
    }
}
