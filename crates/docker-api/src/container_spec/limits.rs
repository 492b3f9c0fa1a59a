//! Parses container resource limits: CPU, memory, PIDs and ulimits.

use swarm_engine::{ContainerSpec, Resources, Ulimit};

use super::{non_empty_string, resource_ranges};
use crate::error::{Error, Result};
use crate::fields::Fields;

pub(super) fn parse(host_config: &mut Fields, spec: &mut ContainerSpec) -> Result<()> {
    spec.resources = parse_resources(host_config, Resources::default())?;
    spec.resources.block_io = super::block_io::parse(host_config)?;
    spec.resources.oom_kill_disable = host_config.flag("OomKillDisable")?;

    if !host_config.string_map("StorageOpt")?.is_empty() {
        return Err(Error::invalid(
            "--storage-opt is supported only for overlay over xfs with 'pquota' mount option in \
             Docker, and this daemon does not support it",
        ));
    }

    spec.ulimits =
        host_config.objects("Ulimits")?.into_iter().map(parse_ulimit).collect::<Result<_>>()?;

    spec.oom_score_adj = host_config.number("OomScoreAdj")?.filter(|score| *score != 0);
    if let Some(score) = spec.oom_score_adj.filter(|score| !(-1000..=1000).contains(score)) {
        let message = format!("Invalid value {score}, range for oom score adj is [-1000, 1000]");
        return Err(Error::invalid(message));
    }

    let shm_size = host_config.number::<i64>("ShmSize")?.unwrap_or(0);
    let shm_size =
        u64::try_from(shm_size).map_err(|_| Error::invalid("SHM size can not be less than 0"))?;
    spec.shm_size = (shm_size > 0).then_some(shm_size);

    Ok(())
}

/// Parses an entry of `Ulimits`. Negative and missing values mean unlimited.
fn parse_ulimit(mut limit: Fields) -> Result<Ulimit> {
    Ok(Ulimit {
        name: limit.string("Name")?,
        soft: non_negative(limit.number("Soft")?).unwrap_or(u64::MAX),
        hard: non_negative(limit.number("Hard")?).unwrap_or(u64::MAX),
    })
}

/// Parses resource limits, using `current` for any that are not specified. As in Docker, 0 means
/// unspecified.
pub fn parse_resources(host_config: &mut Fields, current: Resources) -> Result<Resources> {
    resource_ranges::validate(host_config)?;

    // Unlike for the other limits, 0 is a valid value.
    let swappiness = host_config.number::<i64>("MemorySwappiness")?.filter(|n| *n != -1);
    if let Some(value) = swappiness.filter(|n| !(0..=100).contains(n)) {
        let message = format!("Invalid value: {value}, valid memory swappiness range is 0-100");
        return Err(Error::invalid(message));
    }

    let blkio_weight = nonzero(host_config, "BlkioWeight")?
        .map(|weight| u16::try_from(weight).unwrap_or(u16::MAX));
    let limits = Resources {
        swappiness: non_negative(swappiness).or(current.swappiness),
        // A negative value converts to more CPUs than any host has, so it is rejected as out of
        // range.
        nano_cpus: nonzero(host_config, "NanoCpus")?.map(i64::cast_unsigned).or(current.nano_cpus),
        cpu_shares: positive(host_config, "CpuShares")?.or(current.cpu_shares),
        cpu_quota: nonzero(host_config, "CpuQuota")?.or(current.cpu_quota),
        cpu_period: positive(host_config, "CpuPeriod")?.or(current.cpu_period),
        cpu_rt_period: positive(host_config, "CpuRealtimePeriod")?.or(current.cpu_rt_period),
        cpu_rt_runtime: nonzero(host_config, "CpuRealtimeRuntime")?.or(current.cpu_rt_runtime),
        memory: positive(host_config, "Memory")?.or(current.memory),
        memory_reservation: positive(host_config, "MemoryReservation")?
            .or(current.memory_reservation),
        memory_swap: nonzero(host_config, "MemorySwap")?
            .map(|swap| swap.max(-1))
            .or(current.memory_swap),
        pids: nonzero(host_config, "PidsLimit")?.or(current.pids),
        blkio_weight: blkio_weight.or(current.blkio_weight),
        cpuset_cpus: non_empty_string(host_config, "CpusetCpus")?.or(current.cpuset_cpus),
        cpuset_mems: non_empty_string(host_config, "CpusetMems")?.or(current.cpuset_mems),
        ..current
    };

    validate_swap(&limits)?;
    Ok(limits)
}

fn nonzero(host_config: &mut Fields, key: &str) -> Result<Option<i64>> {
    Ok(host_config.number::<i64>(key)?.filter(|number| *number != 0))
}

fn positive(host_config: &mut Fields, key: &str) -> Result<Option<u64>> {
    nonzero(host_config, key).map(non_negative)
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
