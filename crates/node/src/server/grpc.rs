//! Serves gRPC on one connection. The caller's account determines the HTTP/2 settings, the thread
//! pool and the budget.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body as _, Incoming};
use hyper::rt::Executor;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use swarm_access::managers::peers::CONNECTION_WINDOW;
use swarm_budget::{Account, Protocol, Tier};
use swarm_ca::Keepalive;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::{Service, ServiceExt};

use super::decoded_size;

/// Requests still in progress this long after shutdown began are aborted.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of concurrent streams on an anonymous connection. A join needs only one.
const MAX_ANONYMOUS_STREAMS: u32 = 4;
/// Maximum header list size of an anonymous request, in bytes.
const MAX_ANONYMOUS_HEADER_BYTES: u32 = 4 << 10;
/// Default HTTP/2 flow control window in bytes. Bounds the request data that no handler has read
/// yet.
const SMALL_WINDOW: u32 = 65_535;
/// Connection window for read-only callers, in bytes. The `h2` crate charges 512 bytes for each
/// unread small frame and closes the connection if the window is exceeded, so the window must cover
/// one frame per stream.
const READ_ONLY_WINDOW: u32 = 256 << 10;
/// Response bytes buffered per stream for callers with a small budget.
const SMALL_SEND_BUFFER: usize = 16 << 10;
/// Streams allowed above the request limit, so that a caller gets an error instead of queueing
/// silently.
const EXTRA_STREAMS: u32 = 64;

/// HTTP/2 server settings for one connection.
pub struct Http2Server {
    /// Account that is charged for the connection and its stream tasks.
    pub account: Account,
    pub keepalive: Option<Keepalive>,
    /// Starts a graceful shutdown when canceled.
    pub cancel: CancellationToken,
}

impl Http2Server {
    /// Passes each request on `stream` to `handler` until the connection closes. Dropping the
    /// future closes it.
    pub async fn serve<S, H, F>(self, stream: S, handler: H)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        H: Fn(Request<Body>) -> F + Send + 'static,
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        let service = service_fn(move |request: Request<Incoming>| {
            let response = handler(request.map(Body::new));
            async move { Ok::<_, Infallible>(response.await) }
        });

        let builder = self.builder();
        let cancel = self.cancel;
        let serving = async move {
            let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));

            let mut result = cancel.run_until_cancelled(connection.as_mut()).await;
            if result.is_none() {
                // The server is stopping: let the requests in progress finish.
                connection.as_mut().graceful_shutdown();
                result = timeout(DRAIN_TIMEOUT, connection).await.ok();
            }

            if let Some(Err(error)) = result {
                tracing::debug!(%error, "gRPC connection failed");
            }
        };
        self.account.run(serving).await;
    }

    fn builder(&self) -> http2::Builder<StreamExecutor> {
        let mut builder = http2::Builder::new(StreamExecutor(self.account.clone()));
        builder.timer(TokioTimer::new());
        if let Some(Keepalive { interval, timeout }) = self.keepalive {
            builder.keep_alive_interval(interval).keep_alive_timeout(timeout);
        }

        let max_requests = u32::try_from(self.account.limits().requests).ok();
        builder.max_concurrent_streams(max_requests.and_then(|max| max.checked_add(EXTRA_STREAMS)));

        let tier = self.account.caller().tier;
        if matches!(tier, Tier::Anonymous | Tier::ReadOnly) {
            builder
                .initial_connection_window_size(READ_ONLY_WINDOW)
                .initial_stream_window_size(SMALL_WINDOW)
                .max_send_buf_size(SMALL_SEND_BUFFER);
        }
        if tier == Tier::Manager {
            // The calls of hundreds of nodes share this connection, and a busy leader finds many of
            // them canceled. The default limits take that for an attack, and would end all sessions.
            builder
                .initial_connection_window_size(CONNECTION_WINDOW)
                .max_pending_accept_reset_streams(usize::MAX)
                .max_local_error_reset_streams(None);
        }
        if tier == Tier::Anonymous {
            builder.initial_connection_window_size(SMALL_WINDOW);
            builder.max_concurrent_streams(MAX_ANONYMOUS_STREAMS);
            builder.max_header_list_size(MAX_ANONYMOUS_HEADER_BYTES);
        }

        builder
    }
}

/// Executor that charges each stream's task to the connection's caller.
#[derive(Clone)]
struct StreamExecutor(Account);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        // The task exits when its stream or connection closes.
        self.0.spawn(stream);
    }
}

/// Calls `service` within the budget of `account`.
pub async fn call<S>(account: Account, service: S, request: Request<Body>) -> Response<Body>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    let result = account.clone().serve(Protocol::Grpc, request, |request| async move {
        let reserved = decoded_size::reserve(&account, request.map(Body::new)).await;
        let (request, _reservation) = match reserved {
            Ok(reserved) => reserved,
            Err(status) => return status.into_http::<Body>(),
        };

        let Ok(response) = service.oneshot(request).await;
        response
    });

    match result.await {
        Ok(response) => response.map(Body::new),
        Err(exceeded) => Status::from(exceeded).into_http(),
    }
}

/// Runs `response` and polls its body in a task charged to `account`, and relays the frames.
///
/// A forwarded request arrives on a manager's connection, so it would otherwise run on the threads
/// that serve heartbeats. The task is aborted when the returned response is dropped.
pub async fn relay(
    account: Account,
    response: impl Future<Output = Response<Body>> + Send + 'static,
) -> Response<Body> {
    let (head_sender, head) = oneshot::channel();
    let (sender, frames) = mpsc::channel(1);
    let task = AbortOnDropHandle::new(account.spawn(async move {
        let (head, mut body) = response.await.into_parts();
        if head_sender.send((head, body.is_end_stream())).is_err() {
            return;
        }

        // Reserve the slot first, so that the body is polled only when a frame can be relayed.
        while let Ok(slot) = sender.reserve().await {
            let Some(frame) = body.frame().await else { return };
            slot.send(frame);
        }
    }));

    match head.await {
        // A status in the headers is only valid without a body.
        Ok((head, true)) => Response::from_parts(head, Body::empty()),
        Ok((head, false)) => {
            // The stream owns the task's handle, so dropping the response aborts the task.
            let frames = stream::unfold((frames, task), |(mut frames, task)| async move {
                let frame = frames.recv().await?;
                Some((frame, (frames, task)))
            });
            Response::from_parts(head, Body::new(StreamBody::new(frames)))
        }
        Err(_) => Status::internal("the request handler exited without a response").into_http(),
    }
}
