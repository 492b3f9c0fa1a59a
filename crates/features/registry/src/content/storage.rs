//! Connection to the node that runs the cluster registry.

use futures::future::BoxFuture;
use swarm_access::error::{ApiError, status_cause};
use swarm_api::image::registry_content::{MAX_STORAGE_MESSAGE_SIZE, STORAGE_TIMEOUT};
use swarm_api::object::Stored;
use swarm_api::stack::{REGISTRY_NAME, is_system};
use swarm_api::{Node, NodeState, RegistryGarbage, Service, Task, TaskState};
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_raft_store::View;
use swarm_rpc::registry_storage_client::RegistryStorageClient;
use swarm_rpc::{ExpireImagesRequest, RegistryStorageRequest, SweepResponse};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// The calls of a garbage collection to the node that runs the registry.
pub trait StorageClient: Send + Sync {
    /// Removes the images that the retention rules do not keep.
    fn expire_images<'a>(
        &'a self,
        node: &'a Node,
        request: ExpireImagesRequest,
    ) -> BoxFuture<'a, Result<RegistryGarbage, ApiError>>;

    /// Restores removed images that are in use again, and deletes unreferenced data.
    fn sweep<'a>(
        &'a self,
        node: &'a Node,
        request: RegistryStorageRequest,
    ) -> BoxFuture<'a, Result<SweepResponse, ApiError>>;
}

/// Calls the node with the manager's credentials.
impl StorageClient for ControlContext {
    fn expire_images<'a>(
        &'a self,
        node: &'a Node,
        request: ExpireImagesRequest,
    ) -> BoxFuture<'a, Result<RegistryGarbage, ApiError>> {
        Box::pin(async move { wait(node, connect(self, node)?.expire_images(request)).await })
    }

    fn sweep<'a>(
        &'a self,
        node: &'a Node,
        request: RegistryStorageRequest,
    ) -> BoxFuture<'a, Result<SweepResponse, ApiError>> {
        Box::pin(async move { wait(node, connect(self, node)?.sweep(request)).await })
    }
}

/// The files of one running registry task. Replicas share their storage.
pub struct Storage<'a> {
    pub node: &'a Node,
    task: &'a Task,
    context: &'a ControlContext,
}

impl<'a> Storage<'a> {
    /// Selects the task with the lowest ID, so that one node serializes all changes.
    pub fn find(context: &'a ControlContext, view: &'a View) -> Result<Self, ApiError> {
        let (task, node) = find_task(view)?;
        Ok(Self { node, task, context })
    }

    /// Returns a request with the images that are in use in `view` or are being admitted.
    pub fn request(&self, view: &View) -> RegistryStorageRequest {
        let uses = super::uses::collect(view, &self.context.admission().pending_images());
        RegistryStorageRequest { task_id: self.task.id.clone(), uses }
    }
}

/// Returns a client for the storage service of `node`.
pub fn connect(
    context: &ControlContext,
    node: &Node,
) -> Result<RegistryStorageClient<Channel>, ApiError> {
    let Some(credentials) = &context.credentials else {
        return Err(ApiError::Unsupported("this manager cannot contact nodes".into()));
    };

    let addr = node.description.as_ref().map_or("", |description| &description.listen_addr);
    let channel = credentials.peer_channel(addr, &node.id).map_err(|error| {
        ApiError::Conflict(format!("failed to connect to node {}: {error}", node.hostname()))
    })?;
    Ok(RegistryStorageClient::new(channel).max_decoding_message_size(MAX_STORAGE_MESSAGE_SIZE))
}

/// Waits for a call to the node. The error is never `Unavailable`, which would make the client
/// repeat the request.
pub async fn wait<T>(
    node: &Node,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, ApiError> {
    let result = tokio::time::timeout(STORAGE_TIMEOUT, call).await;
    let status = match result {
        Ok(Ok(response)) => return Ok(response.into_inner()),
        Ok(Err(status)) => status,
        Err(_) => Status::deadline_exceeded("request timed out"),
    };

    let cause = status_cause(&status);
    Err(match status.code() {
        Code::NotFound => ApiError::NotFound(cause),
        Code::FailedPrecondition => ApiError::Conflict(cause),
        _ => ApiError::Conflict(format!(
            "failed to access the registry storage on node {}: {cause}",
            node.hostname()
        )),
    })
}

fn find_task(view: &View) -> Result<(&Task, &Node), ApiError> {
    if stored_cluster(view)?.registry.is_none() {
        let message = "no cluster registry exists: create one with 'swarmctl registry create'";
        return Err(ApiError::NotFound(message.into()));
    }

    let service =
        view.by_name::<Service>(REGISTRY_NAME).filter(|service| is_system(service.labels()));
    let reachable = service
        .into_iter()
        .flat_map(|service| view.tasks_by_service(service.id()))
        .filter(|task| task.state() == TaskState::Running && task.should_run())
        .filter_map(|task| Some((task, view.node_of(task)?)))
        .filter(|(_, node)| node.state() != NodeState::NodeDown);

    reachable.min_by_key(|&(task, _)| &task.id).ok_or_else(|| {
        let message = "the registry is not running: see 'swarmctl service ps registry'";
        ApiError::Conflict(message.into())
    })
}
