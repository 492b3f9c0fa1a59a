//! Receives a package once from the client, and copies it to the nodes that need it.
//!
//! The leader keeps no copy. Every node has its packages before an upgrade starts, so a later
//! leader needs none.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarm_access::error::{ApiError, call_peer};
use swarm_api::Node;
use swarm_api::id::Id;
use swarm_control::ControlContext;
use swarm_disk::Level;
use swarm_rpc::node_upgrade_client::NodeUpgradeClient;
use swarm_rpc::package_distribution_server::PackageDistribution;
use swarm_rpc::{DistributePackageResponse, PackageChunk, PackageHeader, audit};
use tokio::task::spawn_blocking;
use tonic::{Request, Response, Status, Streaming};

use crate::{remote, transfer};

/// Number of nodes that receive a package at the same time.
const CONCURRENCY: usize = 4;
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30 * 60);

pub(crate) struct DistributionService {
    pub context: ControlContext,
    /// Directory on the disk that holds a package during its distribution.
    pub spool_dir: PathBuf,
}

impl PackageDistribution for DistributionService {
    async fn distribute_package(
        &self,
        request: Request<Streaming<PackageChunk>>,
    ) -> Result<Response<DistributePackageResponse>, Status> {
        audit::set_object(&request, |_| "cluster".into());
        let mut chunks = request.into_inner();
        let mut header = transfer::receive_header(&mut chunks).await?;

        // The nodes verify the signature, each with its own keys.
        let manifest = transfer::signed_manifest(header.release.as_ref()).parse_unverified();
        let size = manifest.and_then(|manifest| Ok(manifest.file(&header.name)?.size));
        let size = size.map_err(|error| ApiError::Invalid(error.to_string()))?;

        let file = self.create_spool_file(size).await?;
        transfer::receive_content(&mut chunks, &file, size).await?;
        let file = Arc::new(file);

        let view = self.context.view().await?;
        let mut nodes = Vec::new();
        let mut calls = Vec::new();
        let node_ids = std::mem::take(&mut header.node_ids);
        for id in &node_ids {
            let node = view.get::<Node>(Id::new(id));
            let node = node.ok_or_else(|| ApiError::NotFound(format!("node {id} not found")))?;
            nodes.push(node);
            calls.push(self.copy_to(node, header.clone(), file.clone()));
        }

        remote::call_all(&nodes, calls, CONCURRENCY).await?;
        Ok(Response::new(DistributePackageResponse {}))
    }
}

impl DistributionService {
    /// Creates a file without a name, of which not even a crash leaves anything.
    async fn create_spool_file(&self, size: u64) -> Result<File, ApiError> {
        let dir = self.spool_dir.clone();
        let create = spawn_blocking(move || {
            swarm_disk::check_space_for(&dir, Level::Critical, size)
                .map_err(|error| ApiError::Conflict(error.with_location("the leader")))?;
            tempfile::tempfile_in(&dir)
                .map_err(|error| ApiError::Internal(format!("failed to create a file: {error}")))
        });
        create.await.map_err(|error| ApiError::Internal(error.to_string()))?
    }

    async fn copy_to(
        &self,
        node: &Node,
        header: PackageHeader,
        file: Arc<File>,
    ) -> Result<(), String> {
        let mut client = NodeUpgradeClient::new(remote::channel(&self.context, node)?);
        let call = client.store_package(transfer::send(header, file));
        call_peer(TRANSFER_TIMEOUT, call).await.map(drop).map_err(|error| remote::describe(&error))
    }
}
