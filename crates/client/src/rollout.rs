//! Waits for services to converge. The wait fails if an update is paused or rolled back, if tasks keep failing, or if a
//! volume cannot be moved.

mod deadline;
mod progress;
mod restarts;
mod tracker;

use std::collections::HashMap;
use std::time::Duration;

use swarm_api::object::Stored;
use swarm_api::rollout_status::State;
use swarm_api::{Filters, Service, Task, Volume};
use swarm_rpc::{GetCanaryRequest, ListServicesRequest};
use swarm_spec::volume::claim::find_mount;
use tokio::time::{Instant, timeout};
use tonic::Code;

use self::tracker::{Observation, Tracker};
use crate::cache::{Cache, Selection, Subscription};
use crate::call::{RETRY_CALLBACK_DELAY, RETRY_TIMEOUT};
use crate::{CallError, Client, call};

pub use progress::{Progress, Slot, Status, WaitTarget};

/// Maximum interval between evaluations, which advance the monitor period and the timeouts.
const TICK_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout of the request that confirms the end of a monitor period.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between requests for the comparison of a canary release, and their timeout.
const CANARY_INTERVAL: Duration = Duration::from_secs(1);
/// Time without progress after which the default wait is aborted. Image pulls and volume moves are considered progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// Condition under which a wait is aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deadline {
    /// No task has changed for five minutes, plus the delays that the service specs configure.
    Stall,
    /// This much time has elapsed.
    After(Duration),
    Never,
}

/// Error that aborts a wait. The rollouts continue.
#[derive(Debug, thiserror::Error)]
pub enum WaitError {
    /// The managers could not be queried.
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("failed to converge within {}", swarm_api::duration::format(*.0))]
    TimedOut(Duration),
    #[error("failed to converge: no progress for {}", swarm_api::duration::format(*.0))]
    Stalled(Duration),
}

/// The rollout of one service.
#[derive(Debug)]
pub struct Rollout {
    pub target: WaitTarget,
    pub progress: Progress,
    tracker: Tracker,
    /// Highest version of the service's current tasks.
    task_version: u64,
    /// Time of the last request for the comparison of a canary release.
    canary_polled_at: Option<Instant>,
}

/// Follows the rollouts of several services until each has converged or failed.
#[derive(Debug)]
pub struct Waiter {
    client: Client,
    subscription: Subscription,
    cache: Cache,
    rollouts: Vec<Rollout>,
    deadline: Deadline,
    started_at: Instant,
    progressed_at: Instant,
    /// Time to which the progress of the rollouts refers.
    evaluated_at: Instant,
    /// Start of the current outage of the managers.
    disconnected_at: Option<Instant>,
}

impl Waiter {
    /// Starts to watch `targets`. The client's retry timeout and retry callback apply to outages of the managers.
    pub fn start(client: Client, targets: Vec<WaitTarget>, deadline: Deadline) -> Self {
        let ids = targets.iter().map(|target| target.service_id.clone()).collect();
        let watcher = Client { on_retry: None, retry_timeout: RETRY_TIMEOUT, ..client.clone() };
        let to_rollout = |target| {
            let tracker = Tracker::new(&target);
            Rollout {
                target,
                progress: Progress::default(),
                tracker,
                task_version: 0,
                canary_polled_at: None,
            }
        };
        Self {
            client,
            subscription: Subscription::start(watcher.into(), Selection::Rollouts(ids)),
            cache: Cache::default(),
            rollouts: targets.into_iter().map(to_rollout).collect(),
            deadline,
            started_at: Instant::now(),
            progressed_at: Instant::now(),
            evaluated_at: Instant::now(),
            disconnected_at: None,
        }
    }

    /// Returns the latest state of the rollouts.
    pub fn rollouts(&self) -> &[Rollout] {
        &self.rollouts
    }

