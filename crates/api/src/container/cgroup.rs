//! Validation of the cgroup settings of a task, and the conversion between CFS quotas and CPU
//! limits.

use std::ops::RangeInclusive;

use crate::{BlockDeviceLimits, CgroupOptions, ContainerSpec, Resources};

/// The kernel's default CPU weight.
pub const DEFAULT_CPU_SHARES: u64 = 1024;
/// The kernel's default block I/O weight.
pub const DEFAULT_BLKIO_WEIGHT: u32 = 500;
/// The kernel's default CFS period in microseconds.
pub const DEFAULT_CPU_PERIOD: u64 = 100_000;
/// Smallest CFS quota that the kernel accepts, in microseconds.
pub const MIN_CPU_QUOTA: u64 = 1_000;
/// CFS periods that the kernel accepts, in microseconds.
pub const CPU_PERIODS: RangeInclusive<u64> = 1_000..=1_000_000;
const CPU_SHARES: RangeInclusive<u64> = 2..=262_144;
const BLKIO_WEIGHTS: RangeInclusive<u64> = 10..=1_000;
const SWAPPINESS: RangeInclusive<u64> = 0..=100;
/// Real-time periods and runtimes in microseconds. The kernel's system-wide settings have the same
/// maximum.
const RT_MICROS: RangeInclusive<u64> = 1..=0x7fff_ffff;
/// The kernel's default real-time period in microseconds.
const DEFAULT_RT_PERIOD: u64 = 1_000_000;
/// Highest CPU or memory node number in a cpuset, as in Docker.
const MAX_CPUSET_INDEX: u32 = 8_191;
/// Maximum number of block devices with limits.
const MAX_BLKIO_DEVICES: usize = 64;
const NANO_CPUS_PER_CPU: u128 = 1_000_000_000;

/// Error returned for invalid cgroup settings. Settings are named as in Compose files.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CgroupError {
    /// A number is outside the range that the kernel accepts.
    #[error("{name} must be from {} to {}, not {value}", .allowed.start(), .allowed.end())]
    OutOfRange {
        /// The name of the setting.
        name: &'static str,
        /// The invalid value.
        value: u64,
        /// The valid values.
        allowed: RangeInclusive<u64>,
    },
    /// A list of CPUs or memory nodes is malformed.
    #[error("invalid cpuset {0:?}: expected numbers or ranges, such as 0-3,8")]
    Cpuset(String),
    /// A block device is not under `/dev/`.
    #[error("invalid block device {0:?}: expected a path under /dev/")]
    DevicePath(String),
    /// Too many block devices have limits.
    #[error("block I/O limits can be set for at most {MAX_BLKIO_DEVICES} devices")]
    TooManyDevices,
    /// The swap limit is set without a memory limit.
    #[error("a swap limit requires a memory limit")]
    SwapWithoutMemory,
    /// The swap limit is below -1.
    #[error("the swap limit must not be negative, except -1 for unlimited swap")]
    NegativeSwap,
    /// The CPU time per period is less than the kernel's minimum.
    #[error("the CPU quota must be at least 1ms per period: increase the CPU limit or cpu_period")]
    QuotaTooSmall,
    /// The real-time runtime exceeds its period.
    #[error("cpu_rt_runtime must not exceed cpu_rt_period")]
    RuntimeAbovePeriod,
}

/// Converts a CFS quota to a CPU limit in nano-CPUs. A period of 0 selects the default.
pub fn quota_to_nano_cpus(quota: u64, period: u64) -> i64 {
    let period = if period == 0 { DEFAULT_CPU_PERIOD } else { period };
    // Round up, so that `nano_cpus_to_quota` returns the same quota.
    let nano_cpus = (u128::from(quota) * NANO_CPUS_PER_CPU).div_ceil(period.into());
    i64::try_from(nano_cpus).unwrap_or(i64::MAX)
}

/// Converts a CPU limit in nano-CPUs to the CFS quota for `period`.
pub fn nano_cpus_to_quota(nano_cpus: u64, period: u64) -> u64 {
    let quota = u128::from(nano_cpus) * u128::from(period) / NANO_CPUS_PER_CPU;
    u64::try_from(quota).unwrap_or(u64::MAX)
}

impl CgroupOptions {
    /// Validates the options together with the task's resource limits.
    pub fn check(&self, limits: &Resources) -> Result<(), CgroupError> {
        check_range("mem_swappiness", self.memory_swappiness().into(), SWAPPINESS)?;
        match self.swap_bytes {
            Some(..=-2) => return Err(CgroupError::NegativeSwap),
            Some(0..) if limits.memory_bytes <= 0 => return Err(CgroupError::SwapWithoutMemory),
            _ => {}
        }

        self.check_cpu(limits)?;
        check_range("the block I/O weight", self.blkio_weight.into(), BLKIO_WEIGHTS)?;
        if self.blkio_devices.len() > MAX_BLKIO_DEVICES {
            return Err(CgroupError::TooManyDevices);
        }
        self.blkio_devices.iter().try_for_each(check_device)
    }

