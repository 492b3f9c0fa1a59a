//! Asks nodes to test their networks, and collects what they find.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, stream};
use swarm_api::peer_client::PeerClient;
use swarm_api::*;
use swarm_ca::Credentials;
use swarm_raft_store::{Store, View};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::error::ApiError;
use crate::raft::discovery::cause;
use crate::raft::managers::Managers;

/// Nodes that are asked at the same time. Each listens on its links meanwhile.
const AT_ONCE: usize = 16;
/// Longest wait for a node: testing a network takes about a second, and more when packets are lost.
const ANSWER: Duration = Duration::from_secs(5);

/// The examination service.
pub struct ExaminationService {
    pub store: Store,
    pub managers: Managers,
    pub credentials: Credentials,
}

#[tonic::async_trait]
impl examination_server::Examination for ExaminationService {
    async fn examine_networks(
        &self,
        request: Request<ExamineNetworksRequest>,
    ) -> Result<Response<ExamineNetworksResponse>, Status> {
        self.managers.read_barrier().await.map_err(ApiError::from)?;
        let ExamineNetworksRequest { networks, fresh } = request.into_inner();
        let view = self.store.view();
        let asked = wanted(&view, &networks)?;
        let found = asked.into_iter().map(|(network_id, node)| async move {
            let (findings, error) = match self.ask(&network_id, &node, fresh).await {
                Ok(findings) => (findings, String::new()),
                Err(why) => (None, why),
            };
            ExaminedNetwork { network_id, node_id: node.id, findings, error }
        });
        let examined = stream::iter(found).buffered(AT_ONCE).collect().await;
        Ok(Response::new(ExamineNetworksResponse { examined }))
    }
}

/// The networks of these names, each with the nodes that have it.
fn wanted(view: &View, names: &[String]) -> Result<Vec<(String, Node)>, ApiError> {
    let mut networks: Vec<&Network> = Vec::new();
    for name in names {
        networks.push(view.resolve::<Network>(name)?);
    }
    if names.is_empty() {
        networks.extend(view.all::<Network>());
    }
    // Each repetition of a name would probe all of its nodes again.
    let mut seen = BTreeSet::new();
    networks.retain(|network| seen.insert(network.id.clone()));
    let mut wanted = Vec::new();
    for network in networks {
        let has = |node: &&Node| node.attachments.iter().any(|a| a.network_id == network.id);
        let nodes = view.all::<Node>().filter(has);
        wanted.extend(nodes.map(|node| (network.id.clone(), node.clone())));
    }
    Ok(wanted)
}

impl ExaminationService {
    async fn ask(
        &self,
        network_id: &str,
        node: &Node,
        fresh: bool,
    ) -> Result<Option<NetworkFindings>, String> {
        if !node.is_ready() {
            return Err("the node is down".into());
        }
        let addr = node.description.as_ref().map_or("", |d| &d.listen_addr);
        let channel =
            self.credentials.peer_channel(addr, &node.id).map_err(|error| error.to_string())?;
        let request = FindNetworkRequest { network_id: network_id.to_owned(), fresh };
        match timeout(ANSWER, PeerClient::new(channel).find_network(request)).await {
            Ok(Ok(answer)) => Ok(answer.into_inner().findings),
            Ok(Err(status)) => Err(cause(&status)),
            Err(_) => Err(format!("no answer within {} s", ANSWER.as_secs())),
        }
    }
}
