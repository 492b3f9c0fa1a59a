//! Waits for the caller's change of services to converge. The wait fails for the reasons in
//! [`swarm_api::service::deployment_failure`], or if a volume cannot be moved.

mod deadline;
mod progress;
mod restarts;
mod superseded;
mod tracker;

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use swarm_api::network::port_owner;
use swarm_api::object::Stored;
use swarm_api::rollout_status::State;
use swarm_api::text::warning::{self, Warning};
use swarm_api::{Filters, Node, Service, Task, Volume};
use swarm_rpc::{GetCanaryRequest, GetStackRequest, ListNodesRequest, ListServicesRequest};
use swarm_spec::volume::claim::find_mount;
use tokio::time::{Instant, timeout};
use tonic::Code;

use self::tracker::{Observation, Tracker};
use crate::cache::{Cache, Selection, Subscription};
use crate::call::{RETRY_CALLBACK_DELAY, RETRY_TIMEOUT};
use crate::{CallError, Client, call};

pub use progress::{Progress, Slot, Status, WaitTarget};

const CONVERGED: warning::Code = warning::Code("converged-with-reason");

/// Maximum interval between evaluations, which advance the monitor period and the timeouts.
const TICK_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout of the request that confirms the end of a monitor period.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between requests for the comparison of a canary release, and their timeout.
const CANARY_INTERVAL: Duration = Duration::from_secs(1);
/// Time without progress after which the default wait is aborted. Image pulls and volume moves are
/// considered progress.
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
    #[error("failed to converge within {}", swarm_api::text::duration::format(*.0))]
    TimedOut(Duration),
    #[error("failed to converge: no progress for {}", swarm_api::text::duration::format(*.0))]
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

impl Rollout {
    fn new(target: WaitTarget) -> Self {
        Self {
            tracker: Tracker::new(&target),
            target,
            progress: Progress::default(),
            task_version: 0,
            canary_polled_at: None,
        }
    }

    fn is_finished(&self) -> bool {
        self.progress.status.is_final()
    }

    /// Returns whether some tasks have yet to run or, for a job, to complete.
    fn is_starting(&self) -> bool {
        let (done, desired) = self.progress.done_and_desired;
        done < desired && !self.is_finished()
    }

