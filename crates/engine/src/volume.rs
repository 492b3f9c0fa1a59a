//! Local volumes. Each volume has a directory `<root>/volumes/<name>` that contains its record and
//! its data in `_data`.
//!
//! A volume with driver options uses external storage (`device`), which is mounted while containers
//! use the volume. The store tracks these containers and never removes a volume that is in use. The
//! shim populates empty volumes from the image (`shim::setup::copy_up`).

mod copy;
mod device;
mod driver;
mod fence;
mod plugin;
mod plugin_list;
mod plugin_mount;
mod record;
mod scratch;
mod standby;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{broadcast, watch};
use tokio::task::spawn_blocking;

pub use self::copy::{ActiveCopy, Copies, StagedCopy};
use self::device::{ExternalStorage, StorageError};
pub use self::driver::anonymous_name;
use self::driver::local_driver;
use self::plugin::PluginState;
pub(crate) use self::plugin::VolumeRequest;
pub use self::plugin_list::{VolumeDetails, VolumeListing};
pub(crate) use self::plugin_mount::PluginMounts;
pub use self::scratch::ScratchDir;
pub use self::standby::StandbyRecord;
use crate::EngineError;
use crate::disk_usage::{acquire_scan_permit, dir_size};
use crate::plan::VOLUME_DATA_DIR;
pub use crate::plugin::{LOCAL_DRIVER, is_local_driver};
pub use crate::spec::CopyId;

/// Maximum length of a volume name, which is the file name limit.
const MAX_NAME_LEN: usize = 255;
/// Number of events buffered for a slow subscriber.
const EVENT_BUFFER_SIZE: usize = 256;
/// Directory name prefix for volumes that are being removed. It is not valid in a volume name.
const TRASH_PREFIX: &str = ".removed-";

/// Volume store of an engine. Clones share the same state.
#[derive(Debug, Clone)]
pub struct VolumeStore {
    root: PathBuf,
    /// IDs of the containers that use each volume.
    containers_by_volume: Arc<Mutex<BTreeMap<String, BTreeSet<String>>>>,
    /// Per-volume locks, held while a volume is created, removed, mounted or unmounted. These
    /// operations can be slow, so never wait for one of these locks while holding
    /// `containers_by_volume`.
    locks: Arc<Mutex<BTreeMap<String, Arc<Mutex<()>>>>>,
    events: broadcast::Sender<VolumeEvent>,
    changes: watch::Sender<()>,
    plugin_state: Arc<PluginState>,
}

/// Creation or removal of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeEvent {
    pub action: VolumeAction,
    pub name: String,
    pub driver: String,
}

/// Type of a volume event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeAction {
    Create,
    Destroy,
}

/// Mount source of a volume.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MountSource {
    pub path: PathBuf,
    pub read_only: bool,
    pub recursive: bool,
    /// The `MOUNT_ATTR_*` flags other than read-only.
    pub flags: u64,
}

/// A volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub name: String,
    /// `local` or the name of a plugin.
    #[serde(default = "local_driver")]
    pub driver: String,
    pub labels: BTreeMap<String, String>,
    /// Driver options. A local volume has none if its data is stored in the volume's directory.
    pub options: BTreeMap<String, String>,
    /// Creation time in nanoseconds since the Unix epoch.
    pub created_at: u64,
    /// Whether the volume was created for an image's `VOLUME` or for an unnamed mount.
    pub anonymous: bool,
    /// Set if the managers track the volume's location.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<CopyId>,
    #[serde(default)]
    pub empty_maps: EmptyMaps,
    /// Data directory.
    #[serde(skip)]
    pub mountpoint: PathBuf,
}

/// The maps of a volume that a client has sent empty instead of leaving them out. Docker reports
/// such a map as `{}` instead of `null`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmptyMaps {
    pub labels: bool,
    pub options: bool,
}

impl Volume {
    /// Returns whether the data is stored outside the volume's directory.
    pub fn is_external(&self) -> bool {
        !self.options.is_empty() || self.is_plugin()
    }
}

impl VolumeStore {
    /// Opens the volume store at `root`. Performs blocking I/O.
    pub(crate) fn open(root: PathBuf) -> Result<Self, EngineError> {
        fs::create_dir_all(&root).map_err(EngineError::io("create volume directory"))?;
        // The kernel lists mount points by their canonical paths.
        let root = fs::canonicalize(&root).map_err(EngineError::io("resolve volume directory"))?;

        record::recover(&root).map_err(EngineError::io("list volumes"))?;
        finish_removals(&root).map_err(EngineError::io("list volumes"))?;

        let events = broadcast::Sender::new(EVENT_BUFFER_SIZE);
        Ok(Self {
            root,
            containers_by_volume: Arc::default(),
            locks: Arc::default(),
            events,
            changes: watch::Sender::default(),
            plugin_state: Arc::default(),
        })
    }

