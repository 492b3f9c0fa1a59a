//! Plugins that implement Docker's plugin protocol: JSON over HTTP, on a Unix socket or TCP.
//!
//! A plugin is either found in a plugin directory (`discovery`) or registered by the component that
//! runs it. Plugins are not trusted to respond: every request has a timeout and a size limit, and
//! no request occupies a thread.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/pkg/plugins/client.go>.

mod client;
mod discovery;
mod error;
mod transport;
pub(crate) mod volume_driver;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

pub(crate) use self::client::Plugin;
pub use self::error::PluginError;
use self::transport::Address;
use crate::EngineError;

/// Name of the built-in volume driver, which no plugin can have.
pub const LOCAL_DRIVER: &str = "local";
/// Docker's directories for plugin sockets and spec files.
pub const DEFAULT_DIRS: [&str; 3] =
    ["/run/docker/plugins", "/etc/docker/plugins", "/usr/lib/docker/plugins"];
/// Time to wait for a plugin that is not running yet. After a reboot, plugins and containers start
/// concurrently.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval between attempts to reach a plugin that is not running yet.
const STARTUP_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Socket of a registered plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub socket: PathBuf,
    /// For a plugin in a container: the directory in which it mounts volumes, as a path in the
    /// plugin and as a path on the host. Mount points outside this directory are rejected.
    pub mount_prefix: Option<(PathBuf, PathBuf)>,
}

/// The plugins of a node. `NAME` and `NAME:latest` refer to the same plugin. Clones share the same
/// state.
#[derive(Debug, Clone, Default)]
pub struct Registry {
    dirs: Arc<[PathBuf]>,
    table: Arc<Mutex<Table>>,
    changes: watch::Sender<()>,
}

/// Plugins keyed by [`base_name`]. A registered plugin hides a discovered one with the same name.
#[derive(Debug, Default)]
struct Table {
    registered: BTreeMap<String, Arc<Plugin>>,
    discovered: BTreeMap<String, Arc<Plugin>>,
    /// Reasons that spec files are invalid, keyed by plugin name.
    invalid: BTreeMap<String, String>,
}

impl Registry {
    /// Creates a registry that discovers plugins in `dirs`.
    pub(crate) fn new(dirs: Vec<PathBuf>) -> Self {
        Self { dirs: dirs.into(), ..Self::default() }
    }

    /// Returns a receiver that is notified when a plugin is added or removed. A change in a plugin
    /// directory is noticed by the next [refresh](Self::refresh).
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Adds a plugin, or replaces the registered plugin with this name. It is activated on first
    /// use.
    pub fn register(&self, name: &str, endpoint: Endpoint) {
        let plugin = Plugin::new(name, Address::Unix(endpoint.socket), endpoint.mount_prefix);
        self.table.lock().registered.insert(base_name(name).to_owned(), Arc::new(plugin));
        self.changes.send_replace(());
    }

    /// Removes a registered plugin. Has no effect if there is none with this name.
    pub fn unregister(&self, name: &str) {
        if self.table.lock().registered.remove(base_name(name)).is_some() {
            self.changes.send_replace(());
        }
    }

    /// Performs the handshake with a plugin, waiting up to 15 seconds for it to open its socket.
    /// Fails if it is not a volume plugin.
    pub async fn activate(&self, name: &str) -> Result<(), EngineError> {
        // Fail immediately for an unknown name.
        self.find(name).await?;
        self.wait_for(name).await.map(drop)
    }

    /// Returns the names of the volume plugins as of the last [refresh](Self::refresh), including
    /// unresponsive ones.
    pub fn volume_drivers(&self) -> Vec<String> {
        self.volume_plugins().iter().map(|plugin| plugin.name().to_owned()).collect()
    }

