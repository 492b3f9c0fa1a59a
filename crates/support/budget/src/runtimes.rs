//! The thread pools for API work. They are separate from the daemon's main runtime, so a handler that computes for a long time
//! delays neither heartbeats nor Raft messages.
//!
//! All threads keep the default scheduling priority: containers started from them would inherit a lower one.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};

use crate::tier::Pool;

/// Owner of the API thread pools. Must be dropped outside of any runtime, after the listeners have stopped.
#[derive(Debug)]
pub struct Runtimes {
    admin: Runtime,
    restricted: Runtime,
    anonymous: Runtime,
}

impl Runtimes {
    /// Starts 4 to 10 threads, depending on the number of cores. Idle blocking threads exit after `keep_alive`.
    pub fn start(keep_alive: Duration) -> io::Result<Self> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let start = |name: &str, threads: usize| {
            let mut builder = Builder::new_multi_thread();
            builder.worker_threads(threads).thread_name(name).thread_keep_alive(keep_alive);
            builder.enable_all().build()
        };
        Ok(Self {
            admin: start("api-admin", cores.clamp(2, 4))?,
            restricted: start("api-restricted", (cores / 2).clamp(1, 4))?,
            anonymous: start("api-anonymous", (cores / 4).clamp(1, 2))?,
        })
    }

    pub(crate) fn handles(&self, cluster: Handle) -> Handles {
        Handles {
            cluster,
            admin: self.admin.handle().clone(),
            restricted: self.restricted.handle().clone(),
            anonymous: self.anonymous.handle().clone(),
        }
    }
}

/// A handle for each pool.
#[derive(Debug)]
pub(crate) struct Handles {
    cluster: Handle,
    admin: Handle,
    restricted: Handle,
    anonymous: Handle,
}

impl Handles {
    /// Maps every pool to one runtime.
    pub fn single(handle: Handle) -> Self {
        let (admin, restricted, anonymous) = (handle.clone(), handle.clone(), handle.clone());
        Self { cluster: handle, admin, restricted, anonymous }
    }

    pub fn get(&self, pool: Pool) -> &Handle {
        match pool {
            Pool::Cluster => &self.cluster,
            Pool::Admin => &self.admin,
            Pool::Restricted => &self.restricted,
            Pool::Anonymous => &self.anonymous,
        }
    }
}
