//! Wakes a service, or keeps it awake, when a proxy has a request for it.

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::{Node, Service};
use swarm_orchestrator::scale;

use crate::Shared;
use crate::assignments::http_settings::is_proxy_node;
use crate::session::Session;

/// Wakes the service unless it has replicas. Returns after the commit, without waiting for the
/// task.
pub(crate) async fn wake_service(
    shared: &Shared,
    session: &Session,
    service_id: &Id<Service>,
) -> Result<(), ApiError> {
    let view = shared.store.view();
    if !view.get::<Node>(&session.node_id).is_some_and(|node| is_proxy_node(&view, node)) {
        return Err(ApiError::Denied("this node does not run the HTTP proxy".into()));
    }

    let service = view.get::<Service>(service_id).filter(|s| s.is_wakeable() && s.is_routed());
    let service = service.ok_or_else(|| {
        ApiError::NotFound("no service with this ID has a route and scales to zero".into())
    })?;

    // This also cancels a scale-down that has not been written yet.
    shared.traffic.mark_active(service);
    if !service.is_sleeping() {
        return Ok(());
    }

    if !session.try_reserve_wake(shared.clock.now()) {
        return Err(ApiError::RateLimited("too many services woken by this node".into()));
    }
    Ok(scale::wake(&shared.store, service, shared.clock.now()).await?)
}