    fn check_cpu(&self, limits: &Resources) -> Result<(), CgroupError> {
        check_range("cpu_shares", self.cpu_shares, CPU_SHARES)?;
        check_range("cpu_period", self.cpu_period, CPU_PERIODS)?;
        check_range("cpu_rt_period", self.cpu_rt_period, RT_MICROS)?;
        check_range("cpu_rt_runtime", self.cpu_rt_runtime, RT_MICROS)?;

        let nano_cpus = u64::try_from(limits.nano_cpus).unwrap_or(0);
        let has_quota = nano_cpus > 0 && self.cpu_period > 0;
        if has_quota && nano_cpus_to_quota(nano_cpus, self.cpu_period) < MIN_CPU_QUOTA {
            return Err(CgroupError::QuotaTooSmall);
        }

        let period = if self.cpu_rt_period == 0 { DEFAULT_RT_PERIOD } else { self.cpu_rt_period };
        if self.cpu_rt_runtime > period {
            return Err(CgroupError::RuntimeAbovePeriod);
        }
        check_cpuset(&self.cpuset_cpus)?;
        check_cpuset(&self.cpuset_mems)
    }

    /// Returns the limits of the block device at `path`, and adds the device if it has none.
    pub fn blkio_device(&mut self, path: &str) -> &mut BlockDeviceLimits {
        let devices = &mut self.blkio_devices;
        let index = devices.iter().position(|device| device.path == path).unwrap_or_else(|| {
            devices.push(BlockDeviceLimits { path: path.into(), ..BlockDeviceLimits::default() });
            devices.len() - 1
        });
        &mut devices[index]
    }
}

impl ContainerSpec {
    /// Modifies the cgroup options, and removes the devices and options that are left without a
    /// setting.
    pub fn edit_cgroup(&mut self, edit: impl FnOnce(&mut CgroupOptions)) {
        let mut options = self.cgroup.take().unwrap_or_default();
        edit(&mut options);
        options.blkio_devices.retain(|device| {
            *device != BlockDeviceLimits { path: device.path.clone(), ..Default::default() }
        });
        self.cgroup = Some(options).filter(|options| *options != CgroupOptions::default());
    }
}

/// Checks a value for which 0 selects the default.
fn check_range(
    name: &'static str,
    value: u64,
    allowed: RangeInclusive<u64>,
) -> Result<(), CgroupError> {
    if value == 0 || allowed.contains(&value) {
        return Ok(());
    }
    Err(CgroupError::OutOfRange { name, value, allowed })
}

fn check_cpuset(list: &str) -> Result<(), CgroupError> {
    if list.is_empty() {
        return Ok(());
    }

    for item in list.split(',') {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        match (parse_cpuset_index(first), parse_cpuset_index(last)) {
            (Some(first), Some(last)) if first <= last => {}
            _ => return Err(CgroupError::Cpuset(list.to_owned())),
        }
    }
    Ok(())
}

fn parse_cpuset_index(text: &str) -> Option<u32> {
    // `parse` alone would accept a leading `+`.
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok().filter(|index| *index <= MAX_CPUSET_INDEX)
}

fn check_device(device: &BlockDeviceLimits) -> Result<(), CgroupError> {
    let path = &device.path;
    if !path.starts_with("/dev/") || path.split('/').any(|name| name == "..") {
        return Err(CgroupError::DevicePath(path.clone()));
    }
    check_range("the block I/O weight", device.weight.into(), BLKIO_WEIGHTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_round_trips_through_the_cpu_limit() {
        for (quota, period) in [(50_000, 100_000), (1_000, 3_000), (123_457, 999_983)] {
            let nano_cpus = u64::try_from(quota_to_nano_cpus(quota, period)).unwrap();
            assert_eq!(nano_cpus_to_quota(nano_cpus, period), quota);
        }
        assert_eq!(quota_to_nano_cpus(50_000, 0), 500_000_000);
    }

    #[test]
    fn rejects_values_that_the_kernel_rejects() {
        let limits =
            Resources { nano_cpus: 100_000_000, memory_bytes: 64 << 20, ..Resources::default() };
        let check = |edit: fn(&mut CgroupOptions)| {
            let mut options = CgroupOptions::default();
            edit(&mut options);
            options.check(&limits).map_or_else(|error| error.to_string(), |()| String::new())
        };
        assert_eq!(check(|o| o.cpuset_cpus = "0-3,8".into()), "");
        assert_eq!(check(|o| o.swap_bytes = Some(-1)), "");
        assert_eq!(check(|o| o.cpu_shares = 1), "cpu_shares must be from 2 to 262144, not 1");
        assert!(check(|o| o.swap_bytes = Some(-2)).contains("must not be negative"));
        assert!(check(|o| o.memory_swappiness = Some(101)).contains("from 0 to 100"));
        assert!(check(|o| o.cpu_period = 1_000).contains("at least 1ms"));
        assert!(check(|o| o.cpu_rt_runtime = 2_000_000).contains("must not exceed"));
        assert!(check(|o| o.cpuset_cpus = "3-1".into()).contains("invalid cpuset"));
        assert!(check(|o| o.blkio_device("/dev/../etc").read_bps = 1).contains("under /dev/"));
        assert!(check(|o| o.blkio_device("/dev/sda").weight = 5).contains("from 10 to 1000"));
    }
}
