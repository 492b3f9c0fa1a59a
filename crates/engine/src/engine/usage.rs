//! Measures containers: memory, CPU, disk space, network traffic and processes.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fs, io};

use super::{Engine, blocking};
use crate::cgroup::usage::{self, Usage};
use crate::disk_usage::{scan_permit, size_of};
use crate::{ContainerState, EngineError, NetworkMode};

/// The traffic of a network interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Traffic {
    pub received: Counters,
    pub sent: Counters,
}

/// The traffic in one direction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counters {
    pub bytes: u64,
    pub packets: u64,
    pub errors: u64,
    pub dropped: u64,
}

/// What a container has used so far, in the few numbers that are compared every few seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sample {
    pub cpu: Duration,
    /// Bytes of memory that the kernel cannot take back at will.
    pub memory: u64,
    /// Bytes by its own network interfaces.
    pub received: u64,
    pub sent: u64,
}

/// The flag of a process that has begun to end (`include/linux/sched.h`).
const PF_EXITING: u32 = 0x4;

impl Engine {
    /// What the container uses at the moment.
    pub async fn usage(&self, id: &str) -> Result<Usage, EngineError> {
        let group = self.entry(id)?.record().plan.cgroup.clone();
        blocking(move || Ok(usage::usage(&group))).await
    }

    /// Measures these containers, in their order. It is made for hundreds of them at a time.
    pub async fn samples(&self, containers: &[ContainerState]) -> Result<Vec<Sample>, EngineError> {
        let source = |container: &ContainerState| {
            let plan = container.plan();
            // The interfaces of the host are no container's.
            let has_netns = !matches!(plan.network, NetworkMode::Host);
            (plan.cgroup.clone(), container.pid.filter(|_| has_netns))
        };
        let sources: Vec<_> = containers.iter().map(source).collect();
        blocking(move || {
            let basics = usage::basic_usage(sources.iter().map(|(cgroup, _)| cgroup.as_str()));
            let sample = |((_, pid), basics): (&(_, Option<i32>), usage::BasicUsage)| {
                let (received, sent) = pid.map_or((0, 0), |pid| total_bytes(&read_traffic(pid)));
                Sample { cpu: basics.cpu, memory: basics.memory, received, sent }
            };
            Ok(sources.iter().zip(basics).map(sample).collect())
        })
        .await
    }

    /// The disk space of the files that the container has changed, in bytes. Volumes do not count.
    pub async fn writable_layer_size(&self, id: &str) -> Result<u64, EngineError> {
        let upper = self.entry(id)?.record().plan.dir.join("upper");
        let permit = scan_permit().await;
        blocking(move || {
            // The walk continues if the client disconnects, so it must own the permit.
            let _permit = permit;
            size_of(&upper).map_err(EngineError::io("measure a container"))
        })
        .await
    }

    /// The host's ids of a container's processes.
    pub async fn processes(&self, id: &str) -> Result<Vec<i32>, EngineError> {
        let group = self.entry(id)?.record().plan.cgroup.clone();
        blocking(move || Ok(usage::processes(&group))).await
    }

    /// The container that a process of the host belongs to, by its cgroups, which it cannot leave. Fails if the process has
    /// ended.
    pub async fn find_by_pid(&self, pid: i32) -> io::Result<Option<ContainerState>> {
        let groups = tokio::fs::read_to_string(format!("/proc/{pid}/cgroup")).await?;
        // Linux shows one that ends as if it were in no group. This is asked last, as nothing that ends comes back.
        let stat = tokio::fs::read_to_string(format!("/proc/{pid}/stat")).await?;
        if is_exiting(&stat) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let table = self.table();
        let entry = groups.split(['/', '\n']).find_map(|name| table.by_id.get(name));
        Ok(entry.map(|entry| entry.state()))
    }

    /// The traffic of the container's network interfaces by their names. Empty if it does not run.
    pub async fn traffic(&self, id: &str) -> Result<BTreeMap<String, Traffic>, EngineError> {
        let Some(pid) = self.entry(id)?.live().pid else { return Ok(BTreeMap::new()) };
        blocking(move || Ok(read_traffic(pid))).await
    }
}

/// The traffic of the network interfaces that a process sees, by their names. Empty if it has ended. Blocks.
pub fn read_traffic(pid: i32) -> BTreeMap<String, Traffic> {
    let text = fs::read_to_string(format!("/proc/{pid}/net/dev")).unwrap_or_default();
    text.lines().filter_map(parse_interface).collect()
}

/// Bytes that were received and sent, without those that a container sends to itself.
fn total_bytes(interfaces: &BTreeMap<String, Traffic>) -> (u64, u64) {
    let external = interfaces.iter().filter(|(name, _)| *name != "lo");
    external.fold((0, 0), |(received, sent), (_, traffic)| {
        (received + traffic.received.bytes, sent + traffic.sent.bytes)
    })
}

/// Whether a process has begun to end, by its `/proc/PID/stat`: the flags are the seventh field after its name in brackets.
fn is_exiting(stat: &str) -> bool {
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let flags = fields.split_whitespace().nth(6).and_then(|flags| flags.parse::<u32>().ok());
    flags.is_none_or(|flags| flags & PF_EXITING != 0)
}

/// Parses `eth0: 1 2 3 4 …`. Each direction has eight numbers, which begin with bytes, packets, errors and drops.
fn parse_interface(line: &str) -> Option<(String, Traffic)> {
    let (name, numbers) = line.split_once(':')?;
    let numbers: Vec<u64> = numbers.split_whitespace().filter_map(|n| n.parse().ok()).collect();
    let (received, sent) = numbers.split_at_checked(8)?;
    let counters = |values: &[u64]| {
        let [bytes, packets, errors, dropped, ..] = *values else { return None };
        Some(Counters { bytes, packets, errors, dropped })
    };
    let traffic = Traffic { received: counters(received)?, sent: counters(sent)? };
    Some((name.trim().to_owned(), traffic))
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
