//! The specs that a service had: every change of what its tasks are makes a revision that it can be brought back to.

use prost_types::Timestamp;
use swarm_api::{Revision, Service, ServiceSpec};

/// Revisions kept beside the present one.
const MAX_REVISIONS: usize = 10;

/// Puts `spec` in the place of the service's spec, which becomes its previous one and, if more than the number of tasks
/// changes, a revision.
pub(crate) fn replace(service: &mut Service, spec: ServiceSpec, now: Timestamp) {
    let Some(old) = service.spec.replace(spec.clone()) else { return };
    if without_scale(&old) != without_scale(&spec) {
        let number = current_number(service);
        service.history.push(Revision { number, spec: Some(old.clone()), replaced_at: Some(now) });
        let excess = service.history.len().saturating_sub(MAX_REVISIONS);
        service.history.drain(..excess);
    }
    service.previous_spec = Some(old);
}

/// Number of the present spec.
pub(crate) fn current_number(service: &Service) -> u64 {
    service.history.last().map_or(1, |revision| revision.number + 1)
}

/// The spec of revision `number`, for as many tasks as there are now; or which numbers there are, in words.
pub(crate) fn spec(service: &Service, number: u64) -> Result<ServiceSpec, String> {
    let revision = service.history.iter().find(|revision| revision.number == number);
    let Some(spec) = revision.and_then(|revision| revision.spec.as_ref()) else {
        let numbers = service.history.iter().map(|revision| revision.number.to_string());
        let numbers: Vec<String> = numbers.collect();
        return Err(if numbers.is_empty() {
            format!("has no version {number}: it was never changed")
        } else {
            format!(
                "cannot go back to version {number}: it is at version {}, and {} are kept",
                current_number(service),
                numbers.join(", ")
            )
        });
    };
    let mode = service.spec.as_ref().and_then(|s| s.mode);
    Ok(ServiceSpec { mode, ..spec.clone() })
}

/// Without what is changed from day to day: the number of tasks, and the demand to replace them.
fn without_scale(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = ServiceSpec { mode: None, ..spec.clone() };
    if let Some(task) = &mut spec.task {
        task.force_update = 0;
    }
    spec
}

#[cfg(test)]
mod tests {
    use swarm_api::{ContainerSpec, ReplicatedMode, TaskSpec, service_spec::Mode};

    use super::*;

    fn spec_with(image: u64, replicas: u64) -> ServiceSpec {
        let container = ContainerSpec { image: format!("app:{image}"), ..ContainerSpec::default() };
        let task = TaskSpec { container: Some(container), ..TaskSpec::default() };
        let mode = Some(Mode::Replicated(ReplicatedMode { replicas }));
        ServiceSpec { task: Some(task), mode, ..ServiceSpec::default() }
    }

    fn service_after(specs: impl Iterator<Item = ServiceSpec>) -> Service {
        let mut service = Service { spec: Some(spec_with(0, 1)), ..Service::default() };
        specs.for_each(|spec| replace(&mut service, spec, Timestamp::default()));
        service
    }

    #[test]
    fn restores_revision_with_current_replica_count() {
        let service =
            service_after([spec_with(1, 1), spec_with(2, 1), spec_with(2, 5)].into_iter());
        assert_eq!(current_number(&service), 3);
        assert_eq!(spec(&service, 1), Ok(spec_with(0, 5)));
        assert_eq!(service.previous_spec, Some(spec_with(2, 1)));
    }

    #[test]
    fn prunes_oldest_revisions_and_lists_available() {
        let service = service_after((1..=12).map(|image| spec_with(image, 1)));
        assert_eq!(service.history.len(), MAX_REVISIONS);
        let error = spec(&service, 2).unwrap_err();
        assert!(error.contains("it is at version 13, and 3, 4,"), "{error}");
        assert!(spec(&service_after(std::iter::empty()), 1).unwrap_err().contains("never changed"));
    }
}
