//! The stream in which a package is sent, from a client to the leader and from there to a node.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use swarm_release::SignedManifest;
use swarm_rpc::{PackageChunk, PackageHeader, SignedRelease};
use tokio::io::AsyncWriteExt;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::{Status, Streaming};

const CHUNK_SIZE: usize = 256 << 10;
/// Maximum time between two messages.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Converts a release from its wire format. A missing one fails to parse and to verify.
pub(crate) fn signed_manifest(release: Option<&SignedRelease>) -> SignedManifest {
    let SignedRelease { manifest, signature } = release.cloned().unwrap_or_default();
    SignedManifest { json: manifest, signature }
}

/// Returns the header in the first message.
pub(crate) async fn receive_header(
    chunks: &mut Streaming<PackageChunk>,
) -> Result<PackageHeader, Status> {
    let header = next_chunk(chunks).await?.and_then(|chunk| chunk.header);
    header.ok_or_else(|| Status::invalid_argument("the first message has no header"))
}

/// Writes the remaining messages to `file`. Fails unless they contain exactly `size` bytes.
pub(crate) async fn receive_content(
    chunks: &mut Streaming<PackageChunk>,
    file: &File,
    size: u64,
) -> Result<(), Status> {
    let write_error = |error: io::Error| {
        Status::failed_precondition(format!("failed to store a package: {error}"))
    };
    let mut file = tokio::fs::File::from_std(file.try_clone().map_err(write_error)?);

    let mut received = 0;
    while let Some(chunk) = next_chunk(chunks).await? {
        received += chunk.content.len() as u64;
        if received > size {
            break;
        }
        file.write_all(&chunk.content).await.map_err(write_error)?;
    }

    if received != size {
        let message = format!("the package does not have the {size} bytes that its manifest lists");
        return Err(Status::failed_precondition(message));
    }
    file.flush().await.map_err(write_error)
}

async fn next_chunk(chunks: &mut Streaming<PackageChunk>) -> Result<Option<PackageChunk>, Status> {
    let chunk = timeout(STALL_TIMEOUT, chunks.message()).await;
    chunk.map_err(|_| Status::deadline_exceeded("the transfer of the package has stalled"))?
}

/// Returns the messages for `file`, which several streams can share. A read error ends the stream
/// early, which the recipient detects.
pub(crate) fn send(
    header: PackageHeader,
    file: Arc<File>,
) -> impl Stream<Item = PackageChunk> + Send {
    let first = PackageChunk { header: Some(header), content: Vec::new() };
    let rest = stream::unfold(0, move |offset| read_chunk(file.clone(), offset));
    stream::iter([first]).chain(rest)
}

/// Returns the chunk at `offset`, and the offset of the next one.
async fn read_chunk(file: Arc<File>, offset: u64) -> Option<(PackageChunk, u64)> {
    let read = spawn_blocking(move || {
        let mut content = vec![0; CHUNK_SIZE];
        let length = file.read_at(&mut content, offset).ok().filter(|length| *length > 0)?;
        content.truncate(length);
        Some((PackageChunk { header: None, content }, offset + length as u64))
    });
    read.await.ok()?
}