    /// Waits until the progress may have changed. Returns `false`, without waiting, if all rollouts have finished.
    pub async fn advance(&mut self) -> Result<bool, WaitError> {
        if self.rollouts.iter().all(|rollout| rollout.progress.status.is_final()) {
            return Ok(false);
        }
        loop {
            self.check_deadline()?;
            if let Ok(update) = timeout(TICK_INTERVAL, self.subscription.next()).await {
                self.cache.apply(update, std::time::Instant::now());
            }
            let now = Instant::now();
            // A stale cache must not be mistaken for stable tasks.
            if self.check_connection()? && self.is_stability_confirmed(now).await {
                self.evaluate(now);
                self.poll_canaries().await;
                return Ok(true);
            }
        }
    }

    /// Returns whether the cache is current. Fails if the error is permanent or the outage exceeds the retry timeout.
    fn check_connection(&mut self) -> Result<bool, CallError> {
        let Some(error) = self.cache.sync.error.clone().map(CallError::from) else {
            self.disconnected_at = None;
            return Ok(self.cache.sync.confirmed_at.is_some());
        };
        let outage = self.disconnected_at.get_or_insert_with(Instant::now).elapsed();
        if is_permanent(&error) || outage >= self.client.retry_timeout {
            return Err(error);
        }
        if let Some(on_retry) = self.client.on_retry.take_if(|_| outage >= RETRY_CALLBACK_DELAY) {
            on_retry(&error);
        }
        Ok(false)
    }

    /// Compares the cache with the managers' state for the rollouts whose monitor period ends by `now`. A lost connection
    /// takes seconds to detect, and looks like stable tasks until then.
    async fn is_stability_confirmed(&self, now: Instant) -> bool {
        let is_ending = |rollout: &&Rollout| match rollout.progress.status {
            Status::Stabilizing { remaining, .. } => remaining <= now - self.evaluated_at,
            _ => false,
        };
        let ending = self.rollouts.iter().filter(is_ending);
        let ids: Vec<String> = ending.map(|rollout| rollout.target.service_id.clone()).collect();
        if ids.is_empty() {
            return true;
        }
        let request = ListServicesRequest {
            filters: Some(Filters { ids: ids.clone(), ..Filters::default() }),
            omit_history: true,
            include_status: true,
            ..ListServicesRequest::default()
        };
        let client = &Client { on_retry: None, ..self.client.clone() };
        let response = timeout(CONFIRM_TIMEOUT, async { call!(client, list_services, request) });
        // The subscription reports the cause of a failure.
        let Ok(Ok(current)) = response.await else { return false };
        ids.iter().all(|id| {
            let [actual, cached] = [&current.statuses, &self.cache.statuses]
                .map(|statuses| statuses.get(id).and_then(|status| status.rollout.as_ref()));
            actual == cached || actual.is_some_and(|rollout| rollout.state() == State::Converged)
        })
    }

    fn check_deadline(&self) -> Result<(), WaitError> {
        let error = match self.deadline {
            Deadline::After(limit) if self.started_at.elapsed() >= limit => {
                WaitError::TimedOut(limit)
            }
            Deadline::Stall => {
                let delay = self.cache.services.values().map(deadline::max_expected_delay).max();
                let limit = STALL_TIMEOUT.saturating_add(delay.unwrap_or_default());
                if self.progressed_at.elapsed() < limit {
                    return Ok(());
                }
                WaitError::Stalled(limit)
            }
            Deadline::After(_) | Deadline::Never => return Ok(()),
        };
        Err(self.cache.sync.error.clone().map_or(error, |cause| WaitError::Call(cause.into())))
    }

