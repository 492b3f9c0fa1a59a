//! The leader's calls to a node. Errors are messages for the admin, and the text that a node has
//! supplied is sanitized.

use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use swarm_access::error::{ApiError, PeerCallError, call_peer};
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::text::sanitize;
use swarm_api::{Network, Node};
use swarm_control::ControlContext;
use swarm_raft_store::View;
use swarm_rpc::node_upgrade_client::NodeUpgradeClient;
use swarm_rpc::peer_client::PeerClient;
use swarm_rpc::{GetHostBootRequest, HostBoot, ProbeNetworkRequest};
use tonic::Code;
use tonic::transport::Channel;

use crate::health::check_paths;
use crate::plan::{Member, abbreviate};

/// Timeout for a call without bulk data. The node may have to compute checksums.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of nodes that are checked at the same time.
pub(crate) const CONCURRENCY: usize = 32;
/// Maximum length of the ID of a boot, which is stored.
const MAX_BOOT_ID_LEN: usize = 128;
/// Maximum number of networks that one check of a node probes.
const MAX_PROBED_NETWORKS: usize = 8;

/// Returns a channel to `node`, which also works if the node accepts no connections.
pub(crate) fn channel(context: &ControlContext, node: &Node) -> Result<Channel, String> {
    let credentials = context.credentials.as_ref().ok_or("the manager has no certificate")?;
    let addr = node.description.as_ref().map_or("", |description| &description.listen_addr);
    credentials.peer_channel(addr, &node.id).map_err(|error| error.to_string())
}

/// Returns whether the node itself has rejected the call, so that a retry is pointless.
pub(crate) fn is_rejection(error: &PeerCallError) -> bool {
    matches!(error, PeerCallError::Rpc(status) if status.code() == Code::FailedPrecondition)
}

/// Shortens and escapes text that a node has supplied.
pub(crate) fn sanitized(text: &str) -> String {
    sanitize::error_message(&sanitize::escape_single_line(text))
}

/// Returns the message for a failed call.
pub(crate) fn describe(error: &PeerCallError) -> String {
    let message = sanitized(&error.to_string());
    if is_rejection(error) { message } else { format!("the node is unreachable: {message}") }
}

/// Asks `node` about the boot of its host.
pub(crate) async fn host_boot(context: &ControlContext, node: &Node) -> Result<HostBoot, String> {
    let mut client = NodeUpgradeClient::new(channel(context, node)?);
    let call = call_peer(CALL_TIMEOUT, client.get_host_boot(GetHostBootRequest {}));
    let boot = call.await.map_err(|error| describe(&error))?;

    let is_valid = (1..=MAX_BOOT_ID_LEN).contains(&boot.boot_id.len());
    if is_valid { Ok(boot) } else { Err("the node has reported an invalid boot ID".into()) }
}

/// Runs one call for each of the `nodes`, at most `concurrency` at a time. Fails with the errors of
/// all nodes, of which identical ones are merged.
pub(crate) async fn call_all<T>(
    nodes: &[&Node],
    calls: Vec<impl Future<Output = Result<T, String>>>,
    concurrency: usize,
) -> Result<Vec<T>, ApiError> {
    let results: Vec<_> = stream::iter(calls).buffered(concurrency).collect().await;

    let mut values = Vec::new();
    let mut failures: Vec<(String, Vec<String>)> = Vec::new();
    for (node, result) in nodes.iter().zip(results) {
        let name = node.trusted_name().to_owned();
        match result {
            Ok(value) => values.push(value),
            Err(error) => match failures.iter_mut().find(|failure| failure.0 == error) {
                Some((_, names)) => names.push(name),
                None => failures.push((error, vec![name])),
            },
        }
    }
    if failures.is_empty() {
        return Ok(values);
    }

    let mut messages = Vec::new();
    for (error, mut names) in failures {
        names.sort();
        messages.push(format!("{}: {error}", abbreviate(&names, ", ")));
    }
    Err(ApiError::Conflict(abbreviate(&messages, "; ")))
}

/// Checks that `node` exchanges packets on its overlay networks with each of the `peers` that is on
/// the same network.
pub(crate) async fn check_traffic(
    channel: &Channel,
    view: &View,
    node: &Node,
    peers: &[Member],
) -> Result<(), String> {
    let mut probes = Vec::new();
    // Only the attachments to overlay networks have an address.
    for attachment in node.attachments.iter().filter(|attachment| !attachment.address.is_empty()) {
        let Some(network) = view.get::<Network>(Id::new(&attachment.network_id)) else { continue };

        let mut expected = Vec::new();
        for peer in peers {
            if peer.id != node.id && peer.is_healthy && is_attached(view, peer, network) {
                expected.push(peer);
            }
        }
        if !expected.is_empty() && probes.len() < MAX_PROBED_NETWORKS {
            probes.push(probe(channel.clone(), network, expected));
        }
    }
    join_all(probes).await.into_iter().collect()
}

fn is_attached(view: &View, member: &Member, network: &Network) -> bool {
    let Some(node) = view.get::<Node>(Id::new(&member.id)) else { return false };
    node.attachments.iter().any(|attachment| attachment.network_id == network.id)
}

async fn probe(channel: Channel, network: &Network, expected: Vec<&Member>) -> Result<(), String> {
    let name = network.name();
    let request = ProbeNetworkRequest { network_id: network.id.clone(), refresh: true };
    let mut client = PeerClient::new(channel);

    let response =
        call_peer(CALL_TIMEOUT, client.probe_network(request)).await.map_err(|error| {
            format!("failed to probe network {name}: {}", sanitized(&error.to_string()))
        })?;
    check_paths(&response.probe_result.unwrap_or_default().paths, &expected)
        .map_err(|peers| format!("no traffic passes to {peers} on network {name}"))
}
