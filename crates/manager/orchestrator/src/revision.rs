//! Service revision history. Every spec change other than scaling or a forced update creates a
//! revision for rollback.

use prost::Message;
use prost_types::Timestamp;
use swarm_api::{DeployOutcome, Revision, Service, ServiceSpec};

/// Maximum number of retained revisions, excluding the current spec.
const MAX_REVISIONS: usize = 10;
/// Size in bytes above which fewer revisions are retained. A service must fit in one commit, even if
/// each of its specs has thousands of ports.
const MAX_HISTORY_BYTES: usize = 1 << 20;

/// A revision that is not in the history. The message is meant to follow `service NAME`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RevisionError {
    #[error("has no revision {number}: it has never been updated")]
    NeverUpdated { number: u64 },
    #[error(
        "cannot roll back to revision {number}: current revision is {current}; available \
         revisions: {}",
        join(.available)
    )]
    NotRetained { number: u64, current: u64, available: Vec<u64> },
}

fn join(numbers: &[u64]) -> String {
    let numbers: Vec<String> = numbers.iter().map(ToString::to_string).collect();
    numbers.join(", ")
}

/// Replaces the service's spec. The old spec becomes the previous spec and, unless only the scale
/// changed, a revision.
pub fn replace_spec(service: &mut Service, spec: ServiceSpec, now: Timestamp) {
    let Some(old) = service.spec.replace(spec.clone()) else { return };
    if without_routine_changes(&old) != without_routine_changes(&spec) {
        let number = current_number(service);
        let spec = Some(old.clone());
        let author = std::mem::take(&mut service.author);
        let commit = std::mem::take(&mut service.commit);
        let replaced_at = Some(now);
        service.history.push(Revision { number, spec, replaced_at, outcome: None, author, commit });
        prune(&mut service.history);
    }
    service.previous_spec = Some(old);
    service.previous_submitted_values.clone_from(&service.submitted_values);
}

/// Removes the oldest revisions that exceed a limit. The newest always remains.
fn prune(history: &mut Vec<Revision>) {
    let bytes = |history: &[Revision]| history.iter().map(Message::encoded_len).sum::<usize>();
    while history.len() > MAX_REVISIONS || (history.len() > 1 && bytes(history) > MAX_HISTORY_BYTES)
    {
        history.remove(0);
    }
}

/// Like [`replace_spec`], for an earlier spec. An autoscaled service keeps its replica count, which
/// matches the current load.
pub fn roll_back_spec(service: &mut Service, mut spec: ServiceSpec, now: Timestamp) {
    spec.keep_autoscaled_replicas(service);
    let restored_values = std::mem::take(&mut service.previous_submitted_values);
    replace_spec(service, spec, now);
    service.submitted_values = restored_values;
}

/// Records the outcome of the spec of `before`, if a change of `service` has made it a revision.
pub fn record_outcome(service: &mut Service, before: &Service, outcome: DeployOutcome) {
    let number = current_number(before);
    if let Some(revision) = service.history.last_mut().filter(|last| last.number == number) {
        revision.outcome = Some(outcome);
    }
}

/// Returns the revision number of the current spec.
pub fn current_number(service: &Service) -> u64 {
    service.revision_number()
}

/// Returns the spec of revision `number` with the current replica count. The error lists the
/// available revisions.
pub fn restore_spec(service: &Service, number: u64) -> Result<ServiceSpec, RevisionError> {
    if service.history.is_empty() {
        return Err(RevisionError::NeverUpdated { number });
    }

    let revision = service.history.iter().find(|revision| revision.number == number);
    let Some(spec) = revision.and_then(|revision| revision.spec.as_ref()) else {
        return Err(RevisionError::NotRetained {
            number,
            current: current_number(service),
            available: service.history.iter().map(|revision| revision.number).collect(),
        });
    };

    let mode = service.spec.as_ref().and_then(|s| s.mode);
    let mut restored = ServiceSpec { mode, ..spec.clone() };
    restored.wake_if_needed(service);
    Ok(restored)
}

