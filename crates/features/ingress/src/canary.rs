//! The leader's analysis of canary releases. It measures the current step of each release, and
//! stores a verdict when the step ends. The orchestrator runs the tasks and acts on the
//! verdicts.
//!
//! Measurements are held only in memory, so a new leader starts the current step again.

pub(crate) mod admission;
mod analysis;
mod confidence;
pub(crate) mod handlers;
pub(crate) mod problems;
mod step;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::id::Id;
use swarm_api::{CanaryStatus, CanaryVerdict, Service, TaskState};
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_dispatcher::traffic::{StepId, TrafficRecords};
use swarm_raft_store::{Change, Store, StoreError, View};
use tokio::time::Instant;

use self::step::Progress;

/// Interval between evaluations.
const EVALUATION_INTERVAL: Duration = Duration::from_secs(1);

/// The latest comparison of each release, by service ID. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct CanaryStatuses(Arc<Mutex<HashMap<String, (StepId, CanaryStatus)>>>);

impl CanaryStatuses {
    /// Returns the status of the service's release, or `None` if it has none.
    pub(crate) fn get(&self, view: &View, service: &Service) -> Option<CanaryStatus> {
        let state = service.canary.as_ref()?;
        let config = service.canary_config()?;

        // Until the next evaluation, the latest comparison may be that of the previous step.
        let latest = self.0.lock().get(&service.id).cloned();
        let measured = match latest {
            Some((step, status)) if Some(step) == StepId::of(service) => status,
            _ => CanaryStatus::default(),
        };

        let running_tasks = view
            .tasks_by_service(service.id())
            .filter(|task| task.canary && task.should_run() && task.state() == TaskState::Running)
            .count();
        let paused = service.is_update_paused();
        let reason = if paused {
            "paused until the release is promoted or rolled back".to_owned()
        } else {
            measured.reason
        };

        Some(CanaryStatus {
            step: state.step + 1,
            step_count: config.steps.len() as u32,
            percent: state.percent,
            running_tasks: running_tasks as u64,
            desired_tasks: config.step_tasks(state.step, service.replicas().unwrap_or(0)),
            paused,
            reason,
            ..measured
        })
    }
}

/// Timing of the step that is being measured.
#[derive(Clone, Copy)]
struct Measurement {
    step: StepId,
    started_at: Instant,
    /// Time at which the new version first received the step's full share.
    full_share_at: Option<Instant>,
    /// See [`Progress::is_repeated`].
    is_repeated: bool,
}

/// Evaluates the releases during one term.
pub(crate) struct CanaryAnalyzer {
    store: Store,
    clock: Clock,
    traffic: TrafficRecords,
    statuses: CanaryStatuses,
    /// By service ID.
    measurements: Mutex<HashMap<String, Measurement>>,
}

impl Controller for CanaryAnalyzer {
    type Input = ();
    const NAME: &'static str = "canary-analysis";
    const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

    fn is_relevant(change: &Change) -> bool {
        let mut versions = change.object::<Service>().into_iter().chain(change.old());
        versions.any(|service| service.canary.is_some())
    }

    fn inputs(&self, view: &View) -> Jobs<()> {
        // A release that has ended has no job that could remove its state.
        let has_release =
            |id: &str| view.get::<Service>(Id::new(id)).is_some_and(|s| s.canary.is_some());
        self.measurements.lock().retain(|id, _| has_release(id));
        self.statuses.0.lock().retain(|id, _| has_release(id));

        let releases = view.all::<Service>().filter(|service| service.canary.is_some());
        releases.map(|service| (service.id.clone(), ())).collect()
    }

    async fn run(&self, key: &str, (): ()) -> Result<Next, JobError> {
        let id = Id::new(key);
        let view = self.store.view();
        // A paused release waits for a user, but is still measured, and can still fail.
        if let Some(service) = view.get::<Service>(id)
            && let Some((step, verdict, reason)) = self.measure(service)
            && (verdict == CanaryVerdict::Fail || !service.is_update_paused())
        {
            self.store_verdict(id, step, verdict, &reason).await?;
        }

        Ok(Next::after(EVALUATION_INTERVAL))
    }
}

impl CanaryAnalyzer {
    pub(crate) fn new(
        store: Store,
        clock: Clock,
        traffic: TrafficRecords,
        statuses: CanaryStatuses,
    ) -> Self {
        statuses.0.lock().clear();
        Self { store, clock, traffic, statuses, measurements: Mutex::default() }
    }

    /// Compares the versions and publishes the status. Returns the verdict and its reason if the
    /// step has ended.
    fn measure(&self, service: &Service) -> Option<(StepId, CanaryVerdict, String)> {
        let state = service.canary.as_ref()?;
        let config = service.canary_config()?;
        let step = StepId::of(service)?;
        let now = Instant::now();

        let fresh = Measurement { step, started_at: now, full_share_at: None, is_repeated: false };
        let mut measurements = self.measurements.lock();
        let measurement = measurements.entry(service.id.clone()).or_insert(fresh);
        if measurement.step != step {
            *measurement = fresh;
        }

        let has_full_share = state.percent >= config.step_percent(state.step);
        if has_full_share && measurement.full_share_at.is_none() {
            measurement.full_share_at = Some(now);
        }
        let elapsed = now - measurement.full_share_at.unwrap_or(measurement.started_at);

        let comparison = analysis::compare(config, &self.traffic.canary_counts(service.id(), step));
        let progress = Progress { elapsed, has_full_share, is_repeated: measurement.is_repeated };
        let decision = step::decide(config, &comparison, progress);
        if decision.repeat {
            *measurement = Measurement { is_repeated: true, ..fresh };
            self.traffic.reset_canary_counts(service.id());
        }

        let stable = analysis::summary(&comparison.total.stable);
        let canary = analysis::summary(&comparison.total.canary);
        let status = CanaryStatus {
            stable: Some(stable),
            canary: Some(canary),
            errors: comparison.errors.into(),
            latency: comparison.latency.into(),
            reason: decision.cause.clone(),
            ..CanaryStatus::default()
        };
        self.statuses.0.lock().insert(service.id.clone(), (step, status));

        let verdict = decision.verdict?;
        let reason = format!(
            "{} (new: {}; stable: {})",
            decision.cause,
            canary.describe(),
            stable.describe()
        );
        Some((step, verdict, reason))
    }

    /// Stores the verdict unless the release has moved on.
    async fn store_verdict(
        &self,
        id: &Id<Service>,
        step: StepId,
        verdict: CanaryVerdict,
        reason: &str,
    ) -> Result<(), StoreError> {
        let write = self.store.transact(self.clock.now(), |tx| {
            let service = tx.view().get::<Service>(id).filter(|s| StepId::of(s) == Some(step));
            let Some(mut service) = service.cloned() else { return Ok(()) };
            let Some(state) = service.canary.as_mut().filter(|state| state.verdict.is_none())
            else {
                return Ok(());
            };

            state.set_verdict(verdict);
            reason.clone_into(&mut state.reason);
            tx.update(service)
        });
        write.await
    }
}
