//! Daemon connection shared by all cluster commands. Retries calls while the cluster has no leader
//! and converts errors to user-facing messages.

pub mod fan_out;
pub mod target;

use std::collections::BTreeSet;
use std::io;
use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow};
pub(crate) use swarm_client::call;
use swarm_client::endpoint::Endpoint;
use swarm_client::volume::REPOSITORY_TIMEOUT;
use swarm_client::{CallError, Connection, Control, format_cause, is_transient};
use swarm_rpc::InfoResponse;
use swarm_spec::volume::accept::EffectName;
use tonic::{Response, Status};

use crate::client::target::DaemonTarget;
use crate::error::DaemonError;
use crate::output;

/// Maximum time that a long-running command waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum duration of the checks before an upgrade.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum duration of a request for which the leader queries Docker, which can take minutes to
/// measure its volumes.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(600);

/// Connection to a daemon.
#[derive(Clone)]
pub struct Client {
    daemon: swarm_client::Client,
    target: DaemonTarget,
    /// Daemon address for use in messages.
    host: String,
}

/// Exposes the gRPC clients for calls without retries.
impl Deref for Client {
    type Target = swarm_client::Client;

    fn deref(&self) -> &swarm_client::Client {
        &self.daemon
    }
}

/// Checks that a daemon is listening on the Unix socket at `path`. `host` is the address to use in
/// error messages.
async fn probe_socket(path: &Path, host: &str) -> Result<()> {
    match swarm_platform::socket::connect(path).await {
        Ok(_) => Ok(()),
        // The daemon has just exited; the call will wait for it to restart.
        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(()),
        Err(error) => Err(match error.kind() {
            io::ErrorKind::NotFound if !cfg!(target_os = "linux") => anyhow!(
                "{host} does not exist, and swarmd runs only on Linux: select a cluster with \
                 'swarmctl context use', or specify ssh://USER@HOST with -H"
            ),
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => anyhow!(
                "swarmd is not running at {host}: start it or specify another daemon with -H or \
                 SWARM_HOST"
            ),
            io::ErrorKind::PermissionDenied => {
                anyhow!("permission denied while connecting to {host}: run this command as root")
            }
            _ => anyhow!("failed to connect to swarmd at {host}: {error}"),
        }),
    }
}

impl Client {
    /// Connects to the daemon selected by `target`. Fails if no daemon is reachable.
    pub async fn connect(target: &DaemonTarget) -> Result<Self> {
        let resolved = target.resolve()?;
        let host = resolved.describe();

        let daemon = match resolved.endpoints.as_slice() {
            [Endpoint::Unix(path)] => {
                probe_socket(path, &host).await?;
                swarm_client::Client::new(path.clone())
            }
            _ => resolved.open().await.context("failed to connect to the cluster")?,
        };

        Ok(Client { daemon, target: target.clone(), host })
    }

    /// Returns a connection that fails over to the other endpoints of the cluster, for long-running
    /// commands.
    pub fn to_connection(&self) -> Result<Connection> {
        Ok(self.target.resolve()?.into_connection(self.daemon.clone()))
    }

    /// Returns the daemon selection from the command line.
    pub fn target(&self) -> &DaemonTarget {
        &self.target
    }

    /// Returns a client for commands that monitor a background operation. The client waits for a
    /// leader for up to `LEADER_TIMEOUT`, or `command_timeout` if that is shorter, and prints the
    /// reason for waiting.
    pub fn with_leader_wait(&self, command_timeout: Option<Duration>) -> Self {
        let timeout = command_timeout.map_or(LEADER_TIMEOUT, |limit| limit.min(LEADER_TIMEOUT));
        self.with_outage_timeout(timeout)
    }

    /// Like [`Self::with_leader_wait`], for an operation that can stop the managers for `timeout`.
    pub fn with_outage_timeout(&self, timeout: Duration) -> Self {
        let daemon =
            self.daemon.clone().with_retry_timeout(timeout).with_retry_callback(report_retry);
        Client { daemon, ..self.clone() }
    }

    /// Returns a client for requests that read a backup repository, which may be slow or
    /// unreachable.
    pub fn with_repository_timeout(&self) -> Self {
        Client {
            daemon: self.daemon.clone().with_attempt_timeout(REPOSITORY_TIMEOUT),
            ..self.clone()
        }
    }

