//! The engine, which manages the containers on a node.
//!
//! Each container has an on-disk record, and each live container has a shim. The engine can
//! therefore be closed and reopened at any time without affecting running containers.

mod admission;
mod attach;
mod client;
mod commit;
mod create;
mod devices;
mod docker_config;
mod events;
mod exec;
mod exec_sync;
mod files;
mod health;
mod hooks;
mod hosts_file;
mod hung_shim;
mod image_labels;
mod image_volumes;
mod ipc;
mod lifecycle;
mod local_data;
mod log_retention;
mod log_urls;
mod logs;
mod masked_paths;
mod memory_groups;
mod mount_list;
mod mounts;
mod oom;
mod operation_lock;
mod pending_volumes;
mod plugin_volumes;
pub(crate) mod pressure;
mod propagation;
mod resolv_conf;
mod resolve;
mod restore;
mod secrets;
mod self_test;
mod setting_up;
mod shim_binary;
mod spool;
mod update;
mod usage;
mod volume_users;
mod wait;

pub use attach::{Attachment, Output};
pub use create::Rootfs;
pub use events::{ContainerAction, ContainerEvent};
pub use exec::{Session, SessionEvent, SessionInput, SessionTerminal};
pub use hooks::HookError;
pub use lifecycle::DEFAULT_STOP_GRACE_PERIOD;
pub use log_retention::LogRetention;
pub use logs::LogDrivers;
pub use mount_list::ListedMount;
pub use resolve::DEFAULT_PATH;
pub use usage::{Sample, Traffic, TrafficCounters, read_traffic};
pub use volume_users::VolumePause;
pub use wait::WaitCondition;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use client::ShimCall;
use operation_lock::OperationLock;
use parking_lot::{Mutex, MutexGuard, RwLock};
use shim_binary::{ShimBinary, ShimSource};
use swarm_image::{ImageStore, RegistryAccess};
use tokio::sync::{Notify, broadcast, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use crate::apparmor::AppArmor;
use crate::log::archive::Archive;
use crate::plugin::Registry;
use crate::state::Record;
use crate::volume::VolumeStore;
use crate::{ContainerState, EngineError, ExitStatus, HealthLog, HealthState, Phase};

/// The subdirectory of the root for the logs of removed tasks.
pub const LOG_ARCHIVE_DIR: &str = "log-archive";
/// The subdirectory of the root for the cache mounts of builds.
pub const CACHE_MOUNT_DIR: &str = "build-caches";

/// Engine directories and settings.
#[derive(Debug, Clone)]
pub struct EngineConfig {
    /// Directory for images, volumes, records and logs. Must persist across reboots.
    pub root: PathBuf,
    /// Directory for sockets and mount points. May be cleared on reboot.
    pub run_dir: PathBuf,
    /// Path to the `swarmd-shim` binary.
    pub shim_path: PathBuf,
    /// Ancestor of the container cgroups; see [`crate::cgroup::driver`].
    pub cgroup_parent: String,
    /// CDI directories and default namespace modes.
    pub runtime: crate::RuntimeConfig,
    /// Registry connection settings.
    pub registries: RegistryAccess,
    /// Directories that contain the sockets and spec files of plugins, in order of precedence.
    pub plugin_dirs: Vec<PathBuf>,
}

/// Handle to the container engine. Clones share state.
#[derive(Clone)]
pub struct Engine {
    inner: Arc<Inner>,
}

struct Inner {
    config: EngineConfig,
    cgroups: crate::cgroup::driver::Layout,
    apparmor: AppArmor,
    images: ImageStore,
    volumes: VolumeStore,
    containers: Mutex<ContainerTable>,
    setting_up: setting_up::SettingUp,
    memory_groups: memory_groups::MemoryGroups,
    events: broadcast::Sender<ContainerEvent>,
    shim: ShimSource,
    log_drivers: OnceLock<Arc<dyn LogDrivers>>,
    log_archive: Archive,
    /// Stops the container monitoring tasks. Containers keep running.
    shutdown: CancellationToken,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}

#[derive(Default)]
struct ContainerTable {
    by_id: HashMap<String, Arc<ContainerEntry>>,
    /// Container IDs by name, including containers that are being created.
    ids_by_name: HashMap<String, String>,
}

/// In-memory state of a container.
struct ContainerEntry {
    id: String,
    record: RwLock<Arc<Record>>,
    phase: watch::Sender<Phase>,
    /// Most recent exit status, updated on every exit.
    last_exit: watch::Sender<Option<ExitStatus>>,
    /// Set to `true` when the container is removed.
    removed: watch::Sender<bool>,
    /// Set to `true` when a client has attached.
    attached: watch::Sender<bool>,
    /// Serializes setup, start and update operations.
    op_lock: OperationLock,
    /// Whether the container has exited and its log is complete.
    exited: watch::Sender<bool>,
    health: watch::Sender<HealthState>,
    /// Failure reason of the last health check, or empty if it passed.
    health_failure: Mutex<String>,
    health_log: Mutex<Arc<HealthLog>>,
    /// State of the current run.
    live: Mutex<LiveState>,
    /// Notified when the shim is unresponsive and must be killed.
    shim_hung: Notify,
}

#[derive(Default)]
struct LiveState {
    pid: Option<i32>,
    started_at: Option<u64>,
    is_paused: bool,
    /// Number of times the container has been paused.
    pause_count: u64,
    /// Clients that attached before the next start in order to receive all output.
    attach_waiters: Vec<oneshot::Sender<ShimCall>>,
}

impl ContainerEntry {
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
            attached: watch::Sender::new(false),
            op_lock: OperationLock::default(),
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

    fn set_paused(&self, is_paused: bool) {
        let mut live = self.live();
        live.is_paused = is_paused;
        if is_paused {
            live.pause_count += 1;
        }
    }

    /// Returns whether a shim has set up the container and its main process exists.
    fn is_set_up(&self) -> bool {
        self.live().pid.is_some()
    }

    fn record(&self) -> Arc<Record> {
        self.record.read().clone()
    }

    fn is_plugin(&self) -> bool {
        self.record.read().spec.owner == crate::Owner::Plugin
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
    /// Opens the engine and restores existing containers. Running containers keep running, and no
    /// container is restarted.
    pub async fn open(config: EngineConfig) -> Result<Self, EngineError> {
        for dir in [config.root.join("containers"), config.run_dir.clone()] {
            tokio::fs::create_dir_all(&dir)
                .await
                .map_err(EngineError::io(format!("create {}", dir.display())))?;
        }

        let driver = config.runtime.cgroup_driver;
        let parent = config.cgroup_parent.clone();
        let cgroups =
            spawn_blocking(move || crate::cgroup::driver::Layout::detect(driver, &parent))
                .await??;

        // Prepare the cgroups early, because this may move the daemon to another cgroup. On
        // failure, the engine still opens, and creating a container fails with the same error.
        let cgroup = cgroups.default_cgroup("any");
        if let Err(error) =
            spawn_blocking(move || crate::cgroup::prepare_ancestors(&cgroup)).await?
        {
            tracing::warn!(%error, "failed to prepare cgroups; containers cannot be started");
        }

        let images = ImageStore::open(config.root.join("images"), config.registries.clone());
        let images = images.await.map_err(EngineError::Image)?;

        let root = config.root.clone();
        if let Err(error) = spawn_blocking(move || crate::docker_root::create_layout(&root)).await?
        {
            tracing::warn!(%error, "failed to create the view of Docker's data directory");
        }

        let dir = config.root.join("volumes");
        let volumes = spawn_blocking(move || VolumeStore::open(dir)).await??;
        let volumes = volumes.with_plugins(Registry::new(config.plugin_dirs.clone()));

        let shim_path = config.shim_path.clone();
        let shim = spawn_blocking(move || ShimSource::open(shim_path)).await?;

        let inner = Inner {
            log_archive: Archive::new(config.root.join(LOG_ARCHIVE_DIR)),
            config,
            cgroups,
            apparmor: spawn_blocking(AppArmor::open).await?,
            images,
            volumes,
            containers: Mutex::default(),
            setting_up: setting_up::SettingUp::default(),
            memory_groups: memory_groups::MemoryGroups::default(),
            events: broadcast::Sender::new(events::EVENT_BUFFER_SIZE),
            shim,
            log_drivers: OnceLock::new(),
            shutdown: CancellationToken::new(),
        };
        let engine = Self { inner: Arc::new(inner) };

        engine.restore().await?;
        if let Err(error) = engine.remove_interrupted_self_test().await {
            tracing::warn!(%error, "failed to remove the container of an interrupted self-test");
        }
        engine.resume_memory_groups();
        engine.volumes().release_stale_plugin_mounts().await?;
        engine.watch_resolv_conf();
        Ok(engine)
    }

    /// Returns the state of the default AppArmor profile.
    pub fn apparmor(&self) -> &AppArmor {
        &self.inner.apparmor
    }

    /// Returns the node's runtime settings.
    pub fn runtime_config(&self) -> &crate::RuntimeConfig {
        &self.inner.config.runtime
    }

    /// Returns the cgroup driver and the parent cgroup of new containers.
    pub fn cgroups(&self) -> &crate::cgroup::driver::Layout {
        &self.inner.cgroups
    }

    /// Returns the directory for images, volumes, records and logs.
    pub fn root(&self) -> &std::path::Path {
        &self.inner.config.root
    }

    /// Returns the image store.
    pub fn images(&self) -> &ImageStore {
        &self.inner.images
    }

    /// Returns the volume store.
    pub fn volumes(&self) -> &VolumeStore {
        &self.inner.volumes
    }

    /// Returns the plugin registry.
    pub fn plugins(&self) -> &Registry {
        self.inner.volumes.plugins()
    }

    /// Returns all containers except those of managed plugins, oldest first.
    pub fn list(&self) -> Vec<ContainerState> {
        self.list_matching(|entry| !entry.is_plugin())
    }

    /// Returns the containers of managed plugins, oldest first.
    pub fn list_plugin_containers(&self) -> Vec<ContainerState> {
        self.list_matching(ContainerEntry::is_plugin)
    }

    fn list_matching(&self, predicate: fn(&ContainerEntry) -> bool) -> Vec<ContainerState> {
        let mut states: Vec<ContainerState> =
            self.table().by_id.values().filter(|e| predicate(e)).map(|e| e.state()).collect();
        states.sort_by_key(|state| state.created_at);
        states
    }

    /// Finds a container by ID, name or unique ID prefix.
    pub fn inspect(&self, id: &str) -> Result<ContainerState, EngineError> {
        Ok(self.find_entry(id)?.state())
    }

    /// Subscribes to a container's health state.
    pub fn subscribe_health(&self, id: &str) -> Result<watch::Receiver<HealthState>, EngineError> {
        Ok(self.find_entry(id)?.health.subscribe())
    }

    /// Looks up a container by name, ID or unique ID prefix.
    fn find_entry(&self, id: &str) -> Result<Arc<ContainerEntry>, EngineError> {
        let table = self.table();
        let named = table.ids_by_name.get(id).and_then(|id| table.by_id.get(id));
        if let Some(entry) = named.filter(|e| !e.is_plugin()).or_else(|| table.by_id.get(id)) {
            return Ok(entry.clone());
        }

        let mut matches =
            table.by_id.iter().filter(|(full_id, e)| full_id.starts_with(id) && !e.is_plugin());
        match (matches.next(), matches.next()) {
            (Some((_, entry)), None) if !id.is_empty() => Ok(entry.clone()),
            _ => Err(EngineError::NotFound(id.to_owned())),
        }
    }

    fn table(&self) -> MutexGuard<'_, ContainerTable> {
        self.inner.containers.lock()
    }

    /// Returns the path of the installed `swarmd-shim`.
    pub fn shim_path(&self) -> &std::path::Path {
        &self.inner.config.shim_path
    }

    /// Returns the binary for new shims. The first call performs blocking I/O.
    fn shim_binary(&self) -> Result<Arc<ShimBinary>, EngineError> {
        let path = self.shim_path().display();
        self.inner.shim.binary().map_err(EngineError::io(format!("copy the shim {path}")))
    }

    /// Returns the container's persistent directory.
    fn container_dir(&self, id: &str) -> PathBuf {
        self.inner.config.root.join("containers").join(id)
    }

    /// Returns the container's runtime directory. The name is shortened because socket paths have a
    /// length limit.
    fn run_dir(&self, id: &str) -> PathBuf {
        self.inner.config.run_dir.join(&id[..id.len().min(16)])
    }
}
