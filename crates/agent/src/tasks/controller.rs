//! Interface between a task's actor and its container, which allows actors to be tested without
//! containers.
//!
//! Every method must be idempotent, because it may be called again after a daemon restart.

use std::net::Ipv4Addr;
use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_api::id::IdBuf;
use swarm_api::{
    ContainerStatus, Network, NetworkAttachment, NodeDescription, PortConfig, Task,
    TaskObservations,
};
use tokio::sync::watch;

/// Exit status of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Exit {
    /// Exit code, or 128 plus the signal number if the container was killed.
    pub code: i32,
    /// Additional reason, such as `out of memory` or `unhealthy container`.
    pub detail: Option<String>,
    /// Whether the node restarted before the exit was observed, and so may have caused it.
    pub node_restarted: bool,
}

impl std::fmt::Display for Exit {
    /// Formats the exit as a task error, matching Docker's format.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "task: non-zero exit ({})", self.code)?;
        match &self.detail {
            Some(detail) => write!(f, ": {detail}"),
            None if self.node_restarted => f.write_str(": the node was restarted"),
            None => Ok(()),
        }
    }
}

/// Error from a task step. The message becomes the task's error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// Permanent error. The task is marked REJECTED if it has not started, and FAILED otherwise.
    #[error("{0}")]
    Fatal(String),
    /// Permanent error: no registry and no other node supplied an image.
    #[error("{0}")]
    ImageUnavailable(String),
    /// Permanent error: the command does not exist or is not executable.
    #[error("{0}")]
    NotExecutable(String),
    /// Transient error. The step is retried.
    #[error("{0}")]
    Temporary(String),
}

/// The progress of a slow `prepare` or `start`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    pub message: String,
    /// Whether the task waits only for a move or restore to be committed.
    pub is_awaiting_volumes: bool,
    /// Whether a post-start hook has yet to succeed.
    pub is_post_start_pending: bool,
}

/// The facts about a task at one moment.
#[derive(Debug, Clone, Default)]
pub struct ControllerStatus {
    /// `None` if the container does not exist.
    pub container: Option<ContainerStatus>,
    /// Whether the container ended because the node restarted.
    pub was_lost_in_reboot: bool,
    /// Whether the container was killed because its singleton lease expired.
    pub has_lost_lease: bool,
    /// The currently bound host ports.
    pub host_ports: Vec<PortConfig>,
    /// The addresses that this node has allocated for the task, each with its network ID.
    pub allocated_addresses: Vec<(IdBuf<Network>, Ipv4Addr)>,
    /// The named volumes that `prepare` created empty.
    pub created_volumes: Vec<String>,
    /// The observations of the application in the container.
    pub observations: Option<TaskObservations>,
    /// The failures of `shutdown` that did not prevent the stop: the wait for the task's
    /// requests, or a pre-stop hook.
    pub pre_stop_errors: Vec<String>,
}

/// Returns the networks that the task's container must be attached to.
pub fn desired_networks(task: &Task) -> Vec<NetworkAttachment> {
    task.networks.iter().filter(|attachment| !attachment.detaching).cloned().collect()
}

/// Controls the lifecycle of a task's container.
pub trait TaskController: Send + Sync + 'static {
    /// Fetches the image, waits for the managed volumes, and creates the sandbox and the container.
    fn prepare(&self) -> BoxFuture<'_, Result<(), StepError>>;
    /// Starts the container, runs its hooks and waits until it is ready. A container with a health
    /// check is ready once healthy.
    fn start(&self) -> BoxFuture<'_, Result<(), StepError>>;
    /// Waits for the container to exit.
    fn wait(&self) -> BoxFuture<'_, Result<Exit, StepError>>;
    /// Takes over a container created by a previous daemon and restores the state that was lost
    /// when that daemon exited.
    fn resume(&self) -> BoxFuture<'_, Result<(), StepError>>;
    /// Waits for assignments, and returns whether they arrived in time.
    fn wait_for_managers(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move { true })
    }
    /// Starts the container again after a reboot, and waits until it is ready.
    fn restart(&self) -> BoxFuture<'_, Result<(), StepError>> {
        self.start()
    }
    /// Attaches the running container to exactly these networks, detaching it from any other.
    fn set_networks<'a>(
        &'a self,
        networks: &'a [NetworkAttachment],
    ) -> BoxFuture<'a, Result<(), StepError>>;
    /// Releases the addresses, ports and DNS names of a terminated task. The container is retained
    /// for its logs.
    fn release_networks(&self) -> BoxFuture<'_, Result<(), StepError>>;
    /// Sends the stop signal and kills the container after the grace period. Succeeds if the
    /// container never ran.
    fn shutdown(&self) -> BoxFuture<'_, Result<(), StepError>>;
    /// Kills the container at once, without its hooks. Succeeds if it is not running.
    fn kill(&self) -> BoxFuture<'_, Result<(), StepError>>;
    /// Removes the container and its sandbox.
    fn remove(&self) -> BoxFuture<'_, Result<(), StepError>>;
    /// Returns the current facts about the task.
    fn status(&self) -> BoxFuture<'_, ControllerStatus>;
    /// Subscribes to the progress of `prepare` and `start`.
    fn progress(&self) -> watch::Receiver<Progress> {
        watch::Sender::default().subscribe()
    }
    /// Observes the running container, and returns the observations once they differ from
    /// `reported`.
    fn observe(
        &self,
        _reported: Option<TaskObservations>,
    ) -> BoxFuture<'_, Option<TaskObservations>> {
        Box::pin(std::future::pending())
    }
    /// Adds the evidence of a failed container that is lost when its networks are released.
    fn observe_failure(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// Creates controllers and describes the node.
pub trait Executor: Send + Sync + 'static {
    /// Returns the node's description for the managers, without its TLS information.
    fn describe(&self) -> BoxFuture<'_, NodeDescription>;
    /// Returns a controller for `task`. The container may or may not exist yet.
    fn controller(&self, task: &Task) -> Arc<dyn TaskController>;
}
