//! The engine, which manages the containers of a node.
//!
//! Each container has a record on the disk, and each live container has a shim. So the engine can be closed and opened again at
//! any time without an effect on running containers.

mod attach;
mod client;
mod commit;
mod create;
mod events;
mod exec;
mod exec_sync;
mod files;
mod health;
mod lifecycle;
mod masked_paths;
mod pending_volumes;
mod propagation;
mod resolv_conf;
mod resolve;
mod restore;
mod secrets;
mod shim_binary;
mod spool;
mod update;
mod usage;
mod wait;

pub use attach::{Attachment, Output};
pub use create::Rootfs;
pub use events::{ContainerAction, ContainerEvent};
pub use exec::{Session, SessionEvent, SessionInput, SessionTerminal};
pub use lifecycle::STOP_GRACE;
pub use resolve::{DEFAULT_PATH, signal};
pub use usage::{Counters, Sample, Traffic, read_traffic};
pub use wait::Condition;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use client::ShimCall;
use parking_lot::{Mutex, MutexGuard, RwLock};
use shim_binary::ShimBinary;
use tokio::sync::{Notify, broadcast, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::image::{ImageStore, RegistryAccess};
use crate::log::{LogOptions, reader};
use crate::plan::file;
use crate::state::Record;
use crate::volume::VolumeStore;
use crate::{ContainerState, EngineError, ExitStatus, HealthLog, HealthState, Phase};

/// The folders and settings of an engine.
#[derive(Debug, Clone)]
pub struct EngineConfig {
    /// The folder for images, volumes, records and logs. It must survive a reboot.
    pub root: PathBuf,
    /// The folder for sockets and mount points. A reboot may empty it.
    pub run_dir: PathBuf,
    /// The path of the program `swarmd-shim`.
    pub shim: PathBuf,
    /// The parent of the containers' cgroups. Each group has the container's id as its name.
    pub cgroup_parent: String,
    /// How to connect to registries.
    pub registries: RegistryAccess,
}

/// The engine. Clones share everything.
#[derive(Clone)]
pub struct Engine {
    inner: Arc<Inner>,
}

struct Inner {
    config: EngineConfig,
    images: ImageStore,
    volumes: VolumeStore,
    containers: Mutex<ContainerTable>,
    events: broadcast::Sender<ContainerEvent>,
    /// The copy of the shim's program, which is made for the first container.
    shim: Mutex<Option<Arc<ShimBinary>>>,
    /// Ends the tasks that watch containers, but not the containers.
    closed: CancellationToken,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

#[derive(Default)]
struct ContainerTable {
    by_id: HashMap<String, Arc<Entry>>,
    /// The ids of containers by their names, including those that are being created.
    names: HashMap<String, String>,
}

/// One container in memory.
struct Entry {
    id: String,
    record: RwLock<Arc<Record>>,
    phase: watch::Sender<Phase>,
    /// The last end of the container, told at each end.
    last_exit: watch::Sender<Option<ExitStatus>>,
    /// Becomes true when the container is removed.
    removed: watch::Sender<bool>,
    /// Held while the container is set up and started, or changed.
    op_lock: Arc<tokio::sync::Mutex<()>>,
    /// Whether the container has ended and its log is complete.
    exited: watch::Sender<bool>,
    health: watch::Sender<HealthState>,
    /// Why the last health check failed; empty if it did not.
    health_failure: Mutex<String>,
    health_log: Mutex<Arc<HealthLog>>,
    live: Mutex<LiveState>,
    /// Told when the shim hangs and must be killed.
    shim_hung: Notify,
}

#[derive(Default)]
struct LiveState {
    pid: Option<i32>,
    started_at: Option<u64>,
    is_paused: bool,
    /// Those who wait for the container's next start, to see all that it writes.
    attach_waiters: Vec<oneshot::Sender<ShimCall>>,
}

impl Entry {
    fn new(record: Record, phase: Phase) -> Self {
        let last_exit = match &phase {
            Phase::Exited(status) => Some(status.clone()),
            Phase::Created | Phase::Running => None,
        };
        let exited = last_exit.is_some();
        Self {
            id: record.id.clone(),
            record: RwLock::new(Arc::new(record)),
            phase: watch::Sender::new(phase),
            last_exit: watch::Sender::new(last_exit),
            removed: watch::Sender::new(false),
            op_lock: Arc::default(),
            exited: watch::Sender::new(exited),
            health: watch::Sender::new(HealthState::None),
            health_failure: Mutex::default(),
            health_log: Mutex::default(),
            live: Mutex::default(),
            shim_hung: Notify::new(),
        }
    }

    fn live(&self) -> MutexGuard<'_, LiveState> {
        self.live.lock()
    }

    /// Whether a shim has set the container up, and its first process exists.
    fn is_set_up(&self) -> bool {
        self.live().pid.is_some()
    }

    fn record(&self) -> Arc<Record> {
        self.record.read().clone()
    }

    fn name(&self) -> String {
        self.record.read().name.clone()
    }

    fn state(&self) -> ContainerState {
        let (pid, started_at, is_paused) = {
            let live = self.live();
            (live.pid, live.started_at, live.is_paused)
        };
        let record = self.record();
        ContainerState {
            id: self.id.clone(),
            name: record.name.clone(),
            image_id: record.image_id.clone(),
            phase: self.phase.borrow().clone(),
            is_paused,
            pid,
            created_at: record.created_at,
            started_at,
            health: *self.health.borrow(),
            health_failure: self.health_failure.lock().clone(),
            health_log: self.health_log.lock().clone(),
            record,
        }
    }
}

impl Engine {
    /// Opens the engine and takes over existing containers. Running ones keep running, and none is restarted.
    pub async fn open(config: EngineConfig) -> Result<Self, EngineError> {
        for dir in [config.root.join("containers"), config.run_dir.clone()] {
            tokio::fs::create_dir_all(&dir)
                .await
                .map_err(EngineError::io(format!("make {}", dir.display())))?;
        }
        let group = format!("/{}/any", config.cgroup_parent.trim_matches('/'));
        // This comes early because it may move this process to another cgroup. After an error, the engine works but refuses
        // new containers with the same reason.
        if let Err(error) = blocking(move || Ok(crate::cgroup::prepare(&group)?)).await {
            tracing::warn!(%error, "could not prepare cgroups: containers cannot run");
        }
        let images = ImageStore::open(config.root.join("images"), config.registries.clone());
        let images = images.await.map_err(EngineError::Image)?;
        let dir = config.root.join("volumes");
        let volumes = blocking(move || VolumeStore::open(dir)).await?;
        let inner = Inner {
            config,
            images,
            volumes,
            containers: Mutex::default(),
            events: broadcast::Sender::new(events::BACKLOG),
            shim: Mutex::default(),
            closed: CancellationToken::new(),
        };
        let engine = Self { inner: Arc::new(inner) };
        engine.restore().await?;
        engine.watch_resolv_conf();
        Ok(engine)
    }

    /// The node's images.
    pub fn images(&self) -> &ImageStore {
        &self.inner.images
    }

    /// The node's volumes.
    pub fn volumes(&self) -> &VolumeStore {
        &self.inner.volumes
    }

    /// All containers, oldest first.
    pub fn list(&self) -> Vec<ContainerState> {
        let mut states: Vec<ContainerState> =
            self.table().by_id.values().map(|entry| entry.state()).collect();
        states.sort_by_key(|state| state.created_at);
        states
    }

    /// Finds a container by its id, its name, or the unique beginning of its id.
    pub fn inspect(&self, id: &str) -> Result<ContainerState, EngineError> {
        Ok(self.entry(id)?.state())
    }

    /// The present and future results of a container's health checks.
    pub fn health(&self, id: &str) -> Result<watch::Receiver<HealthState>, EngineError> {
        Ok(self.entry(id)?.health.subscribe())
    }

    /// Reads a container's output. If it is followed, the lines end with the container. Must be called on the runtime.
    pub fn logs(&self, id: &str, options: LogOptions) -> Result<reader::Lines, EngineError> {
        let entry = self.entry(id)?;
        let dir = self.dir(&entry.id).join(file::LOG);
        Ok(reader::read(dir, options, entry.exited.subscribe()))
    }

    fn entry(&self, id: &str) -> Result<Arc<Entry>, EngineError> {
        let table = self.table();
        let id = table.names.get(id).map_or(id, String::as_str);
        if let Some(entry) = table.by_id.get(id) {
            return Ok(entry.clone());
        }
        let mut matches = table.by_id.iter().filter(|(full, _)| full.starts_with(id));
        match (matches.next(), matches.next()) {
            (Some((_, entry)), None) if !id.is_empty() => Ok(entry.clone()),
            _ => Err(EngineError::NotFound(id.to_owned())),
        }
    }

    fn table(&self) -> MutexGuard<'_, ContainerTable> {
        self.inner.containers.lock()
    }

    /// The program for new shims. The first call blocks on the disk.
    fn shim(&self) -> Result<Arc<ShimBinary>, EngineError> {
        let mut copy = self.inner.shim.lock();
        if let Some(binary) = &*copy {
            return Ok(binary.clone());
        }
        let path = &self.inner.config.shim;
        let binary = ShimBinary::copy_from(path)
            .map_err(EngineError::io(format!("copy the shim {}", path.display())))?;
        Ok(copy.insert(Arc::new(binary)).clone())
    }

    /// The folder of a container, which survives a reboot.
    fn dir(&self, id: &str) -> PathBuf {
        self.inner.config.root.join("containers").join(id)
    }

    /// The runtime folder of a container. Its path is short, because that of a socket is limited.
    fn run_dir(&self, id: &str) -> PathBuf {
        self.inner.config.run_dir.join(&id[..id.len().min(16)])
    }
}

/// Runs disk work off the runtime.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, EngineError> + Send + 'static,
) -> Result<T, EngineError> {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|e| Err(EngineError::io("engine work")(std::io::Error::other(e))))
}
