//! Web server of the demo stack. Counts visits in Redis and reports which task served the request.
//!
//! `demo-web` listens on port 8000 and serves the page at `/` and a liveness probe at `/healthz`.
//! `demo-web check` requests `/healthz` and exits with 0 or 1; it is the container health check,
//! because the image contains no other binary. This is an example workload, not a cluster
//! component.
#![forbid(unsafe_code)]

mod redis;

use std::convert::Infallible;
use std::env;
use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulShutdown;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};

/// Port of the server and its health check.
const PORT: u16 = 8000;
/// Time allowed for a client to send its request headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for in-flight requests to finish during shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Task settings from the environment.
struct Settings {
    task: String,
    node: String,
    hostname: String,
    redis_address: String,
    secret_file: String,
}

impl Settings {
    fn from_environment() -> Self {
        let hostname = match std::fs::read_to_string("/proc/sys/kernel/hostname") {
            Ok(name) => name.trim().to_owned(),
            Err(_) => "unknown".to_owned(),
        };
        Self {
            task: var_or("TASK_NAME", "unknown"),
            node: var_or("NODE_NAME", "unknown"),
            hostname,
            redis_address: var_or("REDIS", "redis:6379"),
            secret_file: var_or("SECRET_FILE", "/run/secrets/web_secret"),
        }
    }

    /// Describes the secret without revealing its content.
    async fn describe_secret(&self) -> String {
        match tokio::fs::read(&self.secret_file).await {
            Ok(content) => format!("{} bytes in {}", content.len(), self.secret_file),
            Err(error) => format!("failed to read {}: {error}", self.secret_file),
        }
    }
}

fn var_or(name: &str, default: &str) -> String {
    env::var(name).unwrap_or_else(|_| default.to_owned())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let result = match env::args().nth(1).as_deref() {
        None => serve().await,
        Some("check") => run_health_check().await,
        Some(other) => Err(io::Error::other(format!("unknown argument \"{other}\""))),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("demo-web: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Serves until SIGTERM or SIGINT, then drains in-flight requests.
async fn serve() -> io::Result<()> {
    let settings = Arc::new(Settings::from_environment());
    // PID 1 only receives signals for which it has installed a handler.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    println!("task {} on node {} listening on port {PORT}", settings.task, settings.node);

    let shutdown = GracefulShutdown::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
        };
        // Ignore clients that disconnect before they are accepted.
        let Ok((stream, _)) = accepted else { continue };

        let settings = settings.clone();
        let service = service_fn(move |request| handle_request(settings.clone(), request));
        let connection = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service);
        let connection = shutdown.watch(connection);
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                eprintln!("connection error: {error}");
            }
        });
    }

    println!("task {} shutting down", settings.task);
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, shutdown.shutdown()).await;
    Ok(())
}

async fn handle_request(
    settings: Arc<Settings>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (status, text) = match (request.method(), request.uri().path()) {
        (&Method::GET, "/healthz") => (StatusCode::OK, "ok\n".to_owned()),
        (&Method::GET, "/") => render_page(&settings).await,
        (&Method::GET, path) => (StatusCode::NOT_FOUND, format!("not found: {path}\n")),
        (method, _) => (StatusCode::METHOD_NOT_ALLOWED, format!("method {method} not allowed\n")),
    };

    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

async fn render_page(settings: &Settings) -> (StatusCode, String) {
    let (status, visits) = match redis::increment(&settings.redis_address, "visits").await {
        Ok(count) => (StatusCode::OK, count.to_string()),
        Err(error) => {
            let reason = format!("unknown: redis at {}: {error}", settings.redis_address);
            (StatusCode::SERVICE_UNAVAILABLE, reason)
        }
    };

    let Settings { task, node, hostname, .. } = settings;
    let secret = settings.describe_secret().await;
    let text = format!(
        "visits: {visits}\ntask: {task}\nnode: {node}\nhostname: {hostname}\nsecret: {secret}\n"
    );
    (status, text)
}

/// Runs the health check against the server in this container.
async fn run_health_check() -> io::Result<()> {
    let probe = async {
        let mut stream = TcpStream::connect(("127.0.0.1", PORT)).await?;
        let request = "GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        stream.write_all(request.as_bytes()).await?;

        let mut response = Vec::new();
        stream.take(4096).read_to_end(&mut response).await?;
        Ok::<_, io::Error>(response)
    };

    let response = tokio::time::timeout(HEALTH_CHECK_TIMEOUT, probe).await??;
    if !response.starts_with(b"HTTP/1.1 200 ") {
        return Err(io::Error::other("/healthz did not return status 200"));
    }
    Ok(())
}
