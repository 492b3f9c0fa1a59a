//! The files of the installed plugins. All functions that access the disk block.
//!
//! In the state directory, `plugins/records` has one record per plugin, `plugins/content` their
//! root filesystems, and `plugins/mounts` their propagated mounts. Writing or deleting a record is
//! the commit point of every change. Only `content` is ever deleted recursively, so volume data is
//! never deleted.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use swarm_docker_types::plugin::{Plugin, PluginConfig, PluginSettings};

use crate::error::{PluginError, Result};
use crate::settings::{self, Overrides};

/// Length of the ID prefix in socket paths, which are limited to 107 bytes.
const SHORT_ID_LEN: usize = 12;

/// Persistent state of a plugin.
#[derive(Clone, Serialize, Deserialize)]
pub struct Record {
    /// 64 hexadecimal digits.
    pub id: String,
    pub name: String,
    /// Reference from which the plugin was pulled, or empty.
    pub reference: String,
    /// Digest that `reference` resolved to. Empty if the plugin was created from an archive.
    #[serde(default)]
    pub digest: String,
    pub is_enabled: bool,
    pub config: PluginConfig,
    pub overrides: Overrides,
    /// Name of the plugin's directory in `content`.
    pub content: PathBuf,
    /// Names of the layers in that directory, base layer first.
    pub layers: Vec<PathBuf>,
}

impl Record {
    pub fn settings(&self) -> PluginSettings {
        settings::resolve(&self.config, &self.overrides)
    }

    pub fn to_plugin(&self) -> Plugin {
        Plugin {
            config: self.config.clone(),
            enabled: self.is_enabled,
            id: self.id.clone(),
            name: self.name.clone(),
            plugin_reference: self.reference.clone(),
            settings: self.settings(),
        }
    }
}

/// The directories of the plugins.
#[derive(Clone)]
pub struct Store {
    root: PathBuf,
    run_dir: PathBuf,
}

impl Store {
    /// Creates the directories, removes the content of interrupted operations, and returns the
    /// records.
    pub fn open(state_dir: &Path, run_dir: &Path) -> Result<(Self, Vec<Record>)> {
        let store =
            Self { root: state_dir.join("plugins"), run_dir: run_dir.join("managed-plugins") };
        let records = store.load().map_err(PluginError::io("read the plugin directory"))?;
        Ok((store, records))
    }

    fn load(&self) -> io::Result<Vec<Record>> {
        let dirs = ["records", "content", "mounts"].map(|name| self.root.join(name));
        for dir in dirs.iter().chain([&self.run_dir]) {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        }

        let mut records: Vec<Record> = Vec::new();
        let mut is_complete = true;
        for entry in fs::read_dir(self.root.join("records"))? {
            let path = entry?.path();
            if path.extension().is_none_or(|extension| extension != "json") {
                continue;
            }
            match serde_json::from_slice(&fs::read(&path)?) {
                Ok(record) => records.push(record),
                Err(error) => {
                    tracing::warn!(%error, ?path, "ignoring corrupt plugin record");
                    is_complete = false;
                }
            }
        }

        for entry in fs::read_dir(self.content_root())? {
            let path = entry?.path();
            // A corrupt record may refer to any directory.
            if is_complete && !records.iter().any(|record| self.content_dir(record) == path) {
                swarm_disk::remove_tree(&path)?;
            }
        }
        Ok(records)
    }

    /// Writes a record, which is readable only by root because settings may be secrets.
    pub fn save(&self, record: &Record) -> Result<()> {
        self.write_record(record).map_err(PluginError::io(format!("save plugin {}", record.name)))
    }

    fn write_record(&self, record: &Record) -> io::Result<()> {
        let json = serde_json::to_vec(record)?;
        let path = self.record_path(record);
        swarm_disk::with_reserved_space(&self.root, || {
            swarm_disk::write_atomic(&path, 0o600, &json).map(drop)
        })
    }

    /// Deletes a record.
    pub fn delete(&self, record: &Record) -> Result<()> {
        fs::remove_file(self.record_path(record))
            .and_then(|()| fs::File::open(self.root.join("records"))?.sync_all())
            .map_err(PluginError::io(format!("remove plugin {}", record.name)))
    }

    fn record_path(&self, record: &Record) -> PathBuf {
        self.root.join("records").join(format!("{}.json", record.id))
    }

    pub fn content_root(&self) -> PathBuf {
        self.root.join("content")
    }

    pub fn content_dir(&self, record: &Record) -> PathBuf {
        self.content_root().join(&record.content)
    }

    /// Returns the layer directories, base layer first.
    pub fn layer_dirs(&self, record: &Record) -> Vec<PathBuf> {
        record.layers.iter().map(|layer| self.content_dir(record).join(layer)).collect()
    }

    /// Returns the host directory of the propagated mount.
    pub fn propagated_dir(&self, record: &Record) -> PathBuf {
        self.root.join("mounts").join(&record.id)
    }

    /// Returns the host directory in which the plugin creates its socket.
    pub fn socket_dir(&self, record: &Record) -> PathBuf {
        self.run_dir.join(record.id.get(..SHORT_ID_LEN).unwrap_or(&record.id))
    }

    /// Returns the path to which the daemon connects. See [`crate::socket`].
    pub fn socket_link(&self, record: &Record) -> PathBuf {
        self.socket_dir(record).with_extension("sock")
    }
}
