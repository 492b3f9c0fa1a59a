//! A service whose tasks listen on one port of different loopback addresses.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc;
use http::{Method, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use swarm_api::{
    BackendProtocol, HttpBackend, HttpMiddleware, HttpRoute, HttpServiceAssignment, HttpTraffic,
};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::body::{Body, BodyError};
use crate::client::{ClientInfo, Scheme};
use crate::upstream::{Error, Target, Upstreams};

pub const SERVICE: &str = "service";
pub const CLIENT: ClientInfo =
    ClientInfo { address: std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), scheme: Scheme::Https };
const DEADLINE: Duration = Duration::from_secs(20);

pub struct Fixture {
    pub upstreams: Upstreams,
    pub port: u16,
    /// Keeps other tests from using the port.
    _reservation: std::net::TcpListener,
}

/// Connections of a backend.
#[derive(Default)]
pub struct Connections {
    accepted: AtomicUsize,
    closed: AtomicUsize,
}

impl Connections {
    pub fn accepted(&self) -> usize {
        self.accepted.load(Ordering::SeqCst)
    }

    pub fn open(&self) -> usize {
        self.accepted() - self.closed.load(Ordering::SeqCst)
    }
}

impl Fixture {
    pub fn new() -> Self {
        let reservation = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = reservation.local_addr().unwrap().port();
        Self { upstreams: Upstreams::new(), port, _reservation: reservation }
    }

    /// Returns a fixture whose service has these tasks.
    pub fn with(tasks: &[&HttpBackend]) -> Self {
        let fixture = Self::new();
        fixture.apply(service(tasks));
        fixture
    }

    pub fn apply(&self, service: HttpServiceAssignment) {
        assert!(self.upstreams.update(&[service]).is_empty());
    }

    pub fn target(&self) -> Target {
        self.target_with(HttpMiddleware::default())
    }

    pub fn h2c_target(&self) -> Target {
        let protocol = BackendProtocol::H2c.into();
        let route = HttpRoute { port: self.port.into(), protocol, ..HttpRoute::default() };
        self.upstreams.target(SERVICE, &route)
    }

    pub fn target_with(&self, middleware: HttpMiddleware) -> Target {
        let route = HttpRoute {
            port: self.port.into(),
            middleware: Some(middleware),
            ..HttpRoute::default()
        };
        self.upstreams.target(SERVICE, &route)
    }

    /// Returns the counts of requests and errors of each version since the previous call.
    pub fn counts(&self) -> Vec<(u64, u64, u64)> {
        let counts = |t: HttpTraffic| (t.spec_version, t.requests, t.errors);
        self.upstreams.take_traffic().into_iter().map(counts).collect()
    }

    pub async fn drained(&self) {
        wait_until(|| self.upstreams.draining_tasks().is_empty()).await;
    }

    /// Runs `handle` for each connection to a task.
    pub async fn listen<F>(
        &self,
        task: &HttpBackend,
        handle: impl Fn(TcpStream) -> F + Send + 'static,
    ) -> Arc<Connections>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let listener = TcpListener::bind((task.address.as_str(), self.port)).await.unwrap();
        let connections = Arc::new(Connections::default());
        let shared = connections.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                stream.set_nodelay(true).unwrap();
                shared.accepted.fetch_add(1, Ordering::SeqCst);
                let (shared, connection) = (shared.clone(), handle(stream));
                tokio::spawn(async move {
                    connection.await;
                    shared.closed.fetch_add(1, Ordering::SeqCst);
                });
            }
        });
        connections
    }

    /// Serves HTTP/1.1 and HTTP/2 for a task.
    pub async fn serve<F>(
        &self,
        task: &HttpBackend,
        handle: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static,
    ) -> Arc<Connections>
    where
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        self.listen(task, move |stream| serve_connection(stream, handle.clone())).await
    }

    /// Serves responses that consist of the task ID, followed by the request body.
    pub async fn serve_name(&self, task: &HttpBackend) -> Arc<Connections> {
        let name = task.task_id.clone();
        let handle = move |request: Request<Incoming>| {
            let name = name.clone();
            async move {
                let body = request.into_body().collect().await.map(|body| body.to_bytes());
                Response::new(Body::full([name.as_bytes(), &body.unwrap_or_default()].concat()))
            }
        };
        self.serve(task, handle).await
    }

    /// Serves empty responses with one status.
    pub async fn serve_status(&self, task: &HttpBackend, status: StatusCode) -> Arc<Connections> {
        self.serve(task, move |_| std::future::ready(crate::response::text(status, ""))).await
    }
}

pub fn serve_connection<F>(
    stream: TcpStream,
    handle: impl Fn(Request<Incoming>) -> F + Send + 'static,
) -> futures::future::BoxFuture<'static, ()>
where
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        futures::FutureExt::map(handle(request), Ok::<Response<Body>, Infallible>)
    });
    let builder = auto::Builder::new(TokioExecutor::new());
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    Box::pin(futures::FutureExt::map(connection.into_owned(), drop))
}

/// Returns a task with an unused address.
pub fn task(name: &str, spec_version: u64) -> HttpBackend {
    static NEXT: AtomicU32 = AtomicU32::new(0x7f01_0001);
    let address = Ipv4Addr::from(NEXT.fetch_add(1, Ordering::Relaxed)).to_string();
    HttpBackend { task_id: name.to_owned(), address, spec_version, ..HttpBackend::default() }
}

pub fn service(tasks: &[&HttpBackend]) -> HttpServiceAssignment {
    HttpServiceAssignment {
        service_id: SERVICE.to_owned(),
        backends: tasks.iter().copied().cloned().collect(),
        ..HttpServiceAssignment::default()
    }
}

pub fn request(method: Method, body: Body) -> Request<Body> {
    Request::builder().method(method).uri("/path?q").header("host", "web.test").body(body).unwrap()
}

pub type BodySender = mpsc::UnboundedSender<Result<Frame<Bytes>, BodyError>>;

/// Returns a body of unknown length.
pub fn streaming_body() -> (BodySender, Body) {
    let (sender, receiver) = mpsc::unbounded();
    (sender, Body::boxed(StreamBody::new(receiver)))
}

pub fn send_data(sender: &BodySender, data: &'static str) {
    sender.unbounded_send(Ok(Frame::data(Bytes::from(data)))).unwrap();
}

pub async fn next_frame(body: &mut Body) -> Frame<Bytes> {
    body.frame().await.unwrap().unwrap()
}

pub async fn text(response: Response<Body>) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}

pub async fn call(target: &Target, method: Method, body: &'static str) -> Result<String, Error> {
    let response = target.send(request(method, Body::full(body)), &CLIENT).await?;
    Ok(text(response).await)
}

pub async fn get(target: &Target) -> String {
    call(target, Method::GET, "").await.unwrap()
}

/// Reads until the data ends with `suffix` or the connection is closed.
pub async fn read_until(stream: &mut (impl AsyncRead + Unpin), suffix: &str) -> String {
    let mut data = Vec::new();
    while !data.ends_with(suffix.as_bytes()) {
        let Ok(byte) = stream.read_u8().await else { break };
        data.push(byte);
    }
    String::from_utf8_lossy(&data).into_owned()
}

pub async fn wait_until(mut condition: impl FnMut() -> bool) {
    let start = std::time::Instant::now();
    while !condition() {
        assert!(start.elapsed() < DEADLINE, "timed out");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
