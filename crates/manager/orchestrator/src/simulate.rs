//! Simulates the effect of a change on the cluster. Runs the regular passes on a copy of the store,
//! with agents that reach the desired state instantly and a clock that skips to the next wake-up
//! time.

pub(crate) mod volume;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use futures::FutureExt;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{
    CanaryVerdict, Node, ReadinessResult, Service, Task, TaskState, TaskStatus, TaskStatusUpdate,
};
use swarm_controller::clock::Clock;
use swarm_raft_store::{Store, StoreError, Subscription, Transaction, View};
use tokio_util::sync::CancellationToken;

use super::runner::{OrchestratorError, Runner};
use crate::task_status::record_task_statuses;

/// Maximum number of simulation steps. Sufficient for updating several hundred tasks one at a time.
const MAX_STEPS: usize = 5000;
/// Maximum simulated time. Sufficient for updates with delays of several minutes.
const MAX_SIMULATED_TIME: Duration = Duration::from_secs(12 * 3600);
/// Maximum real time for a simulation, which occupies a thread while the client waits.
const MAX_REAL_TIME: Duration = Duration::from_secs(20);

/// Simulates the cluster in `store` until it converges, a limit is reached or `cancel` fires.
/// Returns whether it converged.
pub async fn simulate(
    store: &Store,
    start: UnixTime,
    cancel: &CancellationToken,
) -> Result<bool, OrchestratorError> {
    // The simulated time is an atomic integer, so that the runner's clock can share it.
    let time = Arc::new(AtomicI64::new(start.as_nanos()));
    let clock_time = Arc::clone(&time);
    let clock = Clock::new(move || {
        UNIX_EPOCH + Duration::from_nanos(clock_time.load(Ordering::Relaxed).unsigned_abs())
    });
    let end = start + MAX_SIMULATED_TIME;
    let started = Instant::now();

    let mut runner = Runner::new(store.clone(), clock.clone());
    let mut events = store.subscribe();
    let mut agents = SimulatedAgents { changed_task_ids: None, events: store.subscribe() };

    for _ in 0..MAX_STEPS {
        if started.elapsed() > MAX_REAL_TIME || cancel.is_cancelled() {
            return Ok(false);
        }

        // Each step does the first of these that is possible: run a pass, let the agents report,
        // approve a canary step, or advance the clock.
        let now = UnixTime::from_nanos(time.load(Ordering::Relaxed));
        if runner.collect_work(&mut events) {
            runner.run_pass().await?;
            continue;
        }
        if agents.report(store, &clock).await.map_err(OrchestratorError::Store)? {
            continue;
        }
        if store.transact(now, approve_canary_steps).await.map_err(OrchestratorError::Store)? {
            continue;
        }

        // Ignore cron jobs, which never converge.
        let view = store.view();
        let next_wakeup = runner.next_wakeup(|id| !is_cron_job(&view, id));
        let Some(wake_at) = next_wakeup.filter(|time| *time <= end) else { return Ok(true) };
        // Time must advance even if the wake-up is already due.
        let next_time = wake_at.max(now + Duration::from_nanos(1));
        time.store(next_time.as_nanos(), Ordering::Relaxed);
    }

    Ok(false)
}

/// Gives a positive verdict to each canary step whose tasks are running. A simulation has no
/// traffic from which the analysis could derive one. Returns whether any step was approved.
fn approve_canary_steps(tx: &mut Transaction) -> Result<bool, StoreError> {
    let services: Vec<Service> =
        tx.view().all::<Service>().filter(|service| awaits_verdict(service)).cloned().collect();
    let has_approved = !services.is_empty();
    for mut service in services {
        if let Some(state) = &mut service.canary {
            state.set_verdict(CanaryVerdict::Pass);
        }
        tx.update(service)?;
    }
    Ok(has_approved)
}

/// Returns whether the current canary step receives its full share of requests and has no verdict
/// yet.
fn awaits_verdict(service: &Service) -> bool {
    let (Some(state), Some(config)) = (&service.canary, service.canary_config()) else {
        return false;
    };
    state.verdict.is_none()
        && state.percent >= config.step_percent(state.step)
        && !service.is_update_paused()
}

fn is_cron_job(view: &View, service_id: &Id<Service>) -> bool {
    let spec = view.get::<Service>(service_id).and_then(|service| service.spec.as_ref());
    spec.is_some_and(|spec| spec.schedule.is_some())
}

