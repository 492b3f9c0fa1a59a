//! Describes the target resource of audited requests: all mutations and all requests that return keys.

use swarm_api::object::Stored;
use swarm_api::{Annotations, Node, Service, Volume};
use swarm_raft_store::View;
use swarm_rpc::BatchUpdateServicesRequest;

/// Maximum number of services listed in one audit event.
const MAX_LISTED_SERVICES: usize = 20;

/// Returns the name in the spec of a request.
pub fn spec_name<T>(spec: Option<&T>, annotations: fn(&T) -> &Option<Annotations>) -> Option<&str> {
    Some(annotations(spec?).as_ref()?.name.as_str())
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

/// Describes a volume, given its name or full ID.
pub fn describe_volume(view: &View, reference: &str) -> String {
    format!("volume {}", view.get::<Volume>(reference).map_or(reference, Volume::name))
}

/// Lists the first services that a batch changes.
pub fn describe_services(view: &View, request: &BatchUpdateServicesRequest) -> String {
    let created = request.creations.iter().filter_map(|request| request.spec.as_ref());
    let created = created.map(|spec| spec.name().to_owned());
    let updated = request.updates.iter().map(|request| &request.service_id);
    let existing = updated.chain(request.removals.iter().map(|request| &request.service));
    let name =
        |id: &String| view.resolve::<Service>(id).map_or(id.as_str(), |s| s.name()).to_owned();
    let mut names: Vec<String> = created.chain(existing.map(name)).collect();
    let more = names.len().saturating_sub(MAX_LISTED_SERVICES);
    names.truncate(MAX_LISTED_SERVICES);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("service {}{more}", names.join(", "))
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
