//! Placement explanations and dry runs. A dry run applies a change to a copy of the cluster state
//! and runs the orchestrator's passes on that copy, leaving the cluster unmodified.

use std::collections::{BTreeMap, BTreeSet};

use swarm_access::error::ApiError;
use swarm_api::id::{Id, IdBuf};
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_orchestrator::volume::effect;
use swarm_raft_store::{View, quorum};
use swarm_rpc::prelude::*;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::context::ControlContext;
use crate::redact;
use crate::task::find::{hostname, is_live, service_or_task, task_hostname};
use crate::volume::describe;

mod apply;
mod lost_image;
mod no_tasks;
mod rpc;

use apply::{Affected, ApplyResult, apply, require_change};

/// Limits concurrent simulations, because each occupies one of the leader's CPUs.
static SIMULATION_PERMITS: Semaphore = Semaphore::const_new(2);

/// Reports, for each node, whether it can run the task and which filters failed.
pub async fn explain(
    context: &ControlContext,
    request: ExplainPlacementRequest,
) -> Result<ExplainPlacementResponse, ApiError> {
    let view = context.view().await?;
    let now = context.clock.now();
    let (service, task) = service_or_task(&view, &request.reference)?;
    let nodes = swarm_orchestrator::explain(&view, service, task, now)
        .into_iter()
        .map(|fit| node_fit(&view, fit))
        .collect();

    let tasks = match task {
        Some(task) => vec![task.clone()],
        None => explained_tasks(&view, service.id()),
    };
    let last_failure = last_failure(&view, service.id(), &tasks);
    let no_tasks_reason =
        if tasks.is_empty() { no_tasks::reason(&view, service, now) } else { String::new() };

    Ok(ExplainPlacementResponse {
        service: Some(redact::service(service.clone())),
        tasks,
        nodes,
        no_tasks_reason,
        last_failure,
    })
}

fn node_fit(view: &View, fit: swarm_scheduler::NodeFit) -> NodeFit {
    NodeFit {
        hostname: hostname(view, &fit.node_id),
        has_volumes: fit.has_volumes,
        node_id: fit.node_id.into(),
        failed_filters: fit.failed_filters,
        rank: fit.rank as u64,
        service_tasks: fit.service_tasks as u64,
        total_tasks: fit.total_tasks as u64,
        recent_failures: fit.recent_failures as u64,
    }
}

/// Returns the current task of each slot, followed by the pending replacements of those tasks.
fn explained_tasks(view: &View, service_id: &Id<Service>) -> Vec<Task> {
    let current = latest_tasks(view, service_id);
    let replacements = view.tasks_by_service(service_id).filter(|task| {
        let is_waiting = task.should_run() && task.state() == TaskState::Pending;
        is_waiting && current.get(&task.slot_name()).is_some_and(|latest| latest.id != task.id)
    });
    current.values().copied().chain(replacements).cloned().collect()
}

/// Returns the error of the latest failed task that any of `tasks` replaces. Empty if all of them
/// have started.
fn last_failure(view: &View, service_id: &Id<Service>, tasks: &[Task]) -> String {
    let retrying_slots: BTreeSet<String> = tasks
        .iter()
        .filter(|task| task.consecutive_failures > 0 && task.state() < TaskState::Running)
        .map(Task::slot_name)
        .collect();

    let last_failed = view
        .tasks_by_service(service_id)
        .filter(|task| matches!(task.state(), TaskState::Failed | TaskState::Rejected))
        .filter(|task| retrying_slots.contains(&task.slot_name()))
        .max_by_key(|task| task.created_index());

    let status = last_failed.and_then(|task| task.status.as_ref());
    status.map(|status| status.err.clone()).unwrap_or_default()
}

