//! Conversion of the service-level keys that tune a task's cgroup: swap, CPU scheduling and block I/O.

use swarm_api::{BlockDeviceLimits, CgroupOptions, Resources, TaskSpec, duration};

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::view::View;

/// Accessor for one rate of a block device.
type RateField = fn(&mut BlockDeviceLimits) -> &mut u64;

/// The keys of `blkio_config` that list rate limits.
const RATES: [(&str, RateField); 4] = [
    ("device_read_bps", |device| &mut device.read_bps),
    ("device_write_bps", |device| &mut device.write_bps),
    ("device_read_iops", |device| &mut device.read_iops),
    ("device_write_iops", |device| &mut device.write_iops),
];

impl<'a> Converter<'a> {
    /// Sets the cgroup options of `task`, whose resource limits are already set.
    pub fn apply_cgroup_options(&mut self, service: &View<'a>, task: &mut TaskSpec) {
        let limits = task.resources.as_ref().and_then(|r| r.limits.clone()).unwrap_or_default();
        let report = &mut *self.report;
        let mut micros = |key| report.parse_field(service, key, parse_micros).unwrap_or_default();
        let (cpu_period, cpu_rt_period) = (micros("cpu_period"), micros("cpu_rt_period"));
        let cpu_rt_runtime = micros("cpu_rt_runtime");
        let swap = |view: &View<'_>| parse_swap(view, &limits);
        let swappiness = |view: &View<'_>| view.integer_in(-1..=100_i32);
        let mut options = CgroupOptions {
            cpu_period,
            cpu_rt_period,
            cpu_rt_runtime,
            cpu_shares: report.parse_field(service, "cpu_shares", View::integer).unwrap_or(0),
            cpuset_cpus: report.parse_field(service, "cpuset", View::string).unwrap_or_default(),
            swap_bytes: report.parse_field(service, "memswap_limit", swap).flatten(),
            memory_swappiness: report
                .parse_field(service, "mem_swappiness", swappiness)
                .and_then(|value| u32::try_from(value).ok()),
            oom_kill_disable: report
                .parse_field(service, "oom_kill_disable", View::boolean)
                .unwrap_or(false),
            ..CgroupOptions::default()
        };
        report.parse_field(service, "blkio_config", |view| apply_block_io(view, &mut options));
        report.ok_or_record(options.check(&limits).map_err(|error| service.error(error)));
        task.container.get_or_insert_default().edit_cgroup(|stored| *stored = options);
    }
}

/// Parses a number of microseconds or a duration such as `400ms`. Returns 0 for -1, which means unlimited.
pub(super) fn parse_micros(view: &View<'_>) -> Result<u64, Diagnostic> {
    let text = view.str()?;
    let from_duration = || u64::try_from(duration::parse(text).ok()?.as_micros()).ok();
    let micros = if text == "-1" { Some(0) } else { text.parse().ok().or_else(from_duration) };
    micros.ok_or_else(|| {
        view.error(format!("must be microseconds or a duration such as 50ms, not \"{text}\""))
    })
}

/// Converts `memswap_limit`, which includes the memory, to an amount of swap.
fn parse_swap(view: &View<'_>, limits: &Resources) -> Result<Option<i64>, Diagnostic> {
    if view.str()? == "-1" {
        return Ok(Some(-1));
    }
    match view.size()? {
        0 => Ok(None),
        _ if limits.memory_bytes == 0 => Err(view.error("requires mem_limit to be set")),
        total if total < limits.memory_bytes => Err(view.error(
            "includes the memory, so it must be at least the memory limit, or -1 for no limit",
        )),
        total => Ok(Some(total - limits.memory_bytes)),
    }
}

fn apply_block_io(view: &View<'_>, options: &mut CgroupOptions) -> Result<(), Diagnostic> {
    view.entries()?;
    options.blkio_weight = view.get("weight").map_or(Ok(0), |weight| weight.integer())?;
    for (path, weight) in device_values(view, "weight_device", "weight")? {
        options.blkio_device(path).weight = weight.integer()?;
    }
    for (key, field) in RATES {
        for (path, rate) in device_values(view, key, "rate")? {
            *field(options.blkio_device(path)) = rate.size()?.unsigned_abs();
        }
    }
    Ok(())
}

/// Returns the device path and the value `field` of each item in the list `key`.
fn device_values<'a>(
    view: &View<'a>,
    key: &str,
    field: &str,
) -> Result<Vec<(&'a str, View<'a>)>, Diagnostic> {
    let Some(list) = view.get(key) else { return Ok(Vec::new()) };
    let parse = |item: View<'a>| match (item.get("path"), item.get(field)) {
        (Some(path), Some(value)) => Ok((path.str()?, value)),
        _ => Err(item.error(format!("path and {field} are required"))),
    };
    list.items()?.into_iter().map(parse).collect()
}
