//! Container logs: reading, the files of the `json-file` driver, and the interface to the other log
//! drivers.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{ContainerEntry, Engine};
use crate::log::{LogOptions, MAX_ATTRIBUTES_SIZE, WriterSettings, reader};
use crate::plan::file;
use crate::state::Record;
use crate::{ContainerSpec, ContainerState, EngineError, Owner, Phase};

/// Bytes that an attribute occupies in addition to its key and value.
const ATTRIBUTE_OVERHEAD: usize = 8;

/// Interprets the log configuration of containers. The methods may block.
pub trait LogDrivers: Send + Sync {
    /// Applies the defaults to `spec.log_config`, validates it, and derives `spec.log` from it.
    fn configure(&self, spec: &mut ContainerSpec) -> Result<(), Box<dyn Error + Send + Sync>>;

    /// Returns the attributes that the container's log options select.
    fn attributes(
        &self,
        container: &ContainerState,
    ) -> Result<BTreeMap<String, String>, Box<dyn Error + Send + Sync>>;

    /// Called before a container is removed. The implementation may move
    /// [`ContainerState::log_dir`] to keep the log.
    fn before_removal(&self, container: &ContainerState);
}

impl ContainerState {
    /// Returns the directory of the log's segments.
    pub fn log_dir(&self) -> PathBuf {
        self.plan().dir.join(file::LOG)
    }

    /// Returns the container's `LogPath`, or `None` unless it uses the `json-file` driver.
    pub fn json_log_path(&self) -> Option<PathBuf> {
        json_log_path(&self.record)
    }

    /// Returns the name of the container's log driver. Internal containers do not store one.
    pub fn log_driver(&self) -> &str {
        match self.spec().log_config.driver.as_str() {
            "" if self.spec().log.max_size == 0 => "none",
            "" => "json-file",
            driver => driver,
        }
    }
}

impl Engine {
    /// Installs the log drivers. Without them, only `ContainerSpec::log` applies. Only the first
    /// call has an effect.
    pub fn set_log_drivers(&self, drivers: Arc<dyn LogDrivers>) {
        self.inner.log_drivers.get_or_init(|| drivers);
    }

    /// Reads a container's logs. In follow mode, the stream closes when the container exits. Must
    /// be called from a Tokio runtime.
    pub fn logs(&self, id: &str, options: LogOptions) -> Result<reader::Lines, EngineError> {
        let entry = self.find_entry(id)?;
        let dir = self.container_dir(&entry.id).join(file::LOG);
        Ok(reader::read(dir, options, entry.exited.subscribe()))
    }

    /// Completes and validates the log configuration of a new container.
    pub(super) fn configure_log(&self, spec: &mut ContainerSpec) -> Result<(), EngineError> {
        let is_internal = spec.owner == Owner::Plugin || spec.image.is_empty();
        match self.inner.log_drivers.get() {
            Some(drivers) if !is_internal => {
                drivers.configure(spec).map_err(EngineError::invalid_spec(&spec.name))
            }
            _ => Ok(()),
        }
    }

    /// Updates the log attributes, which depend on the container's current name.
    pub(super) fn resolve_log_attributes(&self, record: &mut Record) -> Result<(), EngineError> {
        let Some(drivers) = self.inner.log_drivers.get() else { return Ok(()) };
        if record.spec.log_config.options.is_empty() {
            return Ok(());
        }

        let invalid = |reason: String| EngineError::InvalidSpec {
            container: record.name.clone(),
            message: format!("failed to initialize logging driver: {reason}"),
        };
        let container = ContainerEntry::new(record.clone(), Phase::Created).state();
        let attributes =
            drivers.attributes(&container).map_err(|error| invalid(error.to_string()))?;

        let sizes =
            attributes.iter().map(|(key, value)| key.len() + value.len() + ATTRIBUTE_OVERHEAD);
        if sizes.sum::<usize>() > MAX_ATTRIBUTES_SIZE {
            return Err(invalid(format!("log attributes exceed {MAX_ATTRIBUTES_SIZE} bytes")));
        }
        record.spec.log_config.attributes = attributes;
        Ok(())
    }

    /// Offers the log of a container that is being removed to the drivers.
    pub(super) fn release_log(&self, container: &ContainerState) {
        if let Some(drivers) = self.inner.log_drivers.get() {
            drivers.before_removal(container);
        }
    }
}

/// Writes the settings of the shim's log writer to the container directory.
pub(super) fn write_settings(record: &Record, dir: &Path) -> io::Result<()> {
    let attributes = record.spec.log_config.attributes.clone();
    WriterSettings { json_file: json_log_path(record), attributes }.save(&dir.join(file::LOG))
}

pub(super) fn json_log_path(record: &Record) -> Option<PathBuf> {
    let spec = &record.spec;
    let is_json_file = matches!(spec.log_config.driver.as_str(), "" | "json-file");
    if !is_json_file || spec.log.max_size == 0 || spec.owner == Owner::Plugin {
        return None;
    }
    Some(record.plan.dir.join(format!("{}-json.log", record.id)))
}
