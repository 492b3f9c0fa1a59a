//! Container requests and responses.

mod config;
mod host_config;
mod inspect;
mod network_settings;
pub mod stats;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::wire::objects;

pub use config::{ContainerConfig, Healthcheck};
pub use host_config::{
    BlockIo, DeviceMapping, DeviceRequest, HostConfig, LogConfig, Resources, RestartPolicy,
    ThrottleDevice, Ulimit, WeightDevice,
};
pub use inspect::{ContainerInspect, GraphDriver, Health, HealthcheckResult, MountPoint, State};
pub use network_settings::{
    EndpointIpamConfig, EndpointSettings, NetworkSettings, Port, PortBinding,
    SummaryNetworkSettings,
};

/// Request body of `POST /containers/create`.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CreateRequest {
    #[serde(flatten)]
    pub config: ContainerConfig,
    pub host_config: HostConfig,
    pub networking_config: NetworkingConfig,
}

/// Networks that a new container is connected to.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkingConfig {
    /// Endpoints by network name or ID.
    pub endpoints_config: BTreeMap<String, EndpointSettings>,
}

/// Response of `POST /containers/create`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CreateResponse {
    pub id: String,
    pub warnings: Vec<String>,
}

/// Request body of `POST /containers/{id}/update`. Zero values leave a setting unchanged.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UpdateRequest {
    #[serde(flatten)]
    pub resources: Resources,
    pub restart_policy: Option<RestartPolicy>,
}

objects! {
    /// Response of `POST /containers/{id}/update`.
    pub struct UpdateResponse {
        warnings: Vec<String>,
    }

    /// Entry of `GET /containers/json`.
    pub struct ContainerSummary {
        id: String,
        /// Names, each with a leading slash.
        names: Vec<String>,
        image: String,
        image_id: String as "ImageID",
        command: String,
        /// Creation time in seconds since the Unix epoch.
        created: u64,
        ports: Vec<Port>,
        size_rw: u64 [omitempty],
        size_root_fs: u64 [omitempty],
        labels: BTreeMap<String, String>,
        state: String,
        status: String,
        host_config: SummaryHostConfig,
        network_settings: SummaryNetworkSettings,
        mounts: Vec<MountPoint>,
        /// Since API version 1.52.
        health: Option<HealthSummary> [omitempty],
    }

    /// The health of a container in a list. The status is `none` without a health check.
    pub struct HealthSummary {
        status: String,
        failing_streak: u32,
    }
}

impl ContainerSummary {
    /// Returns the container's name without the leading slash.
    pub fn name(&self) -> &str {
        self.names.first().map_or("", |name| name.trim_start_matches('/'))
    }
}

objects! {
    /// Subset of [`HostConfig`] in a [`ContainerSummary`].
    pub struct SummaryHostConfig {
        network_mode: String,
        annotations: BTreeMap<String, String> [omitempty],
    }
}

/// Response of `POST /containers/{id}/wait`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct WaitResponse {
    pub status_code: i32,
    pub error: Option<WaitError>,
}

objects! {
    /// Error that prevented a container from running to completion.
    pub struct WaitError {
        message: String,
    }

    /// Response of `GET /containers/{id}/top`.
    pub struct ProcessList {
        titles: Vec<String>,
        processes: Vec<Vec<String>>,
    }

    /// Entry of `GET /containers/{id}/changes`.
    pub struct FilesystemChange {
        path: String,
        /// 0 for a modified path, 1 for an added path and 2 for a deleted path.
        kind: u8,
    }
}

/// File metadata in the `X-Docker-Container-Path-Stat` header.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PathStat {
    pub name: String,
    pub size: u64,
    /// File type and permissions as a Go `FileMode`.
    pub mode: u32,
    pub mtime: String,
    pub link_target: String,
}

objects! {
    /// Response of `POST /containers/prune`.
    pub struct PruneReport {
        containers_deleted: Option<Vec<String>>,
        space_reclaimed: u64,
    }
}
