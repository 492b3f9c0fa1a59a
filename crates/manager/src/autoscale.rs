//! Autoscaling of replicated services by CPU usage and request rate. `sleep` scales between zero
//! and one replica.
//!
//! [`Scaler::decide`] depends only on the load, its earlier recommendations and the current time.
//! [`Autoscaler`] applies each decision like `service scale` and records the reason. Runs on the
//! leader; a new leader waits until it has collected its own samples.

mod sleep;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::id::Id;
use swarm_api::service::defaults::AUTOSCALE_COOLDOWN;
use swarm_api::time::{UnixTime, to_std_or};
use swarm_api::{ScaleEvent, Service, Task};
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_dispatcher::traffic::TrafficRecords;
use swarm_dispatcher::usage::UsageRecords;
use swarm_orchestrator::scale;
use swarm_raft_store::{Change, Store, View};

pub(crate) use self::sleep::IdleScaler;
use self::target::{Load, Recommendation};

/// Interval between load evaluations.
const EVALUATION_INTERVAL: Duration = Duration::from_secs(5);

/// Autoscaler state: the recent recommendations by service ID, oldest first.
#[derive(Default)]
struct Scaler {
    recommendations: BTreeMap<String, Vec<Sample>>,
}

/// The replica count that one evaluation recommended.
struct Sample {
    time: UnixTime,
    replicas: u64,
}

impl Scaler {
    /// Returns the scale event that the service requires, if any.
    fn decide(
        &mut self,
        view: &View,
        service: &Service,
        load: &Load,
        now: UnixTime,
    ) -> Option<ScaleEvent> {
        let rule = service.autoscale()?;
        let from = service.replicas()?;

        // A service that has lost its routes cannot be woken, so it is scaled up below.
        if service.is_sleeping() && service.is_routed() {
            self.recommendations.remove(&service.id);
            return None;
        }

        let min = rule.min.max(1);
        let max = rule.max;
        if !(min..=max).contains(&from) {
            let reason = format!("replica count must be between {min} and {max}");
            return scale_event(from, from.min(max).max(min), reason, now);
        }

        let running: Vec<&Task> = sleep::running_tasks(view, service).collect();
        let Recommendation { replicas: desired, reason } =
            target::recommend(service, rule, &running, load)?;

        // Keep one sample from before the window to show that the history covers the entire window.
        let cooldown = to_std_or(rule.cooldown.as_ref(), AUTOSCALE_COOLDOWN);
        let window_start = now - cooldown;
        let history = self.recommendations.entry(service.id.clone()).or_default();
        let last_before_window = history.iter().rposition(|sample| sample.time <= window_start);
        let covers_window = last_before_window.is_some();
        history.drain(..last_before_window.unwrap_or(0));
        history.push(Sample { time: now, replicas: desired });

        if has_scaled_within(service, cooldown, now) {
            return None;
        }
        if desired > from {
            return scale_event(from, desired.min(max), reason, now);
        }

        // Scale down only as far as the load has been low for an entire cooldown period.
        if !covers_window {
            return None;
        }
        let peak = history.iter().map(|sample| sample.replicas).max().unwrap_or(desired);
        scale_event(from, peak.clamp(min, from), reason, now)
    }
}

/// Returns whether the service's last scale event is at most `period` old. Waking does not count,
/// because the first task may be far too few. Neither does an event from a clock that was ahead.
fn has_scaled_within(service: &Service, period: Duration, now: UnixTime) -> bool {
    let Some(event) = service.scale_events.last() else { return false };
    let is_recent = |scaled_at: UnixTime| now - period < scaled_at && scaled_at <= now + period;
    event.from > 0 && event.timestamp.map(UnixTime::from).is_some_and(is_recent)
}

/// Returns the event for a change of the replica count, or `None` if it stays the same.
fn scale_event(from: u64, to: u64, reason: String, now: UnixTime) -> Option<ScaleEvent> {
    if to == from {
        return None;
    }
    Some(ScaleEvent { timestamp: Some(now.into()), from, to, reason, node_ids: Vec::new() })
}

/// Evaluates the load periodically.
pub(crate) struct Autoscaler {
    store: Store,
    clock: Clock,
    usage: UsageRecords,
    traffic: TrafficRecords,
    scaler: Mutex<Scaler>,
}

impl Autoscaler {
    pub fn new(store: Store, clock: Clock, usage: UsageRecords, traffic: TrafficRecords) -> Self {
        Self { store, clock, usage, traffic, scaler: Mutex::default() }
    }
}

impl Controller for Autoscaler {
    type Input = ();
    const NAME: &'static str = "autoscaling";
    const MAX_RETRY_DELAY: Duration = EVALUATION_INTERVAL;

