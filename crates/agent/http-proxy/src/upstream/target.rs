//! The destination of a route: a port of a service.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version};
use hyper::ext::ReasonPhrase;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use swarm_api::{BackendProtocol, HttpRoute};
use tokio::time::Instant;

use super::backend::Lease;
use super::download::{self, Active};
use super::error::Error;
use super::exchange::{self, Failure, SAFE_IDLE_TIME};
use super::outgoing::Outgoing;
use super::pool::IDLE_TIMEOUT;
use super::selection::Selection;
use super::service::Service;
use super::socket::Liveness;
use super::sticky::Token;
use super::timeouts::Timeouts;
use super::traffic::Outcome;
use super::transport::{Channel, Key, Transport};
use super::tunnel::Tunnel;
use crate::body::Body;
use crate::client::ClientInfo;
use crate::site::Access;
use crate::task_tls;

/// Time for the last steps of an upgrade, which only flush buffers.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(10);

/// A port of a service, with the options of a route. It always uses the current backends of the
/// service.
#[derive(Clone)]
pub struct Target {
    service: Arc<Service>,
    port: u16,
    protocol: BackendProtocol,
    request_timeouts: Timeouts,
    stream_timeouts: Timeouts,
    sticky_cookie: Option<Box<str>>,
}

impl std::fmt::Debug for Target {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Target").field("port", &self.port).finish_non_exhaustive()
    }
}

impl Target {
    pub(super) fn new(service: Arc<Service>, route: &HttpRoute) -> Self {
        let middleware = route.middleware.as_ref();
        let sticky_cookie = middleware.map(|middleware| middleware.sticky_cookie.as_str());
        Self {
            service,
            // The managers admit only valid ports. Nothing listens on port 0.
            port: u16::try_from(route.port).unwrap_or(0),
            protocol: route.protocol(),
            request_timeouts: Timeouts::REQUEST.with_overrides(middleware),
            stream_timeouts: Timeouts::STREAM.with_overrides(middleware),
            sticky_cookie: sticky_cookie.filter(|name| !name.is_empty()).map(Box::from),
        }
    }

    /// Sends a request to a task and returns its response.
    ///
    /// An upgrade request must still have hyper's `OnUpgrade` extension. After a response with
    /// status 101, a separate task runs the tunnel.
    pub async fn send(
        &self,
        request: Request<Body>,
        client: &ClientInfo,
    ) -> Result<Response<Body>, Error> {
        let cookie = self.sticky_cookie.as_deref();
        let token = cookie.and_then(|name| Token::from_request(request.headers(), name));
        let access = request.extensions().get::<Access>().cloned();
        let outgoing = Outgoing::new(request, self.protocol == BackendProtocol::H2c)?;
        let timeouts =
            if outgoing.is_grpc { &self.stream_timeouts } else { &self.request_timeouts };

        let (mut response, transport, lease) = self.attempt(&outgoing, token, timeouts).await?;
        let selected = lease.pool.endpoint.token;
        if let Some(name) = cookie
            && token != Some(selected)
        {
            selected.set_cookie(response.headers_mut(), name, client.scheme);
        }

        // The version of the task's connection must not affect the client's.
        *response.version_mut() = Version::HTTP_11;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return self.upgrade(response, outgoing, transport, lease, access);
        }