/// Simulated agents for all reachable nodes.
struct SimulatedAgents {
    /// IDs of tasks that may need a status report. `None` selects all tasks.
    changed_task_ids: Option<Vec<IdBuf<Task>>>,
    events: Subscription,
}

impl SimulatedAgents {
    /// Reports tasks as having reached their desired state. Returns whether any status was
    /// reported.
    async fn report(&mut self, store: &Store, clock: &Clock) -> Result<bool, StoreError> {
        self.collect_changes();
        let view = store.view();
        let pending: Vec<IdBuf<Task>> = match self.changed_task_ids.take() {
            Some(ids) => ids,
            None => view
                .all::<Task>()
                .filter(|t| t.occupies_node())
                .map(|t| t.id().to_owned())
                .collect(),
        };

        let tasks = pending.iter().filter_map(|id| view.get::<Task>(id));
        let updates: Vec<(&Id<Node>, TaskStatusUpdate)> =
            tasks.filter_map(|task| Some((task.node_id()?, next_status(&view, task)?))).collect();

        // A task that waits for a volume operation can proceed once the operation is committed.
        // That changes only the volume, so the task must be checked again in the next round.
        let awaiting = pending.iter().filter(|id| {
            view.get::<Task>(id).is_some_and(|task| volume::is_awaiting_volumes(&view, task))
        });
        self.changed_task_ids = Some(awaiting.cloned().collect());

        let updates: Vec<_> = updates.iter().map(|(node_id, update)| (*node_id, update)).collect();
        record_task_statuses(store, clock, &updates).await?;
        let has_progress = store.transact(clock.now(), volume::report_operations).await?;
        Ok(has_progress || !updates.is_empty())
    }

    fn collect_changes(&mut self) {
        while let Some(event) = self.events.next().now_or_never() {
            // The subscription has lagged and commits were missed, so all tasks must be checked.
            let Ok(commit) = event else {
                self.events.resync();
                self.changed_task_ids = None;
                return;
            };
            let tasks = commit.changes.iter().filter_map(|change| change.object::<Task>());
            if let Some(pending) = &mut self.changed_task_ids {
                pending.extend(tasks.map(|task| task.id().to_owned()));
            }
        }
    }
}

/// Returns the task's next status report, or `None` if there is no change or its node is down.
fn next_status(view: &View, task: &Task) -> Option<TaskStatusUpdate> {
    let reachable = view.node_of(task).is_some_and(|node| !node.is_down());
    let awaiting_volumes = volume::is_awaiting_volumes(view, task);
    let desired = task.desired_state();
    let state = if awaiting_volumes {
        // The task cannot finish its preparation until the volume operation is committed.
        task.state().max(TaskState::Preparing)
    } else if desired < TaskState::Running {
        // The task is prepared, but must not start yet.
        TaskState::Ready
    } else if desired < TaskState::Shutdown {
        // A service task runs, and a job task completes.
        desired
    } else {
        // A task that is marked for removal also reports only that it has stopped.
        TaskState::Shutdown
    };

    let was_awaiting = task.status.as_ref().is_some_and(|status| status.awaiting_volumes);
    let added = || task.networks.iter().filter(|network| network.dynamic && !network.detaching);
    let is_joining =
        added().any(|network| !task.has_link(network) || task.awaits_readiness_result());
    let needs_check = is_joining || task.is_being_rechecked();
    let has_changed = state > task.state() || (awaiting_volumes && !was_awaiting) || needs_check;
    if !reachable || !task.occupies_node() || !has_changed {
        return None;
    }

    let mut status = TaskStatus { state: state.into(), awaiting_volumes, ..TaskStatus::default() };
    status.connected_networks = added().map(|network| network.network_id.clone()).collect();
    // A simulated task serves any new port or route.
    if let Some(check) = task.readiness.as_ref().filter(|_| needs_check) {
        let passed = ReadinessResult {
            revision: check.revision,
            listening: true,
            http_statuses: vec![200; check.requests.len()],
            ..ReadinessResult::default()
        };
        status.observations.get_or_insert_default().readiness = Some(passed);
    }
    Some(TaskStatusUpdate { task_id: task.id.clone(), status: Some(status) })
}