    /// Scans the plugin directories, and activates new plugins in the background to learn their
    /// type.
    pub async fn refresh(&self) {
        if self.dirs.is_empty() {
            return;
        }

        let dirs = self.dirs.clone();
        // The task fails only if the runtime is shutting down.
        let Ok(found) = spawn_blocking(move || discovery::scan(&dirs)).await else { return };

        let mut table = self.table.lock();
        let previous = std::mem::take(&mut table.discovered);
        table.invalid.clear();
        for (name, address) in found {
            let key = base_name(&name).to_owned();
            match address {
                Ok(address) => {
                    // An unchanged plugin keeps the result of its handshake.
                    let known = previous.get(&key).filter(|known| *known.address() == address);
                    let plugin = known.cloned().unwrap_or_else(|| spawn_activation(&name, address));
                    table.discovered.insert(key, plugin);
                }
                Err(error) => {
                    table.invalid.insert(key, error.to_string());
                }
            }
        }

        if previous.keys().ne(table.discovered.keys()) {
            self.changes.send_replace(());
        }
    }

    /// Sends a request to every volume plugin, and returns the errors of the plugins that are
    /// unusable.
    pub async fn check_health(&self) -> Vec<PluginError> {
        self.refresh().await;
        let plugins = self.volume_plugins();
        let results = join_all(plugins.iter().map(|plugin| plugin.probe())).await;

        let mut errors: Vec<PluginError> = results.into_iter().filter_map(Result::err).collect();
        errors.retain(|error| !matches!(error, PluginError::NotVolumeDriver(_)));
        for (plugin, reason) in self.table.lock().invalid.clone() {
            errors.push(PluginError::InvalidSpec { plugin, reason });
        }
        errors
    }

    /// Returns the plugins that are not known to be of another type, sorted by name.
    pub(crate) fn volume_plugins(&self) -> Vec<Arc<Plugin>> {
        let table = self.table.lock();
        let all: BTreeMap<_, _> = table.discovered.iter().chain(&table.registered).collect();
        all.into_values().filter(|plugin| plugin.may_be_volume_driver()).cloned().collect()
    }

    /// Returns a plugin without contacting it.
    pub(crate) async fn find(&self, name: &str) -> Result<Arc<Plugin>, PluginError> {
        self.refresh().await;

        let table = self.table.lock();
        let key = base_name(name);
        if let Some(plugin) = table.registered.get(key).or_else(|| table.discovered.get(key)) {
            return Ok(plugin.clone());
        }

        Err(match table.invalid.get(key) {
            Some(reason) => {
                PluginError::InvalidSpec { plugin: name.to_owned(), reason: reason.clone() }
            }
            None => PluginError::NotFound(name.to_owned()),
        })
    }

    /// Returns an activated plugin, waiting for it to appear and to accept connections.
    pub(crate) async fn wait_for(&self, name: &str) -> Result<Arc<Plugin>, EngineError> {
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        loop {
            let attempt = async {
                let plugin = self.find(name).await?;
                plugin.handshake().await.map(|()| plugin)
            };
            match attempt.await {
                Err(PluginError::NotFound(_) | PluginError::Connect { .. })
                    if Instant::now() < deadline =>
                {
                    sleep(STARTUP_RETRY_DELAY).await;
                }
                result => return Ok(result?),
            }
        }
    }
}

fn spawn_activation(name: &str, address: Address) -> Arc<Plugin> {
    let plugin = Arc::new(Plugin::new(name, address, None));
    let activated = plugin.clone();
    tokio::spawn(async move {
        if let Err(error) = activated.activate().await {
            tracing::info!(%error, "failed to activate volume plugin");
        }
    });
    plugin
}

/// Returns whether `driver` does not name a plugin.
pub fn is_local_driver(driver: &str) -> bool {
    driver.is_empty() || driver == LOCAL_DRIVER
}

/// Returns the name of a plugin without the default tag.
pub(crate) fn base_name(name: &str) -> &str {
    name.strip_suffix(":latest").unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refresh_notifies_only_of_changes() {
        let dir = tempfile::tempdir().unwrap();
        let spec = dir.path().join("files.spec");
        let registry = Registry::new(vec![dir.path().to_owned()]);
        let mut changes = registry.subscribe();

        std::fs::write(&spec, "unix:///nonexistent.sock").unwrap();
        registry.refresh().await;
        assert!(changes.borrow_and_update().has_changed());

        registry.refresh().await;
        assert!(!changes.borrow_and_update().has_changed());

        std::fs::remove_file(&spec).unwrap();
        registry.refresh().await;
        assert!(changes.borrow_and_update().has_changed());
    }
}
