//! Clients that flood a lab's manager with requests, for tests and for
//! `cargo xtask bench manager/flood`. They run until the [`Flood`] is dropped.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use swarm_budget::is_exceeded;
use swarm_ca::{ClientCredentials, JoinToken, anonymous_channel, fetch_root};
use swarm_client::{Client, call};
use swarm_rpc::{ListTasksRequest, WatchRequest};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Bytes, Service, http};
use tonic::transport::Channel;

use crate::cluster::Cluster;
use crate::command::Outcome;
use crate::wait::eventually;

/// Delay between attempts of each attacking task.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Time for which a stream is held open before it is reopened.
const STREAM_HOLD_TIME: Duration = Duration::from_secs(5);
/// Number of incomplete anonymous requests.
const ANONYMOUS_REQUESTS: usize = 1000;
/// Number of connections that carry the anonymous requests.
const ANONYMOUS_CONNECTIONS: usize = 50;
/// Number of streams that a viewer or a client of the read-only socket tries to keep open.
const STREAM_COUNT: usize = 800;
/// Number of tasks that send requests in a loop.
const POLLER_COUNT: usize = 16;

impl Cluster {
    /// Returns the path of the read-only Docker socket that a node mounts into tasks.
    pub fn read_only_socket(&self, node: &str) -> PathBuf {
        self.docker_socket(node).with_file_name("docker/read-only.sock")
    }

    /// Returns the resident anonymous memory of a node's daemon in bytes.
    pub fn daemon_memory(&self, node: &str) -> u64 {
        let pid = self.find_pid(node, "swarmd").expect("daemon should be running");
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))
            .expect("failed to read process status");
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("RssAnon");
        let kib: u64 =
            line.trim().trim_end_matches(" kB").parse().expect("RssAnon should be a number of KiB");
        kib * 1024
    }
}

/// Counts the responses to one kind of attack.
#[derive(Debug, Default)]
pub struct ResponseCounts {
    total: AtomicU64,
    rejected: AtomicU64,
}

impl ResponseCounts {
    /// Returns the total number of responses.
    pub fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    /// Returns the number of `RESOURCE_EXHAUSTED` and 429 responses.
    pub fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }

    fn record(&self, is_rejected: bool) {
        self.total.fetch_add(1, Ordering::Relaxed);
        self.rejected.fetch_add(is_rejected.into(), Ordering::Relaxed);
    }
}

/// Runs attacks on one background thread.
pub struct Flood(Runtime);

impl Default for Flood {
    fn default() -> Self {
        Self(
            Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()
                .expect("failed to create runtime"),
        )
    }
}

