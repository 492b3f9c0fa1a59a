//! HTTP/2 over a hijacked connection. The daemon is the server on control connections and the
//! client on session connections.

use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;
use tonic::service::Routes;
use tower::{Service, service_fn};

use crate::buildkit::audit::{self, Auditor};

/// Flow control windows per stream and per connection, in bytes. They are large so that file
/// transfers do not block each other.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// A bidirectional byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for S {}

/// Serves gRPC requests until the client disconnects.
pub async fn serve(stream: impl Stream, routes: Routes, auditor: Auditor) {
    let service = service_fn(move |request| audit::serve(routes.clone(), auditor.clone(), request));
    let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(service));
    if let Err(error) = connection.await {
        tracing::debug!(%error, "connection to build client closed unexpectedly");
    }
}

/// Channel for calling the client's session services. Clones share the connection.
#[derive(Debug, Clone)]
pub struct SessionChannel(SendRequest<Body>);

impl SessionChannel {
    /// Performs the HTTP/2 handshake. Returns the channel and a future that must be polled to drive
    /// the connection; it completes when the client disconnects.
    pub async fn new(
        stream: impl Stream,
    ) -> hyper::Result<(Self, impl Future<Output = ()> + Send + 'static)> {
        let (sender, connection) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(TokioIo::new(stream))
            .await?;
        let driver = async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "session with build client closed unexpectedly");
            }
        };
        Ok((Self(sender), driver))
    }
}

impl Service<Request<Body>> for SessionChannel {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<Response<Incoming>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}
