//! Where the numbers are served, and to whom. On a loopback address everybody on the host may ask, without TLS, unless there is
//! a token. On others a client proves itself: by its certificate, as for Docker's API, or by the token.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use http_body_util::Either;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use swarm_agent::session_state::SessionState;
use swarm_budget::{Account, Budgets, Caller, Protocol, Tier, origin};
use swarm_ca::{ApiTls, ClientConnection};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Exporter;
use crate::host::Host;

/// As OpenMetrics wants it.
const FORMAT: HeaderValue =
    HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");
const PATH: &str = "/metrics";
/// Connections at a time: a few collectors, each with one.
const CONNECTIONS_MAX: usize = 64;
/// As many of them may come from one address. Whoever has yet to show who he is makes room for others.
const CONNECTIONS_PER_ADDRESS: usize = 16;
/// A connection ends after this time, whatever it does. Collectors open another one.
const LIFETIME: Duration = Duration::from_secs(120);
/// A client proves who it is, and sends its request, within this time.
const REQUEST_WITHIN: Duration = Duration::from_secs(10);
/// Most memory for the head of a request.
const HEAD_MAX: usize = 16 << 10;
/// After an error of accept (out of descriptors) the next try waits.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// A shorter token could be guessed.
const TOKEN_MIN: usize = 16;

/// An open port.
pub struct Port {
    listener: TcpListener,
    guard: Arc<Guard>,
    /// None while the node is in no cluster.
    tls: watch::Receiver<Option<ApiTls>>,
    budgets: Budgets,
}

/// Decides who may ask.
struct Guard {
    is_loopback: bool,
    token_file: Option<PathBuf>,
    session: watch::Receiver<SessionState>,
}

impl Port {
    /// Listens, if the token can be read.
    pub async fn open(host: &Host, address: SocketAddr) -> Result<Self> {
        let token_file = host.args.metrics_token_file.clone();
        if let Some(file) = &token_file {
            let token = read_token(file).await;
            let token = token.with_context(|| format!("read the token in {}", file.display()))?;
            ensure!(
                token.len() >= TOKEN_MIN,
                "the token in {} is shorter than {TOKEN_MIN} characters",
                file.display()
            );
        }
        let is_loopback = address.ip().is_loopback();
        let guard = Guard { is_loopback, token_file, session: host.session.subscribe() };
        let listener = TcpListener::bind(address).await?;
        let (tls, budgets) = (host.api_tls.subscribe(), host.budgets.clone());
        Ok(Self { listener, guard: Arc::new(guard), tls, budgets })
    }

    /// Answers until dropped.
    pub async fn serve(self, exporter: Exporter) {
        let exporter = Arc::new(exporter);
        let limit =
            self.budgets.connection_limit("visitor", CONNECTIONS_MAX, CONNECTIONS_PER_ADDRESS);
        loop {
            let (tcp, from) = match self.listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "could not accept a connection for metrics");
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let Some(permit) = limit.acquire(origin(from.ip())) else { continue };
            let (exporter, guard) = (exporter.clone(), self.guard.clone());
            let tls = self.tls.borrow().clone();
            let account = self.budgets.account(Caller::address(Tier::Visitor, from.ip()));
            tokio::spawn(async move {
                let is_busy = permit.activity.busy();
                let conversation =
                    account.run(greet(tcp, tls, exporter, guard, account.clone(), is_busy));
                // Who takes longer is cut off.
                let conversation = timeout(LIFETIME, conversation);
                let _ = permit.activity.evicted.run_until_cancelled(conversation).await;
            });
        }
    }
}

async fn greet(
    tcp: TcpStream,
    tls: Option<ApiTls>,
    exporter: Arc<Exporter>,
    guard: Arc<Guard>,
    account: Account,
    is_busy: Arc<AtomicBool>,
) {
    if guard.is_loopback {
        return converse(tcp, String::new(), exporter, guard, account, is_busy).await;
    }
    // Without a certificate of its own, the node cannot say who it is.
    let Some(tls) = tls.map(|tls| tls.without_certificates()) else { return };
    match timeout(REQUEST_WITHIN, ClientConnection::accept(&tls, tcp)).await {
        Ok(Ok(connection)) => {
            let digest = connection.digest().to_owned();
            converse(connection, digest, exporter, guard, account, is_busy).await;
        }
        Ok(Err(error)) => tracing::debug!(%error, "refused a client that asked for metrics"),
        Err(_) => {}
    }
}