    /// Returns whether the comparison of a canary release should be requested again.
    fn is_canary_poll_due(&self, cache: &Cache) -> bool {
        let service = cache.services.get(&self.target.service_id);
        let has_canary = service.is_some_and(|service| service.canary.is_some());
        let is_outdated =
            self.canary_polled_at.is_none_or(|time| time.elapsed() >= CANARY_INTERVAL);

        has_canary && is_outdated && !self.is_finished()
    }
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
    /// Starts to watch `targets`. The client's retry timeout and retry callback apply to outages of
    /// the managers.
    pub fn start(client: Client, targets: Vec<WaitTarget>, deadline: Deadline) -> Self {
        let ids = targets.iter().map(|target| target.service_id.clone()).collect();

        // The subscription reconnects independently. `check_connection` applies the caller's
        // timeout and callback.
        let watcher = Client { on_retry: None, retry_timeout: RETRY_TIMEOUT, ..client.clone() };

        Self {
            client,
            subscription: Subscription::start(watcher.into(), Selection::Rollouts(ids)),
            cache: Cache::default(),
            rollouts: targets.into_iter().map(Rollout::new).collect(),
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

    /// Returns a warning for each service that has converged with other published ports than before,
    /// and does not listen on one of them.
    pub fn closed_port_warnings(&self) -> Vec<String> {
        let tasks_by_service = current_tasks_by_service(&self.cache);

        let mut warnings = Vec::new();
        for Rollout { target, progress, .. } in &self.rollouts {
            if progress.status == Status::Done
                && target.verify_stability
                && let Some(service) = self.cache.services.get(&target.service_id)
                && has_new_ports(service)
                && let Some(tasks) = tasks_by_service.get(target.service_id.as_str())
            {
                warnings.extend(service.port_warning(tasks));
            }
        }
        warnings
    }

    /// Describes how revision `number` of `stack` was replaced during the wait, if it was. The
    /// services alone do not show that if the other revision has left them unchanged.
    pub async fn find_superseding(
        &self,
        stack: &str,
        number: u64,
    ) -> Result<Option<String>, CallError> {
        let has_failed = self.rollouts.iter().any(|entry| entry.progress.status != Status::Done);
        let request = GetStackRequest { stack: stack.to_owned(), ..GetStackRequest::default() };

        match call!(self.client, get_stack, request) {
            Ok(response) => Ok(superseded::in_stack(&response.revisions, number, has_failed)),
            // The stack may have been removed, which the errors of its services report.
            Err(_) if has_failed => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the managers' warning about each service that has converged, such as one that names
    /// the nodes that a global service has skipped.
    pub fn convergence_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for Rollout { target, .. } in &self.rollouts {
            if let Some(status) = self.cache.statuses.get(&target.service_id)
                && let Some(rollout) = &status.rollout
                && rollout.state() == State::Converged
                && !rollout.reason.is_empty()
            {
                warnings.push(Warning::new(CONVERGED, &rollout.reason).of_service(&target.name));
            }
        }
        warning::lines(&warnings)
    }

    /// Returns the name of each service that was changed and has converged, with the evidence for
    /// that.
    pub fn verifications(&self) -> Vec<(&str, String)> {
        let tasks_by_service = current_tasks_by_service(&self.cache);

        let mut verifications = Vec::new();
        for Rollout { target, progress, .. } in &self.rollouts {
            if progress.status == Status::Done
                && target.verify_stability
                && let Some(service) = self.cache.services.get(&target.service_id)
                && let Some(tasks) = tasks_by_service.get(target.service_id.as_str())
                && let Some(evidence) = service.describe_verification(tasks)
            {
                verifications.push((target.name.as_str(), evidence));
            }
        }
        verifications
    }

    /// Returns warnings about the ports of changed services that have another owner. The response to
    /// the change lacks an owner that its node had not reported yet. Returns none if the managers
    /// do not respond, because the rollouts have their result regardless.
    pub async fn port_warnings(&self) -> Vec<String> {
        let changed = self.rollouts.iter().filter(|rollout| rollout.target.verify_stability);
        let ids = changed.map(|rollout| &rollout.target.service_id);
        let services = ids.filter_map(|id| self.cache.services.get(id));
        let services: Vec<_> = services.filter(|service| !service.ports().is_empty()).collect();
        if services.is_empty() {
            return Vec::new();
        }

        let request = async { call!(self.client, list_nodes, ListNodesRequest::default()) };
        let Ok(Ok(response)) = timeout(CONFIRM_TIMEOUT, request).await else { return Vec::new() };
        let nodes: Vec<&Node> = response.nodes.iter().collect();

        let mut warnings = Vec::new();
        for service in services {
            warnings.extend(port_owner::warnings(service.name(), service.ports(), &nodes));
        }
        warning::lines(&warnings)
    }

    /// Waits until the progress may have changed. Returns `false`, without waiting, if all rollouts
    /// have finished.
    pub async fn advance(&mut self) -> Result<bool, WaitError> {
        if self.rollouts.iter().all(Rollout::is_finished) {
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

    /// Returns whether the cache is current. Fails if the error is permanent or the outage exceeds
    /// the retry timeout.
    fn check_connection(&mut self) -> Result<bool, CallError> {
        let Some(error) = self.cache.sync.error.clone().map(CallError::from) else {
            self.disconnected_at = None;
            return Ok(self.cache.sync.confirmed_at.is_some());
        };

        let outage = self.disconnected_at.get_or_insert_with(Instant::now).elapsed();
        if is_permanent(&error) || outage >= self.client.retry_timeout {
            return Err(error);
        }

        // The callback is taken, so that it runs at most once.
        if outage >= RETRY_CALLBACK_DELAY
            && let Some(on_retry) = self.client.on_retry.take()
        {
            on_retry(&error);
        }
        Ok(false)
    }

    /// Compares the cache with the managers' state for each rollout with a monitor period that ends
    /// by `now`. A broken connection takes seconds to detect, and looks like stable tasks until
    /// then.
    async fn is_stability_confirmed(&self, now: Instant) -> bool {
        let mut ids = Vec::new();
        for rollout in &self.rollouts {
            if let Status::Stabilizing { remaining, .. } = rollout.progress.status
                && remaining <= now - self.evaluated_at
            {
                ids.push(rollout.target.service_id.clone());
            }
        }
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
            let actual = current.statuses.get(id).and_then(|status| status.rollout.as_ref());
            let cached = self.cache.statuses.get(id).and_then(|status| status.rollout.as_ref());
            let has_converged = actual.zip(cached).is_some_and(|(actual, cached)| {
                actual.state() == State::Converged
                    && actual.unanswered.is_none()
                    && actual.revision == cached.revision
            });
            actual == cached || has_converged
        })
    }

    /// Fails if the deadline has passed.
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

        // If the managers are unreachable, that explains the missing progress.
        match &self.cache.sync.error {
            Some(cause) => Err(WaitError::Call(cause.clone().into())),
            None => Err(error),
        }
    }

    /// Updates the progress of the unfinished rollouts from the cache.
    fn evaluate(&mut self, now: Instant) {
        self.evaluated_at = now;

        let tasks_by_service = current_tasks_by_service(&self.cache);
        let awaiting_restart = restarts::awaiting_restart(&self.cache, &self.rollouts);
        let is_any_starting = self.rollouts.iter().any(Rollout::is_starting);

        for entry in self.rollouts.iter_mut().filter(|entry| !entry.is_finished()) {
            let id = entry.target.service_id.as_str();
            let Some(service) = self.cache.services.get(id) else {
                let status = Status::Failed("service was removed".into());
                entry.progress = Progress { status, ..Progress::default() };
                continue;
            };
            let status = self.cache.statuses.get(id);
            let Some(rollout) = status.and_then(|status| status.rollout.as_ref()) else { continue };

            let tasks = tasks_by_service.get(id).map(Vec::as_slice).unwrap_or_default();
            let volumes = &volumes_with_operations(&self.cache, service);
            let elapsed = now - self.started_at;
            // An application cannot answer while the image of its database is being pulled.
            if is_any_starting {
                entry.tracker.postpone_answer(elapsed);
            }
            let now = SystemTime::now().into();
            let observation = Observation { service, rollout, tasks, volumes, elapsed, now };
            let mut progress = entry.tracker.advance(&observation);

            // The service will be restarted when its dependency has been updated.
            if progress.status == Status::Done && awaiting_restart.contains(id) {
                progress.status = Status::InProgress;
            }

            let mut is_measuring_canary = false;
            if let Some(canary) = &service.canary
                && !progress.status.is_final()
            {
                // Only `poll_canaries` refreshes the comparison, so keep the last one.
                progress.canary = entry.progress.canary.take();
                is_measuring_canary = canary.step_started_at.is_some();
            }

            // Postpone the stall timeout while anything is happening. A canary step counts, because
            // the managers limit its duration.
            let task_version = tasks.iter().map(|task| task.version()).max().unwrap_or(0);
            if task_version != entry.task_version
                || is_measuring_canary
                || deadline::has_long_running_task(service, tasks)
                || deadline::has_active_volume_operation(&entry.progress, &progress)
            {
                self.progressed_at = Instant::now();
            }

            entry.task_version = task_version;
            entry.progress = progress;
        }

        self.fail_superseded();
        self.fail_dependents();
    }

    /// Marks converged rollouts as failed if their service has been changed or removed since.
    fn fail_superseded(&mut self) {
        let converged = self.rollouts.iter_mut().filter(|e| e.progress.status == Status::Done);
        for entry in converged.filter(|entry| entry.target.is_deployment) {
            let id = &entry.target.service_id;
            let Some(service) = self.cache.services.get(id) else {
                entry.progress.status = Status::Failed("service was removed".into());
                continue;
            };
            if let Some(rollout) = self.cache.statuses.get(id).and_then(|s| s.rollout.as_ref())
                && let Some(status) = entry.tracker.check_converged(service, rollout)
            {
                entry.progress.status = status;
                entry.progress.is_superseded = true;
            }
        }
    }

    /// Refreshes the comparison that is the most outdated. It is not in the store, so the watch
    /// does not report it.
    async fn poll_canaries(&mut self) {
        let due = self.rollouts.iter_mut().filter(|entry| entry.is_canary_poll_due(&self.cache));
        let Some(entry) = due.min_by_key(|entry| entry.canary_polled_at) else { return };

        entry.canary_polled_at = Some(Instant::now());

        let client = &Client { on_retry: None, ..self.client.clone() };
        let request = GetCanaryRequest { service: entry.target.service_id.clone() };
        let response = timeout(CANARY_INTERVAL, async { call!(client, get_canary, request) });
        // The subscription reports the cause of a failure.
        if let Ok(Ok(response)) = response.await {
            entry.progress.canary = response.status;
        }
    }

    /// Marks rollouts as failed if they wait for a dependency that has failed.
    fn fail_dependents(&mut self) {
        let failed: Vec<String> = self
            .rollouts
            .iter()
            .filter(|entry| matches!(entry.progress.status, Status::Failed(_)))
            .map(|entry| entry.target.name.clone())
            .collect();

        for entry in self.rollouts.iter_mut().filter(|entry| !entry.is_finished()) {
            let Some(service) = self.cache.services.get(&entry.target.service_id) else { continue };
            if let Some(name) =
                pending_dependencies(service).into_iter().find(|name| failed.contains(name))
            {
                entry.progress.status = Status::Failed(format!("dependency {name} failed"));
            }
        }
    }
}

/// Groups the tasks that have their service's current spec by service ID.
fn current_tasks_by_service(cache: &Cache) -> HashMap<&str, Vec<&Task>> {
    let mut tasks: HashMap<&str, Vec<&Task>> = HashMap::new();
    for task in cache.tasks.values() {
        if let Some(service) = cache.services.get(&task.service_id)
            && service.is_current_task(task)
        {
            tasks.entry(&task.service_id).or_default().push(task);
        }
    }
    tasks
}

/// Returns the service's volumes that have a current or past operation.
fn volumes_with_operations<'a>(cache: &'a Cache, service: &Service) -> Vec<&'a Volume> {
    cache
        .volumes
        .values()
        .filter(|volume| volume.operation.is_some() || !volume.history.is_empty())
        .filter(|volume| find_mount(service, volume.name()).is_some())
        .collect()
}

/// Returns the names of the dependencies that block the start or update of the service.
fn pending_dependencies(service: &Service) -> Vec<&String> {
    let Some(spec) = &service.spec else { return Vec::new() };
    if service.dependencies_met_version == Some(service.spec_version) {
        return Vec::new();
    }

    spec.depends_on
        .iter()
        .filter(|dependency| !dependency.ordering_only)
        .map(|dependency| &dependency.service)
        .collect()
}

/// Returns whether the service publishes other ports than the last spec that has worked.
fn has_new_ports(service: &Service) -> bool {
    let specs = service.spec.as_ref().zip(service.previous_spec.as_ref());
    specs.is_none_or(|(spec, previous)| spec.ports() != previous.ports())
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
