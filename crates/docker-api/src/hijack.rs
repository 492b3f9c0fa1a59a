//! Connection hijacking, as used by Docker clients for exec and attach streams (`Upgrade: tcp`) and
//! for BuildKit gRPC calls (`Upgrade: h2c`).

use std::future::pending;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{CONNECTION, CONTENT_TYPE, UPGRADE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use swarm_engine::unix_socket::has_unread_output;
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep};

/// Maximum time to wait for a client to read the response headers.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The kernel has no notification for an empty send queue, so it is polled.
const HEADER_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Distinguishes a client that has disconnected from one that has only closed its input. Available
/// as an extension of upgrade requests. The connection stays open until all clones are dropped.
#[derive(Clone, Default)]
pub struct Hangup(Option<Arc<UnixStream>>);

impl Hangup {
    /// Watches a duplicate of the client's socket.
    pub fn new(socket: Option<UnixStream>) -> Self {
        Self(socket.map(Arc::new))
    }

    /// Waits until the client has read the response headers. The Docker SDK for Python reads them
    /// through a buffer that it then discards, so it loses output that arrives before it has read
    /// them.
    async fn wait_for_headers_read(self) {
        let deadline = Instant::now() + HEADER_READ_TIMEOUT;
        while self.0.as_deref().is_some_and(has_unread_output) && Instant::now() < deadline {
            sleep(HEADER_POLL_INTERVAL).await;
        }
    }

    /// Waits until the client has closed both directions of its connection. Never completes without
    /// a socket.
    pub async fn wait(self) {
        let Some(socket) = self.0 else { return pending().await };
        while let Ok(ready) = socket.ready(Interest::WRITABLE).await {
            if ready.is_write_closed() {
                return;
            }

            // Returning `WouldBlock` clears Tokio's cached readiness, so that the next iteration
            // waits for a new event. Nothing is written.
            let _ =
                socket.try_io(Interest::WRITABLE, || Err::<(), _>(ErrorKind::WouldBlock.into()));
        }
    }
}

/// A client's request to upgrade the connection.
pub struct UpgradeRequest {
    upgrade: OnUpgrade,
    hangup: Hangup,
}

impl UpgradeRequest {
    /// Takes the upgrade request from `request`, if present.
    pub fn from_request(request: &mut Request) -> Option<Self> {
        let upgrade = request.extensions_mut().remove::<OnUpgrade>()?;
        if !request.headers().contains_key(UPGRADE) {
            return None;
        }

        let hangup = request.extensions().get::<Hangup>().cloned().unwrap_or_default();
        Some(Self { upgrade, hangup })
    }

    /// Accepts an upgrade to a raw stream. `handler` receives the connection after the response is
    /// sent.
    pub fn accept_raw_stream<F>(
        self,
        content_type: &'static str,
        handler: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
    ) -> Response
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut response = self.accept_protocol("tcp", handler);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        response
    }

    /// Accepts an upgrade to `protocol`.
    pub fn accept_protocol<F>(
        self,
        protocol: &'static str,
        handler: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
    ) -> Response
    where
        F: Future<Output = ()> + Send + 'static,
    {
        swarm_budget::spawn(async move {
            match self.upgrade.await {
                Ok(connection) => {
                    self.hangup.wait_for_headers_read().await;
                    handler(TokioIo::new(connection)).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "client disconnected before the connection upgrade")
                }
            }
        });

        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        for (name, value) in [(CONNECTION, "Upgrade"), (UPGRADE, protocol)] {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }
}