/// Applies a change to a copy of the cluster and reports which tasks would start, stop or move.
pub async fn simulate(
    context: &ControlContext,
    request: SimulateChangeRequest,
) -> Result<SimulateChangeResponse, ApiError> {
    let before = context.view().await?;
    let simulated = context.for_simulation(&before);
    let ApplyResult { affected, stack } =
        apply(&simulated, require_change(request.change)?).await?;

    // For a stack, the warnings are already part of `stack`.
    let mut warnings = Vec::new();
    if stack.is_none() {
        let changed = simulated.store.view();
        warnings.extend(trust_warnings(&changed, &affected));
        let effects = describe::warnings(&before, &changed, context.clock.now());
        warnings.extend(swarm_api::text::warning::lines(&effects));
    }
    if request.validate_only {
        return Ok(SimulateChangeResponse { stack, warnings, ..Default::default() });
    }

    // Without a quorum, nothing is rescheduled, so there is nothing to simulate.
    if let Affected::Node(id) = &affected
        && !has_quorum_without(&before, id)
    {
        return Ok(quorum_loss_response(&before, id));
    }

    // Acquiring fails only if the semaphore is closed, which never happens.
    let permit =
        SIMULATION_PERMITS.acquire().await.map_err(|e| ApiError::Internal(e.to_string()))?;
    let store = simulated.store.clone();
    let now = context.clock.now();

    // A client disconnect drops this future but does not stop the blocking thread, so cancel the
    // simulation explicitly.
    let cancel = CancellationToken::new();
    let _cancel_on_drop = cancel.clone().drop_guard();

    // Simulating a large cluster takes seconds and would block the runtime.
    let simulation = swarm_budget::spawn_blocking(move || {
        let _permit = permit;
        futures::executor::block_on(swarm_orchestrator::simulate(&store, now, &cancel))
    });
    let has_converged = simulation
        .await
        .map_err(|error| ApiError::Internal(format!("simulation failed: {error}")))?
        .map_err(|error| ApiError::Internal(error.to_string()))?;

    let after = simulated.store.view();
    let mut response = compare_slots(&before, &after, &affected);
    if let Affected::Services(ids) = &affected {
        for id in ids {
            response.slots.extend(no_tasks_slot(&before, &after, id, now));
        }
    }
    response.incomplete = !has_converged;
    Ok(SimulateChangeResponse { stack, warnings, ..response })
}

fn trust_warnings(view: &View, affected: &Affected) -> Vec<String> {
    let Affected::Services(ids) = affected else { return Vec::new() };
    let services = ids.iter().filter_map(|id| view.get::<Service>(id));
    services.flat_map(|service| crate::service::warnings::trust_violations(view, service)).collect()
}

/// Returns whether the managers retain quorum if this node fails.
fn has_quorum_without(view: &View, node_id: &Id<Node>) -> bool {
    let managers: Vec<&Node> =
        view.all::<Node>().filter(|node| node.role() == NodeRole::Manager).collect();
    if !managers.iter().any(|node| node.id() == node_id) {
        return true;
    }

    let remaining = managers.iter().filter(|node| node.id() != node_id && !node.is_down()).count();
    remaining >= quorum(managers.len())
}

/// Builds the response for a node failure that causes loss of quorum.
fn quorum_loss_response(view: &View, node_id: &Id<Node>) -> SimulateChangeResponse {
    let slots = view
        .tasks_by_node(node_id)
        .filter(|task| is_live(task) && !task.is_terminal())
        .map(|task| SimulatedSlot {
            name: task.slot_name(),
            node_before: hostname(view, node_id),
            reason: "too few managers would remain to reschedule the task".to_owned(),
            ..SimulatedSlot::default()
        })
        .collect();

    SimulateChangeResponse { slots, ..Default::default() }
}

/// Compares the tasks in each affected slot before and after the change.
fn compare_slots(before: &View, after: &View, affected: &Affected) -> SimulateChangeResponse {
    let mut response = SimulateChangeResponse::default();
    let service_ids: Vec<IdBuf<Service>> = match affected {
        Affected::Services(ids) => with_moved_services(before, after, ids),
        Affected::Node(node_id) => {
            let mut ids: Vec<_> =
                before.tasks_by_node(node_id).map(|task| task.service_id().to_owned()).collect();
            ids.sort();
            ids.dedup();
            ids
        }
    };

    for service_id in &service_ids {
        let old_tasks = live_tasks(before, service_id);
        let new_tasks = live_tasks(after, service_id);
        let names: BTreeSet<&String> = old_tasks.keys().chain(new_tasks.keys()).collect();

        for name in names {
            let old = old_tasks.get(name).copied();
            let new = new_tasks.get(name).copied();
            let is_affected = match affected {
                Affected::Services(_) => true,
                Affected::Node(id) => old.is_some_and(|task| task.node_id == id.as_str()),
            };
            if !is_affected {
                continue;
            }

            match diff_slot(before, after, name, old, new) {
                Some(slot) => response.slots.push(slot),
                None => response.unchanged += 1,
            }
        }
    }
    response
}

