//! Runs the checks in the background, so that start times do not depend on when `doctor` runs.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_problem::Depth;
use swarm_raft_store::{Change, View};
use tokio::time::Instant;

use super::ProblemList;

const MIN_INTERVAL: Duration = Duration::from_secs(30);
/// Ratio of the pause after a run to its duration, which bounds the CPU usage in large clusters.
const IDLE_RATIO: u32 = 200;

pub(crate) struct Monitor {
    list: ProblemList,
    /// Store version of the last run. An idle cluster is not checked again.
    checked_version: AtomicU64,
}

impl Monitor {
    pub fn new(list: ProblemList) -> Self {
        Self { list, checked_version: AtomicU64::default() }
    }
}

impl Controller for Monitor {
    type Input = ();
    const NAME: &'static str = "problems";

    fn is_relevant(_: &Change) -> bool {
        false
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    fn first_delay(&self, _: &str) -> Duration {
        MIN_INTERVAL
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let started = Instant::now();
        let view = self.list.store.view();
        if self.checked_version.swap(view.version(), Ordering::Relaxed) != view.version() {
            self.list.checks.run(&view, self.list.clock.now(), Depth::Checks).await;
        }
        Ok(Next::after(MIN_INTERVAL.max(started.elapsed() * IDLE_RATIO)))
    }
}
