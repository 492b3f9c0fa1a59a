//! The table of installed plugins, and the operations on an installed plugin.

mod admission;
mod install;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_docker_types::plugin::Plugin;
use swarm_engine::Engine;
use swarm_image::{ImageError, excerpt};
use swarm_reference::ImageRef;
use tokio::sync::OwnedMutexGuard;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio_util::sync::CancellationToken;

use crate::error::{PluginError, Result};
use crate::instance::{DEFAULT_START_TIMEOUT, Instance};
use crate::store::{Record, Store};
use crate::{propagated_mount, settings};

pub use install::PullRequest;

/// The managed plugins of a node. Clones share state.
///
/// Except for pulls, the methods that modify a plugin must be run to completion.
#[derive(Clone)]
pub struct Plugins {
    engine: Engine,
    store: Store,
    /// Plugins by name.
    table: Arc<Mutex<BTreeMap<String, Entry>>>,
    /// Serializes the addition of plugins.
    add_lock: Arc<tokio::sync::Mutex<()>>,
    shutdown: CancellationToken,
}

#[derive(Clone)]
struct Entry {
    record: Arc<Record>,
    /// Serializes the operations on the plugin. An unresponsive plugin therefore does not block
    /// other plugins.
    task: Arc<tokio::sync::Mutex<Option<BackgroundTask>>>,
}

/// The task that controls a plugin's container between operations.
struct BackgroundTask {
    handle: JoinHandle<()>,
    cancel: CancellationToken,
}

/// Exclusive access to a plugin.
struct Locked {
    instance: Instance,
    task: OwnedMutexGuard<Option<BackgroundTask>>,
}

impl Locked {
    /// Stops the background task and then the plugin.
    async fn stop(&mut self) -> Result<()> {
        if let Some(task) = self.task.take() {
            task.cancel.cancel();
            task.handle.await?;
        }
        self.instance.stop().await
    }

    fn ensure_disabled(&self, operation: &'static str) -> Result<()> {
        match &*self.instance.record {
            Record { is_enabled: false, .. } => Ok(()),
            Record { name, .. } => Err(PluginError::Enabled { name: name.clone(), operation }),
        }
    }
}

/// Returns the local name for a reference: its familiar name and tag, which defaults to `latest`.
pub fn normalize_name(reference: &str) -> Result<String> {
    let reference = ImageRef::parse(reference).map_err(ImageError::from)?;
    let tag = reference.tag.as_deref().unwrap_or("latest");
    Ok(format!("{}:{tag}", reference.familiar_name()))
}

impl Plugins {
    /// Loads the plugins and registers those that are enabled. They are started in the background
    /// unless they are still running, and keep running after `shutdown` is canceled.
    pub async fn open(
        engine: Engine,
        state_dir: &Path,
        run_dir: &Path,
        shutdown: CancellationToken,
    ) -> Result<Self> {
        let state_dir = state_dir.to_owned();
        let run_dir = run_dir.to_owned();
        let (store, records) = spawn_blocking(move || Store::open(&state_dir, &run_dir)).await??;
        let plugins =
            Self { engine, store, table: Arc::default(), add_lock: Arc::default(), shutdown };

        for record in records.into_iter().map(Arc::new) {
            let instance = plugins.instance(record.clone());
            if record.is_enabled {
                instance.register();
            }
            let task = Arc::new(Some(plugins.spawn_task(instance)).into());
            plugins.table.lock().insert(record.name.clone(), Entry { record, task });
        }
        Ok(plugins)
    }

    /// Returns all plugins, sorted by name.
    pub fn list(&self) -> Vec<Plugin> {
        self.table.lock().values().map(|entry| entry.record.to_plugin()).collect()
    }

    /// Finds a plugin by name, ID or unique ID prefix.
    pub fn inspect(&self, name: &str) -> Result<Plugin> {
        Ok(self.find(name)?.record.to_plugin())
    }

    /// Starts a plugin and waits until it responds. If it does not, it remains disabled.
    pub async fn enable(&self, name: &str, timeout: Option<Duration>) -> Result<Plugin> {
        let mut plugin = self.lock(name).await?;
        let record = plugin.instance.record.clone();
        if record.is_enabled {
            return Err(PluginError::AlreadyEnabled(record.name.clone()));
        }

        let source = if record.reference.is_empty() { &record.name } else { &record.reference };
        self.admit(source, &record.digest, None).await?;
        plugin.stop().await?;

        let enable = async {
            plugin.instance.enable(timeout.unwrap_or(DEFAULT_START_TIMEOUT)).await?;
            self.save(Record { is_enabled: true, ..Record::clone(&record) }).await
        };
        let result = enable.await;

        match &result {
            Ok(record) => *plugin.task = Some(self.spawn_task(self.instance(record.clone()))),
            Err(_) => clean_up(&plugin.instance).await,
        }
        Ok(result?.to_plugin())
    }

    /// Stops a plugin. Fails if it has volumes, unless `force` is set.
    pub async fn disable(&self, name: &str, force: bool) -> Result<Plugin> {
        let mut plugin = self.lock(name).await?;
        let record = plugin.instance.record.clone();
        if !record.is_enabled {
            return Err(PluginError::AlreadyDisabled(record.name.clone()));
        }
        if !force {
            self.ensure_unused(&record).await?;
        }

        let record = self.save(Record { is_enabled: false, ..Record::clone(&record) }).await?;
        plugin.stop().await?;
        Ok(record.to_plugin())
    }

