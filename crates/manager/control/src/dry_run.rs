//! Placement explanations and dry runs. A dry run applies a change to a copy of the cluster state and runs the
//! `reconcile` passes on that copy, leaving the cluster unmodified.

use std::collections::{BTreeMap, BTreeSet};

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_raft_store::{View, quorum};
use swarm_rpc::prelude::*;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::context::ControlContext;
use crate::redact;
use crate::task::find::{hostname, is_live, service_or_task};

mod apply;
mod no_tasks;
mod rpc;
mod volume_note;

use apply::{Affected, ApplyResult, apply, require_change};

/// Limits concurrent simulations, because each occupies one of the leader's CPUs.
static SIMULATION_PERMITS: Semaphore = Semaphore::const_new(2);

/// Reports, for each node, whether it can run the task and which filters failed.
pub async fn explain(
    context: &ControlContext,
    request: ExplainPlacementRequest,
) -> Result<ExplainPlacementResponse, ApiError> {
    let view = context.view().await?;
    let now = context.clock.now_nanos();
    let (service, task) = service_or_task(&view, &request.reference)?;
    let fits = swarm_orchestrator::explain(&view, service, task, now);
    let tasks = match task {
        Some(task) => vec![task.clone()],
        None => explained_tasks(&view, &service.id),
    };
    let to_proto = |to_proto: swarm_scheduler::NodeFit| NodeFit {
        hostname: hostname(&view, &to_proto.node_id),
        has_volumes: to_proto.has_volumes,
        node_id: to_proto.node_id,
        failed_filters: to_proto.failed_filters,
        rank: to_proto.rank as u64,
        service_tasks: to_proto.service_tasks as u64,
        total_tasks: to_proto.total_tasks as u64,
        recent_failures: to_proto.recent_failures as u64,
    };
    let last_failure = last_failure(&view, &service.id, &tasks);
    let no_tasks_reason =
        if tasks.is_empty() { no_tasks::reason(&view, service, now) } else { String::new() };
    Ok(ExplainPlacementResponse {
        service: Some(redact::service(service.clone())),
        tasks,
        nodes: fits.into_iter().map(to_proto).collect(),
        no_tasks_reason,
        last_failure,
    })
}

/// Returns the current task of each slot, followed by the pending replacements of those tasks.
fn explained_tasks(view: &View, service_id: &str) -> Vec<Task> {
    let current = current_tasks(view, service_id);
    let replacements = view.tasks_by_service(service_id).filter(|task| {
        task.should_run()
            && task.state() == TaskState::Pending
            && current.get(&task.slot_name()).is_some_and(|other| other.id != task.id)
    });
    current.values().copied().chain(replacements).cloned().collect()
}

/// Returns the error of the latest failed task that any of `tasks` replaces. Empty if all of them have started.
fn last_failure(view: &View, service_id: &str, tasks: &[Task]) -> String {
    let is_retrying =
        |task: &&Task| task.consecutive_failures > 0 && task.state() < TaskState::Running;
    let slots: BTreeSet<String> = tasks.iter().filter(is_retrying).map(Task::slot_name).collect();
    let failed = view.tasks_by_service(service_id).filter(|task| {
        let is_failed = matches!(task.state(), TaskState::Failed | TaskState::Rejected);
        is_failed && slots.contains(&task.slot_name())
    });
    let last = failed.max_by_key(|task| task.created_index());
    last.and_then(|task| task.status.as_ref()).map(|s| s.err.clone()).unwrap_or_default()
}

