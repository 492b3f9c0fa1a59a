//! Plugin calls.

use swarm_docker_types::plugin::Plugin;

use super::json::Document;
use super::{Engine, Result, api_path};

impl Engine {
    /// Lists the plugins that match the JSON-encoded `filters`.
    pub async fn list_plugins(&self, filters: &str) -> Result<Vec<Plugin>> {
        self.get(api_path(&["plugins"], &[("filters", filters)])).await
    }

    /// Looks up a plugin by name or ID.
    pub async fn inspect_plugin(&self, name: &str) -> Result<Document<Plugin>> {
        self.get(api_path(&["plugins", name, "json"], &[])).await
    }

    /// Starts a plugin and waits until it responds. A timeout of zero selects the daemon's default.
    pub async fn enable_plugin(&self, name: &str, timeout_seconds: u32) -> Result<()> {
        let timeout = timeout_seconds.to_string();
        self.post(api_path(&["plugins", name, "enable"], &[("timeout", &timeout)]), &()).await
    }

    /// Stops a plugin. With `force`, it is stopped even if it has volumes.
    pub async fn disable_plugin(&self, name: &str, force: bool) -> Result<()> {
        let force = force.to_string();
        self.post(api_path(&["plugins", name, "disable"], &[("force", &force)]), &()).await
    }

    /// Applies `KEY=VALUE` settings to a disabled plugin.
    pub async fn set_plugin(&self, name: &str, settings: &[String]) -> Result<()> {
        self.post(api_path(&["plugins", name, "set"], &[]), &settings).await
    }

    /// Removes a plugin. With `force`, it is removed even if it is enabled or has volumes.
    pub async fn remove_plugin(&self, name: &str, force: bool) -> Result<()> {
        self.delete(api_path(&["plugins", name], &[("force", &force.to_string())])).await
    }
}
