//! The interface between a task's actor and its container, so that tests of actors need no containers.
//!
//! Every method may be called again after a restart of the daemon, and must then find what was already done.

use std::sync::Arc;

use swarm_api::{ContainerStatus, NetworkAttachment, NodeDescription, PortConfig, Task};
use tokio::sync::watch;

/// How a container ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Exit {
    /// The exit code; 128 plus the signal if the container was killed.
    pub code: i32,
    /// The reason beyond the code: `out of memory`, `unhealthy container`.
    pub detail: Option<String>,
    /// Whether the node was restarted before anybody saw the end, and so may have caused it.
    pub node_restarted: bool,
}

impl std::fmt::Display for Exit {
    /// The error of a task whose container ended so, in Docker's words.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "task: non-zero exit ({})", self.code)?;
        let restarted = self.node_restarted.then_some("the node was restarted");
        self.detail.as_deref().or(restarted).map_or(Ok(()), |detail| write!(f, ": {detail}"))
    }
}

/// Why a step failed. The text becomes the task's error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// Another try would fail too: the task ends, as REJECTED before its start and as FAILED after.
    #[error("{0}")]
    Fatal(String),
    /// The cause may pass by itself: the step is tried again.
    #[error("{0}")]
    Temporary(String),
}

/// The networks that the task's container must be in.
pub fn desired_networks(task: &Task) -> Vec<NetworkAttachment> {
    task.networks.iter().filter(|attachment| !attachment.detaching).cloned().collect()
}

/// Life of one task's container.
#[tonic::async_trait]
pub trait Controller: Send + Sync + 'static {
    /// Gets the image, makes the sandbox and creates the container.
    async fn prepare(&self) -> Result<(), StepError>;
    /// Starts the container. Returns when it is ready to serve: when it is healthy, if it has a health check.
    async fn start(&self) -> Result<(), StepError>;
    /// Waits for the container's end.
    async fn wait(&self) -> Result<Exit, StepError>;
    /// Takes over a container that an earlier daemon has made, and makes again what ended with that daemon.
    async fn resume(&self) -> Result<(), StepError>;
    /// Attaches the running container to these networks, and detaches it from all others.
    async fn connect(&self, networks: &[NetworkAttachment]) -> Result<(), StepError>;
    /// Frees addresses, ports and names of an ended task. The container stays, for its log.
    async fn release(&self) -> Result<(), StepError>;
    /// Stops the container: signal, grace period, kill. No error if it never ran.
    async fn shutdown(&self) -> Result<(), StepError>;
    /// Removes the container and its sandbox.
    async fn remove(&self) -> Result<(), StepError>;
    /// The status of the container, once there is one.
    async fn status(&self) -> Option<ContainerStatus>;
    /// Ports of the host as they are bound.
    async fn host_ports(&self) -> Vec<PortConfig>;
    /// Messages about a slow preparation.
    fn progress(&self) -> watch::Receiver<String> {
        watch::channel(String::new()).1
    }
}

/// Makes controllers, and knows the node.
#[tonic::async_trait]
pub trait Executor: Send + Sync + 'static {
    async fn describe(&self) -> NodeDescription;
    /// The controller of `task`, whether or not its container exists already.
    fn controller(&self, task: &Task) -> Arc<dyn Controller>;
}
