//! Validates resource limits against the host. As in Docker, invalid limits are rejected, and
//! limits that the kernel does not support are discarded with a warning.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use swarm_engine::{Resources, cgroup};

use crate::api::Api;
use crate::container_spec::block_io;
use crate::error::{Error, Result};

/// Block I/O weights that the kernel accepts.
const BLKIO_WEIGHTS: RangeInclusive<u16> = 10..=1000;
const NANOS_PER_CPU: u64 = 1_000_000_000;

/// Validates the limits and returns a warning for each discarded limit.
pub fn validate_for_host(api: &Api, limits: &mut Resources) -> Result<Vec<String>> {
    let host_resources = (api.system_info().describe_node)().resources.unwrap_or_default();
    let cpu_count = u64::try_from(host_resources.nano_cpus).unwrap_or(0) / NANOS_PER_CPU;
    validate_cpus(limits, cpu_count)?;
    validate_memory_nodes(limits)?;

    let mut warnings = block_io::discard_unsupported(&mut limits.block_io);
    if limits.memory.or(limits.memory_reservation).is_some() && !cgroup::supports_memory_limit() {
        limits.memory = None;
        limits.memory_swap = None;
        limits.memory_reservation = None;
        warnings.push(discarded_warning("memory limit capabilities", "Limitation"));
    }
    if limits.swappiness.is_some() && !cgroup::supports_swappiness() {
        limits.swappiness = None;
        warnings.push(discarded_warning("memory swappiness capabilities", "Memory swappiness"));
    }

    if limits.blkio_weight.is_some() && !cgroup::supports_io_weight() {
        limits.blkio_weight = None;
        warnings.push(discarded_warning("Block I/O weight", "Weight"));
    }
    if limits.blkio_weight.is_some_and(|weight| !BLKIO_WEIGHTS.contains(&weight)) {
        return Err(Error::invalid("Range of blkio weight is from 10 to 1000"));
    }

    if limits.oom_kill_disable && !cgroup::supports_oom_kill_disable() {
        limits.oom_kill_disable = false;
        warnings
            .push("Your kernel does not support OomKillDisable. OomKillDisable discarded.".into());
    }
    if limits.oom_kill_disable && limits.memory.is_none() {
        let warning = "OOM killer is disabled for the container, but no memory limit is set: the \
                       host can run out of memory.";
        warnings.push(warning.into());
    }

    Ok(warnings)
}

fn discarded_warning(feature: &str, setting: &str) -> String {
    format!(
        "Your kernel does not support {feature} or the cgroup is not mounted. {setting} discarded."
    )
}

/// Validates the CPU limits. Skips validation if `cpu_count` is 0, which means that it is unknown.
fn validate_cpus(limits: &Resources, cpu_count: u64) -> Result<()> {
    if cpu_count == 0 {
        return Ok(());
    }
    if limits.nano_cpus.is_some_and(|requested| requested > cpu_count.saturating_mul(NANOS_PER_CPU))
    {
        return Err(Error::invalid(format!(
            "range of CPUs is from 0.01 to {cpu_count}.00, as there are only {cpu_count} CPUs \
             available"
        )));
    }

    let Some(text) = &limits.cpuset_cpus else { return Ok(()) };
    let online = std::fs::read_to_string("/sys/devices/system/cpu/online").unwrap_or_default();
    validate_cpuset(text, online.trim(), "cpus", "CPUs")
}

fn validate_memory_nodes(limits: &Resources) -> Result<()> {
    let Some(text) = &limits.cpuset_mems else { return Ok(()) };
    // A kernel without NUMA support has a single node.
    let online = std::fs::read_to_string("/sys/devices/system/node/has_memory");
    validate_cpuset(text, online.as_deref().map_or("0", str::trim), "mems", "memory nodes")
}

/// Validates that the list `text` is a subset of `online`. `setting` and `noun` are used in the
/// error messages.
fn validate_cpuset(text: &str, online: &str, setting: &str, noun: &str) -> Result<()> {
    let Some(requested) = parse_cpuset(text) else {
        return Err(Error::invalid(format!("Invalid value {text} for cpuset {setting}")));
    };

    match parse_cpuset(online) {
        Some(available) if !requested.is_subset(&available) => Err(Error::invalid(format!(
            "Requested {noun} are not available - requested {text}, available: {online}"
        ))),
        _ => Ok(()),
    }
}

/// Parses a CPU list such as `0-2,4`. Returns `None` if the list is invalid.
fn parse_cpuset(text: &str) -> Option<BTreeSet<u16>> {
    let mut cpus = BTreeSet::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first: u16 = first.trim().parse().ok()?;
        let last: u16 = last.trim().parse().ok()?;
        if first > last {
            return None;
        }
        cpus.extend(first..=last);
    }
    Some(cpus)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_unavailable_cpus_with_docker_messages() {
        let error_for = |nano_cpus, cpuset: Option<&str>| {
            let cpuset_cpus = cpuset.map(str::to_owned);
            let limits = Resources { nano_cpus, cpuset_cpus, ..Resources::default() };
            validate_cpus(&limits, 2).err().map(|error| error.message)
        };
        let range = "range of CPUs is from 0.01 to 2.00, as there are only 2 CPUs available";
        for nano_cpus in [2_000_000_001, u64::MAX] {
            assert_eq!(error_for(Some(nano_cpus), None).as_deref(), Some(range));
        }
        assert_eq!(error_for(Some(1), Some("0")), None);
        let missing = error_for(None, Some("0,9999")).unwrap();
        assert!(missing.starts_with("Requested CPUs are not available - requested 0,9999"));
        assert!(error_for(None, Some("1-0")).unwrap().starts_with("Invalid value 1-0"));
    }

    #[test]
    fn rejects_unavailable_memory_nodes() {
        let validate = |nodes: &str| {
            let limits = Resources { cpuset_mems: Some(nodes.to_owned()), ..Resources::default() };
            validate_memory_nodes(&limits).unwrap_err().message
        };
        assert!(validate("9999").starts_with("Requested memory nodes are not available"));
        assert_eq!(validate("42-3,1--"), "Invalid value 42-3,1-- for cpuset mems");
    }
}
