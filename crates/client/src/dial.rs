//! Connections to remote daemons, over TLS with a client certificate or through the user's `ssh`.
//! With multiple endpoints, the first to respond is used, unless only another one has a leader.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use swarm_api::text::sanitize::escape_single_line;
use swarm_ca::ClientCredentials;
use swarm_rpc::InfoRequest;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader, join};
use tokio::time::timeout;

use crate::endpoint::Endpoint;
use crate::ssh::{Destination, Diagnostics, EXIT_SSH_FAILED};
use crate::{Client, Connection, PING_TIMEOUT};

/// Delay before the next endpoint is tried in parallel.
const ATTEMPT_DELAY: Duration = Duration::from_millis(300);
/// Timeout for a TLS connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time spent on finding a manager that has a leader. Without a quorum, it can delay every command.
const LEADER_SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for an SSH connection, which may include a password prompt.
const SSH_TIMEOUT: Duration = Duration::from_secs(120);
/// Time to wait for a ping over SSH. `ssh` buffers the whole HTTP/2 window of an upload, so the
/// ping can wait behind 1 MiB, which takes this long at 140 kbit/s.
const SSH_PING_TIMEOUT: Duration = Duration::from_secs(60);
/// Makes `ssh` exit after 20 seconds without any packet from the host, so that a call on a dead link
/// has time for another attempt.
const SSH_OPTIONS: [&str; 2] = ["ServerAliveInterval=5", "ServerAliveCountMax=3"];

/// Exit code of a shell if the command is not found.
const EXIT_NOT_FOUND: i32 = 127;

/// Bidirectional byte stream to a daemon.
trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// Whether a command has already been connected.
#[derive(Clone, Copy)]
enum Attempt {
    Initial,
    Reconnect,
}

impl Attempt {
    /// Returns the standard error for `ssh`. A command reconnects repeatedly while a daemon
    /// restarts, and reports only the last error if it gives up.
    fn stderr(self) -> Stdio {
        match self {
            Self::Initial => Stdio::inherit(),
            Self::Reconnect => Stdio::piped(),
        }
    }
}

/// Daemon endpoints of one cluster, with the credentials to connect to them.
pub struct Endpoints {
    pub endpoints: Vec<Endpoint>,
    /// TLS client credentials.
    pub tls_files: Option<ClientCredentials>,
}

impl Endpoints {
    /// Connects to the first endpoint that responds, and fails if none does. The client reconnects
    /// on demand to any available endpoint.
    pub async fn open(self) -> io::Result<Client> {
        let endpoints = Arc::new(self);
        let stream = endpoints.connect(0, Attempt::Initial).await?;
        let first = endpoints.clone().client(0, Some(stream));
        if endpoints.endpoints.len() == 1 || has_leader(&first).await {
            return Ok(first);
        }

        // A manager that is cut off from the others still accepts clients.
        let attempts = (0..endpoints.endpoints.len()).map(|i| endpoints.open_with_leader(i));
        match timeout(LEADER_SEARCH_TIMEOUT, first_success(attempts.collect())).await {
            Ok(Ok(other)) => Ok(other),
            // The first one waits for an election, or explains the loss of quorum.
            Ok(Err(_)) | Err(_) => Ok(first),
        }
    }

    /// Connects to the endpoint at `index`. Fails unless it is a manager that has a leader.
    async fn open_with_leader(self: &Arc<Self>, index: usize) -> io::Result<Client> {
        let stream = self.connect_to(&self.endpoints[index], Attempt::Initial).await?;
        let client = self.clone().client(index, Some(stream));
        if has_leader(&client).await { Ok(client) } else { Err(io::Error::other("no leader")) }
    }

    /// Returns a connection that starts with `client`. Each reconnect prefers the next endpoint,
    /// because a reachable daemon may be partitioned from the rest of the cluster.
    pub fn into_connection(self, client: Client) -> Connection {
        let endpoints = Arc::new(self);
        let next_index = AtomicUsize::new(1);

        let connect = move || {
            let first = next_index.fetch_add(1, Ordering::Relaxed);
            endpoints.clone().client(first, None)
        };
        Connection::starting_with(client, Arc::new(connect))
    }

