//! Creation and removal of plugin volumes.
//!
//! A plugin volume has a record like a local volume, with its driver, labels and options, and an
//! empty data directory. A volume that a plugin already has gets its record on first use. Requests
//! to plugins are made only under asynchronous locks that cover one volume, so a plugin that hangs
//! delays nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use super::{VOLUME_DATA_DIR, Volume, VolumeAction, VolumeStore, check_name, is_local_driver};
use crate::EngineError;
use crate::plugin::{Plugin, PluginError, Registry};

/// Timeout for waiting on other requests for the same volume.
const LOCK_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for which the exit or removal of a container waits for a plugin. The request then continues
/// in the background.
pub(super) const CLEANUP_WAIT: Duration = Duration::from_secs(5);

/// State of the store for plugin volumes.
#[derive(Debug, Default)]
pub(super) struct PluginState {
    registry: Registry,
    locks: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    /// Mounts that a container is using or is about to use.
    pub active_mounts: Mutex<BTreeSet<MountId>>,
}

/// The mount of a volume for a container.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MountId {
    pub volume: String,
    pub container: String,
}

impl MountId {
    pub fn new(volume: &str, container: &str) -> Self {
        Self { volume: volume.to_owned(), container: container.to_owned() }
    }

    pub fn lock_key(&self) -> String {
        format!("{}/{}", self.volume, self.container)
    }
}

/// Request for a volume that may already exist.
pub(crate) struct VolumeRequest<'a> {
    pub name: &'a str,
    /// Empty if an existing volume may have any driver.
    pub driver: &'a str,
    pub labels: &'a BTreeMap<String, String>,
    pub options: &'a BTreeMap<String, String>,
    pub anonymous: bool,
    /// Whether to ask all plugins for a volume that has neither a driver nor a record.
    pub search_plugins: bool,
}

impl VolumeStore {
    /// Sets the registry in which drivers are looked up.
    pub(crate) fn with_plugins(self, registry: Registry) -> Self {
        Self { plugin_state: Arc::new(PluginState { registry, ..PluginState::default() }), ..self }
    }

    pub(crate) fn plugins(&self) -> &Registry {
        &self.plugin_state.registry
    }

    /// Returns the volumes of a driver that were created or used on this node. Does not contact the
    /// plugin.
    pub async fn volumes_of_driver(&self, driver: &str) -> Result<Vec<Volume>, EngineError> {
        let mut volumes = self.list().await?;
        volumes.retain(|volume| volume.has_driver(driver));
        Ok(volumes)
    }