/// Applies a change to a copy of the cluster and reports which tasks would start, stop or move.
pub async fn simulate(
    context: &ControlContext,
    request: SimulateChangeRequest,
) -> Result<SimulateChangeResponse, ApiError> {
    let before = context.view().await?;
    let simulated = context.for_simulation(&before);
    let applied = apply(&simulated, require_change(request.change)?).await?;
    let ApplyResult { affected, stack } = applied;
    let warnings = trust_warnings(&simulated.store.view(), &affected);
    let warnings = if stack.is_some() { Vec::new() } else { warnings };
    if request.validate_only {
        return Ok(SimulateChangeResponse { stack, warnings, ..Default::default() });
    }
    if let Affected::Node(id) = &affected
        && !has_quorum_without(&before, id)
    {
        return Ok(quorum_loss_response(&before, id));
    }
    // Acquiring fails only if the semaphore is closed, which never happens.
    let permit =
        SIMULATION_PERMITS.acquire().await.map_err(|e| ApiError::Internal(e.to_string()))?;
    let (store, now) = (simulated.store.clone(), context.clock.now_nanos());
    // Simulating a large cluster takes seconds and would block the runtime.
    let cancel = CancellationToken::new();
    // A client disconnect drops this future but does not stop the blocking thread, so cancel the simulation explicitly.
    let _cancel_on_drop = cancel.clone().drop_guard();
    let converged = swarm_budget::spawn_blocking(move || {
        let _permit = permit;
        futures::executor::block_on(swarm_orchestrator::simulate(&store, now, &cancel))
    });
    let converged =
        converged.await.map_err(|e| ApiError::Internal(format!("simulation failed: {e}")))?;
    let converged = converged.map_err(|e| ApiError::Internal(e.to_string()))?;
    let after = simulated.store.view();
    let mut response = compare_slots(&before, &after, &affected);
    if let Affected::Services(ids) = &affected {
        response.slots.extend(ids.iter().filter_map(|id| no_tasks_slot(&before, &after, id, now)));
    }
    response.incomplete = !converged;
    Ok(SimulateChangeResponse { stack, warnings, ..response })
}

fn trust_warnings(view: &View, affected: &Affected) -> Vec<String> {
    let Affected::Services(ids) = affected else { return Vec::new() };
    let services = ids.iter().filter_map(|id| view.get::<Service>(id));
    services.flat_map(|service| crate::service::warnings::trust_violations(view, service)).collect()
}

/// Returns whether the managers retain quorum if this node fails.
fn has_quorum_without(view: &View, node_id: &str) -> bool {
    let managers = || view.all::<Node>().filter(|n| n.role() == NodeRole::Manager);
    let remaining = managers().filter(|n| n.id != node_id && !n.is_down()).count();
    managers().all(|n| n.id != node_id) || remaining >= quorum(managers().count())
}

/// Builds the response for a node failure that causes loss of quorum.
fn quorum_loss_response(view: &View, node_id: &str) -> SimulateChangeResponse {
    let tasks = view.tasks_by_node(node_id).filter(|t| is_live(t) && !t.is_terminal());
    let slot = |task: &Task| SimulatedSlot {
        name: task.slot_name(),
        node_before: hostname(view, node_id),
        reason: "too few managers would remain to reschedule the task".to_owned(),
        ..SimulatedSlot::default()
    };
    SimulateChangeResponse { slots: tasks.map(slot).collect(), ..Default::default() }
}

/// Compares the tasks in each affected slot before and after the change.
fn compare_slots(before: &View, after: &View, affected: &Affected) -> SimulateChangeResponse {
    let mut response = SimulateChangeResponse::default();
    let services: Vec<String> = match affected {
        Affected::Services(ids) => with_moved_services(before, after, ids),
        Affected::Node(id) => {
            let mut ids: Vec<_> = before.tasks_by_node(id).map(|t| t.service_id.clone()).collect();
            ids.sort();
            ids.dedup();
            ids
        }
    };
    for service in &services {
        let (old_tasks, new_tasks) = (live_tasks(before, service), live_tasks(after, service));
        let names: std::collections::BTreeSet<&String> =
            old_tasks.keys().chain(new_tasks.keys()).collect();
        for name in names {
            let (old, new) = (old_tasks.get(name).copied(), new_tasks.get(name).copied());
            let is_affected = match affected {
                Affected::Services(_) => true,
                Affected::Node(id) => old.is_some_and(|t| t.node_id == *id),
            };
            if is_affected {
                match diff_slot(before, after, name, (old, new)) {
                    Some(slot) => response.slots.push(slot),
                    None => response.unchanged += 1,
                }
            }
        }
    }
    response
}