    /// Builds a client that uses `stream`, if any, for its first connection, and otherwise prefers
    /// the endpoint at `first`.
    fn client(self: Arc<Self>, first: usize, stream: Option<Box<dyn Transport>>) -> Client {
        let uses_ssh = self.endpoints.iter().any(|e| matches!(e, Endpoint::Ssh { .. }));
        let ping_timeout = if uses_ssh { SSH_PING_TIMEOUT } else { PING_TIMEOUT };

        let stream = Mutex::new(stream);
        Client::connect_remote(ping_timeout, move || {
            let endpoints = self.clone();
            let stream = stream.lock().take();
            async move {
                match stream {
                    Some(stream) => Ok(stream),
                    None => endpoints.connect(first, Attempt::Reconnect).await,
                }
            }
        })
    }

    /// Formats the endpoints for use in messages.
    pub fn describe(&self) -> String {
        let urls: Vec<String> = self.endpoints.iter().map(Endpoint::to_string).collect();
        urls.join(" or ")
    }

    /// Tries the endpoints in order from index `first`.
    async fn connect(&self, first: usize, attempt: Attempt) -> io::Result<Box<dyn Transport>> {
        let (skipped, preferred) = self.endpoints.split_at(first % self.endpoints.len().max(1));
        let mut attempts = Vec::new();
        for endpoint in preferred.iter().chain(skipped) {
            attempts.push(self.connect_to(endpoint, attempt));
        }
        first_success(attempts).await
    }

    async fn connect_to(
        &self,
        endpoint: &Endpoint,
        attempt: Attempt,
    ) -> io::Result<Box<dyn Transport>> {
        match endpoint {
            Endpoint::Unix(path) => Ok(Box::new(swarm_platform::socket::connect(path).await?)),
            Endpoint::Tcp { host, port } => {
                let Some(credentials) = &self.tls_files else {
                    return Err(io::Error::other(
                        "tcp:// requires client certificates: import a context or set \
                         SWARM_CERT_PATH to the certificate directory",
                    ));
                };

                match timeout(CONNECT_TIMEOUT, credentials.connect(host, *port)).await {
                    Ok(Ok(stream)) => Ok(Box::new(stream)),
                    Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                        let message = format!(
                            "{endpoint}: the node closed the connection; if it has had no leader \
                             for five minutes, run the command on its host"
                        );
                        Err(io::Error::new(error.kind(), message))
                    }
                    Ok(Err(error)) => {
                        Err(io::Error::new(error.kind(), format!("{endpoint}: {error}")))
                    }
                    Err(_) => Err(timed_out(endpoint)),
                }
            }
            Endpoint::Ssh { login, port, socket } => {
                timeout(SSH_TIMEOUT, connect_ssh(login, *port, socket, attempt))
                    .await
                    .map_err(|_| timed_out(endpoint))?
            }
        }
    }
}

async fn has_leader(client: &Client) -> bool {
    let info = timeout(LEADER_SEARCH_TIMEOUT, client.node().info(InfoRequest {})).await;
    matches!(info, Ok(Ok(info)) if info.get_ref().control_available)
}

/// Starts each attempt after `ATTEMPT_DELAY` or a failure, and returns the first success. If all
/// fail, a denial takes precedence over other errors.
async fn first_success<T, F>(attempts: Vec<F>) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let mut remaining = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut errors: Vec<String> = Vec::new();
    let mut denial = None;

    loop {
        let mut delay = Duration::MAX;
        if let Some(attempt) = remaining.next() {
            running.push(attempt);
            delay = ATTEMPT_DELAY;
        }
        if running.is_empty() {
            return Err(denial.unwrap_or_else(|| io::Error::other(errors.join("; "))));
        }

        match timeout(delay, running.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            // An isolated manager denies clients that the others accept.
            Ok(Some(Err(error))) if error.kind() == io::ErrorKind::PermissionDenied => {
                denial = Some(error);
            }
            Ok(Some(Err(error))) => errors.push(error.to_string()),
            Ok(None) | Err(_) => {}
        }
    }
}

fn timed_out(endpoint: &Endpoint) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("connection to {endpoint} timed out"))
}

