//! Threads that do nothing but Raft. A leader that decides for a second with all other threads still sends its heartbeats in
//! time: nobody is elected in its place because it is busy.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

use crate::disk::platform::Platform;

/// One decides what is replicated while the other applies what was.
const WORKER_THREADS: usize = 2;

/// They end when dropped.
pub(crate) struct RaftRuntime(Option<Runtime>);

impl RaftRuntime {
    /// None of their own where time is simulated: all that happens there happens in one thread.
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

    /// Where to spawn what belongs to Raft.
    pub(crate) fn handle(&self) -> Handle {
        self.0.as_ref().map_or_else(Handle::current, |runtime| runtime.handle().clone())
    }
}

impl Drop for RaftRuntime {
    fn drop(&mut self) {
        // Waiting for them is not allowed where futures run.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
