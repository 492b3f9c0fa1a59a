//! Keeps a restricted service from sharing a port number with another stack. See
//! [`swarm_orchestrator::port_conflict`] for the reason.

use swarm_access::error::ApiError;
use swarm_api::{Service, StackPolicy};
use swarm_orchestrator::port_conflict::AddedPorts;
use swarm_raft_store::{Transaction, View};

/// Rejects a newly published port that a service in another stack has, if either service is
/// restricted.
pub(super) fn check_conflicts(tx: &Transaction) -> Result<(), ApiError> {
    for (before, after) in tx.changes::<Service>() {
        if let Some(service) = after {
            check_added(tx.view(), before, service)?;
        }
    }
    Ok(())
}

/// Rejects a new `policy` that restricts a service which shares a port with another stack.
pub(super) fn check_unshared(
    view: &View,
    service: &Service,
    policy: &StackPolicy,
) -> Result<(), ApiError> {
    let Some(restrictions) = policy.restrictions() else { return Ok(()) };
    let restricted = Service { restrictions: Some(restrictions), ..service.clone() };
    check_added(view, None, &restricted)
}

fn check_added(view: &View, before: Option<&Service>, service: &Service) -> Result<(), ApiError> {
    let Some(added) = AddedPorts::new(before, service) else { return Ok(()) };
    let Some(conflict) = added.find_service(view.all::<Service>()) else { return Ok(()) };

    Err(ApiError::Conflict(format!(
        "service {}: {conflict}, and a restricted stack shares no port with another stack: \
         publish another port, and let any update complete",
        service.spec_name()
    )))
}
