//! Runs network probes on nodes and collects the results.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, stream};
use swarm_access::error::{ApiError, PeerCallError, call_peer};
use swarm_access::managers::Managers;
use swarm_ca::Credentials;
use swarm_raft_store::{Store, View};
use swarm_rpc::peer_client::PeerClient;
use swarm_rpc::prelude::*;
use tonic::{Request, Response, Status};

/// Maximum number of concurrent probes. Each node listens on its interfaces during a probe.
const MAX_CONCURRENCY: usize = 16;
/// Timeout per node. A probe takes about one second, or longer if packets are lost.
const PROBE_TIMEOUT: Duration = Duration::from_secs(7);

/// Why a node returned no probe result.
#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error("the node is down")]
    NodeDown,
    #[error(transparent)]
    Call(#[from] PeerCallError),
}

/// Implementation of the diagnostics gRPC service.
pub struct DiagnosticsService {
    pub store: Store,
    pub managers: Managers,
    pub credentials: Credentials,
}

impl diagnostics_server::Diagnostics for DiagnosticsService {
    async fn diagnose_networks(
        &self,
        request: Request<DiagnoseNetworksRequest>,
    ) -> Result<Response<DiagnoseNetworksResponse>, Status> {
        self.managers.read_barrier().await.map_err(ApiError::from)?;
        let DiagnoseNetworksRequest { networks, refresh } = request.into_inner();
        let view = self.store.view();
        let targets = probe_targets(&view, &networks)?;

        let probes = targets.into_iter().map(|(network_id, node)| async move {
            let (probe_result, error) = match self.probe(&network_id, &node, refresh).await {
                Ok(probe_result) => (probe_result, String::new()),
                Err(error) => (None, error.to_string()),
            };
            NetworkDiagnosis { network_id, node_id: node.id, probe_result, error }
        });
        let diagnoses = stream::iter(probes).buffered(MAX_CONCURRENCY).collect().await;
        Ok(Response::new(DiagnoseNetworksResponse { diagnoses }))
    }
}

/// Returns the probes to run: each of the networks `names`, by ID, with each node that is attached
/// to it. If `names` is empty, all networks are probed.
fn probe_targets(view: &View, names: &[String]) -> Result<Vec<(String, Node)>, ApiError> {
    let mut networks: Vec<&Network> = Vec::new();
    for name in names {
        networks.push(view.resolve::<Network>(name)?);
    }
    if names.is_empty() {
        networks.extend(view.all::<Network>());
    }

    // Deduplicate so that a repeated name does not probe the same nodes again.
    let mut visited = BTreeSet::new();
    networks.retain(|network| visited.insert(network.id.clone()));

    let mut targets = Vec::new();
    for network in networks {
        for node in view.all::<Node>() {
            if node.attachments.iter().any(|attachment| attachment.network_id == network.id) {
                targets.push((network.id.clone(), node.clone()));
            }
        }
    }
    Ok(targets)
}

impl DiagnosticsService {
    async fn probe(
        &self,
        network_id: &str,
        node: &Node,
        refresh: bool,
    ) -> Result<Option<NetworkProbeResult>, ProbeError> {
        if !node.is_ready() {
            return Err(ProbeError::NodeDown);
        }

        let addr = node.description.as_ref().map_or("", |description| &description.listen_addr);
        let channel =
            self.credentials.peer_channel(addr, &node.id).map_err(PeerCallError::Channel)?;
        let request = ProbeNetworkRequest { network_id: network_id.to_owned(), refresh };

        let mut client = PeerClient::new(channel);
        Ok(call_peer(PROBE_TIMEOUT, client.probe_network(request)).await?.probe_result)
    }
}
