//! Lists and inspects volumes together with the information that their plugins report.

use std::collections::BTreeMap;
use std::path::PathBuf;

use futures::future::join_all;

use super::{Volume, VolumeStore, check_name};
use crate::EngineError;
use crate::plugin::PluginError;

/// A volume of any driver.
#[derive(Debug, Clone)]
pub struct VolumeDetails {
    /// For a plugin volume, `mountpoint` is the path that the plugin reports, if any, and
    /// `created_at` is 0 if the volume was never used on this node.
    pub volume: Volume,
    /// Whether the driver provides the same volume on all nodes.
    pub is_global: bool,
    /// Details in a format that the plugin defines.
    pub status: Option<BTreeMap<String, serde_json::Value>>,
}

/// The volumes of all drivers.
#[derive(Debug)]
pub struct VolumeListing {
    /// Sorted by name.
    pub volumes: Vec<VolumeDetails>,
    /// Errors of the plugins that could not be listed. Their recorded volumes are still included.
    pub warnings: Vec<PluginError>,
}

impl From<Volume> for VolumeDetails {
    fn from(mut volume: Volume) -> Self {
        if volume.is_plugin() {
            volume.mountpoint = PathBuf::new();
        }
        Self { volume, is_global: false, status: None }
    }
}

impl VolumeStore {
    /// Returns the recorded volumes and the volumes of all plugins. A recorded volume hides others
    /// with the same name.
    pub async fn list_all(&self) -> Result<VolumeListing, EngineError> {
        self.plugins().refresh().await;
        let plugins = self.plugins().volume_plugins();
        let responses = join_all(plugins.iter().map(|plugin| plugin.list())).await;

        let recorded = self.list().await?.into_iter();
        let mut volumes: BTreeMap<String, VolumeDetails> =
            recorded.map(|volume| (volume.name.clone(), volume.into())).collect();

        let mut warnings = Vec::new();
        for (plugin, response) in plugins.iter().zip(responses) {
            let (listed, is_global) = match response {
                Ok(response) => response,
                Err(PluginError::NotVolumeDriver(_)) => continue,
                Err(error) => {
                    warnings.push(error);
                    continue;
                }
            };

            for remote in listed.iter().filter(|remote| check_name(&remote.name).is_ok()) {
                let details = volumes
                    .entry(remote.name.clone())
                    .or_insert_with(|| self.unrecorded_volume(&remote.name, plugin).into());
                if details.volume.has_driver(plugin.name()) {
                    details.volume.mountpoint = plugin.display_path(remote.mountpoint.as_deref());
                    details.is_global = is_global;
                }
            }
        }
        Ok(VolumeListing { volumes: volumes.into_values().collect(), warnings })
    }

    /// Returns a volume of any driver. Fails if its plugin does not respond.
    pub async fn inspect(&self, name: &str) -> Result<VolumeDetails, EngineError> {
        let not_found = || EngineError::VolumeNotFound(name.to_owned());
        let (mut volume, plugin) = match self.find_record(name).await? {
            Some(volume) if !volume.is_plugin() => return Ok(volume.into()),
            Some(volume) => {
                let plugin = self.plugins().find(&volume.driver).await?;
                (volume, plugin)
            }
            None => {
                let plugin = self.search_plugins(name).await.ok_or_else(not_found)?;
                (self.unrecorded_volume(name, &plugin), plugin)
            }
        };

        let remote = plugin.get(name).await?.ok_or_else(not_found)?;
        let mountpoint = match remote.mountpoint.filter(|path| !path.is_empty()) {
            Some(path) => Some(path),
            None => plugin.path(name).await?,
        };
        volume.mountpoint = plugin.display_path(mountpoint.as_deref());
        Ok(VolumeDetails { volume, is_global: plugin.is_global().await?, status: remote.status })
    }
}
