//! Supervises the `swarmd-dns` process and provides it with the network zones and container
//! sockets. The daemon and the DNS server can restart independently.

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
use self::state::{PORT_SEPARATOR, SupervisorState};
use crate::protocol::{Ipv6Relay, WorkerSpec};
use crate::{Zone, ZoneChange};

/// Configuration for starting and locating the DNS server process.
#[derive(Debug, Clone)]
pub struct DnsProcessConfig {
    /// Binary and arguments. The control socket path is appended as the last argument.
    pub command: Vec<OsString>,
    /// Directory containing the control socket.
    pub dir: PathBuf,
}

/// Handle to the DNS server on this node. Clones share the same state.
#[derive(Clone)]
pub struct Supervisor {
    /// Must only be locked on blocking threads, because every update waits for the server to
    /// respond.
    state: Arc<Mutex<SupervisorState>>,
    process_exited: Arc<Notify>,
}

impl Supervisor {
    /// Reattaches to the server started by a previous daemon. If that fails, the server is stopped
    /// and the containers need new sockets.
    pub async fn open(config: DnsProcessConfig) -> io::Result<Self> {
        let process_exited = Arc::new(Notify::new());
        let notify = process_exited.clone();

        let state = tokio::task::spawn_blocking(move || {
            SupervisorState::open(config.clone(), notify.clone()).or_else(|error| {
                tracing::warn!(%error, "failed to reattach to existing DNS server");
                process::stop_all(&config.dir)?;
                SupervisorState::open(config, notify)
            })
        })
        .await
        .map_err(io::Error::other)??;

        Ok(Self { state: Arc::new(Mutex::new(state)), process_exited })
    }

    /// Replaces the zone for a network.
    pub async fn set_zone(&self, network: &str, zone: Zone) -> io::Result<()> {
        let network = network.to_owned();
        self.with_state(move |state| state.set_zone(network, zone)).await
    }

    /// Applies an incremental update to the zone for a network.
    pub async fn update_zone(&self, network: &str, change: ZoneChange) -> io::Result<()> {
        let network = network.to_owned();
        self.with_state(move |state| state.update_zone(&network, change)).await
    }

    /// Removes the zone for a network.
    pub async fn remove_zone(&self, network: &str) -> io::Result<()> {
        let network = network.to_owned();
        self.with_state(move |state| state.remove_zone(&network)).await
    }

    /// Returns the IDs of all networks that have a zone.
    pub async fn networks(&self) -> Vec<String> {
        self.with_state(|state| Ok(state.networks())).await.unwrap_or_default()
    }

    /// Returns the IPv6 relays, including those that a previous daemon has started.
    pub async fn ipv6_relays(&self) -> Vec<Ipv6Relay> {
        self.with_state(|state| Ok(state.ipv6_relays())).await.unwrap_or_default()
    }

    /// Starts a worker for a task's container. Returns `false` if its sockets have not been set
    /// yet.
    pub async fn start_worker(&self, task: &str, spec: WorkerSpec) -> io::Result<bool> {
        let name = worker_name(task, &spec);
        self.with_state(move |state| state.start_worker(name, spec)).await
    }

    /// Updates the configuration of a container's worker. Has no effect if the container no longer
    /// exists.
    pub async fn update_worker(&self, task: &str, spec: WorkerSpec) -> io::Result<()> {
        let name = worker_name(task, &spec);
        self.with_state(move |state| state.update_worker(&name, spec)).await
    }

    /// Sets the sockets of a task's worker. Has no effect if the task has been removed.
    pub async fn set_sockets(
        &self,
        task: &str,
        spec: &WorkerSpec,
        sockets: Sockets,
    ) -> io::Result<()> {
        let name = worker_name(task, spec);
        self.with_state(move |state| state.set_sockets(&name, sockets)).await
    }

    /// Stops all workers for a task.
    pub async fn remove_task(&self, task: &str) -> io::Result<()> {
        let task = task.to_owned();
        self.with_state(move |state| state.remove_task(&task)).await
    }

    /// Verifies that the server is running and up to date, and repairs it if necessary. Returns the
    /// tasks that need new sockets.
    pub async fn check_health(&self) -> io::Result<HealthCheck> {
        self.with_state(SupervisorState::check_health).await
    }

    /// Returns the number of queries received since the server started.
    pub async fn query_count(&self) -> io::Result<u64> {
        self.with_state(SupervisorState::query_count).await
    }

    /// Returns the names that containers have recently looked up in vain, by task.
    pub async fn unknown_names(
        &self,
    ) -> io::Result<std::collections::BTreeMap<String, Vec<String>>> {
        self.with_state(SupervisorState::unknown_names).await
    }

    /// Waits until the server exits unexpectedly.
    pub async fn wait_for_exit(&self) {
        self.process_exited.notified().await;
    }

    async fn with_state<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut SupervisorState) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let state = self.state.clone();
        tokio::task::spawn_blocking(move || work(&mut state.lock()))
            .await
            .map_err(io::Error::other)?
    }
}

/// Returns the name that identifies a worker: the task ID, followed by the port for a relay.
fn worker_name(task: &str, spec: &WorkerSpec) -> String {
    match spec {
        WorkerSpec::Resolver(_) | WorkerSpec::Ipv6Relay(_) => task.to_owned(),
        WorkerSpec::Relay(relay) => format!("{task}{PORT_SEPARATOR}{}", relay.target.port()),
    }
}

/// Stops any server with a control socket in `dir`. Called when the node leaves the cluster.
pub async fn stop_server(dir: &Path) -> io::Result<()> {
    let dir = dir.to_owned();
    let result = tokio::task::spawn_blocking(move || process::stop_all(&dir)).await;
    result.map_err(io::Error::other)?
}
