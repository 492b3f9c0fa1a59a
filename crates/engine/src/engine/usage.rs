//! Container statistics: memory, CPU, disk usage, network traffic and processes.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fs, io};

use tokio::task::spawn_blocking;

use super::Engine;
use crate::cgroup::usage::{self, Usage};
use crate::disk_usage::{acquire_scan_permit, apparent_dir_size};
use crate::{ContainerState, EngineError, NetworkMode};

/// Traffic counters of a network interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Traffic {
    pub received: TrafficCounters,
    pub sent: TrafficCounters,
}

/// Traffic counters for one direction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrafficCounters {
    pub bytes: u64,
    pub packets: u64,
    pub errors: u64,
    pub dropped: u64,
}

/// A compact resource usage sample, collected every few seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sample {
    /// CPU time since the container started.
    pub cpu: Duration,
    /// Working set in bytes, excluding reclaimable memory.
    pub memory: u64,
    /// Bytes received on the container's own network interfaces.
    pub received_bytes: u64,
    /// Bytes sent on the container's own network interfaces.
    pub sent_bytes: u64,
}

/// Process flag that is set once a process starts exiting (`include/linux/sched.h`).
const PF_EXITING: u32 = 0x4;

impl Engine {
    /// Returns the container's current resource usage.
    pub async fn usage(&self, id: &str) -> Result<Usage, EngineError> {
        let cgroup_path = self.find_entry(id)?.record().plan.cgroup.clone();
        Ok(spawn_blocking(move || usage::usage(&cgroup_path)).await?)
    }

    /// Samples the containers, in order. Designed for batches of hundreds of containers.
    pub async fn sample_usage(
        &self,
        containers: &[ContainerState],
    ) -> Result<Vec<Sample>, EngineError> {
        let mut cgroups = Vec::with_capacity(containers.len());
        let mut pids = Vec::with_capacity(containers.len());
        for container in containers {
            let plan = container.plan();
            cgroups.push(plan.cgroup.clone());
            // Host interfaces are not attributed to a container.
            pids.push(if matches!(plan.network, NetworkMode::Host) { None } else { container.pid });
        }

        let samples = spawn_blocking(move || {
            let usages = usage::basic_usage(cgroups.iter().map(String::as_str));
            usages.into_iter().zip(pids).map(|(usage, pid)| sample(usage, pid)).collect()
        });
        Ok(samples.await?)
    }

    /// Returns the disk usage of the container's writable layer in bytes, excluding volumes.
    pub async fn writable_layer_size(&self, id: &str) -> Result<u64, EngineError> {
        let upper = self.find_entry(id)?.record().plan.dir.join("upper");
        let permit = acquire_scan_permit().await;
        spawn_blocking(move || {
            // The walk continues if the client disconnects, so it must own the permit.
            let _permit = permit;
            apparent_dir_size(&upper).map_err(EngineError::io("measure container disk usage"))
        })
        .await?
    }

    /// Returns the host PIDs of a container's processes.
    pub async fn processes(&self, id: &str) -> Result<Vec<i32>, EngineError> {
        let cgroup_path = self.find_entry(id)?.record().plan.cgroup.clone();
        Ok(spawn_blocking(move || usage::processes(&cgroup_path)).await?)
    }

    /// Returns the container that a host process belongs to. The result is based on the process's
    /// cgroups, which a container process cannot leave. Fails if the process has exited.
    pub async fn find_by_pid(&self, pid: i32) -> io::Result<Option<ContainerState>> {
        let read = move |name: &str| fs::read_to_string(format!("/proc/{pid}/{name}"));
        // An exiting process appears to be in no cgroup and would be mistaken for a host process.
        // Check the flag after reading the cgroups: if the process is not exiting now, it was not
        // exiting then.
        let files = spawn_blocking(move || io::Result::Ok((read("cgroup")?, read("stat")?)));
        let (groups, stat) = files.await.map_err(io::Error::other)??;

        if is_exiting(&stat) {
            return Err(io::ErrorKind::NotFound.into());
        }

        let table = self.table();
        let entry = groups.split(['/', '\n']).find_map(|name| table.by_id.get(name));
        Ok(entry.map(|entry| entry.state()))
    }

    /// Returns the container's traffic counters by interface name. Empty if the container is not
    /// running.
    pub async fn traffic(&self, id: &str) -> Result<BTreeMap<String, Traffic>, EngineError> {
        let Some(pid) = self.find_entry(id)?.live().pid else { return Ok(BTreeMap::new()) };
        Ok(spawn_blocking(move || read_traffic(pid)).await?)
    }
}

/// Returns the traffic counters by interface name for the network namespace of `pid`. Empty if the
/// process has exited. Performs blocking I/O.
pub fn read_traffic(pid: i32) -> BTreeMap<String, Traffic> {
    let text = fs::read_to_string(format!("/proc/{pid}/net/dev")).unwrap_or_default();
    text.lines().filter_map(parse_interface).collect()
}

/// Adds the traffic in the network namespace of `pid`, except for loopback, to a cgroup's usage.
fn sample(usage: usage::BasicUsage, pid: Option<i32>) -> Sample {
    let mut sample = Sample { cpu: usage.cpu, memory: usage.memory, ..Sample::default() };
    let Some(pid) = pid else { return sample };

    for (interface, traffic) in read_traffic(pid) {
        if interface != "lo" {
            sample.received_bytes += traffic.received.bytes;
            sample.sent_bytes += traffic.sent.bytes;
        }
    }
    sample
}

/// Returns whether a process is exiting. In `/proc/PID/stat`, the flags are the seventh field after
/// the parenthesized command name.
fn is_exiting(stat: &str) -> bool {
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let flags = fields.split_whitespace().nth(6).and_then(|flags| flags.parse::<u32>().ok());
    flags.is_none_or(|flags| flags & PF_EXITING != 0)
}

/// Parses a line such as `eth0: 1 2 3 4 …`. Each direction has eight fields, starting with bytes,
/// packets, errors and drops.
fn parse_interface(line: &str) -> Option<(String, Traffic)> {
    let (name, numbers) = line.split_once(':')?;
    let numbers: Vec<u64> = numbers.split_whitespace().filter_map(|n| n.parse().ok()).collect();
    let (received, sent) = numbers.split_at_checked(8)?;

    let traffic = Traffic { received: counters(received)?, sent: counters(sent)? };
    Some((name.trim().to_owned(), traffic))
}

fn counters(values: &[u64]) -> Option<TrafficCounters> {
    let [bytes, packets, errors, dropped, ..] = *values else { return None };
    Some(TrafficCounters { bytes, packets, errors, dropped })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_exiting_process_from_flags() {
        let stat = |flags: u32| format!("7 (a) b) S 1 7 7 0 -1 {flags} 0 0 0");
        assert!(!is_exiting(&stat(0x0040_0000)) && is_exiting(&stat(0x0040_0004)));
        assert!(is_exiting(""));
        let current = std::fs::read_to_string("/proc/self/stat").unwrap();
        assert!(!is_exiting(&current));
    }

    #[test]
    fn parses_interface_counters() {
        let (name, traffic) = parse_interface("  eth0: 10 2 0 1 0 0 0 0 20 3 4 0 0 0 0 0").unwrap();
        assert_eq!(
            (name.as_str(), traffic.received.bytes, traffic.received.dropped),
            ("eth0", 10, 1)
        );
        assert_eq!((traffic.sent.bytes, traffic.sent.errors), (20, 4));
        assert_eq!(parse_interface(" face |bytes    packets errs drop"), None);
    }
}
