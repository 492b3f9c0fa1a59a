//! Scaling to and from zero.
//!
//! A service is idle only for as long as every proxy has reported no traffic for it while it was
//! able to respond. Time in which reports are missing does not count, so neither an election nor a
//! silent node scales a service to zero.

use std::collections::HashMap;
use std::time::Duration;

use swarm_api::time::UnixTime;
use swarm_api::{ScaleEvent, Service, Task, TaskState};
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_dispatcher::traffic::{Coverage, TrafficRecords};
use swarm_orchestrator::scale::{commit, wake};
use swarm_raft_store::{Change, Store, StoreError, View};
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Interval between checks for idle services. Reports do not arrive more often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of nodes that are recorded when a service is scaled to zero.
const MAX_RECORDED_NODES: usize = 16;

/// Checks the services periodically while any can scale to zero.
pub(crate) struct IdleScaler {
    store: Store,
    clock: Clock,
    traffic: TrafficRecords,
    tracker: Mutex<IdleTracker>,
}

impl IdleScaler {
    pub fn new(store: Store, clock: Clock, traffic: TrafficRecords) -> Self {
        Self { store, clock, traffic, tracker: Mutex::default() }
    }
}

impl Controller for IdleScaler {
    type Input = ();
    const NAME: &'static str = "scale-to-zero";
    const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

    fn is_relevant(change: &Change) -> bool {
        change.object::<Service>().is_some_and(scales_to_zero)
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let mut tracker = self.tracker.lock().await;
        tracker.check(&self.store, &self.traffic, self.clock.now()).await?;

        if tracker.phases.is_empty() {
            return Ok(Next::on_change());
        }
        Ok(Next::after(CHECK_INTERVAL).not_before(CHECK_INTERVAL))
    }
}

fn scales_to_zero(service: &Service) -> bool {
    service.is_wakeable() && service.is_routed()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Sleeping,
    /// Starting, failing or being updated. Scaling to zero would hide a failure, or skip the rest
    /// of the update.
    Unsettled,
    Serving {
        spec_version: u64,
    },
}

impl Phase {
    fn of(view: &View, service: &Service) -> Self {
        if service.is_sleeping() {
            Self::Sleeping
        } else if service.is_updating()
            || running_tasks(view, service).next().is_none()
            || service.find_unanswered(running_tasks(view, service)).is_some()
        {
            Self::Unsettled
        } else {
            Self::Serving { spec_version: service.spec_version }
        }
    }
}

/// The phase of each service that scales to zero, and the time at which this leader first saw it,
/// by service ID.
#[derive(Default)]
struct IdleTracker {
    phases: HashMap<String, (Phase, Instant)>,
}

impl IdleTracker {
    async fn check(
        &mut self,
        store: &Store,
        traffic: &TrafficRecords,
        now: UnixTime,
    ) -> Result<(), StoreError> {
        let view = store.view();
        let previous = std::mem::take(&mut self.phases);
        let services: Vec<&Service> = view.all::<Service>().filter(|s| scales_to_zero(s)).collect();

        if services.is_empty() {
            return Ok(());
        }

        let coverage = traffic.coverage(&view);
        let rates = traffic.rates();

        // A service that cannot be stored must not hold up the others.
        let mut outcome = Ok(());
        for service in services {
            let phase = Phase::of(&view, service);
            let since = match previous.get(&service.id) {
                Some(&(old_phase, since)) if old_phase == phase => since,
                _ => Instant::now(),
            };
            self.phases.insert(service.id.clone(), (phase, since));

            let result = match phase {
                Phase::Sleeping => {
                    // A request that raced with the scale-down, or whose wake request was lost, is
                    // still waiting.
                    let has_waiting_request =
                        rates.get(service.id()).is_some_and(|rate| rate.active > 0)
                            && traffic.last_active(service.id()) > Some(since);
                    if !has_waiting_request {
                        continue;
                    }
                    wake(store, service, now).await
                }
                Phase::Serving { spec_version } => {
                    // The commit repeats this check, because a request may arrive in between.
                    let is_still_idle = |service: &Service| {
                        service.spec_version == spec_version
                            && is_idle(service, since, traffic.last_active(service.id()), coverage)
                    };
                    if !is_still_idle(service) {
                        continue;
                    }
                    let event = sleep_event(&view, service, now);
                    commit(store, service, &event, now, is_still_idle).await
                }
                Phase::Unsettled => continue,
            };
            outcome = outcome.and(result);
        }
        outcome
    }
}

/// Returns whether the service is known to have had no traffic for its idle period.
fn is_idle(
    service: &Service,
    serving_since: Instant,
    last_active: Option<Instant>,
    coverage: Option<Coverage>,
) -> bool {
    let (Some(rule), Some(coverage)) = (service.autoscale(), coverage) else { return false };
    let start = last_active.unwrap_or(serving_since).max(serving_since).max(coverage.from);
    coverage.until.saturating_duration_since(start) >= rule.idle_period()
}

fn sleep_event(view: &View, service: &Service, now: UnixTime) -> ScaleEvent {
    let mut tasks: Vec<&Task> = running_tasks(view, service).collect();
    tasks.sort_by_key(|task| task.slot);
    let nodes = tasks.iter().map(|task| task.node_id.clone());
    let idle = service.autoscale().map(|rule| rule.idle_period()).unwrap_or_default();
    ScaleEvent {
        timestamp: Some(now.into()),
        from: service.replicas().unwrap_or(0),
        to: 0,
        reason: format!("no requests for {}", swarm_api::text::duration::format(idle)),
        node_ids: nodes.take(MAX_RECORDED_NODES).collect(),
    }
}

/// Returns the tasks that are running and are meant to keep running.
pub(super) fn running_tasks<'v>(
    view: &'v View,
    service: &'v Service,
) -> impl Iterator<Item = &'v Task> {
    view.tasks_by_service(service.id()).filter(|task| {
        task.state() == TaskState::Running && task.desired_state() == TaskState::Running
    })
}

#[cfg(test)]
mod tests;
