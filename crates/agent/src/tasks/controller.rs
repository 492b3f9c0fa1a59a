//! Interface between a task's actor and its container, which allows actors to be tested without
//! containers.
//!
//! Every method must be idempotent, because it may be called again after a daemon restart.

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
    /// Transient error. The step is retried.
    #[error("{0}")]
    Temporary(String),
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
    /// Returns whether the container ended because the node restarted.
    fn was_lost_in_reboot(&self) -> bool {
        false
    }
    /// Returns whether the container was killed because its singleton lease expired.
    fn has_lost_lease(&self) -> bool {
        false
    }
    /// Returns whether a step failed because no registry and no other node supplied an image.
    fn is_image_unavailable(&self) -> bool {
        false
    }
    /// Returns whether a step failed because the command does not exist or is not executable.
    fn is_command_not_executable(&self) -> bool {
        false
    }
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
    /// Returns the container status, or `None` if the container does not exist.
    fn status(&self) -> BoxFuture<'_, Option<ContainerStatus>>;
    /// Returns the currently bound host ports.
    fn host_ports(&self) -> BoxFuture<'_, Vec<PortConfig>>;
    /// Subscribes to progress messages from a slow `prepare` or `start`.
    fn progress(&self) -> watch::Receiver<String> {
        let (_sender, receiver) = watch::channel(String::new());
        receiver
    }
    /// Returns whether, as of the latest progress message, the task waits only for a move or
    /// restore to be committed.
    fn is_awaiting_volumes(&self) -> bool {
        false
    }
    /// Returns whether, as of the latest progress message, a post-start hook has yet to succeed.
    fn is_post_start_pending(&self) -> bool {
        false
    }
    /// Returns what failed during `shutdown` without preventing the stop: the wait for the task's
    /// requests, or a pre-stop hook.
    fn pre_stop_errors(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async move { Vec::new() })
    }
    /// Returns the addresses that this node has allocated for the task, each with its network ID.
    fn allocated_addresses(&self) -> Vec<(IdBuf<Network>, std::net::Ipv4Addr)> {
        Vec::new()
    }
    /// Returns what is known about the application in the container.
    fn observations(&self) -> Option<TaskObservations> {
        None
    }
    /// Adds the evidence of a failed container that is lost when its networks are released.
    fn observe_failure(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
    /// Observes the running container until [`Self::observations`] differs from `reported`.
    fn observations_changed(&self, _reported: Option<TaskObservations>) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }
    /// Returns the named volumes that `prepare` created empty.
    fn created_volumes(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Creates controllers and describes the node.
pub trait Executor: Send + Sync + 'static {
    /// Returns the node's description for the managers, without its TLS information.
    fn describe(&self) -> BoxFuture<'_, NodeDescription>;
    /// Returns a controller for `task`. The container may or may not exist yet.
    fn controller(&self, task: &Task) -> Arc<dyn TaskController>;
}
