//! Calls from a manager to the `Peer` service of a node. The node is not trusted, so the size of
//! its response is limited, and its error message is escaped.

use std::time::Duration;

use swarm_access::error::status_cause;
use swarm_api::Node;
use swarm_api::text::sanitize::escape_single_line;
use swarm_ca::{CaError, Credentials};
use swarm_rpc::peer_client::PeerClient;
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;
use tonic::{Response, Status};

/// Maximum size of a node's response in bytes.
const MAX_RESPONSE_SIZE: usize = 512 << 10;

/// Why a node gave no response.
#[derive(Debug, thiserror::Error)]
pub enum NodeCallError {
    #[error("the node is down")]
    NodeDown,
    #[error(transparent)]
    Channel(#[from] CaError),
    #[error("{}", escape_single_line(&status_cause(.0)))]
    Rpc(Status),
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
}

/// Runs `call` with a client for `node`, until `timeout` has passed since `start`. Calls that share
/// their start end together, even if some have been queued.
pub async fn call_node<T, Fut>(
    credentials: &Credentials,
    node: &Node,
    start: Instant,
    timeout: Duration,
    call: impl FnOnce(PeerClient<Channel>) -> Fut,
) -> Result<T, NodeCallError>
where
    Fut: Future<Output = Result<Response<T>, Status>>,
{
    if !node.is_ready() {
        return Err(NodeCallError::NodeDown);
    }

    let addr = node.description.as_ref().map_or("", |description| &description.listen_addr);
    let channel = credentials.peer_channel(addr, &node.id)?;
    let client = PeerClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);

    match timeout_at(start + timeout, call(client)).await {
        Ok(response) => response.map(Response::into_inner).map_err(NodeCallError::Rpc),
        Err(_) => Err(NodeCallError::Timeout(timeout)),
    }
}
