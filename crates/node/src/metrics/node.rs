//! What each node tells of itself.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_agent::usage::HostUsage;
use swarm_api::NodeRole;
use swarm_docker_json::node::role;
use tonic::Code;

use super::metric::Metric;
use crate::server::tally::Calls;

/// The numbers of one moment.
#[derive(Default)]
pub struct NodeFigures {
    pub hostname: String,
    /// Empty while the node is in no cluster.
    pub node_id: String,
    pub role: NodeRole,
    pub has_session: bool,
    pub cpus: usize,
    pub usage: HostUsage,
    pub process: ProcessUsage,
    /// Containers by Docker's word for their state.
    pub containers: BTreeMap<&'static str, u64>,
    pub events: BTreeMap<&'static str, u64>,
    pub images: usize,
    pub image_bytes: u64,
    pub calls: Vec<(&'static str, Code, Calls)>,
    /// Exceeded budgets by class of caller and resource.
    pub rejections: Vec<(&'static str, swarm_budget::Resource, u64)>,
    /// None while the node is in no cluster.
    pub networks: Option<NetworkFigures>,
}

/// What the node has of the cluster's networks.
#[derive(Default)]
pub struct NetworkFigures {
    pub count: usize,
    pub questions: Option<u64>,
    /// Tunnels to other nodes, and those of them that are open.
    pub tunnels: usize,
    pub open_tunnels: usize,
    /// Frames that were dropped, by reason.
    pub dropped: BTreeMap<String, u64>,
}

/// What the daemon itself uses.
#[derive(Debug, Default, PartialEq)]
pub struct ProcessUsage {
    pub cpu: Duration,
    pub memory: u64,
}

/// The kernel counts CPU time in hundredths of a second.
const TICK_MS: u64 = 10;
/// Places of the time for the process and for the kernel in `/proc/PID/stat`, after the name in brackets (proc_pid_stat(5)).
const TIMES: [usize; 2] = [11, 12];

impl ProcessUsage {
    /// Of this process. Blocks.
    pub fn read() -> Self {
        let text = |path| std::fs::read_to_string(path).unwrap_or_default();
        Self::of(&text("/proc/self/stat"), &text("/proc/self/status"))
    }

    fn of(stat: &str, status: &str) -> Self {
        let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
        let fields: Vec<&str> = fields.split_whitespace().collect();
        let ticks = TIMES.iter().filter_map(|place| fields.get(*place)?.parse::<u64>().ok());
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kilobytes = resident.and_then(|rss| rss.trim().strip_suffix(" kB")?.parse().ok());
        Self {
            cpu: Duration::from_millis(ticks.sum::<u64>() * TICK_MS),
            memory: kilobytes.unwrap_or(0u64) << 10,
        }
    }
}

impl NodeFigures {
    /// All of them, also those that are unknown at the moment.
    pub fn metrics(&self) -> Vec<Metric> {
        let mut metrics = self.of_host();
        metrics.extend(self.of_engine());
        metrics.extend(self.of_networks());
        metrics.extend(self.of_calls());
        metrics
    }

    fn of_host(&self) -> Vec<Metric> {
        let Self { usage, process, .. } = self;
        let (hostname, version) = (self.hostname.as_str(), env!("CARGO_PKG_VERSION"));
        let about = [self.node_id.as_str(), hostname, role(self.role), version];
        vec![
            Metric::gauge("swarm_node_info", "The node that is asked. Always 1.")
                .by(["node_id", "hostname", "role", "version"], [(about, 1.0)]),
            Metric::gauge("swarm_node_session", "Whether a manager hears this node's heartbeats.")
                .is(f64::from(u8::from(self.has_session))),
            Metric::gauge("swarm_node_cpus", "CPUs of the node.").is(self.cpus as f64),
            Metric::counter("swarm_node_cpu_seconds_total", "Time that the CPUs were busy.")
                .is(usage.cpu.as_secs_f64()),
            Metric::gauge("swarm_node_memory_size_bytes", "Memory of the node.")
                .is(usage.memory_total as f64),
            Metric::gauge(
                "swarm_node_memory_used_bytes",
                "Memory in use that the kernel cannot take back at will.",
            )
            .is(usage.memory as f64),
            Metric::gauge("swarm_node_disk_size_bytes", "Size of the disk with containers.")
                .is(usage.disk_total as f64),
            Metric::gauge("swarm_node_disk_used_bytes", "What of that disk is in use.")
                .is(usage.disk as f64),
            Metric::counter("swarm_node_received_bytes_total", "Bytes from other hosts.")
                .is(usage.received as f64),
            Metric::counter("swarm_node_sent_bytes_total", "Bytes to other hosts.")
                .is(usage.sent as f64),
            Metric::counter("process_cpu_seconds_total", "CPU time of swarmd.")
                .is(process.cpu.as_secs_f64()),
            Metric::gauge("process_resident_memory_bytes", "Memory of swarmd.")
                .is(process.memory as f64),
        ]
    }

    fn of_engine(&self) -> Vec<Metric> {
        let by_word = |(word, count): (&&'static str, &u64)| ([*word], *count as f64);
        vec![
            Metric::gauge("swarm_containers", "Containers of the node by state.")
                .by(["state"], self.containers.iter().map(by_word)),
            Metric::counter("swarm_container_events_total", "What became of containers.")
                .by(["event"], self.events.iter().map(by_word)),
            Metric::gauge("swarm_images", "Images of the node.").is(self.images as f64),
            Metric::gauge("swarm_image_bytes", "Their layers, each counted once.")
                .is(self.image_bytes as f64),
        ]
    }

    fn of_networks(&self) -> Vec<Metric> {
        let known = self.networks.as_ref();
        let tunnels = known.into_iter().flat_map(|networks| {
            let (all, open) = (networks.tunnels as f64, networks.open_tunnels as f64);
            [(["open"], open), (["idle"], all - open)]
        });
        let dropped = known.into_iter().flat_map(|networks| &networks.dropped);
        vec![
            Metric::gauge("swarm_node_networks", "Networks of the cluster that the node is in.")
                .may_be(known.map(|networks| networks.count as f64)),
            Metric::counter("swarm_dns_questions_total", "Questions of tasks for names.")
                .may_be(known.and_then(|networks| networks.questions).map(|asked| asked as f64)),
            Metric::gauge("swarm_tunnels", "Encrypted ways to other nodes by state.")
                .by(["state"], tunnels),
            Metric::counter("swarm_tunnel_dropped_frames_total", "Frames of them that were lost.")
                .by(["reason"], dropped.map(|(reason, count)| ([reason], *count as f64))),
        ]
    }

    fn of_calls(&self) -> Vec<Metric> {
        let counts = self.calls.iter().map(|(path, code, calls)| {
            let (service, method) = split(path);
            ([service.to_owned(), method.to_owned(), format!("{code:?}")], calls.count as f64)
        });
        let mut waited: BTreeMap<&str, Duration> = BTreeMap::new();
        for (path, _, calls) in &self.calls {
            *waited.entry(path).or_default() += calls.waited;
        }
        let waited = waited.into_iter().map(|(path, time)| {
            let (service, method) = split(path);
            ([service, method], time.as_secs_f64())
        });
        let rejections = self.rejections.iter();
        let rejections =
            rejections.map(|(class, what, count)| ([*class, what.name()], *count as f64));
        vec![
            Metric::counter("swarm_budget_exceeded_total", "Times a caller exceeded its budget.")
                .by(["caller", "resource"], rejections),
            Metric::counter("swarm_rpc_requests_total", "Calls that the node was asked.")
                .by(["service", "method", "code"], counts),
            Metric::counter("swarm_rpc_seconds_total", "Time until their answers began.")
                .by(["service", "method"], waited),
        ]
    }
}

/// `/swarm.v1.Control/GetNode` as `Control` and `GetNode`.
fn split(path: &str) -> (&str, &str) {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or((path, ""));
    (service.rsplit('.').next().unwrap_or(service), method)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_s_usage_is_read_from_its_files() {
        let stat = "7 (a) b) S 1 7 7 0 -1 0 0 0 0 0 150 50 0 0";
        let usage = ProcessUsage::of(stat, "VmSize: 9 kB\nVmRSS:\t    2 kB\n");
        assert_eq!(usage, ProcessUsage { cpu: Duration::from_secs(2), memory: 2048 });
        assert!(ProcessUsage::read().memory > 0);
    }

    #[test]
    fn a_call_is_told_by_its_service_and_its_name() {
        assert_eq!(split("/swarm.v1.Control/GetNode"), ("Control", "GetNode"));
        assert_eq!(split("/unknown/unknown"), ("unknown", "unknown"));
    }
}
