//! CPU-based autoscaling of replicated services.
//!
//! [`Scaler::decide`] depends only on the CPU loads, its earlier recommendations and the current time. [`run`] applies
//! each decision like `service scale` and records the reason. Runs on the leader; a new leader waits until it has
//! collected its own samples.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_api::defaults::AUTOSCALE_COOLDOWN;
use swarm_api::time::{from_nanos, nanos, to_nanos, to_std_or};
use swarm_api::{Autoscale, ScaleEvent, Service, Task, TaskState, service_spec::Mode};
use swarm_raft_store::{Store, StoreError, View};
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::usage::UsageRecords;

/// Interval between load evaluations.
const EVALUATION_INTERVAL: Duration = Duration::from_secs(5);
/// Deviation from the target, as a percentage of the target, that does not trigger scaling.
const TOLERANCE_PERCENT: u128 = 10;
/// Maximum number of scale events retained per service.
const MAX_SCALE_EVENTS: usize = 10;
/// Baseline for a task without a CPU reservation or limit, in nano-CPUs.
const ONE_CPU: i64 = 1_000_000_000;

/// Autoscaler state: timestamped replica recommendations by service ID.
#[derive(Default)]
pub(crate) struct Scaler {
    recommendations: BTreeMap<String, Vec<(i64, u64)>>,
}

impl Scaler {
    /// Returns the scale event that the service requires, if any. `now` is in nanoseconds since the epoch, and `loads`
    /// is in nano-CPUs by task ID.
    pub(crate) fn decide(
        &mut self,
        view: &View,
        service: &Service,
        loads: &BTreeMap<String, u64>,
        now: i64,
    ) -> Option<ScaleEvent> {
        let spec = service.spec.as_ref()?;
        let (config, Some(Mode::Replicated(mode))) = (spec.autoscale.as_ref()?, &spec.mode) else {
            return None;
        };
        let scale_to = |to, reason| {
            let from = mode.replicas;
            (to != from).then(|| ScaleEvent { timestamp: Some(from_nanos(now)), from, to, reason })
        };
        let clamped = mode.replicas.clamp(config.min, config.max);
        if clamped != mode.replicas {
            return scale_to(
                clamped,
                format!("replica count must be between {} and {}", config.min, config.max),
            );
        }
        let (desired, cpu_percent) = recommend(view, service, config, loads)?;
        let cooldown = to_std_or(config.cooldown.as_ref(), AUTOSCALE_COOLDOWN);
        let window_start = now.saturating_sub(nanos(cooldown));
        let history = self.recommendations.entry(service.id.clone()).or_default();
        // Keep one sample from before the window to show that the history covers the entire window.
        let last_before_window = history.iter().rposition(|(time, _)| *time <= window_start);
        history.drain(..last_before_window.unwrap_or(0));
        history.push((now, desired));
        let last_scaled = service
            .scale_events
            .last()
            .and_then(|s| s.timestamp.as_ref())
            .map_or(i64::MIN, to_nanos);
        let max_recommended = history.iter().map(|(_, desired)| *desired).max().unwrap_or(desired);
        let reason = format!("cpu at {cpu_percent}%, target {}%", config.cpu_percent);
        if last_scaled > window_start {
            return None;
        }
        if desired > mode.replicas {
            return scale_to(desired.min(config.max), reason);
        }
        // Scale down only if the load has been low for an entire cooldown period.
        last_before_window
            .and_then(|_| scale_to(max_recommended.clamp(config.min, mode.replicas), reason))
    }
}

/// Returns the recommended replica count and the current CPU utilization in percent, or `None` if any running task has
/// no sample.
fn recommend(
    view: &View,
    service: &Service,
    config: &Autoscale,
    loads: &BTreeMap<String, u64>,
) -> Option<(u64, u128)> {
    let is_running =
        |t: &&Task| t.state() == TaskState::Running && t.desired_state() == TaskState::Running;
    let running: Vec<&Task> = view.tasks_by_service(&service.id).filter(is_running).collect();
    let usage = running.iter().map(|t| loads.get(&t.id).map(|load| u128::from(*load)));
    let usage: u128 = usage.sum::<Option<u128>>()?;
    let (count, target) = (running.len() as u128, u128::from(config.cpu_percent));
    let percent = (usage * 100).checked_div(cpu_baseline(service) * count)?;
    if percent.abs_diff(target) * 100 <= target * TOLERANCE_PERCENT {
        return Some((u64::try_from(count).ok()?, percent));
    }
    let desired = (usage * 100).div_ceil(cpu_baseline(service) * target);
    // At most double the count, because extrapolating further is unreliable.
    Some((u64::try_from(desired.min(count * 2)).ok()?, percent))
}

/// Returns the nano-CPUs that correspond to 100% utilization of one task.
fn cpu_baseline(service: &Service) -> u128 {
    let resources = service.task_spec().and_then(|t| t.resources.clone()).unwrap_or_default();
    let amounts = [resources.reservations, resources.limits].into_iter().flatten();
    let cpus = amounts.map(|r| r.nano_cpus).find(|cpus| *cpus > 0).unwrap_or(ONE_CPU);
    u128::from(cpus.unsigned_abs())
}

