//! Streams a snapshot of the full state to a client. The snapshot includes every write
//! acknowledged before the request.

use std::pin::Pin;

use futures::Stream;
use swarm_access::error::ApiError;
use swarm_controller::clock::Clock;
use swarm_identity::cluster_keys::ManagerKeys;
use swarm_raft_store::{ArchiveMeta, Replica, View, write_archive};
use swarm_rpc::audit;
use swarm_rpc::prelude::*;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// Number of chunks buffered for a slow client.
const BUFFERED_CHUNKS: usize = 2;

/// Implementation of the snapshot gRPC service.
pub struct SnapshotService {
    replica: Replica,
    clock: Clock,
}

impl SnapshotService {
    /// Creates a service that snapshots `replica`.
    pub fn new(replica: Replica, clock: Clock) -> Self {
        Self { replica, clock }
    }
}

type ChunkStream = Pin<Box<dyn Stream<Item = Result<SnapshotChunk, Status>> + Send>>;

impl snapshots_server::Snapshots for SnapshotService {
    type SaveSnapshotStream = ChunkStream;

    async fn save_snapshot(
        &self,
        request: Request<SaveSnapshotRequest>,
    ) -> Result<Response<ChunkStream>, Status> {
        audit::set_object(&request, |_| "cluster".into());
        self.replica.read_barrier().await.map_err(ApiError::from)?;

        let view = self.replica.store().view();
        let key = ManagerKeys::from_view(&view).and_then(|keys| keys.recovery_key);
        let key = key.ok_or_else(|| Status::internal("the cluster has no recovery key"))?;
        let metadata = self.replica.archive_meta(&view, self.clock.now());

        let (sender, chunks) = mpsc::channel(BUFFERED_CHUNKS);
        // Encoding a large store would block the runtime.
        tokio::task::spawn_blocking(move || send_snapshot(&sender, &view, &metadata, key.bytes()));
        Ok(Response::new(Box::pin(ReceiverStream::new(chunks))))
    }
}

type Sender = mpsc::Sender<Result<SnapshotChunk, Status>>;

/// Encodes and sends the snapshot. Stops early if the client disconnects.
fn send_snapshot(sender: &Sender, view: &View, metadata: &ArchiveMeta, key: &[u8; 32]) {
    let mut size_bytes = 0;
    let result = write_archive(view, metadata, key, |chunk| {
        size_bytes += chunk.len() as u64;
        let chunk = SnapshotChunk { data: chunk.to_vec(), info: None };
        sender.blocking_send(Ok(chunk)).map_err(std::io::Error::other)
    });

    let info = SnapshotInfo {
        index: view.version(),
        term: metadata.term,
        saved_at: Some(metadata.saved_at.into()),
        size_bytes,
    };
    let final_chunk = match result {
        Ok(()) => Ok(SnapshotChunk { data: Vec::new(), info: Some(info) }),
        Err(error) => Err(Status::internal(format!("failed to save snapshot: {error}"))),
    };
    let _ = sender.blocking_send(final_chunk);
}
