//! The connection to a daemon. Calls are repeated while the cluster has no leader, and errors are
//! explained to the user. All commands that talk to the cluster use it.

use std::io;
use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow};
use swarm_api::{ErrorReason, InfoRequest, InfoResponse, LocalState, NodeRole};
pub(crate) use swarm_client::call;
use swarm_client::{CallError, Control, is_transient};
use tokio::net::UnixStream;
use tonic::{Response, Status};

use crate::connection;
use crate::endpoint::Endpoint;
use crate::error::DaemonError;
use crate::output;
use crate::target::Target;

/// How long a command that follows something waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to one daemon.
#[derive(Clone)]
pub struct Client {
    daemon: swarm_client::Client,
    target: Target,
    /// Where it is, in words.
    host: String,
}

/// Gives the services, for calls without retries.
impl Deref for Client {
    type Target = swarm_client::Client;

    fn deref(&self) -> &swarm_client::Client {
        &self.daemon
    }
}

async fn probe(path: &Path, host: &str) -> Result<()> {
    match UnixStream::connect(path).await {
        Ok(_) => Ok(()),
        // The daemon has just ended; the call itself waits for its return.
        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(()),
        Err(error) => Err(match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => anyhow!(
                "swarmd is not running at {host}: start it, or name another daemon with \
                 -H or SWARM_HOST"
            ),
            io::ErrorKind::PermissionDenied => {
                anyhow!("no permission to use {host}: run this as root")
            }
            _ => anyhow!("cannot reach swarmd at {host}: {error}"),
        }),
    }
}

impl Client {
    /// Connects to the daemon of `target`, or explains why none answers.
    pub async fn connect(target: &Target) -> Result<Self> {
        Self::connect_from(target, 0).await
    }

    /// Of several daemons, those from this place of the list on are tried first.
    async fn connect_from(target: &Target, offset: usize) -> Result<Self> {
        let mut resolved = target.resolve()?;
        let count = resolved.endpoints.len().max(1);
        resolved.endpoints.rotate_left(offset % count);
        let host = resolved.describe();
        let daemon = match resolved.endpoints.as_slice() {
            [Endpoint::Unix(path)] => {
                probe(path, &host).await?;
                swarm_client::Client::new(path.clone())
            }
            _ => connection::open(resolved).await?,
        };
        Ok(Client { daemon, target: target.clone(), host })
    }

    /// A new connection to the same cluster, if several daemons are known by another one with each `attempt`: one that answers
    /// may have lost the others.
    pub async fn reconnect(&self, attempt: usize) -> Result<Self> {
        Self::connect_from(&self.target, attempt).await
    }

    /// What the command line has said of the daemon.
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// For a command that follows what goes on without it: it also waits for a leader when that takes long, but not longer
    /// than the command itself may, and says what it waits for.
    pub fn with_leader_wait(&self, limit: Option<Duration>) -> Self {
        let timeout = limit.map_or(LEADER_TIMEOUT, |limit| limit.min(LEADER_TIMEOUT));
        let daemon =
            self.daemon.clone().with_retry_timeout(timeout).with_retry_callback(report_retry);
        Client { daemon, ..self.clone() }
    }

    /// Asks the daemon for its version, node and cluster.
    pub async fn info(&self) -> Result<InfoResponse> {
        let result = self.node().info(InfoRequest {}).await;
        if result.is_err() {
            // A daemon that has ended meanwhile is told as one that does not run.
            Self::connect(&self.target).await?;
        }
        local_response(result)
    }

    /// Calls `method` on a manager, and repeats it while there is no leader or the daemon restarts.
    pub async fn call<T, F, Fut>(&self, method: &str, attempt: F) -> Result<T>
    where
        F: Fn(Control) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.daemon.call(method, attempt).await.map_err(|error| self.convert_error(error))
    }

    /// Explains the error of a call. If this node is not a manager, that is the explanation.
    pub async fn explain(&self, status: Status) -> Error {
        self.convert_error(self.daemon.classify_error(status).await)
    }

    fn convert_error(&self, error: CallError) -> Error {
        match error {
            CallError::Rejected(status) => DaemonError::from(status).into(),
            CallError::NotManager(info) => anyhow!(not_manager_message(&info)),
            CallError::NoLeader(status) => no_quorum(&status),
            CallError::ConnectionLost => {
                anyhow!("lost the connection to swarmd at {}: is it still running?", self.host)
            }
            CallError::Indeterminate(source) => anyhow!(
                "it is not known whether the change was made: look before you repeat it ({:#})",
                self.convert_error(*source)
            ),
        }
    }
}

