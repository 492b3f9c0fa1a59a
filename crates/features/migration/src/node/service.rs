//! The `NodeMigration` gRPC service. Docker's socket gives root access to the host, so only current
//! managers may call it.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, future};
use swarm_agent::volumes::min_free_bytes;
use swarm_client::engine::{chunk_reader, chunk_writer};
use swarm_disk::DiskSpace;
use swarm_docker_source::{DockerError, DockerInfo};
use swarm_rpc::node_migration_server::{NodeMigration, NodeMigrationServer};
use swarm_rpc::{
    CopyVolumeRequest, CopyVolumeResponse, DockerHost, EngineChunk, GetDockerHostRequest,
    GetPortHandoversRequest, GetPortHandoversResponse, ImportImageRequest, ImportImageResponse,
    PreparePlaceholderImageRequest, PreparePlaceholderImageResponse,
};
use tokio::io::{AsyncWriteExt, copy};
use tokio::net::UnixStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use super::error::NodeError;
use super::image::ImageImports;
use super::volume::VolumeCopies;
use super::{Host, placeholder_image, relay};

/// Time limit for Docker's description of itself. The leader asks every node for it.
const INFO_TIMEOUT: Duration = Duration::from_secs(10);

/// Implementation of the [`NodeMigration`] gRPC service.
pub struct NodeMigrationService {
    host: Arc<Host>,
    images: ImageImports,
    volumes: VolumeCopies,
}

/// Returns the service of a node, and starts the task that joins its placeholders to the gateways.
/// Must be called on a runtime.
pub fn server(host: Host) -> NodeMigrationServer<NodeMigrationService> {
    host.tasks.spawn(relay::run(host.engine.clone(), host.docker(), host.cancel.clone()));

    let host = Arc::new(host);
    let images = ImageImports::new(host.clone());
    let volumes = VolumeCopies::new(host.clone());
    NodeMigrationServer::new(NodeMigrationService { host, images, volumes })
}

impl NodeMigrationService {
    /// Returns the message of a request from a manager.
    fn authorize<T>(&self, request: Request<T>) -> Result<T, Status> {
        self.host.session.borrow().authorize_manager(request, "migrate from Docker")
    }

    /// Returns `None` if the host has no Docker daemon. A socket that refuses connections is an
    /// error: its daemon has crashed, and the containers may still be running.
    async fn docker_info(&self) -> Result<Option<DockerInfo>, NodeError> {
        let result = timeout(INFO_TIMEOUT, self.host.docker().info()).await;
        match result.unwrap_or(Err(DockerError::TimedOut(INFO_TIMEOUT))) {
            Ok(info) => Ok(Some(info)),
            Err(DockerError::NotDocker) => Ok(None),
            Err(DockerError::Connect(error)) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(NodeError::transient(error)),
        }
    }

    async fn available_bytes(&self) -> Result<u64, NodeError> {
        let dir = self.host.state_dir.clone();
        let reserve = min_free_bytes(&dir).await.map_err(NodeError::transient)?;

        let space = spawn_blocking(move || DiskSpace::measure(&dir)).await;
        let space = space.map_err(NodeError::transient)?.map_err(NodeError::transient)?;
        Ok(space.free_bytes.saturating_sub(reserve))
    }
}

impl NodeMigration for NodeMigrationService {
    async fn get_docker_host(
        &self,
        request: Request<GetDockerHostRequest>,
    ) -> Result<Response<DockerHost>, Status> {
        self.authorize(request)?;

        let swarm = self.docker_info().await?.unwrap_or_default().swarm;
        Ok(Response::new(DockerHost {
            docker_node_id: swarm.node_id,
            is_docker_manager: swarm.control_available,
            is_locked: swarm.local_node_state == "locked",
            available_bytes: self.available_bytes().await?,
        }))
    }

    type ConnectDockerStream = BoxStream<'static, Result<EngineChunk, Status>>;

    async fn connect_docker(
        &self,
        request: Request<Streaming<EngineChunk>>,
    ) -> Result<Response<Self::ConnectDockerStream>, Status> {
        let incoming = self.authorize(request)?;

        let socket = UnixStream::connect(&self.host.dockerd_socket).await;
        let socket = socket.map_err(|error| NodeError::from(DockerError::Connect(error)))?;
        Ok(Response::new(tunnel(incoming, socket)))
    }

    async fn prepare_placeholder_image(
        &self,
        request: Request<PreparePlaceholderImageRequest>,
    ) -> Result<Response<PreparePlaceholderImageResponse>, Status> {
        self.authorize(request)?;

        let prepared = placeholder_image::prepare(&self.host.engine, &self.host.docker()).await;
        prepared.map_err(NodeError::transient)?;
        Ok(Response::new(PreparePlaceholderImageResponse {}))
    }

    async fn import_image(
        &self,
        request: Request<ImportImageRequest>,
    ) -> Result<Response<ImportImageResponse>, Status> {
        let reference = self.images.import(self.authorize(request)?).await?;
        Ok(Response::new(ImportImageResponse { reference }))
    }

    async fn copy_volume(
        &self,
        request: Request<CopyVolumeRequest>,
    ) -> Result<Response<CopyVolumeResponse>, Status> {
        Ok(Response::new(self.volumes.poll(self.authorize(request)?)?))
    }

    async fn get_port_handovers(
        &self,
        request: Request<GetPortHandoversRequest>,
    ) -> Result<Response<GetPortHandoversResponse>, Status> {
        self.authorize(request)?;

        let applied = self.host.networks.applied_port_handovers().into_iter();
        let handovers = applied.map(|(service, handover)| (service, handover.into())).collect();
        Ok(Response::new(GetPortHandoversResponse { handovers }))
    }
}

/// Connects `incoming` to `socket`, and returns the output of the socket. The returned stream does
/// the work, so a client that disconnects also closes the socket.
fn tunnel(
    incoming: Streaming<EngineChunk>,
    socket: UnixStream,
) -> BoxStream<'static, Result<EngineChunk, Status>> {
    let (mut from_docker, mut to_docker) = socket.into_split();
    let (mut to_client, chunks) = chunk_writer();

    let upload = async move {
        // Docker can reject a request before it has read all of it. Its response must still arrive.
        let _ = copy(&mut chunk_reader(incoming), &mut to_docker).await;
        let _ = to_docker.shutdown().await;
        future::pending().await
    };
    let download = async move { copy(&mut from_docker, &mut to_client).await };

    let relay = stream::once(async move {
        tokio::select! {
            result = upload => result,
            result = download => result,
        }
    });

    // A broken connection ends the stream like a closed one, which HTTP's framing detects.
    let relay = relay.filter_map(|_| future::ready(None));
    stream::select(chunks.map(Ok), relay).boxed()
}
