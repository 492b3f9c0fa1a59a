//! Host-dependent container configuration.

use std::collections::BTreeMap;

use super::network_settings::PortBinding;
use crate::spec::mount::Mount;
use crate::wire::value::Unsupported;
use crate::wire::{StringMap, objects};

objects! {
    /// `HostConfig` of a create request or an inspect response. As in Docker, zero values select
    /// the defaults.
    ///
    /// Decode `resources` and `block_io` separately, from the same object. For flattened fields,
    /// Serde would bypass the rules of [`crate::wire::decode`].
    pub struct HostConfig {
        #[serde(flatten, skip_deserializing)]
        resources: Resources,
        #[serde(flatten, skip_deserializing)]
        block_io: BlockIo,
        /// OCI annotations.
        annotations: StringMap [omitempty],
        auto_remove: bool,
        binds: Option<Vec<String>>,
        cap_add: Option<Vec<String>>,
        cap_drop: Option<Vec<String>>,
        cgroup_parent: String,
        cgroupns_mode: String,
        /// Rows and columns of the terminal.
        console_size: [u16; 2],
        container_id_file: String as "ContainerIDFile",
        device_cgroup_rules: Option<Vec<String>>,
        device_requests: Option<Vec<DeviceRequest>>,
        devices: Option<Vec<DeviceMapping>>,
        dns: Option<Vec<String>>,
        dns_options: Option<Vec<String>>,
        dns_search: Option<Vec<String>>,
        extra_hosts: Option<Vec<String>>,
        group_add: Option<Vec<String>>,
        init: Option<bool> [omitempty],
        ipc_mode: String,
        isolation: String,
        links: Option<Vec<String>>,
        log_config: LogConfig,
        masked_paths: Option<Vec<String>>,
        /// Mounts in the format of a service spec.
        mounts: Vec<Mount> [omitempty],
        network_mode: String,
        oom_kill_disable: Option<bool>,
        oom_score_adj: i64,
        pid_mode: String,
        /// Host bindings by container port, such as `80/tcp`.
        port_bindings: BTreeMap<String, Vec<PortBinding>>,
        privileged: bool,
        publish_all_ports: bool,
        readonly_paths: Option<Vec<String>>,
        readonly_rootfs: bool,
        restart_policy: RestartPolicy,
        runtime: String,
        security_opt: Option<Vec<String>>,
        shm_size: i64,
        storage_opt: StringMap [omitempty],
        sysctls: StringMap [omitempty],
        /// Mount options by target path.
        tmpfs: StringMap [omitempty],
        ulimits: Vec<Ulimit>,
        userns_mode: String,
        uts_mode: String as "UTSMode",
        volume_driver: String,
        volumes_from: Option<Vec<String>>,
        // The remaining options have no effect on Linux, but clients expect them in responses.
        cgroup: String,
        cpu_count: i64,
        cpu_percent: i64,
        io_maximum_bandwidth: u64 as "IOMaximumBandwidth",
        io_maximum_iops: u64 as "IOMaximumIOps",
    }

    /// Resource limits that can be updated. Sizes are in bytes and periods in microseconds.
    pub struct Resources {
        blkio_weight: u16,
        cpu_period: i64,
        cpu_quota: i64,
        cpu_realtime_period: i64,
        cpu_realtime_runtime: i64,
        cpu_shares: i64,
        cpuset_cpus: String,
        cpuset_mems: String,
        memory: i64,
        memory_reservation: i64,
        memory_swap: i64,
        memory_swappiness: Option<i64>,
        nano_cpus: i64,
        pids_limit: Option<i64>,
    }

    /// Per-device block I/O weights and limits.
    pub struct BlockIo {
        weights: Option<Vec<WeightDevice>> as "BlkioWeightDevice",
        read_bps: Option<Vec<ThrottleDevice>> as "BlkioDeviceReadBps",
        write_bps: Option<Vec<ThrottleDevice>> as "BlkioDeviceWriteBps",
        read_iops: Option<Vec<ThrottleDevice>> as "BlkioDeviceReadIOps",
        write_iops: Option<Vec<ThrottleDevice>> as "BlkioDeviceWriteIOps",
    }

    /// Relative block I/O weight on one device.
    pub struct WeightDevice {
        path: String,
        weight: u16,
    }

    /// Limit on the bytes or operations per second on one device.
    pub struct ThrottleDevice {
        path: String,
        rate: u64,
    }

    /// Policy for restarting a container when it exits.
    pub struct RestartPolicy {
        name: String,
        maximum_retry_count: i64,
    }

    /// Log driver and its options.
    pub struct LogConfig {
        driver: String as "Type",
        config: StringMap,
    }

    /// Process resource limit. A value of -1 means unlimited.
    pub struct Ulimit {
        name: String,
        soft: i64,
        hard: i64,
    }

    /// Host device that is available in a container.
    pub struct DeviceMapping {
        path_on_host: String,
        path_in_container: String,
        cgroup_permissions: String,
    }

    /// Request for GPUs or CDI devices.
    pub struct DeviceRequest {
        driver: String,
        /// Number of devices, or -1 for all.
        count: i64,
        device_ids: Option<Vec<String>> as "DeviceIDs",
        capabilities: Option<Vec<Vec<String>>>,
        options: Unsupported,
    }
}
