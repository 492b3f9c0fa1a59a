//! Conversion of the service-level keys that tune a task's cgroup: swap, CPU scheduling and block
//! I/O.

use swarm_api::text::duration;
use swarm_api::{BlockDeviceLimits, CgroupOptions, Resources, TaskSpec};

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
        let mut options = CgroupOptions {
            cpu_period: report.field_or_default(service, "cpu_period", parse_micros),
            cpu_rt_period: report.field_or_default(service, "cpu_rt_period", parse_micros),
            cpu_rt_runtime: report.field_or_default(service, "cpu_rt_runtime", parse_micros),
            cpu_shares: report.field_or_default(service, "cpu_shares", View::integer),
            cpuset_cpus: report.field_or_default(service, "cpuset", View::string),
            swap_bytes: report
                .field_or_default(service, "memswap_limit", |view| parse_swap(view, &limits)),
            memory_swappiness: report.field_or_default(service, "mem_swappiness", parse_swappiness),
            oom_kill_disable: report.field_or_default(service, "oom_kill_disable", View::boolean),
            ..CgroupOptions::default()
        };
        report.parse_field(service, "blkio_config", |view| apply_block_io(view, &mut options));

        report.ok_or_record(options.check(&limits).map_err(|error| service.error(error)));
        task.container.get_or_insert_default().edit_cgroup(|stored| *stored = options);
    }
}

/// Parses a number of microseconds or a duration such as `400ms`. Returns 0 for -1, which means
/// unlimited.
pub(super) fn parse_micros(view: &View<'_>) -> Result<u64, Diagnostic> {
    let text = view.str()?;
    if text == "-1" {
        return Ok(0);
    }
    if let Ok(micros) = text.parse() {
        return Ok(micros);
    }

    let duration = duration::parse(text).ok();
    let micros = duration.and_then(|duration| u64::try_from(duration.as_micros()).ok());
    micros.ok_or_else(|| {
        view.error(format!("must be microseconds or a duration such as 50ms, not \"{text}\""))
    })
}

/// Parses a percentage. As in Docker, -1 leaves the swappiness unset.
fn parse_swappiness(view: &View<'_>) -> Result<Option<u32>, Diagnostic> {
    let value = view.integer_in(-1..=100_i32)?;
    Ok(u32::try_from(value).ok())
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
    options.blkio_weight = view.parse_optional("weight", View::integer)?.unwrap_or(0);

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

    let mut values = Vec::new();
    for item in list.items()? {
        let (Some(path), Some(value)) = (item.get("path"), item.get(field)) else {
            return Err(item.error(format!("path and {field} are required")));
        };
        values.push((path.str()?, value));
    }
    Ok(values)
}
