//! Builds the node description for the managers. Kernel values are read each time, because the
//! hostname may be set late and memory and CPUs can be hot-plugged.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use swarm_api::id::Id;
use swarm_api::service::constraint::normalize_arch;
use swarm_api::{
    Driver, EngineDescription, GenericResource, Node, NodeDescription, Platform, Plugin, Resources,
    Task,
};
use swarm_engine::plugin::Registry;
use swarm_template::Context;
use tokio::sync::watch;

/// Nano-CPUs per CPU.
const NANO_CPUS_PER_CPU: i64 = 1_000_000_000;
/// A change of the total memory is reported only if it exceeds the previous total divided by this
/// number (about 1.6%), because VM ballooning causes frequent small changes.
const MEMORY_CHANGE_DIVISOR: u64 = 64;
const HOSTNAME_PATH: &str = "/proc/sys/kernel/hostname";

/// Configuration and host properties that describe this node.
#[derive(Debug, Clone)]
pub struct NodeInfo {
    /// Configured hostname. `None` uses the kernel's hostname.
    hostname: Option<String>,
    /// Local address for overlay network traffic.
    pub data_path_addr: String,
    /// Further addresses for that traffic. See the fields of the same names in `NodeDescription`.
    public_addr: Option<IpAddr>,
    secondary_addr: watch::Receiver<Option<IpAddr>>,
    /// Address (`host:port`) of the listener for other nodes.
    pub listen_addr: String,
    /// Engine labels, for `engine.labels.X` constraints.
    pub engine_labels: watch::Receiver<BTreeMap<String, String>>,
    /// Generic resources from the daemon's flags.
    pub generic_resources: Vec<GenericResource>,
    /// Client-facing addresses as `host:port`.
    client_addrs: Vec<String>,
    /// Externally reachable daemon ports, excluding the port of `listen_addr`.
    client_ports: Vec<u32>,
    /// Additional names in the certificates for the client ports.
    certificate_names: Vec<String>,
    /// Plugins of the node's engine.
    pub(crate) plugins: Registry,
    /// Most recently reported total memory, used to suppress small changes.
    reported_memory_bytes: Arc<AtomicI64>,
}

impl NodeInfo {
    /// Creates the description without client endpoints, certificate names and plugins.
    pub fn new(
        hostname: Option<String>,
        data_path_addr: String,
        listen_addr: String,
        engine_labels: watch::Receiver<BTreeMap<String, String>>,
        generic_resources: Vec<GenericResource>,
    ) -> Self {
        Self {
            hostname,
            data_path_addr,
            public_addr: None,
            secondary_addr: watch::channel(None).1,
            listen_addr,
            engine_labels,
            generic_resources,
            client_addrs: Vec::new(),
            client_ports: Vec::new(),
            certificate_names: Vec::new(),
            plugins: Registry::default(),
            reported_memory_bytes: Arc::default(),
        }
    }

    /// Sets the address that a router translates to this node's, and the node's address of the
    /// other IP version. A change of the latter is sent with the next periodic description.
    pub fn with_endpoints(
        self,
        public_addr: Option<IpAddr>,
        secondary_addr: watch::Receiver<Option<IpAddr>>,
    ) -> Self {
        Self { public_addr, secondary_addr, ..self }
    }

    /// Sets the client-facing addresses (`host:port`) and the externally reachable ports.
    pub fn with_client_endpoints(self, client_addrs: Vec<String>, client_ports: Vec<u32>) -> Self {
        Self { client_addrs, client_ports, ..self }
    }

    /// Sets the additional names in the certificates of the API and UI ports.
    pub fn with_certificate_names(self, certificate_names: Vec<String>) -> Self {
        Self { certificate_names, ..self }
    }

    /// Sets the registry whose volume plugins the node advertises.
    pub fn with_plugins(self, plugins: Registry) -> Self {
        Self { plugins, ..self }
    }

    /// Returns the configured hostname, or the kernel's hostname if none is configured.
    pub fn hostname(&self) -> String {
        self.hostname.clone().unwrap_or_else(kernel_hostname)
    }

    /// Returns the total memory to report. Small changes since the previous call are ignored.
    fn memory_bytes(&self) -> i64 {
        let previous = self.reported_memory_bytes.load(Ordering::Relaxed);
        let meminfo = std::fs::read_to_string("/proc/meminfo").ok();
        let measured = meminfo.as_deref().and_then(parse_total_memory).unwrap_or(previous);

        let current = apply_hysteresis(previous, measured);
        self.reported_memory_bytes.store(current, Ordering::Relaxed);
        current
    }

