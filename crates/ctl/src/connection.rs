//! Connections to daemons on other machines: over TLS as a client of the cluster, or by the user's own ssh. Of several daemons,
//! the first that answers is taken.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use swarm_ca::ClientFiles;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader, join};
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::endpoint::Endpoint;

/// A daemon that has not answered by then gets company: the next one is asked too.
const ATTEMPT_DELAY: Duration = Duration::from_millis(300);
/// A daemon that has not answered by then is taken to be down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The same where somebody may have to type a password.
const SSH_TIMEOUT: Duration = Duration::from_secs(120);

/// Exit code of ssh if it is ssh that has failed.
const EXIT_SSH_FAILED: i32 = 255;
/// Exit code of a shell that does not find a program.
const EXIT_NOT_FOUND: i32 = 127;

/// Bytes to a daemon and back.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// Daemons of one cluster, and how to get to them.
pub struct Endpoints {
    pub endpoints: Vec<Endpoint>,
    /// What TLS needs.
    pub files: Option<ClientFiles>,
}

/// Connects, or says why no daemon answers. Later connections are made when they are needed, to whichever answers then.
pub async fn open(endpoints: Endpoints) -> Result<swarm_client::Client> {
    let first = endpoints.connect().await.context("cannot reach the cluster")?;
    Ok(build_client(Arc::new(endpoints), Some(first)))
}

/// Connects when something is asked.
pub fn open_lazy(endpoints: Arc<Endpoints>) -> swarm_client::Client {
    build_client(endpoints, None)
}

fn build_client(
    endpoints: Arc<Endpoints>,
    first: Option<Box<dyn Transport>>,
) -> swarm_client::Client {
    let first = Arc::new(Mutex::new(first));
    swarm_client::Client::with_connector(move || {
        let (endpoints, first) = (endpoints.clone(), first.clone());
        async move {
            let first = first.lock().await.take();
            match first {
                Some(stream) => Ok(stream),
                None => endpoints.connect().await,
            }
        }
    })
}

impl Endpoints {
    /// The daemons in words.
    pub fn describe(&self) -> String {
        let urls: Vec<String> = self.endpoints.iter().map(Endpoint::to_string).collect();
        urls.join(" or ")
    }

    async fn connect(&self) -> io::Result<Box<dyn Transport>> {
        let (mut remaining, mut errors) = (self.endpoints.iter(), Vec::new());
        let mut attempts = FuturesUnordered::new();
        loop {
            let next = remaining.next();
            attempts.extend(next.map(|endpoint| self.connect_to(endpoint)));
            if attempts.is_empty() {
                return Err(io::Error::other(errors.join("; ")));
            }
            let delay = if next.is_some() { ATTEMPT_DELAY } else { Duration::MAX };
            match timeout(delay, attempts.next()).await {
                Ok(Some(Ok(stream))) => return Ok(stream),
                // All daemons of a cluster would say the same.
                Ok(Some(Err(error))) if error.kind() == io::ErrorKind::PermissionDenied => {
                    return Err(error);
                }
                Ok(Some(Err(error))) => errors.push(error.to_string()),
                Ok(None) | Err(_) => {}
            }
        }
    }

    async fn connect_to(&self, endpoint: &Endpoint) -> io::Result<Box<dyn Transport>> {
        let timed_out =
            |_| io::Error::new(io::ErrorKind::TimedOut, format!("{endpoint} does not answer"));
        match endpoint {
            Endpoint::Unix(path) => Ok(Box::new(tokio::net::UnixStream::connect(path).await?)),
            Endpoint::Tcp { host, port } => {
                let missing = "tcp:// needs the files of a client: import its context, or name \
                               their folder with SWARM_CERT_PATH";
                let files = self.files.as_ref().ok_or_else(|| io::Error::other(missing))?;
                let connected = timeout(CONNECT_TIMEOUT, files.connect(host, *port))
                    .await
                    .map_err(timed_out)?;
                let add_context =
                    |e: io::Error| io::Error::new(e.kind(), format!("{endpoint}: {e}"));
                Ok(Box::new(connected.map_err(add_context)?))
            }
            Endpoint::Ssh { login, port, socket } => {
                timeout(SSH_TIMEOUT, connect_ssh(login, *port, socket)).await.map_err(timed_out)?
            }
        }
    }
}

/// Has `swarmctl` on the other host pass everything on to the daemon there.
async fn connect_ssh(
    login: &str,
    port: Option<u16>,
    socket: &Path,
) -> io::Result<Box<dyn Transport>> {
    let host = format!("unix://{}", socket.display());
    let host = shlex::try_quote(&host).map_err(io::Error::other)?;
    let mut ssh = Command::new("ssh");
    ssh.args(["-T", "-o", "ConnectTimeout=30"]);
    if let Some(port) = port {
        ssh.args(["-p", &port.to_string()]);
    }
    ssh.args(["--", login, &format!("swarmctl --host {host} system dial-stdio")]);
    let spawned = ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut ssh = spawned.map_err(|e| io::Error::new(e.kind(), format!("cannot run ssh: {e}")))?;
    let (Some(input), Some(output)) = (ssh.stdin.take(), ssh.stdout.take()) else {
        return Err(io::Error::other("ssh has no streams"));
    };
    let mut output = BufReader::new(output);
    // A daemon speaks first.
    if output.fill_buf().await?.is_empty() {
        // The reason stands above, in the words of ssh or of the other host.
        return Err(io::Error::other(match ssh.wait().await?.code() {
            Some(EXIT_SSH_FAILED) => format!("ssh cannot log in to {login}"),
            Some(EXIT_NOT_FOUND) => {
                format!("{login} has no swarmctl, or not on the PATH of commands by ssh")
            }
            _ => format!("{login} may not use {}, or no swarmd is there", socket.display()),
        }));
    }
    // It ends with its input.
    tokio::spawn(async move { ssh.wait().await });
    Ok(Box::new(join(output, input)))
}
