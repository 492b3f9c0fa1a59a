//! Connects the controller and the webhook of followed stacks to this node's APIs.

use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;
use swarm_api::ApiClient;
use swarm_ca::Caller;
use swarm_client::Client;
use swarm_gitops::{ClientFactory, Syncer, Webhooks};
use tonic::body::Body;
use tonic::codegen::http::Request;
use tower::ServiceExt;

use crate::membership::Membership;
use crate::server::router::Router;

/// Publishes the syncer, which is used while this node is the leader, and returns the webhook
/// endpoint.
pub fn start(membership: &Arc<Membership>, router: Router) -> Webhooks {
    let admin = Client::in_process(router.clone().map_request(|mut request: Request<Body>| {
        request.extensions_mut().insert(Caller::Local);
        request
    }));
    let clients = client_factory(router);

    let host = &membership.host;
    let images = host.engine.images().clone();
    let syncer = Syncer::new(host.stack_helper.clone(), clients.clone(), admin)
        .with_disk_check(move || images.check_disk_space().is_ok());
    host.gitops.send_replace(Some(Arc::new(syncer)));

    let membership = membership.clone();
    let store_view = Box::new(move || {
        let member = membership.try_member();
        async move {
            let manager = member?.manager().await?;
            Some(manager.store().view())
        }
        .boxed()
    });
    Webhooks::new(store_view, clients)
}

/// Returns a factory for cluster clients that act on behalf of an API client.
fn client_factory(router: Router) -> ClientFactory {
    // gRPC services are not `Sync`. The lock is only held to clone the router.
    let router = Mutex::new(router);

    Arc::new(move |identity: ApiClient| {
        let router = router.lock().clone();
        Client::in_process(router.map_request(move |mut request: Request<Body>| {
            request.extensions_mut().insert(Caller::Client { client_id: identity.id.clone() });
            // The managers derive the rights from the store. Node services know only the clients
            // that have a certificate.
            request.extensions_mut().insert(identity.clone());
            request
        }))
    })
}