/// Runs `swarmctl system dial-stdio` on the remote host to proxy the connection to its daemon.
async fn connect_ssh(
    login: &str,
    port: Option<u16>,
    socket: &Path,
    attempt: Attempt,
) -> io::Result<Box<dyn Transport>> {
    let host = format!("unix://{}", socket.display());
    let host = shlex::try_quote(&host).map_err(io::Error::other)?;
    let remote_command = format!("swarmctl --host {host} system dial-stdio");

    let mut ssh = Destination { login: login.to_owned(), port }
        .command(&SSH_OPTIONS, &remote_command)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(attempt.stderr())
        .spawn()
        .map_err(|error| io::Error::new(error.kind(), format!("failed to run ssh: {error}")))?;
    let (Some(input), Some(output)) = (ssh.stdin.take(), ssh.stdout.take()) else {
        return Err(io::Error::other("failed to open stdin and stdout of ssh"));
    };
    let mut output = BufReader::new(output);
    let mut diagnostics = ssh.stderr.take().map(Diagnostics::collect);

    // The daemon sends data first, so EOF indicates a failure.
    if output.fill_buf().await?.is_empty() {
        let mut message = explain_exit(ssh.wait().await?.code(), login, socket);
        if let Some(diagnostics) = &mut diagnostics
            && let Some(line) = diagnostics.text().await.trim_end().lines().last()
        {
            message = format!("{message} ({})", escape_single_line(line));
        }
        return Err(io::Error::other(message));
    }

    // ssh exits when its stdin is closed. Until then, its standard error must be read.
    tokio::spawn(async move {
        let _diagnostics = diagnostics;
        ssh.wait().await
    });
    Ok(Box::new(join(output, input)))
}

/// Describes the exit code of an `ssh` that has not reached the daemon.
fn explain_exit(code: Option<i32>, login: &str, socket: &Path) -> String {
    match code {
        Some(EXIT_SSH_FAILED) => format!("ssh login to {login} failed"),
        Some(EXIT_NOT_FOUND) => format!(
            "swarmctl not found on {login}: it must be on the PATH of non-interactive SSH sessions"
        ),
        _ => format!(
            "{login} has no permission to use {}, or swarmd is not running",
            socket.display()
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{Ready, ready};
    use std::io::ErrorKind::{PermissionDenied, TimedOut};

    use http_body_util::BodyExt;
    use hyper::body::Incoming;
    use hyper::server::conn::http2;
    use hyper::service::service_fn;
    use hyper::{Request, Response};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use swarm_rpc::PackageChunk;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::time::interval;
    use tonic::Status;
    use tonic::body::Body;

    use super::*;

    /// The channel window of OpenSSH, in bytes.
    const SSH_WINDOW: usize = 2 << 20;

    fn client_over(url: &str, stream: impl Transport + 'static) -> Client {
        let endpoints = Endpoints { endpoints: vec![url.parse().unwrap()], tls_files: None };
        Arc::new(endpoints).client(0, Some(Box::new(stream)))
    }

    async fn copy_at_256_kbit(mut from: DuplexStream, mut to: DuplexStream) {
        let mut ticks = interval(Duration::from_millis(100));
        let mut buffer = [0; 3200];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            ticks.tick().await;
            to.write_all(&buffer[..length]).await.unwrap();
        }
    }

    async fn receive_upload(request: Request<Incoming>) -> hyper::Result<Response<Body>> {
        request.into_body().collect().await?;
        Ok(Status::already_exists("received").into_http())
    }

    #[tokio::test(start_paused = true)]
    async fn slow_upload_over_ssh_completes() {
        let (client_output, link_input) = duplex(SSH_WINDOW);
        let (link_output, server_input) = duplex(SSH_WINDOW);
        let (server_output, client_input) = duplex(SSH_WINDOW);
        tokio::spawn(copy_at_256_kbit(link_input, link_output));

        let server = http2::Builder::new(TokioExecutor::new());
        let stream = TokioIo::new(join(server_input, server_output));
        tokio::spawn(server.serve_connection(stream, service_fn(receive_upload)));

        let client = client_over("ssh://m1", join(client_input, client_output));
        let chunks = vec![PackageChunk { header: None, content: vec![0; 1 << 20] }; 4];
        let result = client.packages().distribute_package(futures::stream::iter(chunks)).await;
        assert_eq!(result.unwrap_err().message(), "received");
    }

    #[tokio::test(start_paused = true)]
    async fn call_to_hung_daemon_fails() {
        for (url, seconds) in [("tcp://m1:2377", 25), ("ssh://m1", 75)] {
            let (stream, _daemon) = duplex(SSH_WINDOW);
            let mut node = client_over(url, stream).node();

            let result = timeout(Duration::from_secs(seconds), node.info(InfoRequest {})).await;
            assert!(matches!(result, Ok(Err(_))), "{url}: {result:?}");
        }
    }

    fn failure(kind: io::ErrorKind) -> Ready<io::Result<()>> {
        ready(Err(kind.into()))
    }

    #[tokio::test]
    async fn denial_is_final_only_if_no_manager_accepts() {
        first_success(vec![failure(PermissionDenied), ready(Ok(()))]).await.unwrap();

        let result = first_success(vec![failure(PermissionDenied), failure(TimedOut)]).await;
        assert_eq!(result.unwrap_err().kind(), PermissionDenied);
    }
}
