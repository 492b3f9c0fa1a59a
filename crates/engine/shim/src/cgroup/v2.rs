//! Writes the limits of a cgroup on cgroup v2. The Docker API uses the units of cgroup v1, so
//! weights and the swap limit are converted.

use std::fs;
use std::io;
use std::path::Path;

use super::control_file::write;
use super::limits::{CpuLimits, Limits, MemoryLimits, UNLIMITED, positive_or_max};

/// Writes the specified limits to the cgroup directory `group`. Fails if the controller of one of
/// them is not enabled.
pub fn apply(group: &Path, limits: &Limits) -> io::Result<()> {
    apply_cpu(group, &limits.cpu)?;
    apply_memory(group, &limits.memory)?;

    if let Some(weight) = limits.io_weight {
        apply_io_weight(group, weight)?;
    }
    if let Some(pids) = limits.pids {
        write(group, "pids.max", positive_or_max(pids))?;
    }
    Ok(())
}

fn apply_cpu(group: &Path, cpu: &CpuLimits) -> io::Result<()> {
    if cpu.realtime_period.is_some() || cpu.realtime_runtime.is_some_and(i64::is_positive) {
        return Err(io::Error::other("cgroup v2 does not support real-time CPU limits"));
    }

    if let Some(shares) = cpu.shares {
        write(group, "cpu.weight", cpu_weight(shares))?;
    }
    if let Some(cpus) = &cpu.cpus {
        write(group, "cpuset.cpus", cpus)?;
    }
    if let Some(mems) = &cpu.mems {
        write(group, "cpuset.mems", mems)?;
    }

    // The format is `QUOTA [PERIOD]`, so a new period has to repeat the current quota.
    let bandwidth = match (cpu.quota.map(positive_or_max), cpu.period) {
        (None, None) => return Ok(()),
        (Some(quota), None) => quota,
        (Some(quota), Some(period)) => format!("{quota} {period}"),
        (None, Some(period)) => {
            let current = fs::read_to_string(group.join("cpu.max"))?;
            let quota = current.split(' ').next().unwrap_or_default();
            format!("{quota} {period}")
        }
    };
    write(group, "cpu.max", bandwidth)
}

/// Converts CPU shares to the weight that runc and crun use. On logarithmic scales, this is the
/// parabola through the minimums (2, 1), the defaults (1024, 100) and the maximums (262144, 10000).
fn cpu_weight(shares: u64) -> u64 {
    // With x = log2(shares) and y = log10(weight), the points are (1, 0), (10, 2) and (18, 4).
    // Solving y = (x - 1)(x + a) / b for the last two points gives a = 126 and b = 612.
    let x = (shares.clamp(2, 262_144) as f64).log2();
    let y = (x - 1.0) * (x + 126.0) / 612.0;
    10_f64.powf(y).ceil() as u64
}

fn apply_memory(group: &Path, memory: &MemoryLimits) -> io::Result<()> {
    if let Some(limit) = memory.limit {
        if let Some(limit_with_swap) = memory.limit_with_swap {
            write(group, "memory.swap.max", swap_limit(limit, limit_with_swap)?)?;
        }
        write(group, "memory.max", limit)?;
    }
    if let Some(reservation) = memory.reservation {
        write(group, "memory.low", reservation)?;
    }
    Ok(())
}

/// Returns the limit for swap alone. Zero disables swapping.
fn swap_limit(limit: u64, limit_with_swap: i64) -> io::Result<String> {
    if limit_with_swap == UNLIMITED {
        return Ok("max".to_owned());
    }

    let swap = i128::from(limit_with_swap) - i128::from(limit);
    if swap < 0 {
        return Err(io::Error::other("the limit for memory plus swap is below the memory limit"));
    }
    Ok(swap.to_string())
}

fn apply_io_weight(group: &Path, weight: u16) -> io::Result<()> {
    if group.join("io.bfq.weight").exists() {
        return write(group, "io.bfq.weight", weight);
    }

    // Without BFQ, scale the API's range of weights linearly to that of `io.weight`.
    const API_MIN: u32 = 10;
    const API_MAX: u32 = 1_000;
    const FILE_MIN: u32 = 1;
    const FILE_MAX: u32 = 10_000;

    let above_minimum = u32::from(weight).saturating_sub(API_MIN);
    let scaled = FILE_MIN + above_minimum * (FILE_MAX - FILE_MIN) / (API_MAX - API_MIN);
    write(group, "io.weight", scaled)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies `limits` to a cgroup that has only the given files, and returns their contents.
    fn written(limits: &Limits, files: &[&str]) -> io::Result<Vec<String>> {
        let group = tempfile::tempdir()?;
        for file in files {
            let initial = if *file == "cpu.max" { "7000 100000\n" } else { "" };
            fs::write(group.path().join(file), initial)?;
        }

        apply(group.path(), limits)?;
        files.iter().map(|file| fs::read_to_string(group.path().join(file))).collect()
    }

    #[test]
    fn converts_cpu_shares() {
        let shares = [1, 2, 512, 1024, 262_144, u64::MAX];
        assert_eq!(shares.map(cpu_weight), [1, 1, 59, 100, 10_000, 10_000]);
    }

    #[test]
    fn writes_quota_and_period_independently() {
        for (quota, period, expected) in [
            (Some(25_000), Some(50_000), "25000 50000"),
            (Some(UNLIMITED), None, "max"),
            (None, Some(50_000), "7000 50000"),
        ] {
            let cpu = CpuLimits { quota, period, ..CpuLimits::default() };
            let limits = Limits { cpu, ..Limits::default() };
            assert_eq!(written(&limits, &["cpu.max"]).unwrap(), [expected]);
        }
    }

    #[test]
    fn swap_limit_excludes_memory_and_can_be_zero() {
        for (total, swap) in [(96, "32"), (64, "0"), (UNLIMITED, "max")] {
            let memory = MemoryLimits {
                limit: Some(64),
                limit_with_swap: Some(total),
                ..MemoryLimits::default()
            };
            let limits = Limits { memory, ..Limits::default() };
            assert_eq!(written(&limits, &["memory.max", "memory.swap.max"]).unwrap(), ["64", swap]);
        }
        assert!(swap_limit(64, 63).is_err());
    }

    #[test]
    fn scales_io_weight_except_for_bfq() {
        let limits = Limits { io_weight: Some(1000), ..Limits::default() };
        assert_eq!(written(&limits, &["io.weight"]).unwrap(), ["10000"]);
        assert_eq!(written(&limits, &["io.weight", "io.bfq.weight"]).unwrap(), ["", "1000"]);
    }

    #[test]
    fn rejects_limits_that_cannot_be_enforced() {
        let pids = Limits { pids: Some(5), ..Limits::default() };
        assert_eq!(written(&pids, &["pids.max"]).unwrap(), ["5"]);
        assert!(written(&pids, &[]).is_err());

        let cpu = CpuLimits { realtime_runtime: Some(1000), ..CpuLimits::default() };
        assert!(written(&Limits { cpu, ..Limits::default() }, &[]).is_err());
    }
}
