//! Docker's Engine API of any node: each request has a connection of its own there, whose bytes are the messages of one call.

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
use swarm_api::EngineChunk;
use swarm_api::engine_proxy_client::EngineProxyClient;
use swarm_api::node_engine_client::NodeEngineClient;
use tokio::io::{AsyncRead, AsyncWrite, join};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;
use tokio_util::sync::PollSender;
use tonic::{Status, Streaming};

use crate::{Client, Transport};

/// Messages that wait for a slow reader. More than these, and whoever writes waits too.
const QUEUE_CAPACITY: usize = 8;
/// Most bytes of a message: far below the largest that is accepted, and enough that its overhead does not count.
const MAX_CHUNK_SIZE: usize = 64 << 10;

/// Why a request got no answer.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// There is no way to the node. [`Client::explain`] knows more.
    #[error("{}", .0.message())]
    Connect(Status),
    /// The connection ended before the answer.
    #[error("the connection to the node ended before its answer: {0}")]
    ConnectionLost(#[from] hyper::Error),
}

impl Client {
    /// Sends a request to the Engine API of a node, which is named by its id or name; without one, to that of the daemon itself.
    /// The answer may be a stream, or a connection after an upgrade.
    pub async fn send_engine_request<B>(
        &self,
        node: Option<&str>,
        request: Request<B>,
    ) -> Result<Response<Incoming>, EngineError>
    where
        B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>>,
        B: Send + Unpin + 'static,
    {
        let connection = self.connect_engine(node).await.map_err(EngineError::Connect)?;
        let (mut sender, driver) = http1::handshake(TokioIo::new(connection)).await?;
        // It ends with the answer, or with the last handle of an upgraded connection.
        tokio::spawn(driver.with_upgrades());
        Ok(sender.send_request(request).await?)
    }

    async fn connect_engine(
        &self,
        node: Option<&str>,
    ) -> Result<impl AsyncRead + AsyncWrite + Unpin + Send + use<>, Status> {
        let (writer, messages) = outgoing();
        let response = match node {
            None => NodeEngineClient::new(self.transport.clone()).connect_engine(messages).await,
            Some(node) => {
                let first = EngineChunk { node: node.to_owned(), ..EngineChunk::default() };
                let messages = stream::iter([first]).chain(messages);
                self.engine_proxy().connect_engine(messages).await
            }
        };
        Ok(join(incoming(response?.into_inner()), writer))
    }

    /// The engines of all nodes.
    pub fn engine_proxy(&self) -> EngineProxyClient<Transport> {
        EngineProxyClient::new(self.transport.clone())
    }
}

/// What the other side of a connection sends.
pub fn incoming(messages: Streaming<EngineChunk>) -> impl AsyncRead + Unpin + Send {
    let bytes = messages.map_ok(|message| message.data);
    StreamReader::new(Box::pin(bytes.map_err(stream_error)))
}

/// The end of a connection that was no end of what is sent on it.
fn stream_error(status: Status) -> io::Error {
    match std::error::Error::source(&status) {
        Some(_) => io::Error::new(io::ErrorKind::ConnectionAborted, "the connection was cut"),
        None => io::Error::other(status.message().to_owned()),
    }
}

/// Takes what is to be sent on a connection, and gives it as messages. They end when the writer is shut down.
pub fn outgoing() -> (Outgoing, ReceiverStream<EngineChunk>) {
    let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
    (Outgoing(PollSender::new(sender)), ReceiverStream::new(receiver))
}

/// Writes messages with pieces of what is written to it.
pub struct Outgoing(PollSender<EngineChunk>);

impl AsyncWrite for Outgoing {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let closed = |_| io::Error::from(io::ErrorKind::BrokenPipe);
        ready!(self.0.poll_reserve(cx)).map_err(closed)?;
        let chunk = &bytes[..bytes.len().min(MAX_CHUNK_SIZE)];
        let data = Bytes::copy_from_slice(chunk);
        self.0.send_item(EngineChunk { data, ..EngineChunk::default() }).map_err(closed)?;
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
