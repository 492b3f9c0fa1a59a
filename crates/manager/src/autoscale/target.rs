//! The replica count that meets the targets of an autoscaling rule. Pure.

use std::collections::BTreeMap;

use swarm_api::id::IdBuf;
use swarm_api::{Autoscale, Service, Task};
use swarm_rpc::TrafficRate;

/// Deviation from the target, as a percentage of the target, that does not trigger scaling.
const TOLERANCE_PERCENT: u128 = 10;
/// Baseline for a task without a CPU reservation or limit, in nano-CPUs.
const ONE_CPU: i64 = 1_000_000_000;

/// The measurements of one evaluation.
#[derive(Default)]
pub(super) struct Load {
    /// Nano-CPUs by task ID.
    pub(super) cpu_by_task: BTreeMap<IdBuf<Task>, u64>,
    /// Rates by service ID.
    pub(super) rates: BTreeMap<IdBuf<Service>, TrafficRate>,
    /// Whether the rates include all proxies. Otherwise they are lower bounds.
    pub(super) has_all_rates: bool,
}

/// A replica count, and the measurement that requires it.
pub(super) struct Recommendation {
    pub(super) replicas: u64,
    pub(super) reason: String,
}

/// Returns the largest count that a target requires. If a measurement is incomplete, the count is
/// at least the current one.
pub(super) fn recommend(
    service: &Service,
    rule: &Autoscale,
    running: &[&Task],
    load: &Load,
) -> Option<Recommendation> {
    let mut is_complete = true;
    let mut candidates = Vec::new();
    if rule.cpu_percent > 0 {
        let candidate = for_cpu(service, rule.cpu_percent, running, load);
        is_complete &= candidate.is_some();
        candidates.extend(candidate);
    }

    let current = service.replicas()?;
    if rule.requests_per_second > 0 {
        let rate = load.rates.get(service.id()).map_or(0.0, |rate| rate.requests_per_second);
        is_complete &= load.has_all_rates;
        candidates.push(for_requests(rule.requests_per_second, rate, current));
    }

    let mut largest = candidates.into_iter().max_by_key(|candidate| candidate.replicas)?;
    if !is_complete {
        largest.replicas = largest.replicas.max(current);
    }
    Some(largest)
}

/// Returns `None` if there is no running task, or if one has no sample.
fn for_cpu(
    service: &Service,
    target: u32,
    running: &[&Task],
    load: &Load,
) -> Option<Recommendation> {
    let mut usage: u128 = 0;
    for task in running {
        usage += u128::from(*load.cpu_by_task.get(task.id())?);
    }

    // Canary tasks take over a part of the load only temporarily.
    let count = running.iter().filter(|task| !task.canary).count() as u128;

    let target = u128::from(target);
    let percent = (usage * 100).checked_div(cpu_baseline(service) * count)?;

    let replicas = if is_within_tolerance(percent, target) {
        count
    } else {
        // At most double the count, because extrapolating further is unreliable.
        (usage * 100).div_ceil(cpu_baseline(service) * target).min(count * 2)
    };
    let reason = format!("cpu at {percent}%, target {target}%");
    Some(Recommendation { replicas: u64::try_from(replicas).ok()?, reason })
}

/// Unlike CPU usage, the request rate does not depend on the number of tasks, so the step is not
/// limited.
fn for_requests(target: u32, rate: f64, current: u64) -> Recommendation {
    let milli_rate = (rate * 1000.0) as u128;
    let milli_target = u128::from(target) * 1000;

    let replicas = if is_within_tolerance(milli_rate, milli_target * u128::from(current)) {
        current
    } else {
        u64::try_from(milli_rate.div_ceil(milli_target)).unwrap_or(u64::MAX)
    };
    Recommendation { replicas, reason: format!("{rate:.1} requests/s, target {target} per task") }
}

fn is_within_tolerance(actual: u128, target: u128) -> bool {
    actual.abs_diff(target).saturating_mul(100) <= target * TOLERANCE_PERCENT
}

/// Returns the nano-CPUs that correspond to 100% utilization of one task: its reservation, or else
/// its limit, or else one CPU.
fn cpu_baseline(service: &Service) -> u128 {
    let resources = service.task_spec().and_then(|t| t.resources.clone()).unwrap_or_default();
    let amounts = [resources.reservations, resources.limits].into_iter().flatten();
    let cpus = amounts.map(|r| r.nano_cpus).find(|cpus| *cpus > 0).unwrap_or(ONE_CPU);
    u128::from(cpus.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use swarm_api::service_spec::Mode;
    use swarm_api::{ReplicatedMode, ServiceSpec};

    use super::*;

    /// Returns the count for two tasks with targets of 50% CPU and 100 requests per second.
    fn replicas(cpu_percent: Option<u64>, requests_per_second: f64, has_all_rates: bool) -> u64 {
        let mode = Some(Mode::Replicated(ReplicatedMode { replicas: 2 }));
        let spec = Some(ServiceSpec { mode, ..ServiceSpec::default() });
        let service = Service { spec, ..Service::default() };
        let rule = Autoscale { cpu_percent: 50, requests_per_second: 100, ..Autoscale::default() };
        let cpu = cpu_percent.map(|percent| (IdBuf::new(""), percent * 10_000_000));
        let rate = TrafficRate { requests_per_second, ..TrafficRate::default() };
        let rates = BTreeMap::from([(IdBuf::new(""), rate)]);
        let load = Load { cpu_by_task: cpu.into_iter().collect(), rates, has_all_rates };
        let task = Task::default();
        recommend(&service, &rule, &[&task, &task], &load).unwrap().replicas
    }

    #[test]
    fn selects_the_target_that_needs_more_tasks() {
        assert_eq!(replicas(Some(10), 950.0, true), 10);
        assert_eq!(replicas(Some(75), 10.0, true), 3);
        assert_eq!(replicas(Some(10), 215.0, true), 2, "the rate is within the tolerance");
        assert_eq!(replicas(Some(10), 10.0, true), 1);
    }

    #[test]
    fn incomplete_measurements_only_scale_up() {
        assert_eq!(replicas(None, 10.0, true), 2);
        assert_eq!(replicas(Some(10), 10.0, false), 2);
        assert_eq!(replicas(None, 500.0, false), 5);
    }
}
