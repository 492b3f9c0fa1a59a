//! Trials: temporary containers that run a service's image on restored data, to load a dump or to
//! check that the service starts. This module is the interface, which the tasks implement.

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_api::Task;

/// Description of a trial.
pub struct Trial {
    /// The task to imitate.
    pub task: Arc<Task>,
    /// Name of the volume that `dir` replaces.
    pub volume: String,
    pub dir: PathBuf,
    /// Program to run to its end. If `None`, the task's command runs until it is healthy.
    pub args: Option<Vec<String>>,
}

/// Result of a trial.
pub enum TrialEnd {
    Exited { code: i32, output: Vec<u8> },
    Healthy,
    Unhealthy { reason: String },
    NoHealthCheck,
}

/// The reason why the container of a trial could not run.
pub type TrialError = Box<dyn std::error::Error + Send + Sync>;

/// Runs trials.
pub trait Trials: Send + Sync {
    /// Runs a trial. Its container is removed even if the future is dropped.
    fn run(&self, trial: Trial) -> BoxFuture<'_, Result<TrialEnd, TrialError>>;
}
