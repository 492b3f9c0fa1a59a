//! Questions about services and their specs, so that all code gets the same answer.

use crate::generated::service_spec::Mode;
use crate::generated::{
    ContainerSpec, JobRun, NetworkAttachmentConfig, PortConfig, ReplicatedMode, Schedule, Service,
    ServiceSpec, TaskSpec, UpdateConfig, UpdateState,
};
use crate::object::{Stored, annotation_name};
use crate::port;

impl ServiceSpec {
    /// The service's name; empty if it has none yet.
    pub fn name(&self) -> &str {
        annotation_name(self.annotations.as_ref())
    }

    /// The mode; one replica where none is given.
    pub fn mode(&self) -> Mode {
        self.mode.unwrap_or(Mode::Replicated(ReplicatedMode { replicas: 1 }))
    }

    /// The mode as filters and messages name it.
    pub fn mode_name(&self) -> &'static str {
        match self.mode() {
            Mode::Replicated(_) => "replicated",
            Mode::Global(_) => "global",
            Mode::ReplicatedJob(_) => "replicated-job",
            Mode::GlobalJob(_) => "global-job",
        }
    }

    /// Whether its tasks run to their end.
    pub fn is_job(&self) -> bool {
        matches!(self.mode, Some(Mode::ReplicatedJob(_) | Mode::GlobalJob(_)))
    }

    /// Whether each node that suits has one task, or one task of each run.
    pub fn is_global(&self) -> bool {
        matches!(self.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)))
    }

    /// Spec of its containers.
    pub fn container(&self) -> Option<&ContainerSpec> {
        self.task.as_ref()?.container.as_ref()
    }

    /// The networks that its tasks are attached to, the predefined ones among them.
    pub fn networks(&self) -> &[NetworkAttachmentConfig] {
        self.task.as_ref().map_or(&[], |task| &task.networks)
    }

    /// The ports in its spec.
    pub fn ports(&self) -> &[PortConfig] {
        self.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports)
    }
}

impl Service {
    /// Name in the spec.
    pub fn spec_name(&self) -> &str {
        self.name()
    }

    /// Spec of its tasks.
    pub fn task_spec(&self) -> Option<&TaskSpec> {
        self.spec.as_ref()?.task.as_ref()
    }

    /// The mode; one replica where none is given.
    pub fn mode(&self) -> Mode {
        self.spec.as_ref().map_or_else(|| ServiceSpec::default().mode(), ServiceSpec::mode)
    }

    /// The mode as filters and messages name it.
    pub fn mode_name(&self) -> &'static str {
        self.spec.as_ref().map_or("replicated", ServiceSpec::mode_name)
    }

    /// Whether its tasks run to their end.
    pub fn is_job(&self) -> bool {
        self.spec.as_ref().is_some_and(ServiceSpec::is_job)
    }

    /// Whether each node that suits has one task, or one task of each run.
    pub fn is_global(&self) -> bool {
        self.spec.as_ref().is_some_and(ServiceSpec::is_global)
    }

    /// Its priority for the scheduler; 0 by default.
    pub fn priority(&self) -> i32 {
        self.spec.as_ref().map_or(0, |spec| spec.priority)
    }

    /// How many replicas it is to have; `None` for jobs and where that depends on the nodes.
    pub fn replicas(&self) -> Option<u64> {
        match self.mode() {
            Mode::Replicated(mode) => Some(mode.replicas),
            Mode::Global(_) | Mode::ReplicatedJob(_) | Mode::GlobalJob(_) => None,
        }
    }

    /// The networks that its tasks are attached to, the predefined ones among them.
    pub fn networks(&self) -> &[NetworkAttachmentConfig] {
        self.spec.as_ref().map_or(&[], ServiceSpec::networks)
    }

    /// The ports that it asks for.
    pub fn ports(&self) -> &[PortConfig] {
        self.spec.as_ref().map_or(&[], ServiceSpec::ports)
    }

    /// The ports that other services cannot use: those in its spec, and those that were allocated for it. Ports that it had
    /// before and no longer asks for are free.
    pub fn reserved_ports(&self) -> impl Iterator<Item = &PortConfig> {
        let allocated = self.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        let is_requested = move |port: &&PortConfig| {
            let mut dynamic = self.ports().iter().filter(|requested| requested.published == 0);
            dynamic.any(|requested| port::is_allocated_for(port, requested))
        };
        self.ports().iter().chain(allocated.filter(is_requested))
    }

    /// Whether it publishes a port on every node.
    pub fn has_ingress_ports(&self) -> bool {
        self.ports().iter().any(PortConfig::is_ingress)
    }

    /// The schedule, if it is a scheduled job.
    pub fn schedule(&self) -> Option<&Schedule> {
        self.spec.as_ref()?.schedule.as_ref()
    }

    /// The newest run of a job, which is the present one if the job has no schedule.
    pub fn latest_run(&self) -> Option<&JobRun> {
        self.job_status.as_ref()?.runs.last()
    }

    /// State of its last update or rollback.
    pub fn update_state(&self) -> UpdateState {
        self.update_status.as_ref().map_or(UpdateState::UpdateNone, |status| status.state())
    }

    /// Whether an update or rollback is unfinished. Tasks of the former spec may still exist, and be restarted.
    pub fn is_updating(&self) -> bool {
        use UpdateState::{RollbackCompleted, UpdateCompleted, UpdateNone};
        !matches!(self.update_state(), UpdateNone | UpdateCompleted | RollbackCompleted)
    }

    /// Whether an update or rollback is paused and needs a user to continue it.
    pub fn is_update_paused(&self) -> bool {
        matches!(self.update_state(), UpdateState::UpdatePaused | UpdateState::RollbackPaused)
    }

    /// Settings of the update or rollback that is under way.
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