    /// Returns the current node description. The TLS and network fields are left unset.
    pub fn describe(&self) -> NodeDescription {
        let secondary_addr = *self.secondary_addr.borrow();
        NodeDescription {
            hostname: self.hostname(),
            platform: Some(platform()),
            resources: Some(Resources {
                nano_cpus: cpu_count().saturating_mul(NANO_CPUS_PER_CPU),
                memory_bytes: self.memory_bytes(),
                generic: self.generic_resources.clone(),
                ..Resources::default()
            }),
            engine: Some(EngineDescription {
                version: swarm_api::cluster::version::binary().into(),
                labels: self.engine_labels.borrow().clone(),
                plugins: plugins(&self.plugins.volume_drivers()),
                // Set by the executor.
                runtimes: Vec::new(),
            }),
            data_path_addr: self.data_path_addr.clone(),
            public_addr: self.public_addr.map(|ip| ip.to_string()).unwrap_or_default(),
            secondary_addr: secondary_addr.map(|ip| ip.to_string()).unwrap_or_default(),
            listen_addr: self.listen_addr.clone(),
            // Set by the session, because the certificate changes at runtime.
            tls: None,
            // The network fields are set by the executor.
            data_path_mtu: 0,
            relayed_paths: Vec::new(),
            isolated: false,
            tunnel_keys: Vec::new(),
            host_routes: Vec::new(),
            interface_addrs: Vec::new(),
            port_owners: Vec::new(),
            floating_addresses: Vec::new(),
            cdi_devices: Vec::new(),
            firewall_blocks: Vec::new(),
            closed_ports: Vec::new(),
            shutting_down: false,
            daemon_stopping: false,
            http_proxy_error: String::new(),
            client_addrs: self.client_addrs.clone(),
            client_ports: self.client_ports.clone(),
            certificate_names: self.certificate_names.clone(),
        }
    }

    /// Returns the template context for expanding the spec of `task` on this node.
    pub fn template_context(&self, task: &Task, node_id: &Id<Node>) -> Context {
        let service = task.service_annotations.clone().unwrap_or_default();
        let platform = platform();
        Context {
            service_id: task.service_id.clone(),
            service_name: service.name,
            service_labels: service.labels,
            task_id: task.id.clone(),
            task_name: task.full_name(),
            task_slot: match task.slot {
                // The task of a global service has no slot, so its node identifies it.
                0 => task.node_id.clone(),
                slot => slot.to_string(),
            },
            node_id: node_id.into(),
            node_hostname: self.hostname(),
            os: platform.os,
            architecture: platform.architecture,
        }
    }
}

/// Returns the available drivers under their Docker names.
fn plugins(volume_drivers: &[String]) -> Vec<Plugin> {
    let mut plugins = Vec::new();

    for name in Driver::ALL.map(Driver::name).into_iter().chain(["host", "none"]) {
        plugins.push(plugin("Network", name));
    }
    plugins.push(plugin("Volume", "local"));
    for driver in swarm_spec::log_driver::Driver::LISTED {
        plugins.push(plugin("Log", driver.name()));
    }
    for name in volume_drivers {
        plugins.push(plugin("Volume", name));
    }

    plugins
}

fn plugin(kind: &str, name: &str) -> Plugin {
    Plugin { kind: kind.into(), name: name.into() }
}

fn platform() -> Platform {
    Platform {
        architecture: normalize_arch(std::env::consts::ARCH).to_owned(),
        os: std::env::consts::OS.into(),
    }
}

/// Returns the kernel's hostname.
pub fn kernel_hostname() -> String {
    std::fs::read_to_string(HOSTNAME_PATH).unwrap_or_default().trim_end().to_owned()
}

/// Returns the number of CPUs available to the daemon, or 0 if unknown.
fn cpu_count() -> i64 {
    let cpu_count = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    i64::try_from(cpu_count).unwrap_or(i64::MAX)
}

/// Returns `current` if it differs significantly from `previous`, otherwise `previous`.
fn apply_hysteresis(previous: i64, current: i64) -> i64 {
    if current.abs_diff(previous) > previous.unsigned_abs() / MEMORY_CHANGE_DIVISOR {
        current
    } else {
        previous
    }
}

/// Parses `MemTotal` from `/proc/meminfo` (proc_meminfo(5)), in bytes.
fn parse_total_memory(meminfo: &str) -> Option<i64> {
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
            let labels = watch::channel(BTreeMap::new()).1;
            NodeInfo::new(hostname, String::new(), String::new(), labels, Vec::new())
        };
        assert_eq!(info(Some("m1")).hostname(), "m1");
        let kernel = std::fs::read_to_string(HOSTNAME_PATH).unwrap();
        assert_eq!(info(None).describe().hostname, kernel.trim_end());
        assert!(info(None).describe().resources.unwrap().memory_bytes > 0);
    }

    #[test]
    fn parses_total_memory_in_bytes() {
        assert_eq!(parse_total_memory("MemTotal:       1024 kB\nMemFree: 1 kB\n"), Some(1 << 20));
        assert_eq!(parse_total_memory("MemFree: 1 kB\n"), None);
    }
}
