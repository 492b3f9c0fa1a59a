//! The `RegistryStorage` gRPC service, through which the leader lists and changes the files of the
//! cluster registry's task.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use swarm_agent::session_state::SessionState;
use swarm_api::image::registry_content::{MAX_STORAGE_MESSAGE_SIZE, STORAGE_PATH};
use swarm_api::text::sanitize;
use swarm_api::{RegistryGarbage, TASK_LABEL};
use swarm_controller::clock::Clock;
use swarm_engine::{ContainerState, Engine};
use swarm_registry_storage::{Storage, StorageError, Untagged};
use swarm_rpc::registry_storage_server::{RegistryStorage, RegistryStorageServer};
use swarm_rpc::{
    ExpireImagesRequest, ListRegistryImagesResponse, RegistryStorageRequest,
    RemoveRegistryImageResponse, RemoveStoredImageRequest, SweepResponse,
};
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;
use tonic::{Request, Response, Status};

/// Maximum number of concurrent listings. Each holds a snapshot of the storage in memory.
const MAX_LISTINGS: usize = 2;

/// Implementation of the [`RegistryStorage`] gRPC service.
pub struct RegistryStorageService {
    engine: Engine,
    session: watch::Receiver<SessionState>,
    listings: Arc<Semaphore>,
    /// Has one permit.
    changes: Arc<Semaphore>,
}

/// Returns the service for the registry tasks in `engine`.
pub fn server(
    engine: Engine,
    session: watch::Receiver<SessionState>,
) -> RegistryStorageServer<RegistryStorageService> {
    let listings = Arc::new(Semaphore::new(MAX_LISTINGS));
    let changes = Arc::new(Semaphore::new(1));
    RegistryStorageServer::new(RegistryStorageService { engine, session, listings, changes })
        .max_decoding_message_size(MAX_STORAGE_MESSAGE_SIZE)
}

impl RegistryStorageService {
    /// Returns the message of a request from a manager.
    fn authorize<T>(&self, request: Request<T>) -> Result<T, Status> {
        self.session.borrow().authorize_manager(request, "access the registry storage")
    }

    /// Returns the source and subpath of the mount in which a running task stores its images.
    fn find_mount(&self, task_id: &str) -> Result<(PathBuf, PathBuf), Status> {
        let container =
            self.engine.list().into_iter().find(|container| runs_task(container, task_id));
        let Some(container) = container else {
            return Err(Status::aborted("the registry task has stopped"));
        };

        for listed in container.mounts() {
            if listed.source.is_absolute() && listed.mount.target == Path::new(STORAGE_PATH) {
                return Ok((listed.source, listed.mount.options.subpath));
            }
        }
        Err(Status::aborted(format!("no volume or directory is mounted at {STORAGE_PATH}")))
    }

    /// Runs `operation` to completion with one of `permits`, even if the request is canceled.
    async fn run<T: Send + 'static>(
        &self,
        permits: &Arc<Semaphore>,
        request: RegistryStorageRequest,
        operation: impl FnOnce(&Storage) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let permit = permits.clone().acquire_owned().await;
        let (path, subpath) = self.find_mount(&request.task_id)?;

        let result = spawn_blocking(move || {
            let _until_finished = permit;
            operation(&Storage::open(&path, &subpath, request.uses)?)
        });
        let result = result.await.map_err(|error| Status::internal(error.to_string()))?;
        result.map(Response::new).map_err(|error| to_status(&error))
    }
}

impl RegistryStorage for RegistryStorageService {
    async fn list_images(
        &self,
        request: Request<RegistryStorageRequest>,
    ) -> Result<Response<ListRegistryImagesResponse>, Status> {
        self.run(&self.listings, self.authorize(request)?, Storage::list).await
    }

    async fn remove_image(
        &self,
        request: Request<RemoveStoredImageRequest>,
    ) -> Result<Response<RemoveRegistryImageResponse>, Status> {
        let RemoveStoredImageRequest { storage, image } = self.authorize(request)?;
        let remove = move |storage: &Storage| storage.remove(&image.unwrap_or_default());
        self.run(&self.changes, storage.unwrap_or_default(), remove).await
    }

    async fn expire_images(
        &self,
        request: Request<ExpireImagesRequest>,
    ) -> Result<Response<RegistryGarbage>, Status> {
        let ExpireImagesRequest { storage, rules, dry_run, untagged } = self.authorize(request)?;
        let untagged = if untagged { Untagged::Remove } else { Untagged::Keep };
        let expire =
            move |storage: &Storage| storage.expire(&rules, untagged, dry_run, retention_time());
        self.run(&self.changes, storage.unwrap_or_default(), expire).await
    }

    async fn sweep(
        &self,
        request: Request<RegistryStorageRequest>,
    ) -> Result<Response<SweepResponse>, Status> {
        let sweep = |storage: &Storage| storage.sweep(retention_time());
        self.run(&self.changes, self.authorize(request)?, sweep).await
    }
}

fn runs_task(container: &ContainerState, task_id: &str) -> bool {
    let label = container.task_labels().and_then(|labels| labels.get(TASK_LABEL));
    container.pid.is_some() && label.is_some_and(|id| id == task_id)
}

fn to_status(error: &StorageError) -> Status {
    let message = sanitize::error_message(error);
    match error {
        StorageError::NotFound(_) => Status::not_found(message),
        StorageError::InUse { .. } | StorageError::Referenced(_) => {
            Status::failed_precondition(message)
        }
        StorageError::TooLarge(_) | StorageError::Io { .. } => Status::internal(message),
    }
}

/// Returns the time from which the age of tags and blobs is measured.
fn retention_time() -> SystemTime {
    Clock::system().retention_time().into()
}
