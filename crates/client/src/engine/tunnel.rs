//! Transport of Engine API requests. Each HTTP request uses its own connection, tunneled through
//! the messages of one gRPC stream.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http_body::Body;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use swarm_rpc::EngineChunk;
use swarm_rpc::engine_proxy_client::EngineProxyClient;
use swarm_rpc::node_engine_client::NodeEngineClient;
use tokio::io::{AsyncRead, AsyncWrite, join};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;
use tokio_util::sync::PollSender;
use tonic::{Status, Streaming};

use crate::{Client, Transport};

/// Number of messages buffered for a slow reader before writes block.
const QUEUE_CAPACITY: usize = 8;
/// Maximum payload of a message, in bytes. Well below the message size limit, and large enough to
/// amortize the per-message overhead.
const MAX_CHUNK_SIZE: usize = 64 << 10;

/// Error returned when an Engine API request receives no response.
#[derive(Debug, thiserror::Error)]
pub enum TunnelError {
    /// The connection to the node could not be established. Use [`Client::classify_error`] for
    /// details.
    #[error("{}", .0.message())]
    Connect(Status),
    /// The connection was closed before the response arrived.
    #[error("the connection to the node was closed before a response was received: {0}")]
    ConnectionLost(#[from] hyper::Error),
}

impl Client {
    /// Sends a request to the Engine API of `node` (an ID or name), or of the connected daemon if
    /// `node` is `None`. The response may be streamed or upgraded.
    pub async fn send_engine_request<B>(
        &self,
        node: Option<&str>,
        request: Request<B>,
    ) -> Result<Response<Incoming>, TunnelError>
    where
        B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>>,
        B: Send + Unpin + 'static,
    {
        let connection = self.connect_engine(node).await.map_err(TunnelError::Connect)?;
        let (mut sender, driver) = http1::handshake(TokioIo::new(connection)).await?;

        // The task exits when the response is complete or the last handle to the upgraded
        // connection is dropped.
        tokio::spawn(driver.with_upgrades());
        Ok(sender.send_request(request).await?)
    }

    async fn connect_engine(
        &self,
        node: Option<&str>,
    ) -> Result<impl AsyncRead + AsyncWrite + Unpin + Send + use<>, Status> {
        let (writer, messages) = chunk_writer();
        let response = match node {
            None => NodeEngineClient::new(self.transport.clone()).connect_engine(messages).await,
            Some(node) => {
                let first = EngineChunk { node: node.to_owned(), ..EngineChunk::default() };
                let messages = stream::iter([first]).chain(messages);
                self.engine_proxy().connect_engine(messages).await
            }
        };
        Ok(join(chunk_reader(response?.into_inner()), writer))
    }

    /// Returns a client for the proxy to other nodes' Engine APIs.
    pub fn engine_proxy(&self) -> EngineProxyClient<Transport> {
        EngineProxyClient::new(self.transport.clone())
    }
}

/// Adapts a stream of received messages to an [`AsyncRead`].
pub fn chunk_reader(messages: Streaming<EngineChunk>) -> impl AsyncRead + Unpin + Send {
    let bytes = messages.map_ok(|message| message.data);
    StreamReader::new(Box::pin(bytes.map_err(stream_error)))
}

/// Converts the status of an aborted stream to an I/O error.
fn stream_error(status: Status) -> io::Error {
    match std::error::Error::source(&status) {
        Some(_) => io::Error::new(io::ErrorKind::ConnectionAborted, "the connection was aborted"),
        None => io::Error::other(status.message().to_owned()),
    }
}

/// Returns a writer and the stream of messages that it produces. The stream finishes when the
/// writer is shut down.
pub fn chunk_writer() -> (ChunkWriter, ReceiverStream<EngineChunk>) {
    let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
    (ChunkWriter(PollSender::new(sender)), ReceiverStream::new(receiver))
}

/// A writer that splits its input into [`EngineChunk`] messages.
pub struct ChunkWriter(PollSender<EngineChunk>);

impl AsyncWrite for ChunkWriter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.0.poll_reserve(cx)).map_err(|_| io::ErrorKind::BrokenPipe)?;

        let chunk = &bytes[..bytes.len().min(MAX_CHUNK_SIZE)];
        let data = Bytes::copy_from_slice(chunk);
        self.0
            .send_item(EngineChunk { data, ..EngineChunk::default() })
            .map_err(|_| io::ErrorKind::BrokenPipe)?;
        Poll::Ready(Ok(chunk.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.close();
        Poll::Ready(Ok(()))
    }
}
