//! HTTP/2 on a connection that a client has handed over. On some, the client calls the daemon; on others, the daemon the client.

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

use crate::audit::{self, Auditor};

/// Bytes that may be under way in one call, and in all of a connection: the files of a folder must not wait for each other.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// A connection of any kind.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for S {}

/// Answers the client's calls until it has gone.
pub async fn serve(stream: impl Stream, routes: Routes, auditor: Auditor) {
    let service = service_fn(move |request| audit::serve(routes.clone(), auditor.clone(), request));
    let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(service));
    if let Err(error) = connection.await {
        tracing::debug!(%error, "a connection of a build client ended early");
    }
}

/// Calls the client. Clones use the same connection.
#[derive(Debug, Clone)]
pub struct SessionChannel(SendRequest<Body>);

impl SessionChannel {
    /// Gives a caller, and what must run for as long as it is to work. That ends when the client goes.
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
                tracing::debug!(%error, "the session of a build client ended early");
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
