//! Response of `GET /containers/{id}/json`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::config::ContainerConfig;
use super::network_settings::NetworkSettings;
use crate::wire::objects;

objects! {
    /// Configuration and state of a container.
    pub struct ContainerInspect {
        id: String,
        created: String,
        path: String,
        args: Vec<String>,
        state: State,
        image: String,
        resolv_conf_path: String,
        hostname_path: String,
        hosts_path: String,
        log_path: String,
        /// Name with a leading slash.
        name: String,
        restart_count: u32,
        driver: String,
        platform: String,
        mount_label: String,
        process_label: String,
        app_armor_profile: String,
        exec_ids: Option<Vec<String>> as "ExecIDs",
        /// A serialized `HostConfig` in which the values of the create request appear exactly as
        /// the client sent them.
        host_config: Value,
        graph_driver: GraphDriver,
        size_rw: Option<u64> [omitempty],
        size_root_fs: Option<u64> [omitempty],
        mounts: Vec<MountPoint>,
        config: ContainerConfig,
        network_settings: NetworkSettings,
    }

    /// Runtime state of a container.
    pub struct State {
        status: String,
        running: bool,
        paused: bool,
        restarting: bool,
        oom_killed: bool as "OOMKilled",
        dead: bool,
        pid: i32,
        exit_code: i32,
        error: String,
        started_at: String,
        finished_at: String,
        health: Option<Health> [omitempty],
    }

    /// Health status and recent health checks of a container.
    pub struct Health {
        status: String,
        failing_streak: u32,
        log: Vec<HealthcheckResult>,
    }

    /// Result of a single health check.
    pub struct HealthcheckResult {
        start: String,
        end: String,
        exit_code: i32,
        output: String,
    }

    /// Storage driver of a container or image.
    pub struct GraphDriver {
        name: String,
        data: BTreeMap<String, String>,
    }

    /// Volume, bind mount or tmpfs of a container.
    pub struct MountPoint {
        kind: String as "Type",
        /// Volume name. Empty for other mount types.
        name: String [omitempty],
        source: String,
        destination: String,
        driver: String [omitempty],
        mode: String,
        writable: bool as "RW",
        propagation: String,
    }
}
