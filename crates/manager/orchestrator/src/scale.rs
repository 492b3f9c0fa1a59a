//! Commits scale events.

use swarm_api::time::UnixTime;
use swarm_api::{ScaleEvent, Service, service_spec::Mode};
use swarm_raft_store::{Store, StoreError};

/// Maximum number of scale events retained per service.
const MAX_SCALE_EVENTS: usize = 10;

/// Applies `event` like `service scale`. Does nothing if the replica count or the rule has changed
/// since `evaluated` was read, or if `still_applies` returns false within the transaction.
pub async fn commit(
    store: &Store,
    evaluated: &Service,
    event: &ScaleEvent,
    now: UnixTime,
    still_applies: impl Fn(&Service) -> bool + Sync,
) -> Result<(), StoreError> {
    let result = store.transact(now, |tx| {
        let current = tx.view().get::<Service>(evaluated.id()).filter(|service| {
            service.replicas() == Some(event.from)
                && service.autoscale() == evaluated.autoscale()
                && still_applies(service)
        });
        let Some(mut service) = current.cloned() else { return Ok(false) };

        let mode = service.spec.as_mut().and_then(|s| s.mode.as_mut());
        let Some(Mode::Replicated(mode)) = mode else { return Ok(false) };
        mode.replicas = event.to;

        service.scale_events.push(event.clone());
        let excess = service.scale_events.len().saturating_sub(MAX_SCALE_EVENTS);
        service.scale_events.drain(..excess);
        tx.update(service).map(|()| true)
    });

    if result.await? {
        let name = evaluated.spec_name();
        tracing::info!(service = name, event.from, event.to, event.reason, "scaled service");
    }
    Ok(())
}

/// Scales a sleeping service to one replica in one commit, regardless of the cooldown. Does nothing
/// if it has replicas.
pub async fn wake(store: &Store, service: &Service, now: UnixTime) -> Result<(), StoreError> {
    let event = ScaleEvent {
        timestamp: Some(now.into()),
        from: 0,
        to: 1,
        reason: "woken by a request".to_owned(),
        node_ids: Vec::new(),
    };
    commit(store, service, &event, now, Service::is_sleeping).await
}