    /// Returns the record of a volume, if it has one.
    pub(super) async fn find_record(&self, name: &str) -> Result<Option<Volume>, EngineError> {
        match self.get(name).await {
            Err(EngineError::VolumeNotFound(_)) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Returns the first plugin that has a volume with this name.
    pub(super) async fn search_plugins(&self, name: &str) -> Option<Arc<Plugin>> {
        self.plugins().refresh().await;
        let plugins = self.plugins().volume_plugins();
        let results = join_all(plugins.iter().map(|plugin| plugin.has_volume(name))).await;
        plugins.into_iter().zip(results).find_map(|(plugin, found)| found.then_some(plugin))
    }

    /// Returns the requested plugin volume, creating it if necessary, or `None` if the request is
    /// for a local volume.
    pub(crate) async fn ensure_plugin_volume(
        &self,
        request: &VolumeRequest<'_>,
    ) -> Result<Option<Volume>, EngineError> {
        check_name(request.name)?;
        let Some(plugin) = self.select_plugin(request).await? else { return Ok(None) };
        let _guard = self.lock_plugin_volume(request.name, request.name).await?;

        let existing = self.find_record(request.name).await?;
        if let Some(existing) = &existing {
            check_compatible(existing, plugin.name(), request.options)?;
        }

        // If the plugin has lost a recorded volume, it is created with the stored options.
        if plugin.get(request.name).await?.is_none() {
            let stored = existing.as_ref().map(|volume| &volume.options);
            let options = stored.filter(|options| !options.is_empty()).unwrap_or(request.options);
            plugin.create(request.name, options).await?;
        }
        if existing.is_some() {
            return Ok(existing);
        }

        let volume = Volume {
            labels: request.labels.clone(),
            options: request.options.clone(),
            anonymous: request.anonymous,
            created_at: swarm_shim::exit::now_nanos(),
            ..self.unrecorded_volume(request.name, &plugin)
        };

        let store = self.clone();
        spawn_blocking(move || store.add_record(volume).map(Some)).await?
    }

    /// Returns the plugin that provides the requested volume, or `None` for the local driver.
    async fn select_plugin(
        &self,
        request: &VolumeRequest<'_>,
    ) -> Result<Option<Arc<Plugin>>, EngineError> {
        let &VolumeRequest { name, driver, options, .. } = request;
        match self.find_record(name).await? {
            Some(volume) if !driver.is_empty() && !volume.has_driver(driver) => {
                Err(volume.driver_conflict())
            }
            Some(volume) if volume.is_plugin() => {
                self.plugins().wait_for(&volume.driver).await.map(Some)
            }
            None if !is_local_driver(driver) => Ok(Some(self.plugins().find(driver).await?)),
            None if driver.is_empty() && options.is_empty() && request.search_plugins => {
                Ok(self.search_plugins(name).await)
            }
            _ => Ok(None),
        }
    }

    /// Returns the description of a plugin's volume that has no record.
    pub(super) fn unrecorded_volume(&self, name: &str, plugin: &Plugin) -> Volume {
        Volume {
            name: name.to_owned(),
            driver: plugin.name().to_owned(),
            labels: BTreeMap::new(),
            options: BTreeMap::new(),
            created_at: 0,
            anonymous: false,
            copy: None,
            empty_maps: super::EmptyMaps::default(),
            mountpoint: self.root.join(name).join(VOLUME_DATA_DIR),
        }
    }

    /// Writes the record of a new plugin volume. Performs blocking I/O.
    fn add_record(&self, volume: Volume) -> Result<Volume, EngineError> {
        let lock = self.volume_lock(&volume.name);
        let _guard = lock.lock();
        match self.load(&volume.name) {
            Err(EngineError::VolumeNotFound(_)) => {}
            // A local volume was created while the plugin was handling the request.
            existing => return Err(existing?.driver_conflict()),
        }

        self.write(&volume).map_err(EngineError::io(format!("create volume {}", volume.name)))?;
        self.emit_for_driver(VolumeAction::Create, &volume.name, &volume.driver);
        Ok(volume)
    }

    /// Removes a volume of any driver, including one that only its plugin knows. With `force`, the
    /// record is removed even if the plugin fails.
    pub async fn remove_any(&self, name: &str, force: bool) -> Result<(), EngineError> {
        match self.remove(name).await {
            Err(EngineError::Plugin(error)) if force => {
                tracing::warn!(volume = name, %error, "removing only the record of the volume");
                self.remove_directory(name).await
            }
            Err(error @ EngineError::VolumeNotFound(_)) => {
                let plugin = self.search_plugins(name).await.ok_or(error)?;
                plugin.remove(name).await?;
                self.emit_for_driver(VolumeAction::Destroy, name, plugin.name());
                Ok(())
            }
            result => result,
        }
    }

    /// Removes a volume from its plugin, and then its record.
    pub(super) async fn remove_plugin_volume(&self, volume: &Volume) -> Result<(), EngineError> {
        let name = &volume.name;
        let _guard = self.lock_plugin_volume(name, name).await?;
        if let Some(container) = self.containers_using(name).into_iter().next() {
            return Err(EngineError::VolumeInUse { volume: name.clone(), container });
        }

        let plugin = self.plugins().find(&volume.driver).await?;
        self.finish_unmounts(name).await?;
        match plugin.remove(name).await {
            // Another node, or a request that timed out, has already removed the volume.
            Err(PluginError::Rejected { .. }) if plugin.get(name).await?.is_none() => {}
            result => result?,
        }

        self.remove_directory(name).await
    }

    /// Removes the anonymous volume of a container. A failure of its plugin does not fail the
    /// removal of the container. A volume that has become managed stays.
    pub(crate) async fn remove_anonymous(&self, name: &str) -> Result<(), EngineError> {
        let volume = self.get(name).await?;
        if volume.copy.is_some() {
            return Ok(());
        }
        if !volume.is_plugin() {
            return self.remove_directory(name).await;
        }
        let _ = timeout(CLEANUP_WAIT, self.spawn_plugin_removal(name)).await;
        Ok(())
    }

    /// Removes an anonymous plugin volume in the background. If that fails, the volume remains
    /// listed.
    pub(crate) fn spawn_plugin_removal(&self, name: &str) -> JoinHandle<()> {
        let store = self.clone();
        let name = name.to_owned();
        tokio::spawn(async move {
            match store.remove(&name).await {
                Ok(()) | Err(EngineError::VolumeNotFound(_) | EngineError::VolumeInUse { .. }) => {}
                Err(error) => tracing::warn!(%error, "failed to remove anonymous volume {name}"),
            }
        })
    }

    /// Acquires the lock `key`, which covers the volume or one of its mounts.
    pub(super) async fn lock_plugin_volume(
        &self,
        volume: &str,
        key: &str,
    ) -> Result<OwnedMutexGuard<()>, EngineError> {
        let lock = {
            let mut locks = self.plugin_state.locks.lock();
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            locks.entry(key.to_owned()).or_default().clone()
        };

        timeout(LOCK_TIMEOUT, lock.lock_owned()).await.map_err(|_| {
            let context = format!("wait for earlier requests to the plugin of volume {volume}");
            EngineError::io(context)(std::io::ErrorKind::TimedOut.into())
        })
    }
}

/// Rejects a request that conflicts with the record. A plugin cannot change the options of a
/// volume.
fn check_compatible(
    existing: &Volume,
    driver: &str,
    options: &BTreeMap<String, String>,
) -> Result<(), EngineError> {
    if !existing.has_driver(driver) {
        return Err(existing.driver_conflict());
    }
    // The options of a volume that the plugin already had are unknown.
    if options.is_empty() || existing.options.is_empty() || existing.options == *options {
        return Ok(());
    }
    let reason = "volume already exists on this node with different options: remove it with \
                  'volume rm' or use another name";
    Err(EngineError::InvalidVolume { name: existing.name.clone(), reason: reason.to_owned() })
}
