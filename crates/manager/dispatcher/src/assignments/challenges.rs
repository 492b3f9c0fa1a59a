//! Waits until the HTTP proxies serve the responses to ACME challenges.

use std::time::Duration;

use futures::future::join_all;
use swarm_api::id::IdBuf;
use swarm_api::{Certificate, Node};
use tokio::time::timeout;

use crate::Shared;
use crate::assignments::Scope;
use crate::assignments::drain::wait_applied;
use crate::assignments::http_settings::is_proxy_node;

/// Time after which a node that has not acknowledged a challenge no longer delays its validation.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until the reachable proxies serve the stored challenges. Returns whether at least one
/// does.
pub(crate) async fn publish_challenges(shared: &Shared) -> bool {
    let view = shared.store.view();
    let certificates = view
        .all::<Certificate>()
        .filter(|certificate| {
            certificate.order.as_ref().is_some_and(|order| order.response.is_some())
        })
        .map(|certificate| certificate.id().to_owned())
        .collect();
    let scope = Scope { certificates, ..Scope::default() };

    let proxies = view.all::<Node>().filter(|node| is_proxy_node(&view, node));
    let waits: Vec<_> =
        proxies.map(|node| publish_to(shared, node.id().to_owned(), &scope)).collect();
    join_all(waits).await.into_iter().any(|is_serving| is_serving)
}

async fn publish_to(shared: &Shared, node_id: IdBuf<Node>, scope: &Scope) -> bool {
    let is_applied = timeout(ACKNOWLEDGE_TIMEOUT, wait_applied(shared, &node_id, scope)).await;
    is_applied.is_ok() && shared.store.view().get::<Node>(&node_id).is_some_and(is_serving)
}

fn is_serving(node: &Node) -> bool {
    !node.is_down() && node.http_proxy_error().is_none()
}
