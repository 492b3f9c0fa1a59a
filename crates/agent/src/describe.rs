//! Describes the node to the managers. The kernel is read each time, because a hostname may be set late, and memory and
//! processors may be added.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use swarm_api::constraint::normalize_arch;
use swarm_api::template::Context;
use swarm_api::{
    Driver, EngineDescription, GenericResource, NodeDescription, Platform, Plugin, Resources, Task,
    feature_gate,
};

/// Nano-CPUs in one CPU.
const NANO_CPUS_PER_CPU: i64 = 1_000_000_000;
/// A change of the memory counts if it is more than this fraction of it: virtual machines lend each other small amounts all the
/// time.
const MEMORY_CHANGE_DIVISOR: u64 = 64;
const HOSTNAME_PATH: &str = "/proc/sys/kernel/hostname";

/// The facts about this node.
#[derive(Debug, Clone)]
pub struct NodeInfo {
    /// The hostname that the daemon was given; `None` for the kernel's.
    hostname: Option<String>,
    /// Address for the traffic of overlay networks.
    pub data_path_addr: String,
    /// HOST:PORT of the listener for other nodes.
    pub listen_addr: String,
    /// Labels of the engine, for `engine.labels.X` constraints.
    pub engine_labels: BTreeMap<String, String>,
    /// Resources besides CPUs and memory, as the daemon's flags tell.
    pub generic: Vec<GenericResource>,
    /// HOST:PORT of the ports for clients.
    client_addrs: Vec<String>,
    /// All ports on which the daemon answers other machines, besides that of `listen_addr`.
    client_ports: Vec<u32>,
    /// Additional names in the certificates of those ports.
    certificate_names: Vec<String>,
    memory_bytes: Arc<AtomicI64>,
}

impl NodeInfo {
    pub fn new(
        hostname: Option<String>,
        data_path_addr: String,
        listen_addr: String,
        engine_labels: BTreeMap<String, String>,
        generic: Vec<GenericResource>,
    ) -> Self {
        let (client_addrs, client_ports) = (Vec::new(), Vec::new());
        Self {
            hostname,
            data_path_addr,
            listen_addr,
            engine_labels,
            generic,
            client_addrs,
            client_ports,
            certificate_names: Vec::new(),
            memory_bytes: Arc::default(),
        }
    }

    /// The same node, which clients reach at these HOST:PORT, and which serves other machines on these ports.
    pub fn with_client_endpoints(self, client_addrs: Vec<String>, client_ports: Vec<u32>) -> Self {
        Self { client_addrs, client_ports, ..self }
    }

    /// Sets the additional names in the certificates of the API and UI ports.
    pub fn with_certificate_names(self, certificate_names: Vec<String>) -> Self {
        Self { certificate_names, ..self }
    }

    pub fn hostname(&self) -> String {
        self.hostname.clone().unwrap_or_else(kernel_hostname)
    }

    fn memory_bytes(&self) -> i64 {
        let previous = self.memory_bytes.load(Ordering::Relaxed);
        let meminfo = std::fs::read_to_string("/proc/meminfo").ok();
        let current = apply_hysteresis(
            previous,
            meminfo.as_deref().and_then(total_memory).unwrap_or(previous),
        );
        self.memory_bytes.store(current, Ordering::Relaxed);
        current
    }

    pub fn describe(&self) -> NodeDescription {
        NodeDescription {
            hostname: self.hostname(),
            platform: Some(platform()),
            resources: Some(Resources {
                nano_cpus: cpus().saturating_mul(NANO_CPUS_PER_CPU),
                memory_bytes: self.memory_bytes(),
                generic: self.generic.clone(),
                ..Resources::default()
            }),
            engine: Some(EngineDescription {
                version: env!("CARGO_PKG_VERSION").into(),
                labels: self.engine_labels.clone(),
                plugins: plugins(),
            }),
            data_path_addr: self.data_path_addr.clone(),
            listen_addr: self.listen_addr.clone(),
            // The session adds the certificate, which changes while the node runs.
            tls: None,
            // The executor adds what it knows of networks.
            data_path_mtu: 0,
            tunnel_keys: Vec::new(),
            host_routes: Vec::new(),
            host_ports: Vec::new(),
            host_udp_ports: Vec::new(),
            feature_level: feature_gate::CURRENT_LEVEL,
            client_addrs: self.client_addrs.clone(),
            client_ports: self.client_ports.clone(),
            certificate_names: self.certificate_names.clone(),
        }
    }