    /// Updates the progress of the unfinished rollouts from the cache.
    fn evaluate(&mut self, now: Instant) {
        self.evaluated_at = now;
        let mut tasks: HashMap<&str, Vec<&Task>> = HashMap::new();
        for task in self.cache.tasks.values() {
            if self.cache.services.get(&task.service_id).is_some_and(|s| s.is_current_task(task)) {
                tasks.entry(&task.service_id).or_default().push(task);
            }
        }
        let held = restarts::awaiting_restart(&self.cache, &self.rollouts);
        for entry in self.rollouts.iter_mut().filter(|entry| !entry.progress.status.is_final()) {
            let id = entry.target.service_id.as_str();
            let Some(service) = self.cache.services.get(id) else {
                let status = Status::Failed("service was removed".into());
                entry.progress = Progress { status, ..Progress::default() };
                continue;
            };
            let status = self.cache.statuses.get(id);
            let Some(rollout) = status.and_then(|status| status.rollout.as_ref()) else { continue };
            let tasks = tasks.get(id).map_or(&[][..], Vec::as_slice);
            let version = tasks.iter().map(|task| task.version()).max().unwrap_or(0);
            if version != entry.task_version || deadline::has_long_running_task(service, tasks) {
                (entry.task_version, self.progressed_at) = (version, Instant::now());
            }
            let elapsed = now - self.started_at;
            let volumes = &volumes_with_operations(&self.cache, service);
            let observation = Observation { service, rollout, tasks, volumes, elapsed };
            let mut progress = entry.tracker.advance(&observation);
            if progress.status == Status::Done && held.contains(id) {
                progress.status = Status::InProgress;
            }
            let release = service.canary.as_ref().filter(|_| !progress.status.is_final());
            // The managers limit the duration of a canary step.
            let is_measuring = release.is_some_and(|state| state.step_started_at.is_some());
            if is_measuring || deadline::has_active_volume_operation(&entry.progress, &progress) {
                self.progressed_at = Instant::now();
            }
            progress.canary = entry.progress.canary.take().filter(|_| release.is_some());
            entry.progress = progress;
        }
        self.fail_dependents();
    }

    /// Refreshes the comparison that is the most outdated. It is not in the store, so the watch does not report it.
    async fn poll_canaries(&mut self) {
        let is_due = |entry: &&mut Rollout| {
            let service = self.cache.services.get(&entry.target.service_id);
            service.is_some_and(|service| service.canary.is_some())
                && !entry.progress.status.is_final()
                && entry.canary_polled_at.is_none_or(|time| time.elapsed() >= CANARY_INTERVAL)
        };
        let due = self.rollouts.iter_mut().filter(is_due);
        let Some(entry) = due.min_by_key(|entry| entry.canary_polled_at) else { return };
        entry.canary_polled_at = Some(Instant::now());
        let client = &Client { on_retry: None, ..self.client.clone() };
        let request = GetCanaryRequest { service: entry.target.service_id.clone() };
        // The subscription reports the cause of a failure.
        if let Ok(Ok(response)) =
            timeout(CANARY_INTERVAL, async { call!(client, get_canary, request) }).await
        {
            entry.progress.canary = response.status;
        }
    }

    /// Marks rollouts as failed if they wait for a dependency that has failed.
    fn fail_dependents(&mut self) {
        let failed =
            self.rollouts.iter().filter(|r| matches!(r.progress.status, Status::Failed(_)));
        let failed: Vec<String> = failed.map(|rollout| rollout.target.name.clone()).collect();
        for entry in self.rollouts.iter_mut().filter(|entry| !entry.progress.status.is_final()) {
            let Some(service) = self.cache.services.get(&entry.target.service_id) else { continue };
            if let Some(name) = pending_dependencies(service).find(|name| failed.contains(name)) {
                entry.progress.status = Status::Failed(format!("dependency {name} failed"));
            }
        }
    }
}

/// Returns the service's volumes that have a current or past operation.
fn volumes_with_operations<'a>(cache: &'a Cache, service: &Service) -> Vec<&'a Volume> {
    let volumes = cache.volumes.values().filter(|v| v.operation.is_some() || !v.history.is_empty());
    volumes.filter(|volume| find_mount(service, volume.name()).is_some()).collect()
}

/// Returns the names of the dependencies that block the start or update of the service.
fn pending_dependencies(service: &Service) -> impl Iterator<Item = &String> {
    let is_blocked = service.dependencies_met_version != Some(service.spec_version);
    let spec = service.spec.iter().filter(move |_| is_blocked);
    let strict = spec.flat_map(|spec| &spec.depends_on).filter(|d| !d.ordering_only);
    strict.map(|dependency| &dependency.service)
}

/// Returns whether reconnecting cannot resolve the error.
fn is_permanent(error: &CallError) -> bool {
    match error {
        CallError::Rejected(status) => matches!(
            status.code(),
            Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument
        ),
        error => matches!(error, CallError::NotManager(_)),
    }
}
