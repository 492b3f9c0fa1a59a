//! gRPC service for other nodes, served over mTLS: image lookup, blob transfer and network
//! diagnostics.
//!
//! Only peers listed in the assignments are authorized, so removed nodes are denied. The receiver
//! verifies each blob against its digest.

mod single_flight;
mod trust;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use swarm_api::Node;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::to_std_or;
use swarm_ca::Caller;
use swarm_engine::Engine;
use swarm_network_policy::MAX_RECORDING_TIME;
use swarm_overlay_net::NetError;
use swarm_rpc::peer_server::Peer;
use swarm_rpc::{
    AwaitTrustPolicyRequest, AwaitTrustPolicyResponse, BlobChunk, DiagnoseNodeRequest,
    FetchBlobRequest, FindImageRequest, FindImageResponse, KeepImageRequest, KeepImageResponse,
    ListNodeFlowsRequest, ListNodeFlowsResponse, ListTaggedBuildsRequest, ListTaggedBuildsResponse,
    ListTrustViolationsRequest, ListTrustViolationsResponse, NodeDiagnosis, ProbeNetworkRequest,
    ProbeNetworkResponse,
};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use self::single_flight::SingleFlight;
use crate::agent::Agent;
use crate::assignment::Assignments;
use crate::doctor::Doctor;
use crate::doctor::path_monitor::PathMonitor;
use crate::images::fetch::Fetcher;
use crate::images::source::ImageSource;
use crate::networks::flows::{FlowRecorder, RecordError};

/// Implementation of the [`Peer`] gRPC service.
pub struct PeerService {
    engine: Engine,
    images: ImageSource,
    fetcher: Fetcher,
    doctor: Doctor,
    diagnosis: SingleFlight<NodeDiagnosis>,
    assignments: watch::Receiver<Option<Arc<Assignments>>>,
    path_monitor: PathMonitor,
    flows: FlowRecorder,
}

impl PeerService {
    /// Creates the service. This node is also authorized as a caller, so that the local manager can
    /// call the service.
    pub fn new(engine: &Engine, agent: &Agent) -> Self {
        let images = ImageSource { images: engine.images().clone(), session: agent.session() };
        Self {
            engine: engine.clone(),
            images,
            fetcher: agent.fetcher(),
            doctor: agent.doctor(),
            diagnosis: SingleFlight::new(),
            assignments: agent.assignments(),
            path_monitor: agent.path_monitor(),
            flows: FlowRecorder::new(agent.networks().clone(), agent.assignments()),
        }
    }

    /// Authorizes the request and returns the ID of the calling node.
    fn authorize<T>(&self, request: &Request<T>) -> Result<IdBuf<Node>, Status> {
        let Some(Caller::Node { node_id, .. }) = request.extensions().get::<Caller>() else {
            return Err(Status::unauthenticated("only cluster members may call this method"));
        };

        let node_id = Id::new(node_id);
        let is_peer = self
            .assignments
            .borrow()
            .as_ref()
            .is_some_and(|latest| latest.peers.contains_key(node_id));
        if is_peer || node_id == self.doctor.node_id {
            return Ok(node_id.to_owned());
        }

        let message = if self.assignments.borrow().is_none() {
            "the node knows no peers yet, because it has not reached a leader since it started"
                .into()
        } else {
            format!("node {node_id} is not a known peer of this node")
        };
        Err(Status::permission_denied(message))
    }
}

impl Peer for PeerService {
    async fn find_image(
        &self,
        request: Request<FindImageRequest>,
    ) -> Result<Response<FindImageResponse>, Status> {
        let caller = self.authorize(&request)?;
        let is_cached_tag = self.images.images.is_cached_tag(&request.get_ref().reference);
        let request = request.into_inner();
        let digest = self.images.find_image(&caller, request.clone()).await?;
        let has_documents = digest.is_none() && self.images.has_documents(&caller, &request).await;

        Ok(Response::new(FindImageResponse {
            has_documents,
            found: digest.is_some(),
            is_cached_tag: is_cached_tag && digest.is_some(),
            manifest_digest: digest.unwrap_or_default(),
        }))
    }