/// Returns `ids`, followed by the other services whose tasks move because they share a volume.
fn with_moved_services(before: &View, after: &View, ids: &[String]) -> Vec<String> {
    let changed = after.changes_since::<Volume>(before).filter_map(|(old, new)| old.zip(new));
    let moved = changed.filter(|(old, new)| !old.node_id.is_empty() && old.node_id != new.node_id);
    let users = moved.flat_map(|(volume, _)| {
        let tasks = before.tasks_by_node(&volume.node_id).filter(|task| is_live(task));
        tasks.filter(|task| task.volumes.iter().any(|binding| binding.volume_id == volume.id))
    });
    let others: BTreeSet<&String> =
        users.map(|task| &task.service_id).filter(|id| !ids.contains(id)).collect();
    ids.iter().chain(others).cloned().collect()
}

/// Returns a placeholder slot that explains why a service has no tasks. Returns `None` if it has tasks before or after
/// the change.
fn no_tasks_slot(before: &View, after: &View, service_id: &str, now: i64) -> Option<SimulatedSlot> {
    let service = after.get::<Service>(service_id)?;
    let is_idle =
        live_tasks(before, service_id).is_empty() && live_tasks(after, service_id).is_empty();
    let reason = no_tasks::reason(after, service, now);
    let name = service.name().to_owned();
    is_idle.then(|| SimulatedSlot { name, reason, ..SimulatedSlot::default() })
}

/// Returns the simulated outcome for a slot, or `None` if it is unchanged.
fn diff_slot(
    before: &View,
    after: &View,
    name: &str,
    (old, new): (Option<&Task>, Option<&Task>),
) -> Option<SimulatedSlot> {
    let is_node_down = |t: &Task| after.get::<Node>(&t.node_id).is_some_and(Node::is_down);
    let (node_after, reason) = match new {
        None => ("", "no replacement task".to_owned()),
        Some(task) if task.node_id.is_empty() || task.state() < TaskState::Assigned => {
            ("", task.status.as_ref().map_or_else(String::new, |s| s.message.clone()))
        }
        // A completed job task is not rescheduled.
        Some(task) if task.is_terminal() && old.is_some_and(|old| old.id == task.id) => {
            return None;
        }
        Some(task) if is_node_down(task) => {
            ("", "bound to this node; resumes when the node recovers".to_owned())
        }
        Some(task) if old.is_some_and(|old| old.id == task.id) => return None,
        Some(task) if !task.stop_first_reason.is_empty() => {
            (task.node_id.as_str(), format!("stop-first: {}", task.stop_first_reason))
        }
        Some(task) => (task.node_id.as_str(), String::new()),
    };
    Some(SimulatedSlot {
        name: name.to_owned(),
        node_before: old.map_or(String::new(), |t| hostname(before, &t.node_id)),
        node_after: hostname(after, node_after),
        reason,
        volume_note: new
            .map_or_else(String::new, |new| volume_note::describe(before, after, old, new)),
    })
}

/// Returns the live task of each slot, keyed by slot name. Prefers the running task during an update.
fn live_tasks<'v>(view: &'v View, service_id: &str) -> BTreeMap<String, &'v Task> {
    let mut tasks = current_tasks(view, service_id);
    tasks.retain(|_, task| is_live(task));
    tasks
}

/// Like [`live_tasks`], but falls back to the slot's last task that exited without being shut down.
fn current_tasks<'v>(view: &'v View, service_id: &str) -> BTreeMap<String, &'v Task> {
    let is_current = |t: &&Task| {
        let has_exited = t.is_terminal() && t.state() != TaskState::Shutdown;
        is_live(t) || (has_exited && t.desired_state() < TaskState::Remove)
    };
    let mut tasks: Vec<&Task> = view.tasks_by_service(service_id).filter(is_current).collect();
    // If two tasks share a slot name, the later one in this order wins.
    tasks.sort_by_key(|t| (is_live(t), t.state() == TaskState::Running, t.created_index()));
    tasks.into_iter().map(|task| (task.slot_name(), task)).collect()
}
