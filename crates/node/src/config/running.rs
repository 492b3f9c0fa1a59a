//! The configuration of the running daemon, and its reload.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use parking_lot::Mutex;
use swarm_image::{ImageStore, RegistryAccess};
use swarm_logging::Log;
use tokio::sync::watch;

use super::load::{CommandLine, Config, Values};
use crate::logging;

/// Keys that a reload applies. All others require a restart.
const RELOADABLE: [&str; 7] = [
    "debug",
    "insecure-registry",
    "label",
    "log-level",
    "registry-certs",
    "registry-credential-helper",
    "registry-mirror",
];

/// The configuration that is in effect. Clones share the same state.
#[derive(Clone)]
pub struct RunningConfig(Arc<Inner>);

struct Inner {
    command_line: CommandLine,
    log: Log,
    labels: watch::Sender<BTreeMap<String, String>>,
    values: Mutex<Values>,
    stats: Mutex<ReloadStats>,
}

/// Results of the reloads since the daemon started.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReloadStats {
    pub succeeded: u64,
    pub failed: u64,
    pub has_last_failed: bool,
}

/// Keys whose values differ between two configurations.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    pub reloadable: Vec<String>,
    pub require_restart: Vec<String>,
}

impl Changes {
    pub(super) fn between(old: &Values, new: &Values) -> Self {
        let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
        let changed = keys.into_iter().filter(|key| old.get(*key) != new.get(*key)).cloned();
        let (reloadable, require_restart) =
            changed.partition(|key: &String| RELOADABLE.contains(&key.as_str()));
        Self { reloadable, require_restart }
    }
}

impl RunningConfig {
    /// Records `config`, with which the daemon starts.
    pub fn new(command_line: CommandLine, config: &Config, log: Log) -> Self {
        if let Some(file) = &config.file {
            tracing::info!(file = %file.display(), "loaded configuration");
        }
        warn_about_overrides(config);

        Self(Arc::new(Inner {
            command_line,
            log,
            labels: watch::Sender::new(config.args.label_map()),
            values: Mutex::new(config.values.clone()),
            stats: Mutex::default(),
        }))
    }

    /// Subscribes to the engine labels.
    pub fn labels(&self) -> watch::Receiver<BTreeMap<String, String>> {
        self.0.labels.subscribe()
    }

    /// Returns the values in effect, which can contain credentials.
    pub fn values(&self) -> Values {
        self.0.values.lock().clone()
    }

    /// Returns the most recent lines of the daemon's log.
    pub fn recent_log(&self) -> String {
        self.0.log.recent()
    }

    /// Returns the results of the reloads.
    pub fn stats(&self) -> ReloadStats {
        *self.0.stats.lock()
    }

    /// Reads the file and applies the keys that do not require a restart. Returns `false` if the
    /// file is invalid, in which case nothing changes.
    pub async fn reload(&self, images: &ImageStore) -> bool {
        let result = self.try_reload(images).await;

        let mut stats = self.0.stats.lock();
        stats.has_last_failed = result.is_err();
        match &result {
            Ok(()) => stats.succeeded += 1,
            Err(error) => {
                stats.failed += 1;
                tracing::error!(%error, "failed to reload configuration; keeping the previous one");
            }
        }
        result.is_ok()
    }

    async fn try_reload(&self, images: &ImageStore) -> Result<()> {
        let config = self.load().await?;
        let filter = logging::parse_filter(&config.args.log_level, config.args.debug)?;
        let changes = Changes::between(&self.0.values.lock(), &config.values);

        // This is the last step that can fail.
        self.0.log.set_filter(filter)?;

        let trusted = images.registries().trusted.clone();
        images.set_registries(RegistryAccess { trusted, ..config.args.registry_access() });
        self.0.labels.send_replace(config.args.label_map());

        // Keys that require a restart keep their old values, which are still in effect.
        let mut values = self.0.values.lock();
        for key in RELOADABLE {
            match config.values.get(key) {
                Some(value) => values.insert(key.to_owned(), value.clone()),
                None => values.remove(key),
            };
        }

        tracing::info!(changed = changes.reloadable.join(","), "reloaded configuration");
        if !changes.require_restart.is_empty() {
            let keys = changes.require_restart.join(",");
            tracing::warn!(keys, "changed configuration keys require a restart");
        }
        warn_about_overrides(&config);
        Ok(())
    }

    async fn load(&self) -> Result<Config> {
        let inner = self.0.clone();
        Ok(tokio::task::spawn_blocking(move || inner.command_line.load()).await??)
    }

    pub(super) fn path(&self) -> &Path {
        self.0.command_line.path()
    }

    /// Reads the file, and compares it with the running configuration.
    pub(super) async fn pending_changes(&self) -> Result<Changes> {
        let config = self.load().await?;
        Ok(Changes::between(&self.0.values.lock(), &config.values))
    }
}

fn warn_about_overrides(config: &Config) {
    if !config.overridden.is_empty() {
        let keys = config.overridden.join(",");
        tracing::warn!(keys, "flags or environment variables override configuration keys");
    }
}
