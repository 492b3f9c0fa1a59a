//! Relays the data of a move between the socket of a copy process and a gRPC stream.

use std::future::ready;

use futures::{Stream, StreamExt};
use swarm_rpc::VolumeChunk;
use tokio::io::AsyncWriteExt;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio_util::io::ReaderStream;
use tonic::{Status, Streaming};

/// Maximum bytes per message. Large enough that framing is negligible, and a fraction of the HTTP/2
/// window.
const CHUNK_SIZE: usize = 256 << 10;

/// Returns the output of a process. The stream ends on an error, because the process then reports
/// the cause.
pub fn read_chunks(socket: OwnedReadHalf) -> impl Stream<Item = VolumeChunk> + Send {
    ReaderStream::with_capacity(socket, CHUNK_SIZE)
        .filter_map(|data| ready(data.ok()))
        .map(|data| VolumeChunk { data, ..VolumeChunk::default() })
}

/// Writes the stream to the input of a process, and closes the input at its end. Returns only if
/// the stream fails; otherwise the result of the process is the result of the transfer.
pub async fn write_chunks(
    mut chunks: Streaming<VolumeChunk>,
    socket: &mut OwnedWriteHalf,
) -> Status {
    loop {
        match chunks.message().await {
            Ok(Some(chunk)) => {
                if socket.write_all(&chunk.data).await.is_err() {
                    break;
                }
            }
            Ok(None) => break,
            Err(status) => return status,
        }
    }

    // Fails only if the process has exited.
    let _ = socket.shutdown().await;
    std::future::pending().await
}