        repair_length(response.headers_mut());
        let active = Active { transport, upload: outgoing.upload, lease };
        Ok(response.map(|body| download::body(body, active, timeouts.idle)))
    }

    /// Opens a TCP connection to a task, for TLS passthrough.
    pub async fn connect(&self) -> Result<Tunnel, Error> {
        let mut selection = Selection::new(&self.service, self.port, None);
        loop {
            let mut lease = selection.next_backend().await?;
            let pool = lease.pool.clone();
            let start = Instant::now();
            let connect = |limit| pool.connect_tcp(self.port, Liveness::AllowBackpressure, limit);
            if let Some(stream) = selection.connect(&mut lease, connect).await? {
                lease.conclude(Outcome { latency: Some(start.elapsed()), failed: false });
                let idle_timeout = self.stream_timeouts.idle;
                return Ok(Tunnel::new(stream.into(), Bytes::new(), lease, idle_timeout));
            }
        }
    }

    /// Makes attempts until one has a response or the request cannot be retried.
    async fn attempt(
        &self,
        outgoing: &Outgoing,
        token: Option<Token>,
        timeouts: &Timeouts,
    ) -> Result<(Response<Body>, Transport, Lease), Error> {
        let is_https = self.protocol == BackendProtocol::Https;
        let server_name = is_https.then(|| task_tls::server_name(outgoing.host()));
        let key = Key { port: self.port, protocol: outgoing.protocol, server_name };
        let mut selection = Selection::new(&self.service, self.port, token);
        let mut same_backend = None;

        loop {
            let mut lease = match same_backend.take() {
                Some(lease) => lease,
                None => selection.next_backend().await?,
            };

            let mut transport = lease.pool.checkout(&key, max_idle_time(outgoing, &selection));
            if transport.is_none() {
                let pool = lease.pool.clone();
                let connect = |limit| pool.connect(key.clone(), limit);
                // Boxed to keep the future of the common case small.
                transport = Box::pin(selection.connect(&mut lease, connect)).await?;
            }
            let Some(mut transport) = transport else { continue };

            let result = exchange::run(&mut lease, &mut transport, outgoing, timeouts).await;
            let (source, retryable, stale) = match result {
                Ok(response) => return Ok((response, transport, lease)),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Broken { source, retryable, stale }) => (source, retryable, stale),
            };

            let is_first = !selection.is_resend();
            let retry = retryable && selection.allow_resend();
            // The task closed an idle connection, which is no failure. Try it again on a new one.
            if retry && stale && is_first {
                same_backend = Some(lease);
                continue;
            }

            // A task may close the connection of a stalled upload.
            if !outgoing.upload.is_blocked_by_client() {
                lease.conclude(Outcome { latency: None, failed: true });
            }
            if !retry {
                return Err(Error::Exchange(source));
            }
            selection.avoid(&lease);
        }
    }

    fn upgrade(
        &self,
        response: Response<Body>,
        mut outgoing: Outgoing,
        transport: Transport,
        mut lease: Lease,
        access: Option<Access>,
    ) -> Result<Response<Body>, Error> {
        let client = match outgoing.upgrade.take() {
            Some(client) if outgoing.accepts_upgrade(response.headers()) => client,
            _ => {
                lease.count_error();
                return Err(Error::InvalidUpgrade);
            }
        };

        // Ends with the client's connection, which the server supervises.
        let tunnel = run_upgraded(client, transport, lease, self.stream_timeouts.idle);
        tokio::spawn(async move {
            match access {
                Some(access) => tokio::select! {
                    () = tunnel => {}
                    () = access.ended() => {}
                },
                None => tunnel.await,
            }
        });

        let mut response = response.map(|_| Body::empty());
        response.extensions_mut().remove::<OnUpgrade>();
        // Some WebSocket clients compare the whole status line.
        response.extensions_mut().remove::<ReasonPhrase>();
        let headers = response.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
        headers.remove(CONTENT_LENGTH);
        headers.remove(TRANSFER_ENCODING);
        Ok(response)
    }
}

/// Leaves at most one length in a response (RFC 9112, section 6.3). hyper has verified that
/// repeated lengths of a body are equal.
fn repair_length(headers: &mut HeaderMap) {
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }

    let mut values = headers.get_all(CONTENT_LENGTH).iter();
    let Some(first) = values.next().map(HeaderValue::as_bytes) else { return };
    if values.next().is_none() && !first.contains(&b',') {
        return;
    }

    let length = first.split(|byte| *byte == b',').next().unwrap_or_default();
    if let Ok(length) = HeaderValue::from_bytes(length.trim_ascii()) {
        headers.insert(CONTENT_LENGTH, length);
    }
}

/// A task may close an idle connection at the moment at which a request is sent. A request that
/// could not be retried in that case uses only connections that are too recent for that.
fn max_idle_time(outgoing: &Outgoing, selection: &Selection<'_>) -> Duration {
    match (selection.is_resend(), outgoing.is_repeatable()) {
        (true, _) => Duration::ZERO,
        (false, true) => IDLE_TIMEOUT,
        (false, false) => SAFE_IDLE_TIME,
    }
}

async fn run_upgraded(client: OnUpgrade, transport: Transport, lease: Lease, idle: Duration) {
    let Channel::Http1(mut connection) = transport.channel else { return };
    let task = std::future::poll_fn(move |cx| connection.poll_upgrade(cx));
    let sides = tokio::time::timeout(UPGRADE_TIMEOUT, futures::future::join(client, task)).await;
    let Ok((Ok(client), Some((stream, received)))) = sides else { return };

    let tunnel = Tunnel::new(stream, received, lease, idle);
    if let Err(error) = tunnel.run(TokioIo::new(client)).await {
        tracing::debug!(%error, "upgraded connection failed");
    }
}