    /// Stops all plugins for a host shutdown. Enabled plugins start again with the next daemon.
    pub async fn stop_all(&self) {
        let names: Vec<String> = self.table.lock().keys().cloned().collect();
        let stops = names.into_iter().map(|name| async move {
            let stop = async { self.lock(&name).await?.stop().await };
            if let Err(error) = stop.await {
                tracing::warn!(plugin = name, %error, "failed to stop plugin");
            }
        });
        futures::future::join_all(stops).await;
    }

    /// Applies all `NAME[.FIELD]=VALUE` assignments, or none. Fails if they would change an enabled
    /// plugin.
    pub async fn set(&self, name: &str, assignments: &[String]) -> Result<()> {
        let plugin = self.lock(name).await?;
        let mut record = Record::clone(&plugin.instance.record);
        record.overrides.extend(settings::parse(&record.config, assignments)?);
        if record.settings() != plugin.instance.record.settings() {
            plugin.ensure_disabled("changing its settings")?;
        }
        self.save(record).await.map(drop)
    }

    /// Removes a plugin. Fails if it is enabled or has volumes, unless `force` is set. Files in its
    /// propagated mount are kept.
    pub async fn remove(&self, name: &str, force: bool) -> Result<Plugin> {
        let mut plugin = self.lock(name).await?;
        let record = plugin.instance.record.clone();
        if !force {
            self.ensure_unused(&record).await?;
            plugin.ensure_disabled("removing it")?;
        }

        if record.is_enabled {
            self.save(Record { is_enabled: false, ..Record::clone(&record) }).await?;
        }
        plugin.stop().await?;

        let store = self.store.clone();
        let removed = record.clone();
        spawn_blocking(move || store.delete(&removed)).await??;
        self.table.lock().remove(&record.name);

        let dir = self.store.propagated_dir(&record);
        spawn_blocking(move || {
            if let Err(error) = propagated_mount::remove_if_empty(&dir) {
                tracing::warn!(%error, dir = %dir.display(), "keeping data of removed plugin");
            }
        })
        .await?;
        self.remove_content(&record).await?;
        Ok(record.to_plugin())
    }

    async fn remove_content(&self, record: &Record) -> Result<()> {
        let dir = self.store.content_dir(record);
        let result = spawn_blocking(move || swarm_disk::remove_tree(&dir)).await?;
        result.map_err(PluginError::io(format!("remove the files of plugin {}", record.name)))
    }

    async fn ensure_unused(&self, record: &Record) -> Result<()> {
        let volumes = self.engine.volumes().volumes_of_driver(&record.name).await?;
        if volumes.is_empty() {
            return Ok(());
        }
        let names: Vec<String> = volumes.into_iter().map(|volume| volume.name).collect();
        let volumes = excerpt(names.join(", "));
        Err(PluginError::InUse { name: record.name.clone(), volumes })
    }

    fn find(&self, name: &str) -> Result<Entry> {
        let table = self.table.lock();
        if let Some(entry) = normalize_name(name).ok().and_then(|name| table.get(&name)) {
            return Ok(entry.clone());
        }

        let mut matches =
            table.values().filter(|e| !name.is_empty() && e.record.id.starts_with(name));
        match (matches.next(), matches.next()) {
            (Some(entry), None) => Ok(entry.clone()),
            (Some(_), Some(_)) => Err(PluginError::Ambiguous(name.to_owned())),
            (None, _) => Err(PluginError::NotFound(excerpt(name))),
        }
    }

    async fn lock(&self, name: &str) -> Result<Locked> {
        let entry = self.find(name)?;
        let task = entry.task.lock_owned().await;
        // The previous operation may have changed or removed the plugin.
        let record = self.find(&entry.record.id)?.record;
        Ok(Locked { instance: self.instance(record), task })
    }

    /// Writes a record and then adds it to the table. The caller must hold the plugin's lock, or
    /// `add_lock` for a new plugin.
    async fn save(&self, record: Record) -> Result<Arc<Record>> {
        let store = self.store.clone();
        let record =
            spawn_blocking(move || store.save(&record).map(|()| Arc::new(record))).await??;

        self.table
            .lock()
            .entry(record.name.clone())
            .and_modify(|entry| entry.record = record.clone())
            .or_insert_with(|| Entry { record: record.clone(), task: Arc::default() });
        Ok(record)
    }

    fn instance(&self, record: Arc<Record>) -> Instance {
        Instance { engine: self.engine.clone(), store: self.store.clone(), record }
    }

    /// Supervises an enabled plugin, or removes what an interrupted operation left of a disabled
    /// plugin.
    fn spawn_task(&self, instance: Instance) -> BackgroundTask {
        let cancel = self.shutdown.child_token();
        let handle = match instance.record.is_enabled {
            true => tokio::spawn(instance.supervise(cancel.clone())),
            false => tokio::spawn(async move { clean_up(&instance).await }),
        };
        BackgroundTask { handle, cancel }
    }
}

/// Stops a disabled plugin. After a failure, the next operation on the plugin tries again.
async fn clean_up(instance: &Instance) {
    if let Err(error) = instance.stop().await {
        tracing::warn!(plugin = instance.record.name, %error, "failed to stop plugin");
    }
}
