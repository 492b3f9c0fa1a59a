//! Connections of the API: accepted within limits, and ended when the daemon stops, whatever clients do.

use std::convert::Infallible;
use std::future::pending;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use swarm_budget::{Account, Protocol};
use tokio::io::{AsyncRead, AsyncWrite, Interest};
use tokio::net::UnixStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

use crate::access::ByAccess;
use crate::entrance::{Entrance, Guest};
use crate::error::Error;
use crate::unread::Whole;

/// Open connections: more than tools of a host keep, few enough that a flood of them costs little memory.
const CONNECTIONS_MAX: usize = 2304;
/// Most memory for what a connection has sent and nobody has read. Longest headers are those with credentials of registries.
const BUFFER_MAX: usize = 64 << 10;
/// A client that sends no request for so long is idle: it opens another connection when it has one.
const REQUEST_WITHIN: Duration = Duration::from_secs(300);
/// Requests that are being answered when the daemon stops end by then.
pub const DRAIN: Duration = Duration::from_secs(2);
/// After an error of accept (out of descriptors) the next try waits.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves `routes` at `entrance` until cancelled.
pub async fn serve<E: Entrance>(entrance: E, routes: ByAccess, cancel: CancellationToken) {
    let entrance = Arc::new(entrance);
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let connections = TaskTracker::new();
    while let Some(accepted) = cancel.run_until_cancelled(accept(&*entrance, &places)).await {
        match accepted {
            Ok((newcomer, place)) => {
                let (entrance, routes) = (entrance.clone(), routes.clone());
                let cancel = cancel.clone();
                connections.spawn(async move {
                    converse(&*entrance, newcomer, routes, cancel).await;
                    drop(place);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "could not accept a connection for Docker's API");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    connections.close();
    connections.wait().await;
}

/// The next connection, once there is a place for it: until then it waits in the kernel's queue.
async fn accept<E: Entrance>(
    entrance: &E,
    places: &Arc<Semaphore>,
) -> io::Result<(E::Newcomer, OwnedSemaphorePermit)> {
    let place = places.clone().acquire_owned().await.map_err(io::Error::other)?;
    Ok((entrance.accept().await?, place))
}

async fn converse<E: Entrance>(
    entrance: &E,
    newcomer: E::Newcomer,
    routes: ByAccess,
    cancel: CancellationToken,
) {
    let admitted = cancel.run_until_cancelled(entrance.admit(newcomer)).await;
    let Some(mut guest) = admitted.flatten() else { return };
    let (account, evicted) = (guest.account.clone(), guest.until.clone());
    let serving = async move {
        let routes = routes.of(guest.access, guest.user.take());
        let handle = E::handle(&guest.stream);
        answer(guest, handle, routes, cancel).await;
    };
    match account {
        // A throttled connection would notice its eviction late, and keep other callers from connecting until then.
        Some(account) => drop(evicted.run_until_cancelled(account.run(serving)).await),
        None => serving.await,
    }
}

/// Routes a request within the budget of `account`.
async fn route(routes: Router, account: Option<Account>, request: Request<Whole>) -> Response {
    let handler = |request: Request<Body>| async move {
        let Ok(response) = routes.oneshot(request).await;
        response
    };
    let Some(account) = account else { return handler(request.map(Body::new)).await };
    let served = account.serve(Protocol::Http, request, |request| handler(request.map(Body::new)));
    match served.await {
        Ok(response) => response.map(Body::new),
        Err(exceeded) => {
            Error::new(StatusCode::TOO_MANY_REQUESTS, exceeded.to_string()).into_response()
        }
    }
}

/// Answers a client that was let in, until it has gone. See [`Entrance::handle`] for the second handle.
pub async fn answer<S>(
    guest: Guest<S>,
    handle: Option<UnixStream>,
    routes: Router,
    cancel: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let Guest { stream, account, is_busy, until, .. } = guest;
    let service = service_fn(move |request: Request<Incoming>| {
        is_busy.store(true, Ordering::Relaxed);
        let response = route(routes.clone(), account.clone(), Whole::of(request));
        let is_busy = is_busy.clone();
        async move { Ok::<_, Infallible>(idle_after(response.await, is_busy)) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .half_close(handle.is_some())
        .max_buf_size(BUFFER_MAX)
        .header_read_timeout(REQUEST_WITHIN)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let mut connection = pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = hang_up(handle) => return,
        () = until.cancelled() => return,
        () = cancel.cancelled() => {
            connection.as_mut().graceful_shutdown();
            match timeout(DRAIN, connection).await {
                Ok(ended) => ended,
                // The client does not read, or its stream has no end.
                Err(_) => return,
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection for Docker's API ended early");
    }
}

/// Says when it is dropped that the client is no longer being answered.
struct Answering(Arc<AtomicBool>);

impl Drop for Answering {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// The same answer, after which the client counts as idle. A connection that becomes a stream is busy until its end.
fn idle_after(answer: Response, is_busy: Arc<AtomicBool>) -> Response {
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        return answer;
    }
    let answering = Answering(is_busy);
    answer.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _until_sent = &answering;
            frame
        }))
    })
}

/// Waits until the client has closed both directions of its connection.
async fn hang_up(handle: Option<UnixStream>) {
    let Some(handle) = handle else { return pending().await };
    while let Ok(ready) = handle.ready(Interest::WRITABLE).await {
        if ready.is_write_closed() {
            return;
        }
        // Nothing is written here: this only asks to be told of the next change.
        let _ = handle.try_io(Interest::WRITABLE, || Err::<(), _>(ErrorKind::WouldBlock.into()));
    }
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
    use crate::{Access, Socket};

    /// A client of a server whose only answer is `routes`.
    async fn connect(routes: Router) -> (UnixStream, CancellationToken, JoinHandle<()>) {
        let (mut client, cancel, serving) = open(routes).await;
        client.write_all(b"GET / HTTP/1.1\r\nHost: d\r\nConnection: close\r\n\r\n").await.unwrap();
        (client, cancel, serving)
    }

    /// Like [`connect`], but the client has asked for nothing yet.
    async fn open(routes: Router) -> (UnixStream, CancellationToken, JoinHandle<()>) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        let personal = Arc::new(|_| Router::new());
        let routes = ByAccess { full: routes.clone(), read_only: routes, personal };
        let cancel = CancellationToken::new();
        let socket = Socket { listener, access: Access::Full };
        let serving = tokio::spawn(serve(socket, routes, cancel.clone()));
        (UnixStream::connect(&path).await.unwrap(), cancel, serving)
    }

    #[tokio::test]
    async fn a_stream_without_end_does_not_hold_up_the_daemon_s_stop() {
        let endless =
            || async { Body::from_stream(futures::stream::pending::<io::Result<String>>()) };
        let (mut client, cancel, serving) = connect(Router::new().route("/", get(endless))).await;
        let mut answer = [0; 15];
        client.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"HTTP/1.1 200 OK");
        cancel.cancel();
        timeout(DRAIN * 5, serving).await.expect("the server ends").unwrap();
    }

    /// Tells when it is dropped.
    struct Watched(Arc<Notify>);

    impl Drop for Watched {
        fn drop(&mut self) {
            self.0.notify_one();
        }
    }

    #[tokio::test]
    async fn who_is_refused_may_send_all_of_a_body_and_hears_why() {
        let refuse = || async { (StatusCode::CONFLICT, "because") };
        let (mut client, ..) = open(Router::new().route("/", post(refuse))).await;
        let body = vec![b'x'; 8 << 20];
        let head = format!("POST / HTTP/1.1\r\nHost: d\r\nContent-Length: {}\r\n", body.len());
        client.write_all(head.as_bytes()).await.unwrap();
        client.write_all(b"Connection: close\r\n\r\n").await.unwrap();
        client.write_all(&body).await.expect("all is taken");
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 409 ") && answer.ends_with("because"), "{answer}");
    }

    #[tokio::test]
    async fn a_client_is_busy_until_it_has_its_whole_answer() {
        let busy = |status| {
            let is_busy = Arc::new(AtomicBool::new(true));
            let answer = Response::builder().status(status).body(Body::from("text")).unwrap();
            (idle_after(answer, is_busy.clone()), is_busy)
        };
        let (answer, is_busy) = busy(StatusCode::OK);
        assert!(is_busy.load(Ordering::Relaxed));
        assert_eq!(answer.into_body().collect().await.unwrap().to_bytes(), "text");
        assert!(!is_busy.load(Ordering::Relaxed));
        let (answer, is_busy) = busy(StatusCode::SWITCHING_PROTOCOLS);
        drop(answer);
        assert!(is_busy.load(Ordering::Relaxed));
    }

    #[tokio::test]
    async fn who_sends_no_more_is_answered_and_who_has_hung_up_is_not_waited_for() {
        let (asked, go, dropped) = <(Arc<Notify>, Arc<Notify>, Arc<Notify>)>::default();
        let (begun, going, ended) = (asked.clone(), go.clone(), dropped.clone());
        let slow = move || {
            let (begun, going, watched) = (begun.clone(), going.clone(), Watched(ended.clone()));
            async move {
                begun.notify_one();
                going.notified().await;
                drop(watched);
                "done"
            }
        };
        let routes = Router::new().route("/", get(slow));
        let (mut client, ..) = connect(routes.clone()).await;
        asked.notified().await;
        client.shutdown().await.unwrap();
        tokio::task::yield_now().await;
        go.notify_one();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("done"), "{answer}");
        dropped.notified().await;
        let (client, ..) = connect(routes).await;
        asked.notified().await;
        drop(client);
        timeout(DRAIN * 5, dropped.notified()).await.expect("its request ends");
    }
}
