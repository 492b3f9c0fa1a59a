//! Node metrics, exported by every node.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_agent::usage::HostUsage;
use swarm_api::NodeRole;
use swarm_docker_types::node::role;
use swarm_log_forwarder::DriverStats;
use swarm_metrics::Metric;
use tonic::Code;

use super::http_proxy::ProxyMetrics;
use crate::config::running::ReloadStats;
use crate::server::rpc_metrics::RpcStats;

/// Snapshot of the node's metric values.
#[derive(Default)]
pub struct NodeMetrics {
    pub hostname: String,
    /// Empty if the node is not in a cluster.
    pub node_id: String,
    pub role: NodeRole,
    pub has_session: bool,
    pub cpus: usize,
    pub usage: HostUsage,
    pub process: ProcessUsage,
    /// Container counts keyed by Docker state name.
    pub containers: BTreeMap<&'static str, u64>,
    pub events: BTreeMap<&'static str, u64>,
    pub images: usize,
    pub image_bytes: u64,
    pub rejected_images: u64,
    pub rpc_stats: Vec<(&'static str, Code, RpcStats)>,
    /// Number of times a budget was exceeded, by caller class and resource.
    pub rejections: Vec<(&'static str, swarm_budget::Resource, u64)>,
    /// `None` if the node is not in a cluster.
    pub networks: Option<NetworkMetrics>,
    /// Log forwarding statistics by driver.
    pub logs: BTreeMap<&'static str, DriverStats>,
    pub reloads: ReloadStats,
    pub http_proxy: ProxyMetrics,
}

/// Metrics for the cluster networks on this node.
#[derive(Default)]
pub struct NetworkMetrics {
    pub network_count: usize,
    pub dns_queries: Option<u64>,
    /// Number of tunnels to other nodes, both active and idle.
    pub tunnels: usize,
    pub open_tunnels: usize,
    /// Dropped frame counts by reason.
    pub dropped_frames: BTreeMap<String, u64>,
}

/// Resource usage of the daemon process.
#[derive(Debug, Default, PartialEq)]
pub struct ProcessUsage {
    /// Total user and system CPU time.
    pub cpu_time: Duration,
    /// Resident memory in bytes.
    pub resident_bytes: u64,
}

/// Length of a kernel clock tick in milliseconds.
const CLOCK_TICK_MS: u64 = 10;
/// Indexes of `utime` and `stime` in `/proc/PID/stat`, counted from the field after the
/// parenthesized command name (proc_pid_stat(5)).
const CPU_TIME_FIELDS: [usize; 2] = [11, 12];

impl ProcessUsage {
    /// Reads the usage of the current process. Performs blocking I/O.
    pub fn read() -> Self {
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        Self::parse(&stat, &status)
    }

    fn parse(stat: &str, status: &str) -> Self {
        // The command name can contain spaces and parentheses, so skip to the last parenthesis.
        let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
        let fields: Vec<&str> = fields.split_whitespace().collect();
        let ticks =
            CPU_TIME_FIELDS.iter().filter_map(|index| fields.get(*index)?.parse::<u64>().ok());

        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kilobytes = resident.and_then(|rss| rss.trim().strip_suffix(" kB")?.parse().ok());

        Self {
            cpu_time: Duration::from_millis(ticks.sum::<u64>() * CLOCK_TICK_MS),
            resident_bytes: kilobytes.unwrap_or(0u64) << 10,
        }
    }
}

impl NodeMetrics {
    /// Returns all node metrics, including metrics that currently have no samples.
    pub fn metrics(&self) -> Vec<Metric> {
        let mut metrics = self.host_metrics();
        metrics.extend(self.engine_metrics());
        metrics.extend(self.network_metrics());
        metrics.extend(self.http_proxy.metrics());
        metrics.extend(self.log_metrics());
        metrics.extend(self.config_metrics());
        metrics.extend(self.rpc_metrics());
        metrics
    }

    fn host_metrics(&self) -> Vec<Metric> {
        let Self { usage, process, .. } = self;
        let version = swarm_api::cluster::version::binary();
        let labels = [self.node_id.as_str(), self.hostname.as_str(), role(self.role), version];

        vec![
            Metric::gauge("swarm_node_info", "Node information. The value is always 1.")
                .with_labels(["node_id", "hostname", "role", "version"], [(labels, 1.0)]),
            Metric::gauge(
                "swarm_node_session",
                "Whether the node has an active session with a manager.",
            )
            .with_value(f64::from(u8::from(self.has_session))),
            Metric::gauge("swarm_node_cpus", "Number of CPUs on the node.")
                .with_value(self.cpus as f64),
            Metric::counter("swarm_node_cpu_seconds_total", "Total non-idle CPU time in seconds.")
                .with_value(usage.cpu_time.as_secs_f64()),
            Metric::gauge("swarm_node_memory_size_bytes", "Total memory of the node in bytes.")
                .with_value(usage.memory_total as f64),
            Metric::gauge(
                "swarm_node_memory_used_bytes",
                "Non-reclaimable memory in use, in bytes.",
            )
            .with_value(usage.memory_used as f64),
            Metric::gauge(
                "swarm_node_disk_size_bytes",
                "Size of the container filesystem in bytes.",
            )
            .with_value(usage.disk_total as f64),
            Metric::gauge(
                "swarm_node_disk_used_bytes",
                "Used space on the container filesystem in bytes.",
            )
            .with_value(usage.disk_used as f64),
            Metric::counter(
                "swarm_node_received_bytes_total",
                "Total bytes received from other hosts.",
            )
            .with_value(usage.rx_bytes as f64),
            Metric::counter("swarm_node_sent_bytes_total", "Total bytes sent to other hosts.")
                .with_value(usage.tx_bytes as f64),
            Metric::counter("process_cpu_seconds_total", "Total CPU time of swarmd in seconds.")
                .with_value(process.cpu_time.as_secs_f64()),
            Metric::gauge("process_resident_memory_bytes", "Resident memory of swarmd in bytes.")
                .with_value(process.resident_bytes as f64),
        ]
    }

    fn engine_metrics(&self) -> Vec<Metric> {
        let containers = self.containers.iter().map(|(state, count)| ([*state], *count as f64));
        let events = self.events.iter().map(|(event, count)| ([*event], *count as f64));

        vec![
            Metric::gauge("swarm_containers", "Number of containers on the node by state.")
                .with_labels(["state"], containers),
            Metric::counter(
                "swarm_container_events_total",
                "Total number of container events by type.",
            )
            .with_labels(["event"], events),
            Metric::gauge("swarm_images", "Number of images on the node.")
                .with_value(self.images as f64),
            Metric::gauge("swarm_image_bytes", "Total size of unique image layers in bytes.")
                .with_value(self.image_bytes as f64),
            Metric::counter(
                "swarm_trust_node_rejections_total",
                "Images that the trust policy rejected for containers, builds and plugins.",
            )
            .with_value(self.rejected_images as f64),
        ]
    }

    fn network_metrics(&self) -> Vec<Metric> {
        let stats = self.networks.as_ref();
        let tunnels = stats.into_iter().flat_map(|networks| {
            let open = networks.open_tunnels as f64;
            let idle = networks.tunnels as f64 - open;
            [(["open"], open), (["idle"], idle)]
        });
        let dropped = stats.into_iter().flat_map(|networks| &networks.dropped_frames);

        vec![
            Metric::gauge(
                "swarm_node_networks",
                "Number of cluster networks that the node is attached to.",
            )
            .with_optional_value(stats.map(|networks| networks.network_count as f64)),
            Metric::counter(
                "swarm_dns_queries_total",
                "Total number of DNS queries from containers.",
            )
            .with_optional_value(
                stats.and_then(|networks| networks.dns_queries).map(|count| count as f64),
            ),
            Metric::gauge("swarm_tunnels", "Number of WireGuard tunnels to other nodes by state.")
                .with_labels(["state"], tunnels),
            Metric::counter(
                "swarm_tunnel_dropped_frames_total",
                "Total number of dropped tunnel frames by reason.",
            )
            .with_labels(["reason"], dropped.map(|(reason, count)| ([reason], *count as f64))),
        ]
    }

    fn config_metrics(&self) -> Vec<Metric> {
        let ReloadStats { succeeded, failed, has_last_failed } = self.reloads;
        let results = [(["success"], succeeded as f64), (["failure"], failed as f64)];

        vec![
            Metric::counter("swarm_config_reloads_total", "Reloads of the configuration file.")
                .with_labels(["result"], results),
            Metric::gauge(
                "swarm_config_last_reload_successful",
                "Whether the last reload of the configuration file succeeded.",
            )
            .with_value(f64::from(u8::from(!has_last_failed))),
        ]
    }

    fn log_metrics(&self) -> Vec<Metric> {
        let by_driver = |value: fn(&DriverStats) -> u64| {
            self.logs.iter().map(move |(driver, stats)| ([*driver], value(stats) as f64))
        };
        let dropped = self.logs.iter().flat_map(|(driver, stats)| {
            stats.dropped.iter().map(|(reason, lines)| ([*driver, *reason], *lines as f64))
        });

        vec![
            Metric::counter("swarm_log_sent_lines_total", "Log lines sent to receivers.")
                .with_labels(["driver"], by_driver(|stats| stats.sent)),
            Metric::counter("swarm_log_dropped_lines_total", "Log lines that were not delivered.")
                .with_labels(["driver", "reason"], dropped),
            Metric::counter("swarm_log_errors_total", "Failed attempts to deliver logs.")
                .with_labels(["driver"], by_driver(|stats| stats.errors)),
            Metric::gauge("swarm_log_failing_containers", "Containers whose log delivery fails.")
                .with_labels(["driver"], by_driver(|stats| stats.failures.len() as u64)),
        ]
    }

    fn rpc_metrics(&self) -> Vec<Metric> {
        let counts = self.rpc_stats.iter().map(|(path, code, calls)| {
            let (service, method) = split_rpc_path(path);
            ([service.to_owned(), method.to_owned(), format!("{code:?}")], calls.count as f64)
        });

        let mut latency: BTreeMap<&str, Duration> = BTreeMap::new();
        for (path, _, calls) in &self.rpc_stats {
            *latency.entry(path).or_default() += calls.latency;
        }
        let latency = latency.into_iter().map(|(path, time)| {
            let (service, method) = split_rpc_path(path);
            ([service, method], time.as_secs_f64())
        });

        let rejections = self
            .rejections
            .iter()
            .map(|(class, resource, count)| ([*class, resource.name()], *count as f64));

        vec![
            Metric::counter("swarm_budget_exceeded_total", "Times a caller exceeded its budget.")
                .with_labels(["caller", "resource"], rejections),
            Metric::counter("swarm_rpc_requests_total", "Total number of RPC requests received.")
                .with_labels(["service", "method", "code"], counts),
            Metric::counter(
                "swarm_rpc_seconds_total",
                "Total time until response headers were sent, in seconds.",
            )
            .with_labels(["service", "method"], latency),
        ]
    }
}

/// Splits an RPC path such as `/swarm.v1.Nodes/GetNode` into `Nodes` and `GetNode`.
fn split_rpc_path(path: &str) -> (&str, &str) {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or((path, ""));
    (service.rsplit('.').next().unwrap_or(service), method)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_process_usage_from_procfs() {
        let stat = "7 (a) b) S 1 7 7 0 -1 0 0 0 0 0 150 50 0 0";
        let usage = ProcessUsage::parse(stat, "VmSize: 9 kB\nVmRSS:\t    2 kB\n");
        assert_eq!(usage, ProcessUsage { cpu_time: Duration::from_secs(2), resident_bytes: 2048 });
        assert!(ProcessUsage::read().resident_bytes > 0);
    }

    #[test]
    fn splits_rpc_path_into_service_and_method() {
        assert_eq!(split_rpc_path("/swarm.v1.Nodes/GetNode"), ("Nodes", "GetNode"));
        assert_eq!(split_rpc_path("/unknown/unknown"), ("unknown", "unknown"));
    }
}
