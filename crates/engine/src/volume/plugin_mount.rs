//! Mounts of plugin volumes, which last for one run of a container.
//!
//! The directory that the plugin returns is bind-mounted on
//! `<root>/volumes/.mounts/<volume>/<container>`, so a plugin cannot redirect the path after it was
//! checked. This mount point is created before `Mount` is sent and removed after the plugin has
//! answered `Unmount`. It therefore also records the `Unmount` requests that are due after a crash.
//! It is only ever removed with rmdir(2), which cannot delete the volume's data.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::mount::{OpenTreeFlags, open_tree};
use swarm_shim::open_tree::{Attributes, DetachedMount};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::plugin::{CLEANUP_WAIT, MountId};
use super::{MountSource, VolumeStore, device};
use crate::EngineError;
use crate::plugin::volume_driver::HostPath;
use crate::plugin::{Plugin, PluginError};

/// Directory of the mount points. The name is not valid for a volume.
const MOUNTS_DIR: &str = ".mounts";
/// Timeout for opening the directory that a plugin returned.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// Delays before the attempts to unmount. A remaining mount is released when the daemon or its
/// container starts again, or when its volume is removed.
const UNMOUNT_DELAYS_SECS: [u64; 5] = [0, 5, 30, 120, 600];

/// The plugin mounts of a container. They are released in the background when this value is
/// dropped.
#[derive(Debug)]
pub(crate) struct PluginMounts {
    store: VolumeStore,
    ids: Vec<MountId>,
}

impl PluginMounts {
    /// Keeps the mounts until [`VolumeStore::unmount_plugin_volumes`] is called.
    pub fn keep(mut self) {
        self.ids.clear();
    }
}

impl Drop for PluginMounts {
    fn drop(&mut self) {
        // Without a runtime the daemon is exiting, and the next one releases the mounts.
        if tokio::runtime::Handle::try_current().is_ok() {
            for id in self.ids.drain(..) {
                self.store.spawn_unmount(id);
            }
        }
    }
}

impl VolumeStore {
    fn mount_point(&self, id: &MountId) -> PathBuf {
        self.root.join(MOUNTS_DIR).join(&id.volume).join(&id.container)
    }

    /// Returns the source from which a container mounts a plugin volume. It exists only while the
    /// volume is mounted.
    pub(crate) fn plugin_mount_source(&self, volume: &str, container: &str) -> MountSource {
        let path = self.mount_point(&MountId::new(volume, container));
        MountSource { path, read_only: false, recursive: true, flags: libc::MOUNT_ATTR_NODEV }
    }

    /// Mounts a container's plugin volumes. `drivers` is keyed by volume name.
    pub(crate) async fn mount_plugin_volumes(
        &self,
        container: &str,
        drivers: &BTreeMap<String, String>,
    ) -> Result<PluginMounts, EngineError> {
        let mut mounts = PluginMounts { store: self.clone(), ids: Vec::new() };
        for (volume, driver) in drivers {
            let id = MountId::new(volume, container);
            self.plugin_state.active_mounts.lock().insert(id.clone());
            mounts.ids.push(id.clone());
            self.mount(&id, driver).await.map_err(|error| EngineError::VolumeMount {
                volume: volume.clone(),
                reason: error.to_string(),
            })?;
        }
        Ok(mounts)
    }

    async fn mount(&self, id: &MountId, driver: &str) -> Result<(), EngineError> {
        let _guard = self.lock_plugin_volume(&id.volume, &id.lock_key()).await?;
        let plugin = self.plugins().wait_for(driver).await?;

        // Plugins count mounts, so the mount of a previous run is released first.
        self.unmount(id).await?;

        let target = self.mount_point(id);
        let created = tokio::fs::create_dir_all(&target).await;
        created.map_err(EngineError::io("create mount point"))?;

        let source = match plugin.mount(&id.volume, &id.container).await {
            // The plugin has not mounted the volume, so it must not receive `Unmount`.
            Err(error @ (PluginError::Rejected { .. } | PluginError::Connect { .. })) => {
                remove_mount_point(&target).await?;
                return Err(error.into());
            }
            result => result?,
        };

        let context = format!("open the mount point of volume plugin {driver}");
        let tree = clone_tree(&plugin, source).await.map_err(EngineError::io(context))?;
        let attached = spawn_blocking(move || tree.attach(File::open(target)?.as_fd())).await?;
        attached.map_err(EngineError::io("create bind mount"))
    }

    /// Marks the mounts of a container that survived a daemon restart as in use.
    pub(crate) fn restore_plugin_mounts(
        &self,
        container: &str,
        drivers: &BTreeMap<String, String>,
    ) {
        let ids = drivers.keys().map(|volume| MountId::new(volume, container));
        self.plugin_state.active_mounts.lock().extend(ids);
    }

    /// Releases, in the background, the mounts of containers that exited while the daemon was down.
    pub(crate) async fn release_stale_plugin_mounts(&self) -> Result<(), EngineError> {
        let mut ids = self.list_mounts().await?;
        ids.retain(|id| !self.is_active(id));
        for id in ids {
            self.spawn_unmount(id);
        }
        Ok(())
    }

