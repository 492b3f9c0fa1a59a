//! Accessors for services and service specs.

use crate::container::mount::Type;
use crate::generated::service_spec::Mode;
use crate::generated::{
    ContainerSpec, JobRun, NetworkAttachmentConfig, PortConfig, ReplicatedMode, RestartPolicy,
    Schedule, Service, ServiceSpec, Task, TaskSpec, UpdateConfig, UpdateState,
};
use crate::network::port;
use crate::object::{Stored, annotation_name};

impl ServiceSpec {
    /// Returns the service name, or an empty string if it is unset.
    pub fn name(&self) -> &str {
        annotation_name(self.annotations.as_ref())
    }

    /// Returns the service mode, defaulting to one replica.
    pub fn mode(&self) -> Mode {
        self.mode.unwrap_or(Mode::Replicated(ReplicatedMode { replicas: 1 }))
    }

    /// Returns the mode name used in filters and messages.
    pub fn mode_name(&self) -> &'static str {
        match self.mode() {
            Mode::Replicated(_) => "replicated",
            Mode::Global(_) => "global",
            Mode::ReplicatedJob(_) => "replicated-job",
            Mode::GlobalJob(_) => "global-job",
        }
    }

    /// Returns whether the service is a job, meaning that its tasks run to completion.
    pub fn is_job(&self) -> bool {
        matches!(self.mode, Some(Mode::ReplicatedJob(_) | Mode::GlobalJob(_)))
    }

    /// Returns whether the service is a global service or global job, with one task per eligible
    /// node.
    pub fn is_global(&self) -> bool {
        matches!(self.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)))
    }

    /// Sets the replica count. Returns `false` if the service mode has no replica count. If a job
    /// allowed all of its tasks to run concurrently, its concurrency limit is set to the new count
    /// as well.
    #[must_use]
    pub fn set_replicas(&mut self, replicas: u64) -> bool {
        match &mut self.mode {
            Some(Mode::Replicated(mode)) => mode.replicas = replicas,
            Some(Mode::ReplicatedJob(mode)) => {
                if mode.max_concurrent >= mode.total_completions {
                    mode.max_concurrent = replicas;
                }
                mode.total_completions = replicas;
            }
            _ => return false,
        }
        true
    }

    /// Returns the container spec.
    pub fn container(&self) -> Option<&ContainerSpec> {
        self.task.as_ref()?.container.as_ref()
    }

    /// Returns the network attachments of the tasks, including predefined networks.
    pub fn networks(&self) -> &[NetworkAttachmentConfig] {
        self.task.as_ref().map_or(&[], |task| &task.networks)
    }

    /// Returns the ports in the endpoint spec.
    pub fn ports(&self) -> &[PortConfig] {
        self.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports)
    }

    /// Returns whether two tasks of a slot can safely overlap. False for singletons, jobs, and
    /// services with a static address, host ports or writable mounts.
    pub fn tasks_may_overlap(&self) -> bool {
        let is_single_task =
            self.task.as_ref().is_some_and(|task| task.singleton || task.has_static_address());
        let has_host_port =
            self.ports().iter().any(|port| !port.is_ingress() && port.published != 0);
        let mut mounts = self.container().into_iter().flat_map(|container| &container.mounts);
        let has_writable_mount = mounts
            .any(|mount| matches!(mount.r#type(), Type::Volume | Type::Bind) && !mount.read_only);

        !self.is_job() && !is_single_task && !has_host_port && !has_writable_mount
    }
}

impl Service {
    /// Returns the name from the spec.
    pub fn spec_name(&self) -> &str {
        self.name()
    }

    /// Returns the task spec.
    pub fn task_spec(&self) -> Option<&TaskSpec> {
        self.spec.as_ref()?.task.as_ref()
    }

    /// Returns the container spec.
    pub fn container(&self) -> Option<&ContainerSpec> {
        self.spec.as_ref()?.container()
    }

    /// Returns the service mode, defaulting to one replica.
    pub fn mode(&self) -> Mode {
        self.spec.as_ref().map_or_else(|| ServiceSpec::default().mode(), ServiceSpec::mode)
    }

    /// Returns the mode name used in filters and messages.
    pub fn mode_name(&self) -> &'static str {
        self.spec.as_ref().map_or("replicated", ServiceSpec::mode_name)
    }

    /// Returns whether the service is a job, meaning that its tasks run to completion.
    pub fn is_job(&self) -> bool {
        self.spec.as_ref().is_some_and(ServiceSpec::is_job)
    }

    /// Returns whether the service is a global service or global job, with one task per eligible
    /// node.
    pub fn is_global(&self) -> bool {
        self.spec.as_ref().is_some_and(ServiceSpec::is_global)
    }

    /// Returns the scheduling priority. The default is 0.
    pub fn priority(&self) -> i32 {
        self.spec.as_ref().map_or(0, |spec| spec.priority)
    }

    /// Returns the desired replica count, or `None` for jobs and global services.
    pub fn replicas(&self) -> Option<u64> {
        match self.mode() {
            Mode::Replicated(mode) => Some(mode.replicas),
            Mode::Global(_) | Mode::ReplicatedJob(_) | Mode::GlobalJob(_) => None,
        }
    }

    /// Returns the network attachments of the tasks, including predefined networks.
    pub fn networks(&self) -> &[NetworkAttachmentConfig] {
        self.spec.as_ref().map_or(&[], ServiceSpec::networks)
    }

    /// Returns the ports requested in the spec, except those that the HTTP ingress has taken over
    /// from Traefik.
    pub fn ports(&self) -> &[PortConfig] {
        match self.label_routes.as_ref().and_then(|labels| labels.endpoint.as_ref()) {
            Some(remaining) => &remaining.ports,
            None => self.spec.as_ref().map_or(&[], ServiceSpec::ports),
        }
    }

    /// Returns the ports that are unavailable to other services: the ports in the spec and the
    /// dynamic ports allocated for it. Allocations that the spec no longer requests are excluded.
    pub fn reserved_ports(&self) -> impl Iterator<Item = &PortConfig> {
        let allocated = self.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        let unnumbered: Vec<&PortConfig> =
            self.ports().iter().filter(|port| port.published == 0).collect();
        let dynamic = allocated.filter(move |port| {
            unnumbered.iter().any(|requested| port::is_allocated_for(port, requested))
        });
        self.ports().iter().chain(dynamic)
    }

    /// Returns whether the service publishes a port in ingress mode.
    pub fn has_ingress_ports(&self) -> bool {
        self.ports().iter().any(PortConfig::is_ingress)
    }

    /// Returns the schedule if the service is a cron job.
    pub fn schedule(&self) -> Option<&Schedule> {
        self.spec.as_ref()?.schedule.as_ref()
    }

    /// Returns the most recent run of a job. For a job without a schedule, this is the current run.
    pub fn latest_run(&self) -> Option<&JobRun> {
        self.job_status.as_ref()?.runs.last()
    }

    /// Returns whether `task` has the current spec version or, for a job, belongs to the latest
    /// run.
    pub fn is_current_task(&self, task: &Task) -> bool {
        match self.latest_run() {
            Some(run) => run.iteration == task.job_iteration,
            None => self.spec_version == task.spec_version,
        }
    }

    /// Returns the restart policy of the tasks.
    pub fn restart_policy(&self) -> RestartPolicy {
        self.task_spec().and_then(|task| task.restart).unwrap_or_default()
    }

    /// Returns the state of the last update or rollback.
    pub fn update_state(&self) -> UpdateState {
        self.update_status.as_ref().map_or(UpdateState::UpdateNone, |status| status.state())
    }

    /// Returns whether an update or rollback is incomplete. Tasks with the previous spec may still
    /// exist and be restarted.
    pub fn is_updating(&self) -> bool {
        use UpdateState::{RollbackCompleted, UpdateCompleted, UpdateNone};
        !matches!(self.update_state(), UpdateNone | UpdateCompleted | RollbackCompleted)
    }

    /// Returns whether an update or rollback is paused and requires user intervention.
    pub fn is_update_paused(&self) -> bool {
        matches!(self.update_state(), UpdateState::UpdatePaused | UpdateState::RollbackPaused)
    }

    /// Returns the rollback config during a rollback, and the update config otherwise.
    pub fn update_config(&self) -> Option<&UpdateConfig> {
        let spec = self.spec.as_ref()?;
        match self.update_state() {
            UpdateState::RollbackStarted => spec.rollback.as_ref(),
            _ => spec.update.as_ref(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::{Endpoint, EndpointSpec, GlobalJobMode, UpdateStatus};

    fn service(spec: ServiceSpec) -> Service {
        Service { spec: Some(spec), ..Service::default() }
    }

    #[test]
    fn mode_defaults_to_one_replica() {
        let plain = service(ServiceSpec::default());
        assert_eq!((plain.replicas(), plain.mode_name()), (Some(1), "replicated"));
        let mode = Some(Mode::GlobalJob(GlobalJobMode {}));
        let job = service(ServiceSpec { mode, ..ServiceSpec::default() });
        assert!(job.is_job() && job.is_global() && job.replicas().is_none());
    }

    #[test]
    fn port_removed_from_spec_is_not_reserved() {
        let port = |target, published| PortConfig { target, published, ..PortConfig::default() };
        let endpoint = EndpointSpec { ports: vec![port(80, 0)], ..EndpointSpec::default() };
        let mut web = service(ServiceSpec { endpoint: Some(endpoint), ..ServiceSpec::default() });
        let ports = vec![port(80, 30000), port(90, 30001)];
        web.endpoint = Some(Endpoint { ports, ..Endpoint::default() });
        let reserved: Vec<u32> = web.reserved_ports().map(|port| port.published).collect();
        assert_eq!(reserved, [0, 30000]);
    }

    #[test]
    fn paused_update_is_still_in_progress() {
        let status = |state: UpdateState| {
            let status = UpdateStatus { state: state.into(), ..UpdateStatus::default() };
            Service { update_status: Some(status), ..Service::default() }
        };
        let paused = status(UpdateState::UpdatePaused);
        assert!(paused.is_updating() && paused.is_update_paused());
        assert!(!status(UpdateState::RollbackCompleted).is_updating());
        assert!(!Service::default().is_updating());
    }
}