    async fn keep_image(
        &self,
        request: Request<KeepImageRequest>,
    ) -> Result<Response<KeepImageResponse>, Status> {
        let caller = self.authorize(&request)?;
        if !self.images.session.borrow().is_manager(&caller) {
            return Err(Status::permission_denied("only managers may call this method"));
        }

        let response = self.fetcher.keep(request.get_ref()).await;
        response.map(Response::new).map_err(|error| Status::failed_precondition(error.to_string()))
    }

    async fn list_tagged_builds(
        &self,
        request: Request<ListTaggedBuildsRequest>,
    ) -> Result<Response<ListTaggedBuildsResponse>, Status> {
        let caller = self.authorize(&request)?;
        if !self.images.session.borrow().is_manager(&caller) {
            return Err(Status::permission_denied("only managers may list builds"));
        }

        let builds = self.fetcher.list_builds().await.map_err(crate::images::service::to_status)?;
        Ok(Response::new(ListTaggedBuildsResponse { builds }))
    }

    async fn diagnose_node(
        &self,
        request: Request<DiagnoseNodeRequest>,
    ) -> Result<Response<NodeDiagnosis>, Status> {
        self.authorize(&request)?;

        // Every node may call this, and each diagnosis starts threads and pings all tasks.
        let doctor = self.doctor.clone();
        let diagnosis = self.diagnosis.join(async move { doctor.diagnose().await }).await;
        diagnosis.map(Response::new).ok_or_else(|| Status::internal("the diagnosis failed"))
    }

    type FetchBlobStream = Pin<Box<dyn Stream<Item = Result<BlobChunk, Status>> + Send>>;

    async fn fetch_blob(
        &self,
        request: Request<FetchBlobRequest>,
    ) -> Result<Response<Self::FetchBlobStream>, Status> {
        let caller = self.authorize(&request)?;
        let chunks = self.images.open_blob(&caller, request.into_inner()).await?;
        let stream = chunks.map(|chunk| match chunk {
            Ok(data) => Ok(BlobChunk { data }),
            Err(error) => Err(Status::from(error)),
        });
        Ok(Response::new(Box::pin(stream)))
    }

    async fn await_trust_policy(
        &self,
        request: Request<AwaitTrustPolicyRequest>,
    ) -> Result<Response<AwaitTrustPolicyResponse>, Status> {
        self.authorize(&request)?;
        trust::await_policy(self.images.session.clone(), request.get_ref().version).await?;
        Ok(Response::new(AwaitTrustPolicyResponse {}))
    }

    async fn list_trust_violations(
        &self,
        request: Request<ListTrustViolationsRequest>,
    ) -> Result<Response<ListTrustViolationsResponse>, Status> {
        let caller = self.authorize(&request)?;
        if !self.images.session.borrow().is_manager(&caller) {
            return Err(Status::permission_denied("only managers may list containers"));
        }
        Ok(Response::new(trust::list_violations(&self.engine).await))
    }

    async fn list_node_flows(
        &self,
        request: Request<ListNodeFlowsRequest>,
    ) -> Result<Response<ListNodeFlowsResponse>, Status> {
        let caller = self.authorize(&request)?;
        if !self.images.session.borrow().is_manager(&caller) {
            return Err(Status::permission_denied("only managers may list flows"));
        }

        let duration = to_std_or(request.get_ref().duration.as_ref(), Duration::ZERO);
        match self.flows.record(duration.min(MAX_RECORDING_TIME)).await {
            Ok(response) => Ok(Response::new(response)),
            Err(error @ RecordError::Busy) => Err(Status::resource_exhausted(error.to_string())),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }

    async fn probe_network(
        &self,
        request: Request<ProbeNetworkRequest>,
    ) -> Result<Response<ProbeNetworkResponse>, Status> {
        let caller = self.authorize(&request)?;
        if !self.images.session.borrow().is_manager(&caller) {
            return Err(Status::permission_denied("only managers may probe networks"));
        }

        let ProbeNetworkRequest { network_id, refresh } = request.into_inner();
        let network_id = Id::new(&network_id);
        let result = if refresh {
            self.path_monitor.probe(network_id).await
        } else {
            self.path_monitor.cached_or_probe(network_id).await
        };

        match result {
            Ok(result) => Ok(Response::new(ProbeNetworkResponse { probe_result: Some(result) })),
            Err(error @ NetError::UnknownNetwork(_)) => Err(Status::not_found(error.to_string())),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }
}
