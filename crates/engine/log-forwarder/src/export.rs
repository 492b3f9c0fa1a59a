//! The cluster setting that exports all logs with OTLP.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;
use std::{fs, io};

use parking_lot::Mutex;
use swarm_api::LogExport;
use swarm_api::time::unix_nanos;
use tokio::sync::Semaphore;

use crate::error::DeliveryError;
use crate::http::Endpoint;

/// File that exists while the export is enabled, and contains its start time. The setting itself is
/// not stored, because it contains credentials.
const START_FILE: &str = "export-start";
/// Maximum number of batches that a node reads and sends concurrently.
const MAX_CONCURRENT_BATCHES: usize = 8;

/// State of the export on this node.
#[derive(Clone)]
pub enum Export {
    Disabled,
    /// The export was enabled when the daemon stopped, and no manager has sent the setting yet.
    Pending,
    Enabled(Arc<Exporter>),
}

/// The cluster's collector.
pub struct Exporter {
    pub setting: LogExport,
    pub node_id: String,
    /// Time at which this node enabled the export, in nanoseconds since the Unix epoch. Older lines
    /// are not sent.
    pub start: u64,
    pub batches: Arc<Semaphore>,
    endpoint: Mutex<Option<Endpoint>>,
}

impl Export {
    /// Loads the state from `dir`. Performs blocking I/O.
    pub fn load(dir: &Path) -> Self {
        if dir.join(START_FILE).exists() { Self::Pending } else { Self::Disabled }
    }

    /// Returns whether the state corresponds to `setting`.
    pub fn matches(&self, setting: Option<&LogExport>) -> bool {
        match self {
            Self::Disabled => setting.is_none(),
            Self::Pending => false,
            Self::Enabled(exporter) => setting == Some(&exporter.setting),
        }
    }

    /// Records `setting` in `dir` and returns the new state. Performs blocking I/O.
    pub fn apply(dir: &Path, setting: Option<LogExport>, node_id: String) -> Self {
        let path = dir.join(START_FILE);
        let Some(setting) = setting else {
            // If this fails, the next daemon waits for the setting and tries again.
            let _ = fs::remove_file(path);
            return Self::Disabled;
        };

        let stored = fs::read_to_string(&path).ok().and_then(|text| text.parse().ok());
        let start = stored.unwrap_or_else(|| {
            let now = unix_nanos(SystemTime::now()).unsigned_abs();
            if let Err(error) = store_start(&path, now) {
                tracing::warn!(%error, "failed to store the start time of the log export");
            }
            now
        });

        let batches = Arc::new(Semaphore::new(MAX_CONCURRENT_BATCHES));
        let endpoint = Mutex::default();
        Self::Enabled(Arc::new(Exporter { setting, node_id, start, batches, endpoint }))
    }
}

fn store_start(path: &Path, start: u64) -> io::Result<()> {
    swarm_disk::write_atomic(path, 0o600, start.to_string().as_bytes()).map(drop)
}

impl Exporter {
    /// Returns the endpoint, whose connections all containers share. Performs blocking I/O.
    pub fn endpoint(&self) -> Result<Endpoint, DeliveryError> {
        let mut cached = self.endpoint.lock();
        match &*cached {
            Some(endpoint) => Ok(endpoint.clone()),
            None => Ok(cached.insert(Endpoint::otlp(&self.setting)?).clone()),
        }
    }
}