    /// Returns a client for requests that read all files of the cluster registry. A garbage
    /// collection makes two such calls.
    pub fn with_registry_timeout(&self) -> Self {
        let timeout = 3 * swarm_api::image::registry_content::STORAGE_TIMEOUT;
        Client { daemon: self.daemon.clone().with_attempt_timeout(timeout), ..self.clone() }
    }

    /// Returns a client whose requests may have these effects on data.
    pub fn with_accepted_effects(&self, names: BTreeSet<EffectName>) -> Self {
        Client { daemon: self.daemon.clone().with_accepted(names), ..self.clone() }
    }

    /// Returns a client for requests that check all nodes before an upgrade or a reboot.
    pub fn with_upgrade_timeout(&self) -> Self {
        Client { daemon: self.daemon.clone().with_attempt_timeout(UPGRADE_TIMEOUT), ..self.clone() }
    }

    /// Returns a client for requests for which the leader queries a Docker Swarm.
    pub fn with_migration_timeout(&self) -> Self {
        let daemon = self.daemon.clone().with_attempt_timeout(MIGRATION_TIMEOUT);
        Client { daemon, ..self.clone() }
    }

    /// Returns the daemon's version and its node and cluster information.
    pub async fn info(&self) -> Result<InfoResponse> {
        let result = self.node_info().await.map(Response::new);
        if result.is_err() {
            // If the daemon has exited, report that it is not running.
            Self::connect(&self.target).await?;
        }
        into_local_response(result)
    }

    /// Calls a manager by running `send_request`, retrying while there is no leader or the daemon
    /// is restarting. `method` is the name of the RPC.
    pub async fn call<T, F, Fut>(&self, method: &str, send_request: F) -> Result<T>
    where
        F: Fn(Control) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.daemon.call(method, send_request).await.map_err(|error| self.convert_error(error))
    }

    /// Converts the status of a failed call to a user-facing error. If the call failed because this
    /// node is not a manager, the error says so.
    pub async fn status_to_error(&self, status: Status) -> Error {
        self.convert_error(self.daemon.classify_error(status).await)
    }

    /// Converts the error of an SDK operation to a user-facing error. Errors other than failed
    /// calls are returned unchanged.
    pub fn convert_error(&self, error: impl Into<Error>) -> Error {
        let error = match error.into().downcast::<CallError>() {
            Ok(error) => error,
            Err(other) => return other,
        };

        match error {
            CallError::Rejected(status) => DaemonError::from(status).into(),
            CallError::NotManager(_) | CallError::NoLeader(_) | CallError::TimedOut => error.into(),
            CallError::ConnectionLost => {
                anyhow!("lost connection to swarmd at {}: is the daemon still running?", self.host)
            }
            CallError::Indeterminate(source) => anyhow!(
                "the change may or may not have been applied: check the current state before \
                 retrying ({:#})",
                self.convert_error(*source)
            ),
        }
    }
}

/// Prints the reason for retrying a call.
fn report_retry(error: &CallError) {
    output::diagnostic(match error {
        CallError::NoLeader(status) => {
            format!("waiting for a cluster leader{}", format_cause(status))
        }
        CallError::Rejected(status)
            if swarm_rpc::ErrorReason::from_status(status)
                == swarm_rpc::ErrorReason::VerifyingImages =>
        {
            "waiting for the verification of the images".to_owned()
        }
        CallError::Rejected(status)
            if swarm_rpc::ErrorReason::from_status(status)
                == swarm_rpc::ErrorReason::TakingSnapshot =>
        {
            "waiting for the copies of the volumes; 'swarmctl volume ls' shows their progress"
                .to_owned()
        }
        _ => "waiting for swarmd to respond".to_owned(),
    });
}

/// Returns whether the call failed because no daemon is listening on the socket.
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

/// Unwraps the response to a node-local call, converting failures to user-facing errors.
pub fn into_local_response<T>(result: Result<Response<T>, Status>) -> Result<T> {
    match result {
        Ok(response) => Ok(response.into_inner()),
        // The daemon exited after the connection was checked.
        Err(status) if is_daemon_down(&status) => Err(anyhow!(
            "swarmd is no longer running: start it or specify another daemon with -H or SWARM_HOST"
        )),
        Err(status) if is_transient(&status) => {
            Err(DaemonError::from(status)).context("swarmd did not respond")
        }
        Err(status) => Err(DaemonError::from(status).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reports_missing_daemon() {
        let error = Client::connect(&DaemonTarget::from_host("unix:///nonexistent/x.sock"))
            .await
            .err()
            .unwrap();
        assert!(error.to_string().starts_with("swarmd is not running at unix:///nonexistent"));
    }
}
