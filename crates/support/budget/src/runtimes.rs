//! The thread pools for API work. They are separate from the daemon's main runtime, so a handler
//! that computes for a long time delays neither heartbeats nor Raft messages.
//!
//! All threads keep the default scheduling priority: containers started from them would inherit a
//! lower one.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

use crate::tier::Pool;

/// Owner of the API thread pools. Must be dropped outside of any runtime, after the listeners have
/// stopped.
#[derive(Debug)]
pub struct Runtimes {
    transfer: Runtime,
    admin: Runtime,
    restricted: Runtime,
    anonymous: Runtime,
}

impl Runtimes {
    /// Starts 6 to 14 threads, depending on the number of cores. Idle blocking threads exit after
    /// `keep_alive`.
    pub fn start(keep_alive: Duration) -> io::Result<Self> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Ok(Self {
            transfer: start_pool("transfer", cores.clamp(2, 4), keep_alive)?,
            admin: start_pool("api-admin", cores.clamp(2, 4), keep_alive)?,
            restricted: start_pool("api-restricted", (cores / 2).clamp(1, 4), keep_alive)?,
            anonymous: start_pool("api-anonymous", (cores / 4).clamp(1, 2), keep_alive)?,
        })
    }

    pub(crate) fn handles(&self, cluster: Handle) -> Handles {
        Handles {
            cluster,
            transfer: self.transfer.handle().clone(),
            admin: self.admin.handle().clone(),
            restricted: self.restricted.handle().clone(),
            anonymous: self.anonymous.handle().clone(),
        }
    }
}

fn start_pool(name: &str, threads: usize, keep_alive: Duration) -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name(name)
        .thread_keep_alive(keep_alive)
        .enable_all()
        .build()
}

/// A handle for each pool.
#[derive(Debug)]
pub(crate) struct Handles {
    cluster: Handle,
    transfer: Handle,
    admin: Handle,
    restricted: Handle,
    anonymous: Handle,
}

impl Handles {
    /// Maps every pool to one runtime.
    pub fn single(handle: Handle) -> Self {
        Self {
            transfer: handle.clone(),
            admin: handle.clone(),
            restricted: handle.clone(),
            anonymous: handle.clone(),
            cluster: handle,
        }
    }

    pub fn get(&self, pool: Pool) -> &Handle {
        match pool {
            Pool::Cluster => &self.cluster,
            Pool::Transfer => &self.transfer,
            Pool::Admin => &self.admin,
            Pool::Restricted => &self.restricted,
            Pool::Anonymous => &self.anonymous,
        }
    }
}

/// Runs `work` on the calling thread, while another thread takes over the runtime's other tasks.
///
/// Unlike a call to `spawn_blocking`, `work` cannot outlive a canceled task, so a write cannot
/// restore a file that was deleted after the cancellation. Other futures of the same task wait.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // Tokio's function panics in a single-threaded runtime, such as a simulation's.
        _ => work(),
    }
}
