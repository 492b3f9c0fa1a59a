//! Describes the target resource of audited requests: all mutations and all requests that return
//! keys.

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{Annotations, Node, Service, Task, Volume};
use swarm_raft_store::View;
use swarm_rpc::BatchUpdateServicesRequest;

use crate::task::find;

/// Maximum number of services listed in one audit event.
const MAX_LISTED_SERVICES: usize = 20;

/// Returns the name in the spec of a request. `annotations` selects that field of the spec.
pub fn spec_name<T>(spec: Option<&T>, annotations: fn(&T) -> &Option<Annotations>) -> Option<&str> {
    let annotations = annotations(spec?).as_ref()?;
    Some(&annotations.name)
}

/// Describes an object that the request creates.
pub fn describe_new<T: Stored>(name: Option<&str>) -> String {
    format!("{} {}", T::NOUN, name.unwrap_or_default())
}

/// Describes an object by its name, or by `reference` if it does not exist.
pub fn describe_existing<T: Stored>(view: &View, reference: &str) -> String {
    let name = view.resolve::<T>(reference).map(T::name);
    format!("{} {}", T::NOUN, name.unwrap_or(reference))
}

/// Describes a node by its hostname.
pub fn describe_node(view: &View, reference: &str) -> String {
    format!("node {}", view.resolve::<Node>(reference).map_or(reference, Node::hostname))
}

/// Describes a task by its name, such as `web.1`.
pub(crate) fn describe_task(view: &View, reference: &str) -> String {
    let name = find::task(view, reference).map(Task::slot_name);
    format!("task {}", name.as_deref().unwrap_or(reference))
}

/// Describes a volume, given its name or full ID.
pub fn describe_volume(view: &View, reference: &str) -> String {
    format!("volume {}", view.get::<Volume>(Id::new(reference)).map_or(reference, Volume::name))
}

/// Lists the first services that a batch changes.
pub fn describe_services(view: &View, request: &BatchUpdateServicesRequest) -> String {
    let mut names: Vec<&str> = Vec::new();
    for spec in request.creations.iter().filter_map(|creation| creation.spec.as_ref()) {
        names.push(spec.name());
    }

    let updated = request.updates.iter().map(|update| update.service_id.as_str());
    let removed = request.removals.iter().map(|removal| removal.service.as_str());
    for reference in updated.chain(removed) {
        names.push(view.resolve::<Service>(reference).map_or(reference, |service| service.name()));
    }

    let omitted = names.len().saturating_sub(MAX_LISTED_SERVICES);
    names.truncate(MAX_LISTED_SERVICES);
    let listed = names.join(", ");
    if omitted > 0 {
        format!("service {listed} and {omitted} more")
    } else {
        format!("service {listed}")
    }
}

#[cfg(test)]
mod tests {
    use swarm_rpc::RemoveServiceRequest;

    use super::*;

    #[test]
    fn describes_request_target() {
        let view = View::default();
        let remove = RemoveServiceRequest { service: "web".into() };
        assert_eq!(describe_existing::<Service>(&view, &remove.service), "service web");
        let removals = vec![remove; MAX_LISTED_SERVICES + 2];
        let change = BatchUpdateServicesRequest { removals, ..Default::default() };
        assert!(describe_services(&view, &change).ends_with("web and 2 more"));
    }
}