/// Returns the spec without the fields that change routinely: the mode (replica count) and the
/// force-update counter.
fn without_routine_changes(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = ServiceSpec { mode: None, ..spec.clone() };
    if let Some(task) = &mut spec.task {
        task.force_update = 0;
    }
    spec
}

#[cfg(test)]
mod tests {
    use swarm_api::{ContainerSpec, TaskSpec};
    use swarm_api::{ReplicatedMode, service_spec::Mode};

    use super::*;

    fn spec_with(image: u64, replicas: u64) -> ServiceSpec {
        let container = ContainerSpec { image: format!("app:{image}"), ..ContainerSpec::default() };
        let task = TaskSpec { container: Some(container), ..TaskSpec::default() };
        let mode = Some(Mode::Replicated(ReplicatedMode { replicas }));
        ServiceSpec { task: Some(task), mode, ..ServiceSpec::default() }
    }

    fn service_after(specs: impl Iterator<Item = ServiceSpec>) -> Service {
        let mut service = Service { spec: Some(spec_with(0, 1)), ..Service::default() };
        specs.for_each(|spec| replace_spec(&mut service, spec, Timestamp::default()));
        service
    }

    #[test]
    fn restores_revision_with_current_replica_count() {
        let service =
            service_after([spec_with(1, 1), spec_with(2, 1), spec_with(2, 5)].into_iter());
        assert_eq!(current_number(&service), 3);
        assert_eq!(restore_spec(&service, 1), Ok(spec_with(0, 5)));
        assert_eq!(service.previous_spec, Some(spec_with(2, 1)));
    }

    #[test]
    fn rollback_swaps_the_submitted_values() {
        let mut service = service_after(std::iter::empty());
        service.submitted_values = "first".into();
        replace_spec(&mut service, spec_with(1, 1), Timestamp::default());
        service.submitted_values = "second".into();

        roll_back_spec(&mut service, spec_with(0, 1), Timestamp::default());
        assert_eq!(service.submitted_values, "first");
        assert_eq!(service.previous_submitted_values, "second");
    }

    #[test]
    fn rollback_does_not_put_a_woken_service_to_sleep() {
        let autoscale = Some(swarm_api::Autoscale { max: 5, ..Default::default() });
        let spec = |image, replicas| ServiceSpec { autoscale, ..spec_with(image, replicas) };
        let mut service = service_after([spec(2, 3)].into_iter());
        roll_back_spec(&mut service, spec(1, 0), Timestamp::default());
        assert_eq!(service.spec, Some(spec(1, 3)));
    }

    #[test]
    fn revision_without_autoscaling_starts_a_sleeping_service() {
        let autoscale = Some(swarm_api::Autoscale { max: 5, ..Default::default() });
        let service = service_after([ServiceSpec { autoscale, ..spec_with(1, 0) }].into_iter());
        assert_eq!(restore_spec(&service, 1), Ok(spec_with(0, 1)));
    }

    #[test]
    fn retains_fewer_revisions_of_a_large_spec() {
        let ports =
            swarm_api::network::port::parse_short("192.0.2.1:10000-20000:10000-20000/udp").unwrap();
        let endpoint = Some(swarm_api::EndpointSpec { ports, ..Default::default() });
        let spec = |image| ServiceSpec { endpoint: endpoint.clone(), ..spec_with(image, 1) };

        let service = service_after((1..=12).map(spec));

        assert!(service.encoded_len() < 2 * MAX_HISTORY_BYTES, "{}", service.encoded_len());
        assert_eq!(restore_spec(&service, 12), Ok(spec(11)));
    }

    #[test]
    fn prunes_oldest_revisions_and_lists_available() {
        let service = service_after((1..=12).map(|image| spec_with(image, 1)));
        assert_eq!(service.history.len(), MAX_REVISIONS);
        let error = restore_spec(&service, 2).unwrap_err().to_string();
        assert!(error.contains("current revision is 13; available revisions: 3, 4,"), "{error}");
        assert!(
            restore_spec(&service_after(std::iter::empty()), 1)
                .unwrap_err()
                .to_string()
                .contains("never been updated")
        );
    }
}