    fn is_relevant(_: &Change) -> bool {
        false
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    fn first_delay(&self, _: &str) -> Duration {
        EVALUATION_INTERVAL
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let view = self.store.view();
        let now = self.clock.now();
        self.scaler
            .lock()
            .recommendations
            .retain(|id, _| view.get::<Service>(Id::new(id)).is_some());

        let autoscaled: Vec<&Service> =
            view.all::<Service>().filter(|service| service.autoscale().is_some()).collect();
        if autoscaled.is_empty() {
            return Ok(Next::after(EVALUATION_INTERVAL));
        }

        let ids: BTreeSet<&Id<Service>> = autoscaled.iter().map(|service| service.id()).collect();
        let load = Load {
            cpu_by_task: self.usage.cpu_by_task(&ids),
            rates: self.traffic.rates(),
            has_all_rates: self.traffic.has_all_rates(&view),
        };

        // A service that cannot be stored must not hold up the others.
        let mut outcome = Ok(());
        for service in autoscaled {
            let Some(event) = self.scaler.lock().decide(&view, service, &load, now) else {
                continue;
            };
            outcome = outcome.and(scale::commit(&self.store, service, &event, now, |_| true).await);
        }
        outcome?;
        Ok(Next::after(EVALUATION_INTERVAL))
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;
    use swarm_api::id::{Id, IdBuf};
    use swarm_api::service_spec::Mode;
    use swarm_api::time::to_proto;
    use swarm_api::{Autoscale, HttpRoute, ReplicatedMode, ServiceSpec, TaskState, TaskStatus};
    use swarm_raft_store::StoreError;
    use swarm_rpc::TrafficRate;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the replica count after each evaluation, ten seconds apart, for the given per-task
    /// CPU percentages. The target is 60%.
    fn simulate(replicas: u64, percents: &[u64]) -> Vec<u64> {
        let store = Store::standalone();
        let autoscale = Autoscale {
            min: 2,
            max: 6,
            cpu_percent: 60,
            cooldown: Some(to_proto(Duration::from_secs(20))),
            ..Autoscale::default()
        };
        let mode = Some(Mode::Replicated(ReplicatedMode { replicas }));
        let spec = ServiceSpec { mode, autoscale: Some(autoscale), ..ServiceSpec::default() };
        let service = Service { id: "s".into(), spec: Some(spec), ..Service::default() };
        block_on(store.transact(UnixTime::EPOCH, |tx| tx.create(service.clone()))).unwrap();
        let (mut scaler, mut now, mut counts) = (Scaler::default(), UnixTime::EPOCH, Vec::new());
        for percent in percents {
            now += 10 * SECOND;
            let replicas = sync_tasks(&store, now);
            let loads = (0..replicas).map(|n| (IdBuf::new(format!("t{n}")), percent * 10_000_000));
            let load = Load { cpu_by_task: loads.collect(), ..Load::default() };
            let service = store.view().get::<Service>(Id::new("s")).cloned().unwrap();
            if let Some(event) = scaler.decide(&store.view(), &service, &load, now) {
                block_on(scale::commit(&store, &service, &event, now, |_| true)).unwrap();
            }
            counts.push(sync_tasks(&store, now));
        }
        counts
    }

    /// Creates or removes tasks to match the replica count, and returns it.
    fn sync_tasks(store: &Store, now: UnixTime) -> u64 {
        let result = store.transact(now, |tx| {
            let spec = tx.view().get::<Service>(Id::new("s")).and_then(|s| s.spec.clone());
            let Some(Mode::Replicated(mode)) = spec.and_then(|s| s.mode) else { unreachable!() };
            let before = tx.view().count::<Task>() as u64;
            (mode.replicas..before)
                .try_for_each(|n| tx.remove::<Task>(Id::new(&format!("t{n}"))))?;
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

    /// Returns the count to which a service with `min=0` and a target of 10 requests per second is
    /// scaled just after it was woken.
    fn scale_by_requests(replicas: u64, routes: usize, requests_per_second: f64) -> Option<u64> {
        let spec = Some(ServiceSpec {
            mode: Some(Mode::Replicated(ReplicatedMode { replicas })),
            autoscale: Some(Autoscale { max: 5, requests_per_second: 10, ..Autoscale::default() }),
            routes: vec![HttpRoute::default(); routes],
            ..ServiceSpec::default()
        });
        let woken = ScaleEvent {
            timestamp: Some(UnixTime::from_nanos(0).into()),
            to: 1,
            ..ScaleEvent::default()
        };
        let service = Service { spec, scale_events: vec![woken], ..Service::default() };
        let rate = TrafficRate { requests_per_second, ..TrafficRate::default() };
        let rates = BTreeMap::from([(IdBuf::new(""), rate)]);
        let load = Load { rates, has_all_rates: true, ..Load::default() };
        let event = Scaler::default().decide(
            &Store::standalone().view(),
            &service,
            &load,
            UnixTime::EPOCH + SECOND,
        );
        event.map(|event| event.to)
    }

    #[test]
    fn waking_starts_no_cooldown() {
        assert_eq!(scale_by_requests(1, 1, 1000.0), Some(5));
    }

    #[test]
    fn only_a_routed_service_stays_at_zero() {
        assert_eq!(scale_by_requests(0, 1, 0.0), None);
        assert_eq!(scale_by_requests(0, 0, 0.0), Some(1));
    }
}
