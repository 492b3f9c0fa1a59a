//! Verifies that a node accepts connections before it becomes a manager. Managers connect to each
//! other directly, so one that accepts none could neither join the Raft group nor be managed.

use std::net::SocketAddr;

use futures::future::select_ok;
use futures::{FutureExt, TryFutureExt};
use swarm_api::Node;
use swarm_api::id::Id;
use swarm_api::network::firewall::open_port_hint;
use swarm_ca::Credentials;

use crate::error::ApiError;

/// Like [`check_promotion`], but also passes if the node responds at the address from which it
/// connects. A node behind a 1:1 NAT starts to advertise that address when it is to be promoted.
pub async fn check_candidate(
    credentials: Option<&Credentials>,
    node: &Node,
) -> Result<(), ApiError> {
    let (Some(credentials), Some(observed)) = (credentials, observed_listen_addr(node)) else {
        return check_promotion(credentials, node).await;
    };

    // Each failure can take six seconds, and a client waits for eight.
    let observed = observed.to_string();
    let at_observed = check_reachable(credentials, node.id(), &observed);
    let at_observed = at_observed.map_err(|error| cannot_promote(node, error));
    let at_advertised = check_promotion(Some(credentials), node);
    select_ok([at_advertised.boxed(), at_observed.boxed()]).await.map(drop)
}

/// Returns the node's cluster port at the address from which it connects, if it is behind NAT.
fn observed_listen_addr(node: &Node) -> Option<SocketAddr> {
    let advertised: SocketAddr = node.description.as_ref()?.listen_addr.parse().ok()?;
    Some(SocketAddr::new(node.observed_addr().parse().ok()?, advertised.port()))
}

/// Like [`check_reachable`], for the advertised address of a worker that is to be promoted. Passes
/// without `credentials`, which only a manager without a network lacks, as in the simulator.
pub async fn check_promotion(
    credentials: Option<&Credentials>,
    node: &Node,
) -> Result<(), ApiError> {
    let Some(credentials) = credentials else { return Ok(()) };
    let addr = node.description.as_ref().map_or("", |description| &description.listen_addr);

    check_reachable(credentials, node.id(), addr).await.map_err(|error| cannot_promote(node, error))
}

fn cannot_promote(node: &Node, error: ApiError) -> ApiError {
    error.at(&format!("cannot promote node {}", node.hostname()))
}

/// Returns [`ApiError::Conflict`] with the remedy unless the node responds at `addr` (`host:port`).
pub async fn check_reachable(
    credentials: &Credentials,
    node_id: &Id<Node>,
    addr: &str,
) -> Result<(), ApiError> {
    let Some(port) = addr.rsplit_once(':').and_then(|(_, port)| port.parse().ok()) else {
        return Err(ApiError::Invalid(format!("invalid address {addr:?}: expected ADDRESS:PORT")));
    };

    credentials.probe(addr, node_id.as_str()).await.map_err(|error| {
        ApiError::Conflict(format!(
            "a manager must accept connections at its advertised address, but the leader {error}: \
             set --advertise-addr on the node to an address that the other managers reach, such as \
             its public one. If it has a firewall, open the port there with {}",
            open_port_hint(port)
        ))
    })
}