    /// The values of placeholders in the spec of `task` on this node.
    pub fn context(&self, task: &Task, node_id: &str) -> Context {
        let service = task.service_annotations.clone().unwrap_or_default();
        let platform = platform();
        Context {
            service_id: task.service_id.clone(),
            service_name: service.name,
            service_labels: service.labels,
            task_id: task.id.clone(),
            task_name: task.full_name(),
            task_slot: match task.slot {
                0 => task.node_id.clone(),
                slot => slot.to_string(),
            },
            node_id: node_id.to_owned(),
            node_hostname: self.hostname(),
            os: platform.os,
            architecture: platform.architecture,
        }
    }
}

/// The drivers that there are, by Docker's names.
fn plugins() -> Vec<Plugin> {
    let networks = Driver::ALL.map(Driver::name).into_iter().chain(["host", "none"]);
    let all = networks.map(|name| ("Network", name));
    let all = all.chain([("Volume", "local"), ("Log", "json-file"), ("Log", "local")]);
    all.map(|(kind, name)| Plugin { kind: kind.into(), name: name.into() }).collect()
}

fn platform() -> Platform {
    Platform {
        architecture: normalize_arch(std::env::consts::ARCH).to_owned(),
        os: std::env::consts::OS.into(),
    }
}

/// The kernel's hostname.
pub fn kernel_hostname() -> String {
    std::fs::read_to_string(HOSTNAME_PATH).unwrap_or_default().trim_end().to_owned()
}

/// The number of CPUs that the daemon may use; 0 if it is unknown.
fn cpus() -> i64 {
    let cpus = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    i64::try_from(cpus).unwrap_or(i64::MAX)
}

/// The amount to tell: `known`, or `now` if it differs much.
fn apply_hysteresis(previous: i64, current: i64) -> i64 {
    if current.abs_diff(previous) > previous.unsigned_abs() / MEMORY_CHANGE_DIVISOR {
        current
    } else {
        previous
    }
}

/// `MemTotal` of /proc/meminfo (proc_meminfo(5)), in bytes.
fn total_memory(meminfo: &str) -> Option<i64> {
    let line = meminfo.lines().find_map(|l| l.strip_prefix("MemTotal:"))?;
    let kibibytes: i64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kibibytes.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_small_memory_changes() {
        assert_eq!(
            [apply_hysteresis(0, 5), apply_hysteresis(6400, 6500), apply_hysteresis(6400, 6501)],
            [5, 6400, 6501]
        );
        assert_eq!([apply_hysteresis(6400, 6300), apply_hysteresis(6400, 3200)], [6400, 3200]);
    }

    #[test]
    fn uses_configured_or_current_kernel_hostname() {
        let info = |hostname: Option<&str>| {
            let hostname = hostname.map(str::to_owned);
            NodeInfo::new(hostname, String::new(), String::new(), BTreeMap::new(), Vec::new())
        };
        assert_eq!(info(Some("m1")).hostname(), "m1");
        let kernel = std::fs::read_to_string(HOSTNAME_PATH).unwrap();
        assert_eq!(info(None).describe().hostname, kernel.trim_end());
        assert!(info(None).describe().resources.unwrap().memory_bytes > 0);
    }

    #[test]
    fn parses_total_memory_in_bytes() {
        assert_eq!(total_memory("MemTotal:       1024 kB\nMemFree: 1 kB\n"), Some(1 << 20));
        assert_eq!(total_memory("MemFree: 1 kB\n"), None);
    }
}
