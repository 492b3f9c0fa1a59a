//! Derives the limits of a container's cgroup from its requested resources: applies the defaults
//! and omits those that the host does not support.

use super::{supports_memory_limit, supports_pids_limit, supports_swap_limit, supports_swappiness};
use crate::profile::DEFAULT_PIDS_LIMIT;
use crate::spec::Resources;

/// Length of a CPU scheduling period in microseconds.
const CPU_PERIOD: u64 = 100_000;
/// Minimum CPU quota accepted by the kernel, in microseconds.
const MIN_CPU_QUOTA: i64 = 1_000;
/// The value of a signed limit that removes the limit.
pub const UNLIMITED: i64 = -1;

/// The limits of a cgroup, in the units of cgroup v1. `None` leaves the current value unchanged.
#[derive(Debug, Default)]
pub struct Limits {
    /// Number of processes and threads. Unlimited unless positive.
    pub pids: Option<i64>,
    pub memory: MemoryLimits,
    pub cpu: CpuLimits,
    /// Relative block I/O weight, from 10 to 1000.
    pub io_weight: Option<u16>,
}

/// Memory settings. Sizes are in bytes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct MemoryLimits {
    pub limit: Option<u64>,
    /// Limit for memory plus swap, or [`UNLIMITED`].
    pub limit_with_swap: Option<i64>,
    pub reservation: Option<u64>,
    pub swappiness: Option<u64>,
    pub disables_oom_killer: bool,
}

/// CPU settings. Times are in microseconds.
#[derive(Debug, Default)]
pub struct CpuLimits {
    pub shares: Option<u64>,
    /// CPU time per period, or [`UNLIMITED`].
    pub quota: Option<i64>,
    pub period: Option<u64>,
    pub realtime_runtime: Option<i64>,
    pub realtime_period: Option<u64>,
    /// Allowed CPUs, such as `0-3,7`.
    pub cpus: Option<String>,
    /// Allowed memory nodes, in the same format.
    pub mems: Option<String>,
}

impl Limits {
    /// Returns the limits for `cgroup` on this host.
    pub fn new(resources: &Resources, cgroup: &str) -> Self {
        // The default is omitted on a host without the controller. A requested limit is always set,
        // so that a failure to apply it is reported.
        let pids = match resources.pids {
            None if supports_pids_limit(cgroup) => Some(DEFAULT_PIDS_LIMIT),
            requested => requested,
        };

        let mut memory = memory_limits(resources);
        if memory != MemoryLimits::default() && !supports_memory_limit() {
            memory = MemoryLimits::default();
        }
        if memory.limit_with_swap.is_some() && !supports_swap_limit(cgroup) {
            memory.limit_with_swap = None;
        }
        if memory.swappiness.is_some() && !supports_swappiness() {
            memory.swappiness = None;
        }

        Self {
            pids,
            memory,
            cpu: cpu_limits(resources),
            io_weight: non_zero(resources.blkio_weight),
        }
    }
}

/// Formats a limit for a control file in which `max` means unlimited.
pub fn positive_or_max(limit: i64) -> String {
    if limit > 0 { limit.to_string() } else { "max".to_owned() }
}

/// As in Docker, the limit for memory plus swap defaults to twice the memory limit.
fn memory_limits(resources: &Resources) -> MemoryLimits {
    // A swap setting has no effect without a memory limit.
    let limit_with_swap = resources.memory.map(|limit| {
        let doubled = i64::try_from(limit.saturating_mul(2)).unwrap_or(UNLIMITED);
        resources.memory_swap.unwrap_or(doubled)
    });

    MemoryLimits {
        limit: non_zero(resources.memory),
        limit_with_swap: non_zero(limit_with_swap),
        reservation: non_zero(resources.memory_reservation),
        swappiness: resources.swappiness,
        disables_oom_killer: resources.oom_kill_disable,
    }
}

fn cpu_limits(resources: &Resources) -> CpuLimits {
    // `--cpus` is a shorthand for a quota in the default period.
    let (quota, default_period) = match resources.nano_cpus {
        Some(nano_cpus) => (Some(cpu_quota(nano_cpus)), Some(CPU_PERIOD)),
        None => (resources.cpu_quota, None),
    };

    CpuLimits {
        shares: non_zero(resources.cpu_shares),
        quota: non_zero(quota),
        period: non_zero(resources.cpu_period).or(default_period),
        realtime_runtime: non_zero(resources.cpu_rt_runtime),
        realtime_period: non_zero(resources.cpu_rt_period),
        cpus: resources.cpuset_cpus.clone(),
        mems: resources.cpuset_mems.clone(),
    }
}

/// Converts billionths of a CPU to microseconds per [`CPU_PERIOD`].
fn cpu_quota(nano_cpus: u64) -> i64 {
    let quota = u128::from(nano_cpus) * u128::from(CPU_PERIOD) / 1_000_000_000;
    i64::try_from(quota).unwrap_or(i64::MAX).max(MIN_CPU_QUOTA)
}

/// Treats zero as unset, as the OCI runtimes do.
fn non_zero<T: Default + PartialEq>(value: Option<T>) -> Option<T> {
    value.filter(|value| *value != T::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nano_cpus_override_an_unlimited_quota() {
        let cpu = cpu_limits(&Resources {
            nano_cpus: Some(500_000_000),
            cpu_quota: Some(UNLIMITED),
            cpu_shares: Some(0),
            ..Resources::default()
        });
        assert_eq!(cpu.quota, Some(50_000));
        assert_eq!(cpu.period, Some(100_000));
        assert_eq!(cpu.shares, None);
    }

    #[test]
    fn memory_plus_swap_defaults_to_twice_the_memory() {
        for (memory, expected) in
            [(None, None), (Some(64), Some(128)), (Some(u64::MAX), Some(UNLIMITED))]
        {
            let limits = memory_limits(&Resources { memory, ..Resources::default() });
            assert_eq!(limits.limit_with_swap, expected);
        }
    }
}
