//! Keeps the process `swarmd-dns` running, which resolves names for this node's containers, and gives it the zones of the
//! networks and the sockets of the containers. The process outlives the daemon, and the daemon may outlive the process.

mod process;
mod state;

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

pub use self::process::Sockets;
pub use self::state::HealthCheck;
use self::state::{ResolverState, SEPARATOR};
use crate::protocol::WorkerSpec;
use crate::{Zone, ZoneChange};

/// How the process is started and where it is found.
#[derive(Debug, Clone)]
pub struct DnsProcessConfig {
    /// Program and arguments. The path of its socket is added as the last one.
    pub command: Vec<OsString>,
    /// Folder of the socket.
    pub dir: PathBuf,
}

/// Controls the resolver of this node's containers. Clones share it.
#[derive(Clone)]
pub struct Supervisor {
    /// Locked only on threads that may block, because each change waits for the process.
    state: Arc<Mutex<ResolverState>>,
    process_exited: Arc<Notify>,
}

impl Supervisor {
    /// Takes over the process of an earlier daemon. If it does not work with this one, it is ended, and the containers get other
    /// sockets.
    pub async fn open(config: DnsProcessConfig) -> io::Result<Self> {
        let process_exited = Arc::new(Notify::new());
        let notify = process_exited.clone();
        let open = move || {
            ResolverState::open(config.clone(), notify.clone()).or_else(|error| {
                tracing::warn!(%error, "could not take over the resolver of an earlier daemon");
                process::stop_all(&config.dir)?;
                ResolverState::open(config, notify)
            })
        };
        let state = tokio::task::spawn_blocking(open).await.map_err(io::Error::other)??;
        Ok(Self { state: Arc::new(Mutex::new(state)), process_exited })
    }

    /// Sets all names of a network.
    pub async fn set_zone(&self, network: &str, zone: Zone) -> io::Result<()> {
        let network = network.to_owned();
        self.with_state(move |state| state.set_zone(network, zone)).await
    }

    /// Changes some names of a network.
    pub async fn change_zone(&self, network: &str, change: ZoneChange) -> io::Result<()> {
        let network = network.to_owned();
        self.with_state(move |state| state.change_zone(&network, change)).await
    }

    pub async fn remove_zone(&self, network: &str) -> io::Result<()> {
        let network = network.to_owned();
        self.with_state(move |state| state.remove_zone(&network)).await
    }

    /// Ids of the networks that have names.
    pub async fn networks(&self) -> Vec<String> {
        self.with_state(|state| Ok(state.networks())).await.unwrap_or_default()
    }

    /// Does `work` for a task's container from now on. Returns false if there are no sockets for it yet.
    pub async fn serve(&self, task: &str, spec: WorkerSpec) -> io::Result<bool> {
        let name = worker_name(task, &spec);
        self.with_state(move |state| state.serve(name, spec)).await
    }

    /// Changes the work that is done for a container. Does nothing if the container is gone.
    pub async fn update(&self, task: &str, spec: WorkerSpec) -> io::Result<()> {
        let name = worker_name(task, &spec);
        self.with_state(move |state| state.update(&name, spec)).await
    }

    pub async fn set_sockets(
        &self,
        task: &str,
        spec: &WorkerSpec,
        sockets: Sockets,
    ) -> io::Result<()> {
        let name = worker_name(task, spec);
        self.with_state(move |state| state.set_sockets(&name, sockets)).await
    }

    /// Ends all work for a task.
    pub async fn remove_task(&self, task: &str) -> io::Result<()> {
        let task = task.to_owned();
        self.with_state(move |state| state.remove_task(&task)).await
    }

    /// Checks that the process runs and has everything, and repairs that. Returns the tasks that need new sockets.
    pub async fn check(&self) -> io::Result<HealthCheck> {
        self.with_state(ResolverState::check).await
    }

    /// How many questions containers have asked since the process began.
    pub async fn query_count(&self) -> io::Result<u64> {
        self.with_state(ResolverState::query_count).await
    }

    /// Waits until the process has ended by itself.
    pub async fn wait_for_exit(&self) {
        self.process_exited.notified().await;
    }

    async fn with_state<T: Send + 'static>(
        &self,
        f: impl FnOnce(&mut ResolverState) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let state = self.state.clone();
        let f = move || f(&mut state.lock());
        tokio::task::spawn_blocking(f).await.map_err(io::Error::other)?
    }
}

/// The name under which the process knows a piece of work: the task, and for a relay the port too.
fn worker_name(task: &str, spec: &WorkerSpec) -> String {
    match spec {
        WorkerSpec::Resolver(_) => task.to_owned(),
        WorkerSpec::Relay(relay) => format!("{task}{SEPARATOR}{}", relay.target.port()),
    }
}

/// Ends the process whose socket is in `dir`, if there is one, when the node leaves its cluster.
pub async fn stop_server(dir: &Path) -> io::Result<()> {
    let dir = dir.to_owned();
    let result = tokio::task::spawn_blocking(move || process::stop_all(&dir)).await;
    result.map_err(io::Error::other)?
}
