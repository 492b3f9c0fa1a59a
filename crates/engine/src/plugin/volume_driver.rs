//! The `VolumeDriver` methods of the plugin protocol. Methods that change state have Docker's
//! timeouts; queries have shorter ones, because a user is waiting for them.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/volume/drivers/proxy.go>.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::client::{Empty, Method};
use super::{Plugin, PluginError};

const CREATE: Method = method("VolumeDriver.Create", 120);
const REMOVE: Method = method("VolumeDriver.Remove", 60);
const MOUNT: Method = method("VolumeDriver.Mount", 120);
const UNMOUNT: Method = method("VolumeDriver.Unmount", 60);
const GET: Method = method("VolumeDriver.Get", 30);
/// `Get` on a plugin that the user did not name.
const SEARCH: Method = method(GET.name, 2);
const PATH: Method = method("VolumeDriver.Path", 10);
const LIST: Method = method("VolumeDriver.List", 5);
const CAPABILITIES: Method = method("VolumeDriver.Capabilities", 5);

const fn method(name: &'static str, timeout_secs: u64) -> Method {
    Method { name, timeout: Duration::from_secs(timeout_secs) }
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    name: &'a str,
    #[serde(rename = "ID", skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    opts: Option<&'a BTreeMap<String, String>>,
}

/// A volume as reported by its plugin.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct RemoteVolume {
    pub name: String,
    pub mountpoint: Option<String>,
    /// Details in a format that the plugin defines.
    pub status: Option<BTreeMap<String, serde_json::Value>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GetResponse {
    volume: Option<RemoteVolume>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListResponse {
    volumes: Option<Vec<RemoteVolume>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PathResponse {
    mountpoint: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CapabilitiesResponse {
    capabilities: Capabilities,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Capabilities {
    scope: String,
}

/// Directory on the host at which a plugin mounted a volume.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HostPath {
    /// Directory that resolving `relative` must not leave.
    pub root: PathBuf,
    pub relative: PathBuf,
}

/// A mount point that is not a plain path below the plugin's mount directory.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("mount point {path:?} is not a path below {plugin_dir}")]
struct InvalidMountPoint {
    path: String,
    plugin_dir: PathBuf,
}

impl Plugin {
    async fn call_driver<T: DeserializeOwned>(
        &self,
        method: Method,
        request: Request<'_>,
    ) -> Result<T, PluginError> {
        self.activate().await?;
        self.call(method, &request).await
    }

    pub async fn create(
        &self,
        name: &str,
        options: &BTreeMap<String, String>,
    ) -> Result<(), PluginError> {
        let request = Request { name, opts: Some(options), id: None };
        self.call_driver(CREATE, request).await.map(|Empty {}| ())
    }

    pub async fn remove(&self, name: &str) -> Result<(), PluginError> {
        self.call_driver(REMOVE, Request { name, ..Request::default() }).await.map(|Empty {}| ())
    }

    /// Mounts a volume for the container `id`.
    pub async fn mount(&self, name: &str, id: &str) -> Result<HostPath, PluginError> {
        let request = Request { name, id: Some(id), opts: None };
        let response: PathResponse = self.call_driver(MOUNT, request).await?;
        let path = response.mountpoint.unwrap_or_default();
        to_host_path(&path, self.mount_prefix.as_ref())
            .map_err(|error| self.invalid_response(MOUNT, &error.to_string()))
    }

    pub async fn unmount(&self, name: &str, id: &str) -> Result<(), PluginError> {
        let request = Request { name, id: Some(id), opts: None };
        self.call_driver(UNMOUNT, request).await.map(|Empty {}| ())
    }

    /// Returns a volume, or `None` if it does not exist. The protocol does not distinguish this
    /// from other rejections.
    pub async fn get(&self, name: &str) -> Result<Option<RemoteVolume>, PluginError> {
        self.activate().await?;
        match self.call(GET, &Request { name, ..Request::default() }).await {
            Ok(GetResponse { volume }) => Ok(volume.filter(|volume| volume.name == name)),
            Err(PluginError::Rejected { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns whether the plugin promptly confirms that it has the volume.
    pub async fn has_volume(&self, name: &str) -> bool {
        !self.is_unresponsive() && matches!(self.limit(SEARCH, self.get(name)).await, Ok(Some(_)))
    }

    /// Returns the mount point of a volume in the plugin, or `None` if it is not mounted.
    pub async fn path(&self, name: &str) -> Result<Option<String>, PluginError> {
        match self.call_driver(PATH, Request { name, ..Request::default() }).await {
            Ok(PathResponse { mountpoint }) => Ok(mountpoint),
            Err(PluginError::Rejected { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the plugin's volumes and whether their scope is global.
    pub async fn list(&self) -> Result<(Vec<RemoteVolume>, bool), PluginError> {
        let requests = async {
            self.activate().await?;
            let response: ListResponse = self.call(LIST, &Empty {}).await?;
            Ok((response.volumes.unwrap_or_default(), self.is_global().await?))
        };
        self.limit(LIST, requests).await
    }

    /// Returns whether the plugin's volumes are the same on all nodes. The method is optional.
    pub async fn is_global(&self) -> Result<bool, PluginError> {
        match self.call::<CapabilitiesResponse>(CAPABILITIES, &Empty {}).await {
            Ok(response) => Ok(response.capabilities.scope.eq_ignore_ascii_case("global")),
            Err(PluginError::Rejected { .. } | PluginError::InvalidResponse { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Converts a mount point to a host path for display. The result is empty if the mount point is
    /// missing or invalid.
    pub fn display_path(&self, mountpoint: Option<&str>) -> PathBuf {
        let path = to_host_path(mountpoint.unwrap_or_default(), self.mount_prefix.as_ref());
        path.map(|path| path.root.join(path.relative)).unwrap_or_default()
    }
}

/// Converts a mount point in the plugin; see [`super::Endpoint::mount_prefix`].
fn to_host_path(
    text: &str,
    prefix: Option<&(PathBuf, PathBuf)>,
) -> Result<HostPath, InvalidMountPoint> {
    let root = Path::new("/");
    let (plugin_dir, host_dir) = prefix.map_or((root, root), |(plugin, host)| (plugin, host));

    if let Ok(relative) = Path::new(text).strip_prefix(plugin_dir)
        && relative.components().all(|component| matches!(component, Component::Normal(_)))
        && !text.contains(char::is_control)
    {
        return Ok(HostPath { root: host_dir.to_owned(), relative: relative.to_owned() });
    }
    Err(InvalidMountPoint { path: text.to_owned(), plugin_dir: plugin_dir.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_mount_points_outside_the_prefix() {
        let prefix = ("/mnt".into(), "/state/plugin".into());
        let expected = HostPath { root: "/state/plugin".into(), relative: "a/b".into() };
        assert_eq!(to_host_path("/mnt/a/b", Some(&prefix)), Ok(expected));
        for path in ["", "mnt/a", "/etc", "/mnt2/a", "/mnt/../etc", "/mnt/a\0"] {
            assert!(to_host_path(path, Some(&prefix)).is_err(), "{path}");
        }
        assert!(to_host_path("/etc", None).is_ok() && to_host_path("", None).is_err());
    }
}