/// Says what a command waits for.
fn report_retry(error: &CallError) {
    output::diagnostic(match error {
        CallError::NoLeader(status) => {
            format!("waiting for the managers' leader{}", format_cause(status))
        }
        _ => "waiting for swarmd, which does not answer".to_owned(),
    });
}

/// Why there is no leader, in brackets.
fn format_cause(status: &Status) -> String {
    let cause = match ErrorReason::from_status(status) {
        ErrorReason::NoLeader => ErrorReason::cause(status),
        _ => status.message().to_owned(),
    };
    if cause.is_empty() { cause } else { format!(" ({cause})") }
}

fn no_quorum(status: &Status) -> Error {
    let cause = format_cause(status);
    anyhow!(
        "the cluster has no leader{cause}: more than half of its managers must run and reach each \
         other; 'swarmctl info' lists them"
    )
}

/// Why this node cannot answer questions about the cluster.
fn not_manager_message(info: &InfoResponse) -> String {
    let cause = match info.error.as_str() {
        "" => String::new(),
        error => format!(": {error}"),
    };
    match info.state() {
        LocalState::Inactive => "this node is not in a cluster: make one with 'swarmctl init', or \
             join one with 'swarmctl join --token TOKEN ADDR'"
            .into(),
        LocalState::Joining => format!("this node is still joining its cluster{cause}"),
        LocalState::Locked => info.error.clone(),
        LocalState::InCluster if info.role() == NodeRole::Worker => format!(
            "this node is a worker: run this on a manager, or make it one there with 'swarmctl \
             node promote {}'",
            info.hostname
        ),
        LocalState::Error | LocalState::InCluster => {
            format!("this node cannot take part in its cluster{cause}")
        }
    }
}

/// Whether no daemon listens on the socket.
fn is_daemon_down(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        if let Some(io) = error.downcast_ref::<io::Error>() {
            return matches!(io.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused);
        }
        cause = error.source();
    }
    false
}

/// The answer to a call that concerns only this node.
pub fn local_response<T>(result: Result<Response<T>, Status>) -> Result<T> {
    match result {
        Ok(response) => Ok(response.into_inner()),
        // The daemon has ended since the connection was checked.
        Err(status) if is_daemon_down(&status) => Err(anyhow!(
            "swarmd is not running any more: start it, or name another daemon with -H or SWARM_HOST"
        )),
        Err(status) if is_transient(&status) => {
            Err(DaemonError::from(status)).context("swarmd did not answer")
        }
        Err(status) => Err(DaemonError::from(status).into()),
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn non_manager_error_includes_hint() {
        let mut info = InfoResponse { hostname: "w1".into(), ..InfoResponse::default() };
        assert!(not_manager_message(&info).contains("swarmctl init"));
        info.state = LocalState::InCluster.into();
        assert!(not_manager_message(&info).contains("node promote w1"));
    }

    #[test]
    fn no_leader_error_includes_cause() {
        let no_leader = |cause: &str| {
            ErrorReason::NoLeader.status(Code::Unavailable, format!("none: {cause}"), cause)
        };
        let message = no_quorum(&no_leader("m2 does not answer")).to_string();
        assert!(
            message.starts_with("the cluster has no leader (m2 does not answer): "),
            "{message}"
        );
        let message = no_quorum(&no_leader("")).to_string();
        assert!(message.starts_with("the cluster has no leader: "), "{message}");
    }

    #[tokio::test]
    async fn reports_missing_daemon() {
        let error =
            Client::connect(&Target::from_host("unix:///nonexistent/x.sock")).await.err().unwrap();
        assert!(error.to_string().starts_with("swarmd is not running at unix:///nonexistent"));
    }
}