    /// Subscribes to volume events.
    pub fn events(&self) -> broadcast::Receiver<VolumeEvent> {
        self.events.subscribe()
    }

    /// Sends an event for a local volume.
    fn emit(&self, action: VolumeAction, name: &str) {
        self.emit_for_driver(action, name, LOCAL_DRIVER);
    }

    /// Sends an event. The send only fails if there are no subscribers.
    fn emit_for_driver(&self, action: VolumeAction, name: &str, driver: &str) {
        let _ = self.events.send(VolumeEvent {
            action,
            name: name.to_owned(),
            driver: driver.to_owned(),
        });
        self.changes.send_replace(());
    }

    /// Creates a volume, or returns the existing one with this name. `driver` is empty, `local` or
    /// the name of a plugin.
    pub async fn create(
        &self,
        name: &str,
        driver: &str,
        labels: BTreeMap<String, String>,
        options: BTreeMap<String, String>,
    ) -> Result<Volume, EngineError> {
        let request = VolumeRequest {
            name,
            driver,
            labels: &labels,
            options: &options,
            anonymous: false,
            search_plugins: true,
        };
        if let Some(volume) = self.ensure_plugin_volume(&request).await? {
            return Ok(volume);
        }

        let store = self.clone();
        let name = name.to_owned();
        spawn_blocking(move || store.ensure_exists(&name, labels, options, false)).await?
    }

    /// Records which maps of an existing volume were sent empty, and returns the volume.
    pub async fn set_empty_maps(
        &self,
        name: &str,
        empty_maps: EmptyMaps,
    ) -> Result<Volume, EngineError> {
        let store = self.clone();
        let name = name.to_owned();
        spawn_blocking(move || {
            let lock = store.volume_lock(&name);
            let _guard = lock.lock();

            let volume = Volume { empty_maps, ..store.load(&name)? };
            record::write(&store.root.join(&name), &volume)
                .map_err(EngineError::io(format!("create volume {name}")))?;
            Ok(volume)
        })
        .await?
    }

    /// Returns the volume named `name`, or [`EngineError::VolumeNotFound`] if it does not exist.
    pub async fn get(&self, name: &str) -> Result<Volume, EngineError> {
        let store = self.clone();
        let name = name.to_owned();
        spawn_blocking(move || store.load(&name)).await?
    }

    /// Returns all volumes, sorted by name.
    pub async fn list(&self) -> Result<Vec<Volume>, EngineError> {
        let store = self.clone();
        spawn_blocking(move || {
            let entries = fs::read_dir(&store.root).map_err(EngineError::io("list volumes"))?;
            let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
            let mut volumes: Vec<Volume> =
                names.filter_map(|name| store.load(&name).ok()).collect();
            volumes.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(volumes)
        })
        .await?
    }

    /// Removes a volume and its data. Fails if a container is using it.
    pub async fn remove(&self, name: &str) -> Result<(), EngineError> {
        if let Some(volume) = self.find_record(name).await?.filter(Volume::is_plugin) {
            return self.remove_plugin_volume(&volume).await;
        }
        self.remove_directory(name).await
    }

    /// Removes the directory of a volume. For a plugin volume, it contains only the record.
    async fn remove_directory(&self, name: &str) -> Result<(), EngineError> {
        let store = self.clone();
        let name = name.to_owned();
        spawn_blocking(move || store.remove_blocking(&name)).await?
    }

    pub(crate) fn remove_blocking(&self, name: &str) -> Result<(), EngineError> {
        let context = || EngineError::io(format!("remove volume {name}"));
        let (trash, driver) = {
            // A container that requests this volume concurrently waits for the lock and gets a new
            // volume.
            let lock = self.volume_lock(name);
            let _guard = lock.lock();
            let volume = self.load(name)?;
            self.check_unfenced(name)?;
            if let Some(container) = self.containers_using(name).into_iter().next() {
                return Err(EngineError::VolumeInUse { volume: name.to_owned(), container });
            }

            // The mounted filesystem is external to the volume and must not be deleted.
            device::unmount(&volume.mountpoint)
                .map_err(EngineError::io(format!("unmount volume {name}")))?;
            if !volume.options.is_empty() && volume.mountpoint.exists() {
                // The mount point should be empty. Otherwise this fails without deleting any data.
                fs::remove_dir(&volume.mountpoint).map_err(context())?;
            }

            // Rename the directory first, so that a crash cannot leave a partial volume.
            let trash = swarm_disk::with_reserved_space(&self.root, || {
                tempfile::Builder::new().prefix(TRASH_PREFIX).tempdir_in(&self.root)
            })
            .map_err(context())?;
            swarm_disk::rename(&self.root.join(name), &trash.path().join(VOLUME_DATA_DIR))
                .map_err(context())?;
            (trash, volume.driver)
        };

        self.emit_for_driver(VolumeAction::Destroy, name, &driver);
        swarm_disk::remove_tree(&trash.keep()).map_err(context())
    }

