//! Dedicated runtime for Raft. Heartbeats are sent on time even if all other threads are busy, so load does not trigger
//! elections.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

use crate::disk::platform::Platform;

/// Number of worker threads: one for replication and one for applying entries.
const WORKER_THREADS: usize = 2;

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
        self.0.as_ref().map_or_else(Handle::current, |runtime| runtime.handle().clone())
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
