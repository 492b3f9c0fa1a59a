//! HTTP server for the metrics endpoint.
//!
//! On a loopback address, the endpoint uses plain HTTP and requires authentication only if a token
//! is configured. On any other address, it uses TLS and requires either a client certificate, like
//! the Docker API, or the token.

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
use swarm_budget::{Account, Budgets, Caller, Protocol, Tier, address_key};
use swarm_ca::{ApiTls, ClientConnection};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Exporter;
use crate::host::Host;

/// Content type required by the OpenMetrics specification.
const OPENMETRICS_CONTENT_TYPE: HeaderValue =
    HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");
const METRICS_PATH: &str = "/metrics";
/// Maximum number of concurrent connections. Each scraper needs only one.
const MAX_CONNECTIONS: usize = 64;
/// Maximum number of connections from one address. Unauthenticated connections are evicted to admit
/// new ones.
const MAX_CONNECTIONS_PER_ADDRESS: usize = 16;
/// Connections are closed after this duration regardless of activity. Scrapers reconnect.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(120);
/// Timeout for the TLS handshake and for reading request headers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of the request headers in bytes.
const MAX_HEADER_SIZE: usize = 16 << 10;
/// Delay before retrying a failed `accept`, for example after running out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Minimum token length, to prevent guessing.
const MIN_TOKEN_LEN: usize = 16;

/// A bound metrics listener.
pub struct MetricsServer {
    listener: TcpListener,
    auth: Arc<Authenticator>,
    /// `None` if the node is not in a cluster.
    tls: watch::Receiver<Option<ApiTls>>,
    budgets: Budgets,
}

/// Authenticates scrape requests.
struct Authenticator {
    is_loopback: bool,
    token_file: Option<PathBuf>,
    session: watch::Receiver<SessionState>,
}

impl MetricsServer {
    /// Validates the token file, if configured, and binds to `address`.
    pub async fn bind(host: &Host, address: SocketAddr) -> Result<Self> {
        let token_file = host.args.metrics_token_file.clone();
        if let Some(file) = &token_file {
            let token = read_token(file)
                .await
                .with_context(|| format!("failed to read token from {}", file.display()))?;
            check_token(&token, file)?;
        }

        let is_loopback = address.ip().is_loopback();
        let auth = Authenticator { is_loopback, token_file, session: host.session.subscribe() };
        let listener = TcpListener::bind(address).await?;
        Ok(Self {
            listener,
            auth: Arc::new(auth),
            tls: host.api_tls.subscribe(),
            budgets: host.budgets.clone(),
        })
    }

    /// Serves requests until the future is dropped.
    pub async fn serve(self, exporter: Exporter) {
        let exporter = Arc::new(exporter);
        let limit = self.budgets.connection_limit(
            "anonymous-http",
            MAX_CONNECTIONS,
            MAX_CONNECTIONS_PER_ADDRESS,
        );

        loop {
            let (tcp, remote) = match self.listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "failed to accept metrics connection");
                    sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            };

            let Some(permit) = limit.acquire(address_key(remote.ip())) else { continue };

            let tls = self.tls.borrow().clone();
            let account =
                self.budgets.account(Caller::from_address(Tier::AnonymousHttp, remote.ip()));
            let handler = ConnectionHandler {
                exporter: exporter.clone(),
                auth: self.auth.clone(),
                account: account.clone(),
                is_busy: permit.activity.busy_flag(),
            };

            tokio::spawn(async move {
                let connection = account.run(handler.handshake_and_serve(tcp, tls));
                // Close connections that exceed the maximum age.
                let connection = timeout(MAX_CONNECTION_AGE, connection);
                let _ = permit.activity.evicted.run_until_cancelled(connection).await;
            });
        }
    }
}

/// Serves the requests of one connection.
struct ConnectionHandler {
    exporter: Arc<Exporter>,
    auth: Arc<Authenticator>,
    account: Account,
    /// Set while an authorized request is being handled.
    is_busy: Arc<AtomicBool>,
}

impl ConnectionHandler {
    async fn handshake_and_serve(self, tcp: TcpStream, tls: Option<ApiTls>) {
        if self.auth.is_loopback {
            return self.serve(tcp, "").await;
        }

        // TLS requires the node certificate, so drop the connection if there is none.
        let Some(tls) = tls.map(|tls| tls.with_optional_client_auth()) else { return };
        match timeout(REQUEST_TIMEOUT, ClientConnection::accept(&tls, tcp)).await {
            Ok(Ok(connection)) => {
                let digest = connection.cert_digest().to_owned();
                self.serve(connection, &digest).await;
            }
            Ok(Err(error)) => tracing::debug!(%error, "rejected metrics client"),
            Err(_) => {}
        }
    }

