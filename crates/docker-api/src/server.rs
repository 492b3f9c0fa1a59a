//! HTTP server for the API. Limits concurrent connections and closes them at shutdown, regardless
//! of client behavior.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::header::UPGRADE;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use swarm_budget::{Account, Protocol};
use swarm_request_target::{Escaped, SharedFraming};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

use crate::access::Routers;
use crate::drain_body::DrainOnDrop;
use crate::error::Error;
use crate::hijack::Hangup;
use crate::listener::{ClientConn, Listener};

/// Maximum number of open connections: enough for the tools on a host, and low enough to bound
/// memory use during a flood.
const MAX_CONNECTIONS: usize = 2304;
/// Maximum read buffer size per connection in bytes. Must fit the largest headers, which contain
/// registry credentials.
const MAX_BUFFER_SIZE: usize = 64 << 10;
/// Idle timeout for a connection. Clients reconnect for their next request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Grace period for in-flight requests at shutdown.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before retrying after an accept error, such as file descriptor exhaustion.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves clients of `listener` until `cancel` is canceled.
pub async fn serve<E: Listener>(listener: E, routers: Routers, cancel: CancellationToken) {
    let listener = Arc::new(listener);
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let connections = TaskTracker::new();

    while let Some(accepted) = cancel.run_until_cancelled(accept(&*listener, &permits)).await {
        match accepted {
            Ok((incoming, permit)) => {
                let listener = listener.clone();
                let routers = routers.clone();
                let cancel = cancel.clone();
                connections.spawn(async move {
                    handle_connection(&*listener, incoming, routers, cancel).await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept Docker API connection");
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }

    connections.close();
    connections.wait().await;
}

/// Accepts the next connection once a permit is available. Until then, connections wait in the
/// kernel's backlog.
async fn accept<E: Listener>(
    listener: &E,
    permits: &Arc<Semaphore>,
) -> io::Result<(E::Incoming, OwnedSemaphorePermit)> {
    let permit = permits.clone().acquire_owned().await.map_err(io::Error::other)?;
    Ok((listener.accept().await?, permit))
}

async fn handle_connection<E: Listener>(
    listener: &E,
    incoming: E::Incoming,
    routers: Routers,
    cancel: CancellationToken,
) {
    let admitted = cancel.run_until_cancelled(listener.admit(incoming)).await;
    let Some(mut client) = admitted.flatten() else { return };

    let account = client.account.clone();
    let evicted = client.evicted.clone();
    let serve_client = async move {
        let routes = routers.select(client.access, client.user.take());
        let hangup_socket = E::dup_socket(&client.stream);
        serve_connection(client, hangup_socket, routes, cancel).await;
    };

    match account {
        // Watch for eviction outside the account's runtime. A throttled task would notice it late,
        // and would occupy the connection slot until then.
        Some(account) => drop(evicted.run_until_cancelled(account.run(serve_client)).await),
        None => serve_client.await,
    }
}

/// Routes a request within the budget of `account`.
async fn route_request(
    routes: Router,
    account: Option<Account>,
    request: Request<DrainOnDrop>,
) -> Response {
    let handler = |request: Request<Body>| async move {
        let Ok(response) = routes.oneshot(request).await;
        response
    };

    let Some(account) = account else { return handler(request.map(Body::new)).await };
    let result = account.serve(Protocol::Http, request, |request| handler(request.map(Body::new)));
    match result.await {
        Ok(response) => response.map(Body::new),
        Err(exceeded) => {
            Error::new(StatusCode::TOO_MANY_REQUESTS, exceeded.to_string()).into_response()
        }
    }
}

/// Serves an admitted client until it disconnects. `hangup_socket` is a duplicate of the
/// connection, used to detect a hangup; see [`Listener::dup_socket`].
pub async fn serve_connection<S>(
    client: ClientConn<S>,
    hangup_socket: Option<UnixStream>,
    routes: Router,
    cancel: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let ClientConn { stream, account, is_busy, evicted, .. } = client;
    let detects_hangup = hangup_socket.is_some();
    let hangup = Hangup::new(hangup_socket);

    let framing = SharedFraming::default();
    let stream = Escaped::new(stream, framing.clone());

    let upgrade_hangup = hangup.clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        framing.note_request(&request);
        if request.headers().contains_key(UPGRADE) {
            request.extensions_mut().insert(upgrade_hangup.clone());
        }

        is_busy.store(true, Ordering::Relaxed);
        let response = route_request(routes.clone(), account.clone(), DrainOnDrop::wrap(request));
        let is_busy = is_busy.clone();
        let framing = framing.clone();
        async move {
            let response = response.await;
            framing.note_response(response.status());
            Ok::<_, Infallible>(mark_idle_when_sent(response, is_busy))
        }
    });

    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .half_close(detects_hangup)
        // As in Go, because scripts search for headers such as `Api-Version`.
        .title_case_headers(true)
        .max_buf_size(MAX_BUFFER_SIZE)
        .header_read_timeout(IDLE_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let mut connection = pin!(connection);

    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = hangup.wait() => return,
        () = evicted.cancelled() => return,
        () = cancel.cancelled() => {
            connection.as_mut().graceful_shutdown();
            match timeout(DRAIN_TIMEOUT, connection).await {
                Ok(result) => result,
                // The client is not reading, or the response is an endless stream.
                Err(_) => return,
            }
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "Docker API connection closed with an error");
    }
}

/// Marks the connection as idle on drop.
struct BusyGuard(Arc<AtomicBool>);

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// Wraps `response` so that the connection becomes idle once the body is sent. An upgraded
/// connection remains busy until it closes.
fn mark_idle_when_sent(response: Response, is_busy: Arc<AtomicBool>) -> Response {
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return response;
    }

    let guard = BusyGuard(is_busy);
    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _guard = &guard;
            frame
        }))
    })
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::Body;
    use axum::routing::{get, post};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;
    use tokio::sync::Notify;
    use tokio::task::JoinHandle;

    use super::*;
    use crate::{Access, UnixSocketListener};

    /// Starts a server for `routes`, connects and sends `GET /`.
    async fn start_and_request(routes: Router) -> (UnixStream, CancellationToken, JoinHandle<()>) {
        let (mut client, cancel, server) = start_and_connect(routes).await;
        client.write_all(b"GET / HTTP/1.1\r\nHost: d\r\nConnection: close\r\n\r\n").await.unwrap();
        (client, cancel, server)
    }

    /// Like [`start_and_request`], but does not send a request.
    async fn start_and_connect(routes: Router) -> (UnixStream, CancellationToken, JoinHandle<()>) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        let per_user = Arc::new(|_, _| Router::new());
        let routes = Routers { full: routes.clone(), read_only: routes, per_user };
        let cancel = CancellationToken::new();
        let socket = UnixSocketListener { listener, access: Access::Full };
        let server = tokio::spawn(serve(socket, routes, cancel.clone()));
        (UnixStream::connect(&path).await.unwrap(), cancel, server)
    }

    #[tokio::test]
    async fn endless_stream_does_not_block_shutdown() {
        let endless =
            || async { Body::from_stream(futures::stream::pending::<io::Result<String>>()) };
        let (mut client, cancel, server) =
            start_and_request(Router::new().route("/", get(endless))).await;
        let mut response = [0; 15];
        client.read_exact(&mut response).await.unwrap();
        assert_eq!(&response, b"HTTP/1.1 200 OK");
        cancel.cancel();
        timeout(DRAIN_TIMEOUT * 5, server).await.expect("server should stop").unwrap();
    }

    /// Notifies on drop.
    struct DropNotifier(Arc<Notify>);

    impl Drop for DropNotifier {
        fn drop(&mut self) {
            self.0.notify_one();
        }
    }

    #[tokio::test]
    async fn rejected_request_body_is_drained() {
        let reject = || async { (StatusCode::CONFLICT, "because") };
        let (mut client, ..) = start_and_connect(Router::new().route("/", post(reject))).await;
        let body = vec![b'x'; 8 << 20];
        let head = format!("POST / HTTP/1.1\r\nHost: d\r\nContent-Length: {}\r\n", body.len());
        client.write_all(head.as_bytes()).await.unwrap();
        client.write_all(b"Connection: close\r\n\r\n").await.unwrap();
        client.write_all(&body).await.expect("server should read the entire body");
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(
            response.starts_with("HTTP/1.1 409 ") && response.ends_with("because"),
            "{response}"
        );
    }

    #[tokio::test]
    async fn accepts_the_unencoded_query_of_docker_autoheal() {
        let filters = |query: crate::query::Query| async move { query.get("filters").to_owned() };
        let routes = Router::new().route("/containers/json", get(filters));
        let (mut client, ..) = start_and_connect(routes).await;

        let json = r#"{"health":["unhealthy"],"label":["autoheal=true"]}"#;
        let head = format!("GET /containers/json?filters={json} HTTP/1.1\r\nHost: d\r\n");
        let requests = format!("{head}\r\n{head}Connection: close\r\n\r\n");
        client.write_all(requests.as_bytes()).await.unwrap();

        let mut responses = String::new();
        client.read_to_string(&mut responses).await.unwrap();
        assert_eq!(responses.matches(json).count(), 2, "{responses}");
    }

    /// `docker exec` sends a body and then upgrades. Its stdin may look like a request.
    #[tokio::test]
    async fn input_after_an_upgrade_is_not_encoded() {
        async fn echo(mut request: Request<Body>) -> impl IntoResponse {
            let upgrade = hyper::upgrade::on(&mut request);
            request.into_body().collect().await.unwrap();
            tokio::spawn(async move {
                let mut stream = TokioIo::new(upgrade.await.unwrap());
                let mut input = [0; 9];
                stream.read_exact(&mut input).await.unwrap();
                stream.write_all(&input).await.unwrap();
            });
            (StatusCode::SWITCHING_PROTOCOLS, [(UPGRADE, "tcp")])
        }
        let (mut client, ..) = start_and_connect(Router::new().route("/", post(echo))).await;

        let head = "POST / HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n";
        let request = format!("{head}Content-Length: 2\r\n\r\n{{}}cat <a >b");
        client.write_all(request.as_bytes()).await.unwrap();

        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("\r\n\r\ncat <a >b"), "{response}");
    }

    #[tokio::test]
    async fn connection_is_busy_until_response_is_sent() {
        let busy = |status| {
            let is_busy = Arc::new(AtomicBool::new(true));
            let response = Response::builder().status(status).body(Body::from("text")).unwrap();
            (mark_idle_when_sent(response, is_busy.clone()), is_busy)
        };
        let (response, is_busy) = busy(StatusCode::OK);
        assert!(is_busy.load(Ordering::Relaxed));
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "text");
        assert!(!is_busy.load(Ordering::Relaxed));
        let (response, is_busy) = busy(StatusCode::SWITCHING_PROTOCOLS);
        drop(response);
        assert!(is_busy.load(Ordering::Relaxed));
    }

    #[tokio::test]
    async fn half_close_gets_response_and_hangup_cancels_request() {
        let (started, resume, dropped) = <(Arc<Notify>, Arc<Notify>, Arc<Notify>)>::default();
        let (on_start, on_resume, on_drop) = (started.clone(), resume.clone(), dropped.clone());
        let slow = move || {
            let (on_start, on_resume, notifier) =
                (on_start.clone(), on_resume.clone(), DropNotifier(on_drop.clone()));
            async move {
                on_start.notify_one();
                on_resume.notified().await;
                drop(notifier);
                "done"
            }
        };
        let routes = Router::new().route("/", get(slow));
        let (mut client, ..) = start_and_request(routes.clone()).await;
        started.notified().await;
        client.shutdown().await.unwrap();
        tokio::task::yield_now().await;
        resume.notify_one();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("done"), "{response}");
        dropped.notified().await;
        let (client, ..) = start_and_request(routes).await;
        started.notified().await;
        drop(client);
        timeout(DRAIN_TIMEOUT * 5, dropped.notified()).await.expect("request should be canceled");
    }
}