/// Runs the autoscaler until canceled or until a store error indicates loss of leadership.
pub(crate) async fn run(
    store: Store,
    clock: Clock,
    usage: UsageRecords,
    leadership_lost: CancellationToken,
) -> Result<(), StoreError> {
    let mut scaler = Scaler::default();
    while leadership_lost
        .run_until_cancelled(tokio::time::sleep(EVALUATION_INTERVAL))
        .await
        .is_some()
    {
        let (view, now) = (store.view(), clock.now_nanos());
        scaler.recommendations.retain(|id, _| view.get::<Service>(id).is_some());
        let is_autoscaled = |s: &&Service| s.spec.as_ref().is_some_and(|s| s.autoscale.is_some());
        let autoscaled: Vec<&Service> = view.all::<Service>().filter(is_autoscaled).collect();
        if autoscaled.is_empty() {
            continue;
        }
        let ids: BTreeSet<&str> = autoscaled.iter().map(|service| service.id.as_str()).collect();
        let loads = usage.cpu_by_task(&ids);
        for service in autoscaled {
            if let Some(event) = scaler.decide(&view, service, &loads, now) {
                apply_scale_event(&store, service, event, now).await?;
            }
        }
    }
    Ok(())
}

/// Applies `event` unless the replica count has changed, in which case the next evaluation decides again.
async fn apply_scale_event(
    store: &Store,
    evaluated_service: &Service,
    event: ScaleEvent,
    now: i64,
) -> Result<(), StoreError> {
    let result = store.transact(now, |tx| {
        let Some(mut service) = tx.view().get::<Service>(&evaluated_service.id).cloned() else {
            return Ok(());
        };
        let mode = service.spec.as_mut().and_then(|s| s.mode.as_mut());
        let Some(Mode::Replicated(mode)) = mode else { return Ok(()) };
        if mode.replicas != event.from {
            return Ok(());
        }
        mode.replicas = event.to;
        service.scale_events.push(event.clone());
        let excess = service.scale_events.len().saturating_sub(MAX_SCALE_EVENTS);
        service.scale_events.drain(..excess);
        tx.update(service)
    });
    match result.await {
        Ok(()) => {
            let name = evaluated_service.spec_name();
            tracing::info!(service = name, event.from, event.to, event.reason, "scaled service");
            Ok(())
        }
        Err(error) if error.is_leadership_lost() => Err(error),
        Err(error) => {
            tracing::warn!(%error, "failed to scale service");
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;
    use swarm_api::time::to_proto;
    use swarm_api::{ReplicatedMode, ServiceSpec, TaskStatus};

    use super::*;

    const SECOND: i64 = 1_000_000_000;

    /// Returns the replica count after each evaluation, ten seconds apart, for the given per-task CPU percentages. The
    /// target is 60%.
    fn simulate(replicas: u64, percents: &[u64]) -> Vec<u64> {
        let store = Store::standalone();
        let autoscale = Autoscale {
            min: 2,
            max: 6,
            cpu_percent: 60,
            cooldown: Some(to_proto(Duration::from_secs(20))),
        };
        let mode = Some(Mode::Replicated(ReplicatedMode { replicas }));
        let spec = ServiceSpec { mode, autoscale: Some(autoscale), ..ServiceSpec::default() };
        let service = Service { id: "s".into(), spec: Some(spec), ..Service::default() };
        block_on(store.transact(0, |tx| tx.create(service.clone()))).unwrap();
        let (mut scaler, mut now, mut counts) = (Scaler::default(), 0, Vec::new());
        for percent in percents {
            now += 10 * SECOND;
            let replicas = sync_tasks(&store, now);
            let loads = (0..replicas).map(|n| (format!("t{n}"), percent * 10_000_000)).collect();
            let service = store.view().get::<Service>("s").cloned().unwrap();
            if let Some(event) = scaler.decide(&store.view(), &service, &loads, now) {
                block_on(apply_scale_event(&store, &service, event, now)).unwrap();
            }
            counts.push(sync_tasks(&store, now));
        }
        counts
    }

    /// Creates or removes tasks to match the replica count, and returns it.
    fn sync_tasks(store: &Store, now: i64) -> u64 {
        let result = store.transact(now, |tx| {
            let spec = tx.view().get::<Service>("s").and_then(|s| s.spec.clone());
            let Some(Mode::Replicated(mode)) = spec.and_then(|s| s.mode) else { unreachable!() };
            let before = tx.view().count::<Task>() as u64;
            (mode.replicas..before).try_for_each(|n| tx.remove::<Task>(&format!("t{n}")))?;
            let running = TaskState::Running.into();
            let status = Some(TaskStatus { state: running, ..TaskStatus::default() });
            for n in before..mode.replicas {
                tx.create(Task {
                    id: format!("t{n}"),
                    service_id: "s".into(),
                    status: status.clone(),
                    desired_state: running,
                    ..Task::default()
                })?;
            }
            Ok::<u64, StoreError>(mode.replicas)
        });
        block_on(result).unwrap()
    }

    #[test]
    fn scales_up_with_cooldown_between_steps() {
        assert_eq!(simulate(2, &[90, 90, 90, 90]), [3, 3, 5, 5]);
        assert_eq!(simulate(2, &[64, 55, 64]), [2, 2, 2], "load is within the tolerance");
    }

    #[test]
    fn scales_down_only_after_sustained_low_load() {
        assert_eq!(simulate(6, &[10, 60, 10, 10, 10]), [6, 6, 6, 6, 2]);
    }

    #[test]
    fn respects_min_and_max_replicas() {
        assert_eq!(simulate(1, &[0]), [2]);
        assert_eq!(simulate(9, &[100]), [6]);
        assert_eq!(simulate(5, &[500, 500, 500, 500]), [6, 6, 6, 6]);
    }
}