    /// Serves HTTP requests on `stream`. `cert_digest` identifies the client certificate and is
    /// empty if there is none.
    async fn serve<S>(&self, stream: S, cert_digest: &str)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let service = service_fn(|request: Request<Incoming>| {
            let result = self.account.clone().serve(Protocol::Http, request, move |request| {
                self.respond(request.into_parts().0, cert_digest)
            });
            async move {
                let response = match result.await {
                    Ok(response) => response.map(Either::Left),
                    Err(exceeded) => {
                        error_response(StatusCode::TOO_MANY_REQUESTS, &exceeded.to_string())
                            .map(Either::Right)
                    }
                };
                Ok::<_, Infallible>(response)
            }
        });

        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(REQUEST_TIMEOUT)
            .max_buf_size(MAX_HEADER_SIZE)
            .serve_connection(TokioIo::new(stream), service);
        if let Err(error) = connection.await {
            tracing::debug!(%error, "metrics connection closed with an error");
        }
    }

    async fn respond(&self, request: Parts, cert_digest: &str) -> Response<String> {
        if let Err(response) = self.auth.authorize(&request, cert_digest).await {
            return response;
        }

        self.is_busy.store(true, Ordering::Relaxed);
        let response = handle_scrape(&self.exporter).await;
        self.is_busy.store(false, Ordering::Relaxed);
        response
    }
}

async fn handle_scrape(exporter: &Exporter) -> Response<String> {
    match exporter.scrape().await {
        Ok(body) => {
            let mut response = Response::new(body);
            response.headers_mut().insert(CONTENT_TYPE, OPENMETRICS_CONTENT_TYPE);
            response
        }
        Err(error) => error_response(StatusCode::INTERNAL_SERVER_ERROR, &format!("{error:#}")),
    }
}

fn error_response(status: StatusCode, message: &str) -> Response<String> {
    let mut response = Response::new(format!("{message}\n"));
    *response.status_mut() = status;
    response
}

impl Authenticator {
    async fn authorize(&self, request: &Parts, digest: &str) -> Result<(), Response<String>> {
        if request.uri.path() != METRICS_PATH {
            return Err(error_response(
                StatusCode::NOT_FOUND,
                "not found: metrics are served at /metrics",
            ));
        }
        if request.method != Method::GET {
            return Err(error_response(
                StatusCode::METHOD_NOT_ALLOWED,
                "method not allowed: expected GET",
            ));
        }

        let needs_no_auth = self.is_loopback && self.token_file.is_none();
        if needs_no_auth || self.is_allowed_client(digest) || self.has_valid_token(request).await {
            return Ok(());
        }

        let message = "authentication required: provide a cluster client certificate or the node's \
             metrics token";
        let mut response = error_response(StatusCode::UNAUTHORIZED, message);
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        Err(response)
    }

    /// Returns whether the certificate is on the last known client allow list. Monitoring must
    /// keep working for a day while no manager is reachable.
    fn is_allowed_client(&self, digest: &str) -> bool {
        !digest.is_empty()
            && self.session.borrow().find_metrics_client(|client| client.digest == digest).is_some()
    }

    /// Validates the bearer token. The token file is read on each request to support rotation.
    async fn has_valid_token(&self, request: &Parts) -> bool {
        let Some(file) = &self.token_file else { return false };
        let Some(header) = request.headers.get(AUTHORIZATION) else { return false };
        let Some(presented) = header.as_bytes().strip_prefix(b"Bearer ") else { return false };

        match read_token(file).await {
            Ok(token) => {
                token.len() >= MIN_TOKEN_LEN
                    && verify_slices_are_equal(presented, token.as_bytes()).is_ok()
            }
            Err(error) => {
                let file = file.display();
                tracing::warn!(%error, %file, "failed to read metrics token");
                false
            }
        }
    }
}

/// Fails if `token`, which was read from `file`, is too short.
pub fn check_token(token: &str, file: &Path) -> Result<()> {
    ensure!(
        token.len() >= MIN_TOKEN_LEN,
        "the token in {} is shorter than {MIN_TOKEN_LEN} characters",
        file.display()
    );
    Ok(())
}

async fn read_token(file: &Path) -> std::io::Result<String> {
    Ok(swarm_text::decode(&tokio::fs::read(file).await?)?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn status(auth: &Authenticator, method: Method, path: &str, token: Option<&str>) -> u16 {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let result = auth.authorize(&request.body(()).unwrap().into_parts().0, "").await;
        result.map_or_else(|response| response.status().as_u16(), |()| 200)
    }

    #[tokio::test]
    async fn reloads_token_and_rejects_short_token() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("token");
        let session = watch::channel(SessionState::default()).1;
        let auth = Authenticator { is_loopback: true, token_file: Some(file.clone()), session };
        let scrape = async |token| status(&auth, Method::GET, METRICS_PATH, token).await;
        assert_eq!(scrape(Some("a-token-of-some-length")).await, 401, "token file does not exist");
        std::fs::write(&file, "a-token-of-some-length\n").unwrap();
        assert_eq!(scrape(Some("a-token-of-some-length")).await, 200);
        assert_eq!(scrape(Some("another-token-as-long.")).await, 401);
        assert_eq!(scrape(None).await, 401);
        std::fs::write(&file, "").unwrap();
        assert_eq!(scrape(Some("")).await, 401);
    }

    #[tokio::test]
    async fn only_loopback_allows_unauthenticated_access() {
        let session = watch::channel(SessionState::default()).1;
        let auth =
            |is_loopback| Authenticator { is_loopback, token_file: None, session: session.clone() };
        assert_eq!(status(&auth(true), Method::GET, METRICS_PATH, None).await, 200);
        assert_eq!(status(&auth(false), Method::GET, METRICS_PATH, None).await, 401);
        assert_eq!(status(&auth(true), Method::GET, "/", None).await, 404);
        assert_eq!(status(&auth(true), Method::POST, METRICS_PATH, None).await, 405);
    }
}
