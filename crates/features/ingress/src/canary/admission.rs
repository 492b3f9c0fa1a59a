//! Checks that the services with a canary configuration have routes whose requests can be compared.

use swarm_access::error::ApiError;
use swarm_api::Service;
use swarm_control::service::canary::http_ports;
use swarm_raft_store::Transaction;

/// Rejects a change after which a release could not compare the versions. Routes from labels must
/// be up to date.
pub fn check(tx: &Transaction) -> Result<(), ApiError> {
    for (old, new) in tx.changes::<Service>() {
        if let Some(new) = new {
            check_service(old, new)?;
        }
    }
    Ok(())
}

fn check_service(old: Option<&Service>, service: &Service) -> Result<(), ApiError> {
    if service.canary_config().is_none() || old.is_some_and(|old| old.spec == service.spec) {
        return Ok(());
    }

    let ports = http_ports(service);
    let old_ports = old.map(http_ports).unwrap_or_default();
    // The routes of a service can disappear with a change of the cluster settings. It must remain
    // possible to scale it.
    let had_no_route = old.is_some_and(|old| old.canary_config().is_some()) && old_ports.is_empty();

    let problem = if ports.is_empty() && !had_no_route {
        "a canary release requires a route that is not a TLS passthrough; add one, or disable \
         canary releases"
    } else if service.canary.is_some() && !old_ports.is_empty() && ports.is_disjoint(&old_ports) {
        "both versions of a canary release must listen on the port of the route; change the port \
         in an update without a canary release"
    } else {
        return Ok(());
    };
    Err(ApiError::Invalid(format!("service {}: {problem}", service.spec_name())))
}