/// Answers on a connection whose client has shown the certificate with this digest, or none. `is_busy` is set while somebody is
/// answered who may ask.
async fn converse<S>(
    stream: S,
    digest: String,
    exporter: Arc<Exporter>,
    guard: Arc<Guard>,
    account: Account,
    is_busy: Arc<AtomicBool>,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = service_fn(|request: Request<Incoming>| {
        let (exporter, guard, digest, is_busy) = (&exporter, &guard, &digest, &is_busy);
        let served = account.clone().serve(Protocol::Http, request, move |request| async move {
            let (head, _) = request.into_parts();
            match guard.admit(&head, digest).await {
                Ok(()) => {
                    is_busy.store(true, Ordering::Relaxed);
                    let answer = answer(exporter).await;
                    is_busy.store(false, Ordering::Relaxed);
                    answer
                }
                Err(refusal) => refusal,
            }
        });
        async move {
            Ok::<_, Infallible>(match served.await {
                Ok(response) => response.map(Either::Left),
                Err(exceeded) => {
                    refusal(StatusCode::TOO_MANY_REQUESTS, &exceeded.to_string()).map(Either::Right)
                }
            })
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_WITHIN)
        .max_buf_size(HEAD_MAX)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "a connection for metrics ended early");
    }
}

async fn answer(exporter: &Exporter) -> Response<String> {
    match exporter.page().await {
        Ok(page) => {
            let mut answer = Response::new(page);
            answer.headers_mut().insert(CONTENT_TYPE, FORMAT);
            answer
        }
        Err(error) => refusal(StatusCode::INTERNAL_SERVER_ERROR, &format!("{error:#}")),
    }
}

fn refusal(status: StatusCode, why: &str) -> Response<String> {
    let mut answer = Response::new(format!("{why}\n"));
    *answer.status_mut() = status;
    answer
}

impl Guard {
    async fn admit(&self, request: &Parts, digest: &str) -> Result<(), Response<String>> {
        if request.uri.path() != PATH {
            return Err(refusal(StatusCode::NOT_FOUND, "metrics are at /metrics"));
        }
        if request.method != Method::GET {
            return Err(refusal(StatusCode::METHOD_NOT_ALLOWED, "only GET is answered"));
        }
        let is_open = self.is_loopback && self.token_file.is_none();
        if is_open || self.knows(digest) || self.has_token(request).await {
            return Ok(());
        }
        let why = "show the certificate of a client of the cluster, or the node's token";
        let mut answer = refusal(StatusCode::UNAUTHORIZED, why);
        answer.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        Err(answer)
    }

    /// Whether the client is still on the managers' list.
    fn knows(&self, digest: &str) -> bool {
        !digest.is_empty() && self.session.borrow().client(|c| c.digest == digest).is_some()
    }

    /// The file is read each time, so that a token can be replaced.
    async fn has_token(&self, request: &Parts) -> bool {
        let Some(file) = &self.token_file else { return false };
        let shown = request.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
        let Some(shown) = shown.and_then(|shown| shown.strip_prefix(b"Bearer ")) else {
            return false;
        };
        match read_token(file).await {
            Ok(token) => {
                token.len() >= TOKEN_MIN && verify_slices_are_equal(shown, token.as_bytes()).is_ok()
            }
            Err(error) => {
                let file = file.display();
                tracing::warn!(%error, %file, "could not read the token for metrics");
                false
            }
        }
    }
}

async fn read_token(file: &Path) -> std::io::Result<String> {
    Ok(tokio::fs::read_to_string(file).await?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn status(guard: &Guard, method: Method, path: &str, token: Option<&str>) -> u16 {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let verdict = guard.admit(&request.body(()).unwrap().into_parts().0, "").await;
        verdict.map_or_else(|refusal| refusal.status().as_u16(), |()| 200)
    }

    #[tokio::test]
    async fn a_token_that_is_replaced_counts_at_once_and_a_short_one_never() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("token");
        let session = watch::channel(SessionState::default()).1;
        let guard = Guard { is_loopback: true, token_file: Some(file.clone()), session };
        let ask = async |token| status(&guard, Method::GET, PATH, token).await;
        assert_eq!(ask(Some("a-token-of-some-length")).await, 401, "there is no file");
        std::fs::write(&file, "a-token-of-some-length\n").unwrap();
        assert_eq!(ask(Some("a-token-of-some-length")).await, 200);
        assert_eq!(ask(Some("another-token-as-long.")).await, 401);
        assert_eq!(ask(None).await, 401);
        std::fs::write(&file, "").unwrap();
        assert_eq!(ask(Some("")).await, 401);
    }

    #[tokio::test]
    async fn without_a_token_only_a_loopback_address_is_open() {
        let session = watch::channel(SessionState::default()).1;
        let guard = |is_loopback| Guard { is_loopback, token_file: None, session: session.clone() };
        assert_eq!(status(&guard(true), Method::GET, PATH, None).await, 200);
        assert_eq!(status(&guard(false), Method::GET, PATH, None).await, 401);
        assert_eq!(status(&guard(true), Method::GET, "/", None).await, 404);
        assert_eq!(status(&guard(true), Method::POST, PATH, None).await, 405);
    }
}
