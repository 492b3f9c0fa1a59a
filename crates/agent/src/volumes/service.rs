//! The `VolumeData` gRPC service, which every node serves on its cluster port.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use swarm_api::id::{Id, IdBuf};
use swarm_api::text::sanitize;
use swarm_api::{Node, Volume, VolumeOperationKind};
use swarm_ca::Caller;
use swarm_rpc::volume_data_server::VolumeData;
use swarm_rpc::{ReadBackupsRequest, ReadBackupsResponse, VolumeChunk};
use swarm_volume::job::{ErrorKind, Job, JobError};
use swarm_volume::worker::Worker;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::context::Context;
use super::operation::{Operation, ignore_progress};
use super::repository::{to_backup, to_job_repository};
use super::source::{self, Chunks};
use super::standby;
use crate::session_state::SessionState;

/// Timeout for the first message of a transfer and for this node's assignment of the move. The
/// destination may receive its own assignment first, and connect before this node knows the move.
const AUTHORIZE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of processes that list backups concurrently.
const MAX_LISTINGS: usize = 4;
/// Timeout for listing backups, including the wait for a process.
const LIST_TIMEOUT: Duration = Duration::from_secs(120);

/// Implementation of the [`VolumeData`] gRPC service.
pub struct VolumeDataService {
    context: Arc<Context>,
    session: watch::Receiver<SessionState>,
    /// Cancels the outgoing transfer of each volume, by volume ID, so that a destination cannot
    /// start more than one.
    transfers: Mutex<HashMap<IdBuf<Volume>, CancellationToken>>,
    listings: Semaphore,
}

impl VolumeDataService {
    pub(super) fn new(context: Arc<Context>, session: watch::Receiver<SessionState>) -> Self {
        let listings = Semaphore::new(MAX_LISTINGS);
        Self { context, session, transfers: Mutex::default(), listings }
    }

    /// Waits for an assignment in which `caller` is the destination of the requested move or
    /// standby refresh from this node.
    async fn find_transfer(
        &self,
        caller: &Id<Node>,
        chunks: &mut Streaming<VolumeChunk>,
    ) -> Option<Operation> {
        // The first message carries no data. It names the volume and the operation.
        let Ok(Some(first)) = chunks.message().await else { return None };
        let mut assignments = self.context.assignments.clone();

        loop {
            let live = self.context.live_assignments().unwrap_or_default();
            if let Some(assignment) = live.volumes.get(Id::new(&first.volume_id))
                && let Some(operation) = Operation::all(&self.context, assignment)
                    .into_iter()
                    .find(|operation| operation.spec.id == first.operation_id)
                && operation.volume.node_id() == Some(&self.context.node_id)
                && matches!(
                    operation.spec.kind(),
                    VolumeOperationKind::Move | VolumeOperationKind::Standby
                )
                && operation.spec.node_id() == caller
            {
                return Some(operation);
            }
            assignments.changed().await.ok()?;
        }
    }

    /// Cancels the previous transfer of the volume, and returns the token for the new one.
    fn register_transfer(&self, volume_id: &Id<Volume>) -> CancellationToken {
        let token = CancellationToken::new();
        let mut transfers = self.transfers.lock();
        transfers.retain(|_, token| !token.is_cancelled());
        if let Some(previous) = transfers.insert(volume_id.to_owned(), token.clone()) {
            previous.cancel();
        }
        token
    }
}

impl VolumeData for VolumeDataService {
    type TransferStream = Chunks;
    type ReadBackupsStream = BoxStream<'static, Result<ReadBackupsResponse, Status>>;

    async fn transfer(
        &self,
        request: Request<Streaming<VolumeChunk>>,
    ) -> Result<Response<Chunks>, Status> {
        let caller = calling_node(&request)?;
        let mut incoming = request.into_inner();
        let found = timeout(AUTHORIZE_TIMEOUT, self.find_transfer(&caller, &mut incoming)).await;
        let Ok(Some(operation)) = found else {
            let message = format!("node {caller} is not the destination of this move");
            return Err(Status::permission_denied(message));
        };

        let token = self.register_transfer(operation.volume.id());
        let cancel_on_drop = token.clone().drop_guard();
        let chunks = match operation.spec.kind() {
            VolumeOperationKind::Standby => standby::send(operation, incoming, token).await?,
            _ => source::send(operation, incoming, token).await?,
        };

        // Mentioning the guard moves it into the closure, so that it lives as long as the stream.
        // The token is then canceled however the transfer ends.
        let chunks = chunks.map(move |chunk| {
            let _guard = &cancel_on_drop;
            chunk
        });
        Ok(Response::new(chunks.boxed()))
    }

    async fn read_backups(
        &self,
        request: Request<ReadBackupsRequest>,
    ) -> Result<Response<Self::ReadBackupsStream>, Status> {
        let caller = calling_node(&request)?;
        if !self.session.borrow().is_manager(&caller) {
            return Err(Status::permission_denied("only managers may list backups"));
        }

        let repository = to_job_repository(&request.into_inner().repository.unwrap_or_default());
        let repository = repository.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let job = Job::List { repository };

        let list = async {
            let _permit = self.listings.acquire().await;
            Worker::start(&self.context.program, &job).await?.wait(ignore_progress).await
        };
        let snapshots = timeout(LIST_TIMEOUT, list).await.map_err(|_| {
            Status::deadline_exceeded(format!("failed to list backups within {LIST_TIMEOUT:?}"))
        })?;

        let backups = snapshots.map_err(list_status)?.into_iter().map(to_backup);
        let responses = backups.map(|backup| ReadBackupsResponse { backup: Some(backup) });
        Ok(Response::new(stream::iter(responses).map(Ok).boxed()))
    }
}

fn calling_node<T>(request: &Request<T>) -> Result<IdBuf<Node>, Status> {
    match request.extensions().get::<Caller>() {
        Some(Caller::Node { node_id, .. }) => Ok(IdBuf::new(node_id)),
        _ => Err(Status::unauthenticated("only cluster members may call this method")),
    }
}

/// Converts the error of a listing. It is never `Unavailable`, which would make clients try another
/// manager.
fn list_status(error: JobError) -> Status {
    let message = sanitize::error_message(&error);
    match error.kind {
        ErrorKind::NotFound => Status::not_found(message),
        _ => Status::failed_precondition(message),
    }
}
