//! A proxy, backends and clients on loopback.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use swarm_api::{HttpBackend, HttpRoute, HttpServiceAssignment, RouteScheme};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use crate::limits::Limits;
use crate::{Body, Config, Proxy, Scheme};

const DEADLINE: Duration = Duration::from_secs(30);

/// Fails the test if `future` does not complete in time.
pub async fn within_deadline<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, future).await.expect("deadline exceeded")
}

/// Waits until `condition` is true.
pub async fn wait_until(mut condition: impl FnMut() -> bool) {
    within_deadline(async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

/// Returns a route that is served over HTTP and HTTPS.
pub fn route(host: &str, path: &str) -> HttpRoute {
    let scheme = RouteScheme::Both.into();
    HttpRoute { host: host.into(), path: path.into(), scheme, ..HttpRoute::default() }
}

/// Returns a configuration with `services`.
pub fn config(services: impl Into<Vec<HttpServiceAssignment>>) -> Config {
    Config { services: services.into(), ..Config::default() }
}

/// Returns a service whose ID and name are `name`, with one task at `address`. Sets the port of
/// each route.
pub fn service(
    name: &str,
    address: SocketAddr,
    routes: impl IntoIterator<Item = HttpRoute>,
) -> HttpServiceAssignment {
    let with_port = |route| HttpRoute { port: address.port().into(), ..route };
    let task_id = format!("{name}.1");
    HttpServiceAssignment {
        service_id: name.into(),
        service_name: name.into(),
        routes: routes.into_iter().map(with_port).collect(),
        backends: vec![HttpBackend {
            task_id,
            address: address.ip().to_string(),
            spec_version: 1,
            ..HttpBackend::default()
        }],
        ..HttpServiceAssignment::default()
    }
}

/// A proxy with both listeners.
pub struct TestProxy {
    pub proxy: Proxy,
    pub http: SocketAddr,
    pub https: SocketAddr,
}

impl TestProxy {
    /// Starts a proxy with a valid configuration.
    pub fn start(config: &Config) -> Self {
        Self::with_limits(config, Limits::default())
    }

    pub fn with_limits(config: &Config, limits: Limits) -> Self {
        let proxy = Proxy::with_limits(limits).unwrap();
        assert_eq!(proxy.apply(config), []);
        let [http, https] = [Scheme::Http, Scheme::Https].map(|scheme| {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap();
            proxy.serve(listener, scheme).unwrap();
            address
        });
        Self { proxy, http, https }
    }

    /// Connects to the HTTP listener.
    pub async fn connect(&self) -> TcpStream {
        self.connect_from(1).await
    }

    /// Connects to the HTTP listener from 127.0.0.`host`.
    pub async fn connect_from(&self, host: u8) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((Ipv4Addr::new(127, 0, 0, host), 0).into()).unwrap();
        let stream = socket.connect(self.http).await.unwrap();
        stream.set_nodelay(true).unwrap();
        stream
    }

    /// Sends an HTTP/1.1 request on a new connection.
    pub async fn send(&self, request: Request<Body>) -> Response<String> {
        Client::http1(self.connect().await).await.send(request).await
    }

    /// Sends `data` on a new connection, and returns everything that the proxy sends until it
    /// closes the connection.
    pub async fn send_raw(&self, data: &str) -> String {
        let mut stream = self.connect().await;
        stream.write_all(data.as_bytes()).await.unwrap();
        read_until_closed(&mut stream).await
    }
}

/// Reads until the connection is closed or reset.
pub async fn read_until_closed(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut received = Vec::new();
    let _ = within_deadline(stream.read_to_end(&mut received)).await;
    String::from_utf8_lossy(&received).into_owned()
}

/// Reads up to and including `end`.
pub async fn read_until(stream: &mut (impl AsyncRead + Unpin), end: &str) -> String {
    let mut received = String::new();
    while !received.ends_with(end) {
        received.push(within_deadline(stream.read_u8()).await.unwrap().into());
    }
    received
}

/// Returns a GET request with a `Host` header.
pub fn get(host: &str, path: &str) -> Request<Body> {
    Request::get(path).header("host", host).body(Body::empty()).unwrap()
}

/// One client connection.
pub enum Client {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

impl Client {
    pub async fn http1(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection.with_upgrades());
        Self::Http1(sender)
    }

    pub async fn http2(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        Self::Http2(sender)
    }

    /// Sends a request and waits for the response headers. For HTTP/2, a URI in origin form is
    /// completed from `Host`.
    pub async fn start(&mut self, mut request: Request<Body>) -> hyper::Result<Response<Incoming>> {
        match self {
            Self::Http1(sender) => {
                sender.ready().await?;
                within_deadline(sender.send_request(request)).await
            }
            Self::Http2(sender) => {
                if request.uri().authority().is_none() {
                    let host = request.headers_mut().remove("host").unwrap();
                    let uri = format!("http://{}{}", host.to_str().unwrap(), request.uri());
                    *request.uri_mut() = uri.parse().unwrap();
                }
                within_deadline(sender.send_request(request)).await
            }
        }
    }

    /// Sends a request and reads the response.
    pub async fn send(&mut self, request: Request<Body>) -> Response<String> {
        let (parts, body) = self.start(request).await.unwrap().into_parts();
        let body = within_deadline(body.collect()).await.unwrap().to_bytes();
        Response::from_parts(parts, String::from_utf8_lossy(&body).into_owned())
    }
}

/// An HTTP/1.1 and h2c server. Dropping it closes its connections.
pub struct Backend {
    pub address: SocketAddr,
    requests: Arc<Mutex<Vec<Parts>>>,
    _task: AbortOnDropHandle<()>,
}

impl Backend {
    /// Starts a server that responds with the method, URI and body of each request, separated by
    /// spaces.
    pub async fn echo() -> Self {
        Self::start(|request: Request<Incoming>| async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
            let text = format!("{} {} {}", parts.method, parts.uri, String::from_utf8_lossy(&body));
            Response::new(Body::full(text.trim_end().to_owned()))
        })
        .await
    }

    /// Starts a server that calls `respond` for each request.
    pub async fn start<F, R>(respond: F) -> Self
    where
        F: Fn(Request<Incoming>) -> R + Send + Sync + 'static,
        R: Future<Output = Response<Body>> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let log = requests.clone();
        let service: BoxedService = Arc::new(move |request: Request<Incoming>| {
            let (parts, body) = request.into_parts();
            log.lock().push(parts.clone());
            let response = respond(Request::from_parts(parts, body));
            futures::FutureExt::boxed(async move { Ok::<_, Infallible>(response.await) })
        });
        let task = AbortOnDropHandle::new(tokio::spawn(accept(listener, service)));
        Self { address, requests, _task: task }
    }

    /// Returns the requests that the server has received.
    pub fn requests(&self) -> Vec<Parts> {
        self.requests.lock().clone()
    }
}

type ResponseFuture = futures::future::BoxFuture<'static, Result<Response<Body>, Infallible>>;
/// Boxed, so that the server is compiled only once.
type BoxedService = Arc<dyn Fn(Request<Incoming>) -> ResponseFuture + Send + Sync>;

async fn accept(listener: TcpListener, respond: BoxedService) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        stream.set_nodelay(true).unwrap();
        let respond = respond.clone();
        let service = service_fn(move |request: Request<Incoming>| respond(request));
        let builder = auto::Builder::new(TokioExecutor::new());
        let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
        connections.spawn(connection.into_owned());
    }
}