/// Returns `ids`, followed by the other services whose tasks move because they share a volume.
fn with_moved_services(before: &View, after: &View, ids: &[IdBuf<Service>]) -> Vec<IdBuf<Service>> {
    let mut others: BTreeSet<IdBuf<Service>> = BTreeSet::new();

    for change in after.changes_since::<Volume>(before) {
        let (Some(old), Some(new)) = change else { continue };
        let Some(source) = old.node_id() else { continue };
        if new.node_id() == Some(source) {
            continue;
        }

        for task in before.tasks_by_node(source).filter(|task| is_live(task)) {
            let uses_volume = task.volumes.iter().any(|binding| binding.volume_id == old.id);
            let service_id = task.service_id().to_owned();
            if uses_volume && !ids.contains(&service_id) {
                others.insert(service_id);
            }
        }
    }

    ids.iter().cloned().chain(others).collect()
}

/// Returns a placeholder slot that explains why a service has no tasks. Returns `None` if it has
/// tasks before or after the change.
fn no_tasks_slot(
    before: &View,
    after: &View,
    service_id: &Id<Service>,
    now: UnixTime,
) -> Option<SimulatedSlot> {
    let service = after.get::<Service>(service_id)?;
    if !live_tasks(before, service_id).is_empty() || !live_tasks(after, service_id).is_empty() {
        return None;
    }

    Some(SimulatedSlot {
        name: service.name().to_owned(),
        reason: no_tasks::reason(after, service, now),
        ..SimulatedSlot::default()
    })
}

/// Returns the simulated outcome for a slot, or `None` if it is unchanged.
fn diff_slot(
    before: &View,
    after: &View,
    name: &str,
    old: Option<&Task>,
    new: Option<&Task>,
) -> Option<SimulatedSlot> {
    let mut slot = SimulatedSlot {
        name: name.to_owned(),
        node_before: old.map(|task| task_hostname(before, task)).unwrap_or_default(),
        ..SimulatedSlot::default()
    };
    let Some(new) = new else {
        slot.reason = "no replacement task".to_owned();
        return Some(slot);
    };

    let is_same_task = old.is_some_and(|old| old.id == new.id);
    if new.node_id().is_none() || new.state() < TaskState::Assigned {
        // The scheduler found no node, and the status says why.
        slot.reason = new.status.as_ref().map(|status| status.message.clone()).unwrap_or_default();
    } else if is_same_task && new.is_terminal() {
        // A completed job task is not rescheduled, even if its node is down.
        return None;
    } else if after.node_of(new).is_some_and(Node::is_down) {
        slot.reason = "bound to this node; resumes when the node recovers".to_owned();
    } else if is_same_task {
        return None;
    } else if let Some(reason) = lost_image::reason(before, after, new) {
        slot.reason = reason;
        return Some(slot);
    } else {
        slot.node_after = task_hostname(after, new);
        if !new.stop_first_reason.is_empty() {
            slot.reason = format!("stop-first: {}", new.stop_first_reason);
        }
    }

    slot.volume_note = describe::arrivals(&effect::arrivals(before, after, old, new));
    Some(slot)
}

/// Returns the live task of each slot, keyed by slot name; see [`is_live`]. If a slot has two
/// during an update, the running one is selected.
fn live_tasks<'v>(view: &'v View, service_id: &Id<Service>) -> BTreeMap<String, &'v Task> {
    let mut tasks = latest_tasks(view, service_id);
    tasks.retain(|_, task| is_live(task));
    tasks
}

/// Returns the task that represents each slot, keyed by slot name: its live task or, if it has
/// none, the last one that exited without being shut down.
fn latest_tasks<'v>(view: &'v View, service_id: &Id<Service>) -> BTreeMap<String, &'v Task> {
    let mut tasks: Vec<&Task> = view
        .tasks_by_service(service_id)
        .filter(|task| {
            let has_exited = task.is_terminal() && task.state() != TaskState::Shutdown;
            is_live(task) || (has_exited && task.desired_state() < TaskState::Remove)
        })
        .collect();

    // If a slot has several tasks, prefer a live one, then the replacement of one on a node that is
    // down, then a running one, then the newest. The preferred task sorts last, so it overwrites
    // the others in the map.
    tasks.sort_by_key(|task| {
        let is_reachable = !view.node_of(task).is_some_and(Node::is_down);
        (is_live(task), is_reachable, task.state() == TaskState::Running, task.created_index())
    });
    tasks.into_iter().map(|task| (task.slot_name(), task)).collect()
}
