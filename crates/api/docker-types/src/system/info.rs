//! Response of `GET /info`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::cluster::ClusterInfo;
use crate::spec::task::GenericResources;
use crate::wire::objects;

objects! {
    /// Information about a host, its engine and its cluster membership.
    pub struct Info {
        id: String as "ID",
        name: String,
        server_version: String,
        system_time: String,
        containers: usize,
        containers_running: usize,
        containers_paused: usize,
        containers_stopped: usize,
        images: usize,
        event_listeners: usize as "NEventsListener",
        async_tasks: usize as "NGoroutines",
        open_files: usize as "NFd",
        kernel_version: String,
        operating_system: String,
        os_version: String as "OSVersion",
        os_type: String as "OSType",
        architecture: String,
        cpus: i64 as "NCPU",
        mem_total: i64,
        /// Generic resources in the format of a node description.
        generic_resources: Option<GenericResources>,
        docker_root_dir: String,
        labels: Vec<String>,
        driver: String,
        driver_status: Vec<[String; 2]>,
        plugins: Plugins,
        registry_config: RegistryConfig,
        memory_limit: bool,
        swap_limit: bool,
        cpu_cfs_period: bool,
        cpu_cfs_quota: bool,
        cpu_shares: bool as "CPUShares",
        cpu_set: bool as "CPUSet",
        pids_limit: bool,
        oom_kill_disable: bool,
        cgroup_driver: String,
        cgroup_version: String,
        ipv4_forwarding: bool as "IPv4Forwarding",
        /// Only for API versions before 1.50.
        bridge_nf_iptables: Option<bool> [omitempty],
        /// Only for API versions before 1.50.
        bridge_nf_ip6tables: Option<bool> [omitempty],
        debug: bool,
        logging_driver: String,
        index_server_address: String,
        http_proxy: String,
        https_proxy: String,
        no_proxy: String,
        experimental_build: bool,
        runtimes: BTreeMap<String, Runtime>,
        default_runtime: String,
        live_restore_enabled: bool,
        isolation: String,
        init_binary: String,
        containerd_commit: Commit,
        runc_commit: Commit,
        init_commit: Commit,
        security_options: Vec<String>,
        cdi_spec_dirs: Vec<String> as "CDISpecDirs",
        discovered_devices: Option<Vec<DeviceInfo>> [omitempty],
        warnings: Option<Vec<String>>,
        swarm: SwarmInfo,
    }

    /// A device that containers can request by name.
    pub struct DeviceInfo {
        source: String,
        id: String as "ID",
    }

    /// Driver names by type.
    pub struct Plugins {
        volume: Vec<String>,
        network: Vec<String>,
        authorization: Option<Vec<String>>,
        log: Vec<String>,
    }

    /// Registries with special settings.
    pub struct RegistryConfig {
        index_configs: BTreeMap<String, IndexConfig>,
        insecure_registry_cidrs: Vec<String> as "InsecureRegistryCIDRs",
        mirrors: Vec<String>,
    }

    /// Settings of one registry.
    pub struct IndexConfig {
        name: String,
        mirrors: Vec<String>,
        secure: bool,
        official: bool,
    }
}

/// Container runtime.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Runtime {
    pub path: String,
}

/// Git commit of an external component.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Commit {
    #[serde(rename = "ID")]
    pub id: String,
}

objects! {
    /// Cluster membership of a node. The optional fields are set on managers that can reach the
    /// leader.
    pub struct SwarmInfo {
        node_id: String as "NodeID",
        node_addr: String,
        local_node_state: String,
        control_available: bool,
        error: String,
        remote_managers: Option<Vec<Peer>>,
        nodes: Option<usize> [omitempty],
        managers: Option<usize> [omitempty],
        /// Cluster object without its join tokens.
        cluster: Option<ClusterInfo> [omitempty],
    }

    /// Address of a manager.
    pub struct Peer {
        node_id: String as "NodeID",
        addr: String,
    }
}
