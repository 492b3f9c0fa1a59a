//! Host-wide resource usage, as reported by the kernel. See proc_stat(5) and proc_meminfo(5).

use std::path::Path;
use std::time::Duration;

use swarm_disk::DiskSpace;
use swarm_engine::read_traffic;

/// Milliseconds per clock tick. The kernel reports CPU time in hundredths of a second.
const TICK_MS: u64 = 10;
/// Indexes of the busy fields in the aggregate `cpu` line: user, nice, system, irq and softirq. The
/// remaining fields are idle time or time stolen by the hypervisor.
const BUSY_FIELDS: [usize; 5] = [0, 1, 2, 5, 6];
/// Name prefixes of host-internal interfaces. Their traffic is either already counted on another
/// interface or never leaves the host.
const INTERNAL_PREFIXES: [&str; 8] =
    ["lo", "swarmd", "veth", "docker", "br-", "virbr", "vx", "cni"];

/// Cumulative and current resource usage of a host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostUsage {
    /// Total busy time of all CPUs.
    pub cpu_time: Duration,
    /// Memory in use that the kernel cannot reclaim, in bytes.
    pub memory_used: u64,
    /// Total memory, in bytes.
    pub memory_total: u64,
    /// Bytes received from other hosts.
    pub rx_bytes: u64,
    /// Bytes sent to other hosts.
    pub tx_bytes: u64,
    /// Used space on the sampled filesystem, in bytes.
    pub disk_used: u64,
    /// Size of the sampled filesystem, in bytes.
    pub disk_total: u64,
}

impl HostUsage {
    /// Reads the usage of the host and of the filesystem that contains `dir`. Performs blocking
    /// I/O.
    pub fn read(dir: &Path) -> Self {
        let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
        let memory_total = meminfo_bytes(&meminfo, "MemTotal:");

        let space = DiskSpace::measure(dir).ok();
        let disk_total = space.as_ref().map_or(0, |space| space.total_bytes);

        // `read_traffic` reads the network namespace of a thread. Other threads may have entered a
        // sandbox, so pass the ID of the main thread, which is always in the host's namespace.
        let interfaces = read_traffic(std::process::id().cast_signed());
        let mut rx_bytes = 0;
        let mut tx_bytes = 0;
        for (_, traffic) in interfaces.iter().filter(|(name, _)| is_external(name)) {
            rx_bytes += traffic.received.bytes;
            tx_bytes += traffic.sent.bytes;
        }

        let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        Self {
            cpu_time: parse_busy_time(&stat),
            memory_used: memory_total.saturating_sub(meminfo_bytes(&meminfo, "MemAvailable:")),
            memory_total,
            rx_bytes,
            tx_bytes,
            disk_used: disk_total.saturating_sub(space.map_or(0, |space| space.free_bytes)),
            disk_total,
        }
    }
}

/// Parses the busy time from the first line of `/proc/stat`, such as `cpu  10 0 20 1000 …`.
fn parse_busy_time(stat: &str) -> Duration {
    let line = stat.lines().next().unwrap_or_default();
    let ticks: Vec<u64> =
        line.split_whitespace().skip(1).map(|ticks| ticks.parse().unwrap_or(0)).collect();
    let busy: u64 = BUSY_FIELDS.iter().filter_map(|index| ticks.get(*index)).sum();
    Duration::from_millis(busy.saturating_mul(TICK_MS))
}

/// Parses a field such as `MemTotal:  1024 kB` and returns its value in bytes.
fn meminfo_bytes(meminfo: &str, name: &str) -> u64 {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(name));
    let kibibytes = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kibibytes.unwrap_or(0).saturating_mul(1024)
}

fn is_external(interface: &str) -> bool {
    !INTERNAL_PREFIXES.iter().any(|prefix| interface.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_time_excludes_idle_and_iowait() {
        assert_eq!(
            parse_busy_time("cpu  100 0 50 9000 70 30 20 8 5 0\ncpu0 1 1\n"),
            Duration::from_secs(2)
        );
        assert_eq!(parse_busy_time(""), Duration::ZERO);
    }

    #[test]
    fn excludes_container_interfaces() {
        let external = ["eth0", "enp3s0", "lo", "swarmd0123", "veth1", "br-1", "wlan0"];
        let external: Vec<_> = external.into_iter().filter(|name| is_external(name)).collect();
        assert_eq!(external, ["eth0", "enp3s0", "wlan0"]);
    }

    #[test]
    fn reads_plausible_host_usage() {
        let usage = HostUsage::read(Path::new("/proc/self"));
        assert!(usage.cpu_time > Duration::ZERO);
        assert!(usage.memory_used > 0 && usage.memory_used < usage.memory_total);
    }
}