    /// Returns the volume's disk usage in bytes.
    pub async fn size(&self, name: &str) -> Result<u64, EngineError> {
        let data_dir = self.get(name).await?.mountpoint;
        let permit = acquire_scan_permit().await;
        spawn_blocking(move || {
            // The walk continues if the client disconnects, so it must own the permit.
            let _permit = permit;
            dir_size(&data_dir).map_err(EngineError::io("compute volume size"))
        })
        .await?
    }

    /// Returns the containers that use the volume.
    pub fn containers_using(&self, name: &str) -> Vec<String> {
        self.containers_by_volume
            .lock()
            .get(name)
            .map(|users| users.iter().cloned().collect())
            .unwrap_or_default()
    }

    /// Creates a volume if it does not exist. An existing volume with external storage is updated
    /// with the new options, because no data is lost. A container must acquire the volume first to
    /// prevent concurrent removal. Performs blocking I/O.
    pub(crate) fn ensure_exists(
        &self,
        name: &str,
        labels: BTreeMap<String, String>,
        options: BTreeMap<String, String>,
        anonymous: bool,
    ) -> Result<Volume, EngineError> {
        check_name(name)?;
        let invalid = |reason: String| EngineError::InvalidVolume { name: name.to_owned(), reason };
        ExternalStorage::parse(&options).map_err(|error| invalid(error.to_string()))?;

        let lock = self.volume_lock(name);
        let _guard = lock.lock();
        let existing = match self.load(name) {
            Err(EngineError::VolumeNotFound(_)) => None,
            other => Some(other?),
        };

        let is_new = existing.is_none();
        let volume = match existing {
            Some(existing) if existing.is_plugin() => return Err(existing.driver_conflict()),
            Some(existing) if options.is_empty() || existing.options == options => {
                return Ok(existing);
            }
            Some(existing) if existing.options.is_empty() => {
                return Err(invalid(
                    "volume already exists on this node with local data and different options: \
                     remove it with 'volume rm' or use another name"
                        .into(),
                ));
            }
            Some(mut existing) => {
                // Merge the labels too, because they may restrict access to the new device.
                existing.labels.extend(labels);
                Volume { options, ..existing }
            }
            None => Volume {
                name: name.to_owned(),
                driver: local_driver(),
                labels,
                options,
                created_at: swarm_shim::exit::now_nanos(),
                anonymous,
                copy: None,
                empty_maps: EmptyMaps::default(),
                mountpoint: self.root.join(name).join(VOLUME_DATA_DIR),
            },
        };

        self.write(&volume).map_err(EngineError::io(format!("create volume {name}")))?;
        if is_new {
            self.emit(VolumeAction::Create, name);
        }
        Ok(volume)
    }

    /// Writes the volume record and unmounts any filesystem that was mounted with the previous
    /// options.
    fn write(&self, volume: &Volume) -> std::io::Result<()> {
        fs::create_dir_all(&volume.mountpoint)?;
        device::unmount(&volume.mountpoint)?;
        record::write(&self.root.join(&volume.name), volume)
    }

    /// Mounts the volume if necessary and returns its mount source. The caller must have acquired
    /// the volume. For a network filesystem, this blocks until the server responds or the kernel
    /// times out.
    pub(crate) fn mount_source(&self, volume: &Volume) -> Result<MountSource, EngineError> {
        let mount_error = |error: StorageError| EngineError::VolumeMount {
            volume: volume.name.clone(),
            reason: error.to_string(),
        };
        let data_dir_source = MountSource {
            path: volume.mountpoint.clone(),
            read_only: false,
            recursive: false,
            flags: libc::MOUNT_ATTR_NODEV,
        };

        match ExternalStorage::parse(&volume.options).map_err(mount_error)? {
            None => Ok(data_dir_source),
            Some(ExternalStorage::HostPath { path, read_only, recursive, flags }) => {
                if path.exists() {
                    Ok(MountSource { path, read_only, recursive, flags })
                } else {
                    Err(mount_error(StorageError::MissingHostPath(path)))
                }
            }
            Some(device) => {
                let lock = self.volume_lock(&volume.name);
                let _guard = lock.lock();
                let context = || EngineError::io(format!("mount volume {}", volume.name));
                if !device::is_mounted(&volume.mountpoint).map_err(context())? {
                    device::mount_on(&volume.mountpoint, &device).map_err(mount_error)?;
                }
                Ok(data_dir_source)
            }
        }
    }

