//! Parses container resource limits: CPU, memory, PIDs and ulimits.

use swarm_docker_types::container::{self as docker, HostConfig};
use swarm_engine::{ContainerSpec, Resources, Ulimit};

use super::{non_empty_string, resource_ranges};
use crate::error::{Error, Result};

pub(super) fn parse(host_config: &HostConfig, spec: &mut ContainerSpec) -> Result<()> {
    spec.resources = parse_resources(&host_config.resources, Resources::default())?;
    spec.resources.block_io = super::block_io::parse(&host_config.block_io);
    spec.resources.oom_kill_disable = host_config.oom_kill_disable.unwrap_or(false);

    if host_config.io_maximum_bandwidth != 0 || host_config.io_maximum_iops != 0 {
        let message = "invalid option: QoS maximum bandwidth and IOPs are not supported on linux";
        return Err(Error::invalid(message));
    }
    if !host_config.storage_opt.is_empty() {
        return Err(Error::invalid(
            "--storage-opt is supported only for overlay over xfs with 'pquota' mount option in \
             Docker, and this daemon does not support it",
        ));
    }

    spec.ulimits = host_config.ulimits.iter().map(parse_ulimit).collect();

    let score = host_config.oom_score_adj;
    if !(-1000..=1000).contains(&score) {
        let message = format!("Invalid value {score}, range for oom score adj is [-1000, 1000]");
        return Err(Error::invalid(message));
    }
    spec.oom_score_adj = i32::try_from(score).ok().filter(|score| *score != 0);

    if host_config.shm_size < 0 {
        return Err(Error::invalid("SHM size can not be less than 0"));
    }
    spec.shm_size = positive(host_config.shm_size);

    Ok(())
}

/// Parses an entry of `Ulimits`. Negative values mean unlimited.
fn parse_ulimit(limit: &docker::Ulimit) -> Ulimit {
    Ulimit {
        name: limit.name.clone(),
        soft: u64::try_from(limit.soft).unwrap_or(u64::MAX),
        hard: u64::try_from(limit.hard).unwrap_or(u64::MAX),
    }
}

/// Parses resource limits, using `current` for any that are not specified. As in Docker, 0 means
/// unspecified.
pub fn parse_resources(request: &docker::Resources, current: Resources) -> Result<Resources> {
    resource_ranges::validate(request)?;

    // Unlike for the other limits, 0 is a valid value.
    let swappiness = request.memory_swappiness.filter(|n| *n != -1);
    if let Some(value) = swappiness.filter(|n| !(0..=100).contains(n)) {
        let message = format!("Invalid value: {value}, valid memory swappiness range is 0-100");
        return Err(Error::invalid(message));
    }

    let blkio_weight = Some(request.blkio_weight).filter(|weight| *weight != 0);
    let limits = Resources {
        swappiness: non_negative(swappiness).or(current.swappiness),
        // A negative value converts to more CPUs than any host has, so it is rejected as out of
        // range.
        nano_cpus: nonzero(request.nano_cpus).map(i64::cast_unsigned).or(current.nano_cpus),
        cpu_shares: positive(request.cpu_shares).or(current.cpu_shares),
        cpu_quota: nonzero(request.cpu_quota).or(current.cpu_quota),
        cpu_period: positive(request.cpu_period).or(current.cpu_period),
        cpu_rt_period: positive(request.cpu_realtime_period).or(current.cpu_rt_period),
        cpu_rt_runtime: nonzero(request.cpu_realtime_runtime).or(current.cpu_rt_runtime),
        memory: positive(request.memory).or(current.memory),
        memory_reservation: positive(request.memory_reservation).or(current.memory_reservation),
        memory_swap: nonzero(request.memory_swap).map(|swap| swap.max(-1)).or(current.memory_swap),
        pids: request.pids_limit.and_then(nonzero).or(current.pids),
        blkio_weight: blkio_weight.or(current.blkio_weight),
        cpuset_cpus: non_empty_string(&request.cpuset_cpus).or(current.cpuset_cpus),
        cpuset_mems: non_empty_string(&request.cpuset_mems).or(current.cpuset_mems),
        ..current
    };

    validate_swap(&limits)?;
    Ok(limits)
}

fn nonzero(number: i64) -> Option<i64> {
    (number != 0).then_some(number)
}

fn positive(number: i64) -> Option<u64> {
    non_negative(nonzero(number))
}

fn non_negative(number: Option<i64>) -> Option<u64> {
    u64::try_from(number?).ok()
}

fn validate_swap(limits: &Resources) -> Result<()> {
    let swap = non_negative(limits.memory_swap);
    match (limits.memory, swap) {
        (None, Some(_)) => Err(Error::invalid(
            "You should always set the Memory limit when using Memoryswap limit, see usage",
        )),
        (Some(memory), Some(swap)) if swap < memory => Err(Error::invalid(
            "Minimum memoryswap limit should be larger than memory limit, see usage",
        )),
        _ => Ok(()),
    }
}