impl Flood {
    /// Waits for a future on the flood's runtime.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.0.block_on(future)
    }

    /// Creates an API client with `role` and returns a connection to port 2376 of `node` as soon as
    /// the node accepts it.
    pub fn create_client(&self, cluster: &Cluster, node: &str, name: &str, role: &str) -> Client {
        let directory = TempDir::new().expect("failed to create temp directory");
        let line = format!("swarmctl client create --role {role} --output files {name}");
        Outcome::run(cluster.shell_command("m1", &line).current_dir(directory.path())).ok();

        let path = directory.path().join("files");
        let read =
            |file| std::fs::read_to_string(path.join(file)).expect("failed to read client file");
        let files =
            ClientCredentials::from_pem(&read("ca.pem"), &read("cert.pem"), &read("key.pem"));
        let files = files.expect("invalid client files");
        let host = cluster.address(node);

        eventually(&format!("{node} accepts {name}"), || {
            self.block_on(files.connect(&host, 2376)).map(drop).map_err(|error| error.to_string())
        });

        let _runtime = self.0.enter();
        Client::with_connector(move || {
            let files = files.clone();
            let host = host.clone();
            async move { files.connect(&host, 2376).await }
        })
    }

    /// Sends unauthenticated join requests that are missing their last byte.
    pub fn start_anonymous(&self, cluster: &Cluster, node: &str) -> Arc<ResponseCounts> {
        let token = cluster.ctl(node, &["cluster", "join-token", "-q", "worker"]).ok();
        let token: JoinToken = token.parse().expect("invalid join token");
        let address = format!("{}:2377", cluster.address(node));

        let root =
            self.block_on(fetch_root(&address, &token)).expect("failed to fetch root certificate");
        let mut channels = Vec::new();
        for _ in 0..ANONYMOUS_CONNECTIONS {
            channels.push(
                self.block_on(anonymous_channel(&address, &root)).expect("failed to connect"),
            );
        }

        let responses = Arc::default();
        let zeros = Bytes::from(vec![0; 4_000_000]);
        for number in 0..ANONYMOUS_REQUESTS {
            let channel = channels[number % channels.len()].clone();
            // Most messages are below the size limit.
            let message = zeros.slice(..if number % 21 == 0 { zeros.len() } else { 60_000 });
            self.spawn_loop(&responses, move || {
                send_incomplete_join(channel.clone(), message.clone())
            });
        }
        responses
    }

    /// Opens watch streams and lists tasks.
    pub fn start_grpc(&self, client: &Client) -> Arc<ResponseCounts> {
        let responses = Arc::default();
        for client in std::iter::repeat_n(client.clone(), STREAM_COUNT) {
            self.spawn_loop(&responses, move || watch(client.clone()));
        }
        for client in std::iter::repeat_n(client.clone(), POLLER_COUNT) {
            self.spawn_loop(&responses, move || list_tasks(client.clone()));
        }
        responses
    }

    /// Opens event streams, and lists objects with expensive filters.
    pub fn start_docker(&self, socket: &Path) -> Arc<ResponseCounts> {
        let lists = [
            format!("/networks?filters={}", expensive_filter(r"\pL", 12)),
            format!("/containers/json?filters={}", expensive_filter(r"\w", 64)),
            "/tasks".to_owned(),
            "/system/df".to_owned(),
        ];

        let streams = std::iter::repeat_n("/events".to_owned(), STREAM_COUNT);
        let responses = Arc::default();
        for path in lists.into_iter().cycle().take(POLLER_COUNT).chain(streams) {
            let socket = socket.to_owned();
            self.spawn_loop(&responses, move || get(socket.clone(), path.clone()));
        }
        responses
    }

    /// Spawns a task that calls `attempt` in a loop. `attempt` returns whether the request was
    /// rejected, or `None` if there was no response.
    fn spawn_loop<F>(
        &self,
        responses: &Arc<ResponseCounts>,
        attempt: impl Fn() -> F + Send + 'static,
    ) where
        F: Future<Output = Option<bool>> + Send,
    {
        let responses = responses.clone();
        self.0.spawn(async move {
            loop {
                let response = attempt();
                if let Some(is_rejected) = response.await {
                    responses.record(is_rejected);
                }
                sleep(RETRY_DELAY).await;
            }
        });
    }
}

/// Returns a percent-encoded name filter with `count` distinct regular expressions. Each repeats
/// the Unicode character class `class` at least 150 times, which makes it expensive to compile.
fn expensive_filter(class: &str, count: usize) -> String {
    let names: Vec<String> =
        (150..150 + count).map(|repeats| format!("{class}{{{repeats}}}")).collect();
    let json = serde_json::json!({"name": names}).to_string();
    json.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

/// Sends a join request whose length prefix announces one byte more than `message` contains.
async fn send_incomplete_join(mut channel: Channel, message: Bytes) -> Option<bool> {
    // A gRPC message starts with a compression flag and its length as a big-endian `u32`.
    let length = u32::try_from(message.len() + 1).ok()?;
    let prefix = Bytes::from([&[0], &length.to_be_bytes()[..]].concat());
    let frames = stream::iter([prefix, message].map(|data| Ok::<_, Infallible>(Frame::data(data))));

    let request = http::Request::post("/swarm.v1.NodeCa/IssueCertificate")
        .header("content-type", "application/grpc")
        .body(Body::new(StreamBody::new(frames.chain(stream::pending()))));
    let request = request.ok()?;

    poll_fn(|cx| channel.poll_ready(cx)).await.ok()?;
    let response = channel.call(request).await.ok()?;
    Some(is_exceeded(&Status::from_header_map(response.headers())?))
}

async fn watch(client: Client) -> Option<bool> {
    match client.watch().watch(WatchRequest::default()).await {
        Ok(_unread) => {
            let _ = timeout(STREAM_HOLD_TIME, std::future::pending::<()>()).await;
            Some(false)
        }
        Err(status) => is_exceeded(&status).then_some(true),
    }
}

async fn list_tasks(client: Client) -> Option<bool> {
    match call!(client, list_tasks, ListTasksRequest::default()) {
        Ok(_) => Some(false),
        Err(swarm_client::CallError::Rejected(status)) => Some(is_exceeded(&status)),
        Err(_) => None,
    }
}

async fn get(socket: PathBuf, path: String) -> Option<bool> {
    let mut stream = UnixStream::connect(socket).await.ok()?;
    // Ignore write errors. Above its connection limit, the server responds and closes the
    // connection without reading the request.
    let _: io::Result<()> =
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await;

    // The length of `HTTP/1.0 429`.
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.ok()?;
    let _ = timeout(STREAM_HOLD_TIME, stream.read_to_end(&mut Vec::new())).await;
    Some(status.ends_with(b"429"))
}
