//! Dedicated runtime for Raft. Heartbeats are sent on time even if all other threads are busy, so
//! load does not trigger elections.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

use crate::disk::platform::Platform;

/// Number of worker threads. With several, the tasks that handle a heartbeat would wake each other
/// across threads, which costs more than the heartbeat itself. Long computations must use
/// [`swarm_budget::block_in_place`].
const WORKER_THREADS: usize = 1;

/// Raft runtime, shut down on drop.
pub(crate) struct RaftRuntime(Option<Runtime>);

impl RaftRuntime {
    /// Starts the runtime. Simulations are single-threaded and use the current runtime instead.
    pub(crate) fn start(platform: &Platform) -> io::Result<Self> {
        match platform {
            Platform::Host => {
                let mut builder = Builder::new_multi_thread();
                let builder =
                    builder.worker_threads(WORKER_THREADS).thread_name("raft").enable_all();
                builder.build().map(|runtime| Self(Some(runtime)))
            }
            #[cfg(feature = "simulation")]
            Platform::Simulated(..) => Ok(Self(None)),
        }
    }

    /// Returns the handle for spawning Raft tasks.
    pub(crate) fn handle(&self) -> Handle {
        match &self.0 {
            Some(runtime) => runtime.handle().clone(),
            None => Handle::current(),
        }
    }
}

impl Drop for RaftRuntime {
    fn drop(&mut self) {
        // A blocking shutdown is not allowed in an async context.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn tasks_run_during_a_long_computation() {
        let runtime = RaftRuntime::start(&Platform::Host).unwrap();
        let computation = runtime.handle().spawn(async {
            let (sender, receiver) = mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            swarm_budget::block_in_place(|| receiver.recv_timeout(Duration::from_secs(60)))
        });
        computation.await.unwrap().unwrap();
    }
}