    /// Returns the lock for a volume.
    fn volume_lock(&self, name: &str) -> Arc<Mutex<()>> {
        let mut locks = self.locks.lock();
        // Unused locks are dropped and created again when needed.
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        locks.entry(name.to_owned()).or_default().clone()
    }

    pub(crate) fn load(&self, name: &str) -> Result<Volume, EngineError> {
        check_name(name)?;
        record::read(&self.root.join(name)).map_err(|error| match error.kind() {
            ErrorKind::NotFound => EngineError::VolumeNotFound(name.to_owned()),
            _ => EngineError::io(format!("read volume {name}"))(error),
        })
    }

    /// Records that a container uses the volume, which prevents its removal. The caller must have
    /// [checked](check_name) the name.
    pub(crate) fn acquire(&self, name: &str, container: &str) {
        self.containers_by_volume
            .lock()
            .entry(name.to_owned())
            .or_default()
            .insert(container.to_owned());
    }

    /// Releases one volume without unmounting it, before it is removed.
    pub(crate) fn release_for_removal(&self, name: &str, container: &str) {
        self.containers_by_volume.lock().retain(|volume, users| {
            users.retain(|user| volume != name || user != container);
            !users.is_empty()
        });
    }

    /// Releases all volumes of a container, and unmounts volumes that are no longer in use.
    pub(crate) async fn release(&self, container: &str) {
        let mut unused = Vec::new();
        self.containers_by_volume.lock().retain(|name, users| {
            if users.remove(container) && users.is_empty() {
                unused.push(name.clone());
            }
            !users.is_empty()
        });

        if unused.is_empty() {
            return;
        }
        let store = self.clone();
        let unmount =
            spawn_blocking(move || unused.iter().try_for_each(|name| store.unmount_unused(name)));
        if let Err(error) = unmount.await.unwrap_or_else(|error| Err(error.into())) {
            tracing::warn!(container, %error, "failed to unmount unused volume");
        }
    }

    /// Unmounts the volume if it is a tmpfs and all of its containers have exited, which discards its
    /// contents. Performs blocking I/O.
    pub(crate) fn unmount_idle_tmpfs(
        &self,
        name: &str,
        has_exited: impl Fn(&str) -> bool,
    ) -> Result<(), EngineError> {
        let lock = self.volume_lock(name);
        let _guard = lock.lock();

        // A volume that cannot be loaded has been removed, or belongs to a plugin.
        let Ok(volume) = self.load(name) else { return Ok(()) };
        let is_tmpfs = volume.options.get("type").is_some_and(|kind| kind == "tmpfs");
        if !is_tmpfs || !self.containers_using(name).iter().all(|id| has_exited(id)) {
            return Ok(());
        }
        device::unmount(&self.root.join(name).join(VOLUME_DATA_DIR))
            .map_err(EngineError::io(format!("unmount volume {name}")))
    }

    fn unmount_unused(&self, name: &str) -> Result<(), EngineError> {
        let lock = self.volume_lock(name);
        let _guard = lock.lock();
        // Another container may have acquired the volume in the meantime.
        if !self.containers_using(name).is_empty() {
            return Ok(());
        }
        device::unmount(&self.root.join(name).join(VOLUME_DATA_DIR))
            .map_err(EngineError::io(format!("unmount volume {name}")))
    }
}

/// Completes removals that were interrupted by a crash. Runs in a background thread because it can
/// be slow.
fn finish_removals(root: &Path) -> std::io::Result<()> {
    let mut dirs = Vec::new();
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(TRASH_PREFIX.as_bytes()) {
            dirs.push(entry.path());
        }
    }
    if dirs.is_empty() {
        return Ok(());
    }

    std::thread::Builder::new().name("remove-volumes".to_owned()).spawn(move || {
        for trash in dirs {
            if let Err(error) = swarm_disk::remove_tree(&trash) {
                tracing::warn!(%error, "failed to remove {}", trash.display());
            }
        }
    })?;
    Ok(())
}

/// Validates a volume name.
pub(crate) fn check_name(name: &str) -> Result<(), EngineError> {
    let mut chars = name.chars();
    let is_first_valid = chars.next().is_some_and(|c| c.is_ascii_alphanumeric());
    let is_rest_valid = chars.all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'));
    if is_first_valid && is_rest_valid && name.len() <= MAX_NAME_LEN {
        return Ok(());
    }

    let reason =
        "name must match [a-zA-Z0-9][a-zA-Z0-9_.-]* and be at most 255 characters long".to_owned();
    Err(EngineError::InvalidVolume { name: name.to_owned(), reason })
}

#[cfg(test)]
mod copy_tests;
#[cfg(test)]
mod tests;
