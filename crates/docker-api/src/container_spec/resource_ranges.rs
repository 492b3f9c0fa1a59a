//! Host-independent checks of the resource limits in a create or update request. Clients match on
//! the messages.

use std::ops::RangeInclusive;

use swarm_docker_types::container::Resources;

use crate::error::{Error, Result};

/// Smallest memory limit or reservation in bytes.
const MIN_MEMORY: i64 = 6 << 20;
/// CFS periods that the kernel accepts, in microseconds.
const CPU_PERIODS: RangeInclusive<i64> = 1_000..=1_000_000;
/// Smallest CFS quota that the kernel accepts, in microseconds.
const MIN_CPU_QUOTA: i64 = 1_000;

/// Validates the requested values.
pub(super) fn validate(request: &Resources) -> Result<()> {
    let shares = request.cpu_shares;
    if shares < 0 {
        let message = format!("invalid CPU shares ({shares}): value must be a positive integer");
        return Err(Error::invalid(message));
    }

    match memory_error(request).or_else(|| cpu_error(request)) {
        Some(message) => Err(Error::invalid(message)),
        None => Ok(()),
    }
}

fn memory_error(request: &Resources) -> Option<&'static str> {
    let memory = request.memory;
    let reservation = request.memory_reservation;

    if memory != 0 && memory < MIN_MEMORY {
        Some("Minimum memory limit allowed is 6MB")
    } else if (1..MIN_MEMORY).contains(&reservation) {
        Some("Minimum memory reservation allowed is 6MB")
    } else if memory > 0 && memory < reservation {
        Some("Minimum memory limit can not be less than memory reservation limit, see usage")
    } else {
        None
    }
}

fn cpu_error(request: &Resources) -> Option<&'static str> {
    let nano_cpus = request.nano_cpus;
    let period = request.cpu_period;
    let quota = request.cpu_quota;
    let realtime_period = request.cpu_realtime_period;
    let realtime_runtime = request.cpu_realtime_runtime;

    if nano_cpus > 0 && period > 0 {
        Some("Conflicting options: Nano CPUs and CPU Period cannot both be set")
    } else if nano_cpus > 0 && quota > 0 {
        Some("Conflicting options: Nano CPUs and CPU Quota cannot both be set")
    } else if period != 0 && !CPU_PERIODS.contains(&period) {
        Some("CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)")
    } else if (1..MIN_CPU_QUOTA).contains(&quota) {
        Some("CPU cfs quota can not be less than 1ms (i.e. 1000)")
    } else if realtime_period != 0 && realtime_runtime > realtime_period {
        Some("cpu real-time runtime cannot be higher than cpu real-time period")
    } else {
        None
    }
}
