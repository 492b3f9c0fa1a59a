//! Network diagnostics: runs probes and records flows on the nodes, and explains the verdicts of
//! network policies.

mod connection;
mod flows;
mod history;
mod recordings;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{StreamExt, stream};
use swarm_access::authorize::calling_client;
use swarm_access::error::ApiError;
use swarm_access::managers::Managers;
use swarm_api::time::{to_proto, to_std_or};
use swarm_ca::Credentials;
use swarm_network_policy::MAX_RECORDING_TIME;
use swarm_raft_store::{Store, View};
use swarm_rpc::peer_client::PeerClient;
use swarm_rpc::prelude::*;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use self::flows::{Collector, Scope};
use self::recordings::Recordings;
use crate::node_call::{NodeCallError, call_node};

/// Maximum number of concurrent probes. Each node listens on its interfaces during a probe.
const MAX_CONCURRENCY: usize = 16;
/// Timeout per node. A probe takes about one second, or longer if packets are lost.
const PROBE_TIMEOUT: Duration = Duration::from_secs(7);
/// Time that a node gets in addition to that of a recording, to connect and to list its connections.
const RECORDING_MARGIN: Duration = Duration::from_secs(15);

/// Implementation of the diagnostics gRPC service.
pub struct DiagnosticsService {
    store: Store,
    managers: Managers,
    credentials: Credentials,
    recordings: Recordings,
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

    async fn list_flows(
        &self,
        request: Request<ListFlowsRequest>,
    ) -> Result<Response<ListFlowsResponse>, Status> {
        let duration = to_std_or(request.get_ref().duration.as_ref(), Duration::ZERO);
        if duration > MAX_RECORDING_TIME {
            let limit = swarm_api::text::duration::format(MAX_RECORDING_TIME);
            let message = format!("invalid duration: flows can be recorded for at most {limit}");
            return Err(ApiError::Invalid(message).into());
        }

        self.managers.read_barrier().await.map_err(ApiError::from)?;
        let client = calling_client(&self.store.view(), &request)?;
        let _recording = self.recordings.start(client.as_ref())?;
        let scope = Scope::new(&self.store.view(), client, &request.get_ref().references)?;
        Ok(Response::new(self.record_flows(scope, duration).await))
    }

    async fn explain_connection(
        &self,
        request: Request<ExplainConnectionRequest>,
    ) -> Result<Response<ExplainConnectionResponse>, Status> {
        self.managers.read_barrier().await.map_err(ApiError::from)?;
        Ok(Response::new(connection::explain(&self.store.view(), request.get_ref())?))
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
    /// Creates the service, which calls the nodes with `credentials`.
    pub fn new(store: Store, managers: Managers, credentials: Credentials) -> Self {
        Self { store, managers, credentials, recordings: Recordings::default() }
    }

    async fn probe(
        &self,
        network_id: &str,
        node: &Node,
        refresh: bool,
    ) -> Result<Option<NetworkProbeResult>, NodeCallError> {
        let request = ProbeNetworkRequest { network_id: network_id.to_owned(), refresh };
        let call = |mut peer: PeerClient<Channel>| async move { peer.probe_network(request).await };

        let response = call_node(&self.credentials, node, Instant::now(), PROBE_TIMEOUT, call);
        Ok(response.await?.probe_result)
    }

    /// Records on all nodes at the same time. Each response is merged when it arrives, so the
    /// memory that the flows take does not grow with the cluster.
    async fn record_flows(&self, scope: Scope, duration: Duration) -> ListFlowsResponse {
        let start = Instant::now();
        let nodes: Vec<Node> = self.store.view().all::<Node>().cloned().collect();

        let mut calls = FuturesUnordered::new();
        for node in nodes {
            let request = ListNodeFlowsRequest { duration: Some(to_proto(duration)) };
            let call = move |mut peer: PeerClient<Channel>| async move {
                peer.list_node_flows(request).await
            };
            calls.push(async move {
                let timeout = duration + RECORDING_MARGIN;
                let result = call_node(&self.credentials, &node, start, timeout, call).await;
                (node, result)
            });
        }

        let mut changes = self.store.subscribe();
        let mut collector = Collector::new(scope, changes.view());
        loop {
            tokio::select! {
                response = calls.next() => match response {
                    Some((node, result)) => collector.add(&self.store.view(), &node, result),
                    None => break,
                },
                _ = changes.next() => {
                    changes.resync();
                    collector.observe(&self.store.view());
                }
            }
        }
        collector.finish(&self.store.view())
    }
}