    /// Releases the mounts of a container that has exited. Waits at most [`CLEANUP_WAIT`].
    pub(crate) async fn unmount_plugin_volumes(
        &self,
        container: &str,
        drivers: &BTreeMap<String, String>,
    ) {
        let ids = drivers.keys().map(|volume| MountId::new(volume, container));
        let tasks = join_all(ids.map(|id| self.spawn_unmount(id)));
        let _ = timeout(CLEANUP_WAIT, tasks).await;
    }

    /// Releases the remaining mounts of an unused volume before it is removed.
    pub(super) async fn finish_unmounts(&self, volume: &str) -> Result<(), EngineError> {
        for id in self.list_mounts().await?.iter().filter(|id| id.volume == volume) {
            self.unmount_inactive(id).await?;
        }

        // The directory does not exist if the volume was never mounted.
        let _ = tokio::fs::remove_dir(self.root.join(MOUNTS_DIR).join(volume)).await;
        Ok(())
    }

    fn is_active(&self, id: &MountId) -> bool {
        self.plugin_state.active_mounts.lock().contains(id)
    }

    fn spawn_unmount(&self, id: MountId) -> JoinHandle<()> {
        self.plugin_state.active_mounts.lock().remove(&id);
        let store = self.clone();
        tokio::spawn(async move {
            for delay in UNMOUNT_DELAYS_SECS {
                sleep(Duration::from_secs(delay)).await;
                let Err(error) = store.unmount_inactive(&id).await else { return };
                let MountId { volume, container } = &id;
                tracing::warn!(volume, container, %error, "failed to unmount plugin volume");
            }
        })
    }

    async fn unmount_inactive(&self, id: &MountId) -> Result<(), EngineError> {
        let _guard = self.lock_plugin_volume(&id.volume, &id.lock_key()).await?;
        // The container may have been started again in the meantime.
        if self.is_active(id) { Ok(()) } else { self.unmount(id).await }
    }

    /// Releases a mount if it exists. The caller must hold its lock.
    async fn unmount(&self, id: &MountId) -> Result<(), EngineError> {
        let target = self.mount_point(id);
        let path = target.clone();
        let exists =
            spawn_blocking(move || device::unmount(&path).and_then(|()| path.try_exists()));
        if !exists.await?.map_err(EngineError::io("remove bind mount"))? {
            return Ok(());
        }

        // The record is missing after a forced removal.
        if let Some(volume) = self.find_record(&id.volume).await?.filter(|v| v.is_plugin()) {
            let plugin = self.plugins().find(&volume.driver).await?;
            match plugin.unmount(&id.volume, &id.container).await {
                // A plugin that was restarted may not know the mount, so repeating the request
                // would not help.
                Err(error @ PluginError::Rejected { .. }) => {
                    tracing::warn!(volume = id.volume, %error, "failed to unmount plugin volume");
                }
                result => result?,
            }
        }

        remove_mount_point(&target).await
    }

    async fn list_mounts(&self) -> Result<Vec<MountId>, EngineError> {
        let dir = self.root.join(MOUNTS_DIR);
        spawn_blocking(move || scan_mount_points(&dir))
            .await?
            .map_err(EngineError::io("list the mounts of plugin volumes"))
    }
}

/// Lists the mount points `VOLUME/CONTAINER` in `dir`.
fn scan_mount_points(dir: &Path) -> io::Result<Vec<MountId>> {
    let mut ids = Vec::new();
    for volume in entry_names(dir)? {
        for container in entry_names(&dir.join(&volume))? {
            ids.push(MountId::new(&volume, &container));
        }
    }
    Ok(ids)
}

async fn remove_mount_point(path: &Path) -> Result<(), EngineError> {
    tokio::fs::remove_dir(path).await.map_err(EngineError::io("remove mount point"))
}

/// Returns the names in a directory without accessing the filesystems that are mounted on them.
fn entry_names(dir: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|e| Ok(e?.file_name().to_string_lossy().into_owned())).collect(),
    }
}

/// Clones the mounts at a plugin's directory. A FUSE server can block this indefinitely, so it runs
/// on its own thread instead of the blocking pool.
async fn clone_tree(plugin: &Plugin, source: HostPath) -> io::Result<DetachedMount> {
    let clone = async {
        let permit = plugin.acquire_thread().await;
        let (sender, receiver) = oneshot::channel();
        std::thread::Builder::new().name("plugin-mount".to_owned()).spawn(move || {
            let _permit = permit;
            // The receiver is gone after a timeout.
            let _ = sender.send(clone_tree_blocking(&source));
        })?;
        receiver.await.map_err(io::Error::other)?
    };

    timeout(OPEN_TIMEOUT, clone).await.unwrap_or_else(|_| {
        let message = format!("the filesystem did not respond within {OPEN_TIMEOUT:?}");
        Err(io::Error::new(ErrorKind::TimedOut, message))
    })
}

fn clone_tree_blocking(source: &HostPath) -> io::Result<DetachedMount> {
    // Opening the directory for reading also verifies that its filesystem responds.
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = rustix::fs::open(&source.root, flags, Mode::empty())?;
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    let dir = openat2(root, Path::new(".").join(&source.relative), flags, Mode::empty(), resolve)?;

    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH
        | OpenTreeFlags::AT_RECURSIVE;
    // The clone is private, so that unmounting it does not propagate to the plugin's own mounts.
    let attributes = Attributes { private: true, ..Attributes::default() };
    DetachedMount::from_fd(open_tree(dir, "", flags)?, attributes)
}
