//! Assigns pending tasks to nodes. The scheduler selects a node, the allocator assigns addresses,
//! and tasks that remain pending get a status message with the reason.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Network, Node, PlacementStrategy, Service, Task, TaskState, UpdateOrder};
use swarm_scheduler::{Candidate, ClusterView, Decision, Outcome, Preemption, TaskGroup, schedule};

use super::allocate::{AllocationError, IpPools, allocate_service, attach_task};
use super::orchestrate::depends_on;
use super::pass::Pass;
use super::slot::disruption::preemption_budget;
use super::slot::update_order;
use super::volume::replica::{self, STOP_FIRST_REASON};

mod batch;
mod predecessor;
pub(crate) mod rejection;
mod stateful;
pub(crate) mod volume_affinity;

use stateful::StatefulScheduler;
use volume_affinity::schedule_with_affinity;

/// Pending tasks, grouped by service ID and spec version. Each group is in scheduling order.
type PendingTasks = BTreeMap<(IdBuf<Service>, u64), Vec<Task>>;

/// Schedules the pending tasks of `services`. Returns the services that still have pending tasks.
pub(crate) fn schedule_pending(
    pass: &mut Pass<'_>,
    pools: &mut Option<IpPools>,
    services: impl Iterator<Item = IdBuf<Service>>,
) -> BTreeSet<IdBuf<Service>> {
    let mut pending = PendingTasks::new();
    let services: Vec<IdBuf<Service>> = services.collect();
    for service_id in &services {
        if let Err(error) = allocate_service(pass, pools, service_id) {
            let reason = error.to_string();
            for task in pending_tasks(pass, service_id) {
                pass.set_observed_state(task.id(), TaskState::Pending, &reason);
            }
            continue;
        }

        let service = pass.service(service_id);
        let wait_reason = service.and_then(|service| depends_on::wait_reason(pass, service));
        let released = service
            .filter(|_| wait_reason.is_some())
            .map(|service| depends_on::ReleasedVersions::new(pass, service));
        for task in pending_tasks(pass, service_id) {
            if let Some(reason) = &wait_reason
                && released.as_ref().is_some_and(|versions| !versions.contains(task.spec_version))
            {
                pass.set_observed_state(task.id(), TaskState::Pending, reason);
            } else {
                let group = (service_id.clone(), task.spec_version);
                pending.entry(group).or_default().push(task);
            }
        }
    }

    if !pending.is_empty() {
        assign_pending_tasks(pass, pools, pending);
    }

    // Include tasks that remain pending without any change.
    services.into_iter().filter(|id| pass.tasks_of_service(id).any(is_pending)).collect()
}

/// Returns whether the task should run but has not been assigned to a node.
pub(crate) fn is_pending(task: &Task) -> bool {
    task.should_run() && task.state() < TaskState::Assigned
}

fn pending_tasks(pass: &Pass<'_>, service_id: &Id<Service>) -> Vec<Task> {
    let pending = pass.tasks_of_service(service_id).filter(|t| is_pending(t));
    let mut tasks: Vec<&Task> = pending.collect();
    tasks.sort_by_key(|task| (task.slot, task.id()));
    tasks.into_iter().cloned().collect()
}

fn assign_pending_tasks(pass: &mut Pass<'_>, pools: &mut Option<IpPools>, pending: PendingTasks) {
    // The scheduler's view is too large to clone for each pass. It is borrowed from the cache and
    // returned unchanged, because this pass may not be committed.
    let mut cluster = pass.cache.take_scheduler_view();
    apply_pass_changes(pass, &mut cluster);
    place_tasks(pass, pools, pending, &mut cluster);
    undo_pass_changes(pass, &mut cluster);
    pass.cache.restore_scheduler_view(cluster);
}

fn place_tasks(
    pass: &mut Pass<'_>,
    pools: &mut Option<IpPools>,
    pending: PendingTasks,
    cluster: &mut ClusterView,
) {
    let services: BTreeMap<IdBuf<Service>, Service> = pending
        .keys()
        .filter_map(|(id, _)| Some((id.clone(), pass.service(id)?.clone())))
        .collect();
    let drivers = network_drivers(pass);

    // Tasks with managed volumes are assigned at once. The decisions for the others are applied
    // after all batches have been scheduled.
    let mut decisions = Vec::new();
    for mut tasks in batch::split_by_priority(pass, pending) {
        let mut stateful =
            StatefulScheduler { pools, cluster, services: &services, drivers: &drivers };
        decisions.extend(stateful.place_all(pass, &mut tasks));
        decisions.extend(schedule_groups(pass, cluster, &tasks, &services, &drivers));
    }

    for decision in decisions {
        let service = pass.task(&decision.task_id).and_then(|t| services.get(t.service_id()));
        if let Some(service) = service {
            apply_decision(pass, pools, cluster, service, decision);
        }
    }
}

/// Schedules tasks that do not depend on managed volumes.
fn schedule_groups(
    pass: &Pass<'_>,
    cluster: &mut ClusterView,
    pending: &PendingTasks,
    services: &BTreeMap<IdBuf<Service>, Service>,
    drivers: &BTreeMap<IdBuf<Network>, String>,
) -> Vec<Decision> {
    let mut groups: Vec<TaskGroup<'_>> = Vec::new();
    for ((service_id, _), tasks) in pending {
        let Some(service) = services.get(service_id) else { continue };
        let tasks: Vec<&Task> = tasks.iter().collect();
        groups.extend(task_group(service, &tasks, drivers));
    }

    // The sort is stable, so groups with equal priority remain in service ID order.
    groups.sort_by_key(|group| {
        std::cmp::Reverse(services.get(group.service_id).map(Service::priority))
    });
    for group in &mut groups {
        predecessor::set_predecessors(pass, group);
    }

    let mut decisions = schedule_with_affinity(pass, cluster, &mut groups);
    decisions.extend(schedule(cluster, &groups, pass.now));
    decisions
}

/// Assigns the task and returns its node, or records the reason that it remains pending.
fn apply_decision(
    pass: &mut Pass<'_>,
    pools: &mut Option<IpPools>,
    cluster: &mut ClusterView,
    service: &Service,
    decision: Decision,
) -> Option<IdBuf<Node>> {
    let task = pass.task(&decision.task_id)?.clone();
    let stop_first_reason = match &decision.outcome {
        Outcome::StopFirst { reason, .. } => Some(reason.clone()),
        _ => None,
    };

    let reason = match decision.outcome {
        Outcome::Unschedulable(reason) => reason,
        Outcome::Preempt(preemption) => {
            // The scheduler has reserved capacity for the task, so that no other task of this pass
            // takes it. All of them have been placed by now, and this task stays pending.
            cluster.release_task(&preemption.node_id, task.id());
            preempt(pass, service, &task, &preemption)
        }
        Outcome::Assigned(node_id) | Outcome::StopFirst { node_id, .. } => {
            match assign_to_node(
                pass,
                pools,
                cluster,
                service,
                &task,
                &node_id,
                stop_first_reason.as_deref(),
            ) {
                Ok(()) => return Some(node_id),
                Err(error) => {
                    cluster.release_task(&node_id, task.id());
                    predecessor::reclaim_address(pass, pools, &task, &error)
                }
            }
        }
    };

    pass.set_observed_state(task.id(), TaskState::Pending, &reason);
    None
}

/// Builds the scheduler group for tasks of one service and spec. `drivers` is the result of
/// [`network_drivers`].
pub(crate) fn task_group<'a>(
    service: &'a Service,
    tasks: &[&'a Task],
    drivers: &'a BTreeMap<IdBuf<Network>, String>,
) -> Option<TaskGroup<'a>> {
    let (spec, spec_version) = match tasks.first() {
        Some(task) => (task.spec.as_deref()?, task.spec_version),
        None => (service.task_spec()?, service.spec_version),
    };
    let network_drivers =
        spec.networks.iter().filter_map(|config| drivers.get(config.network_id()));

    Some(TaskGroup {
        service_id: service.id(),
        spec_version,
        spec,
        ports: service.endpoint.as_ref().map_or(&[][..], |e| &e.ports),
        network_drivers: network_drivers.map(String::as_str).collect(),
        tasks: tasks.iter().map(|task| candidate(task)).collect(),
    })
}

/// Returns the driver names by network ID.
pub(crate) fn network_drivers(pass: &Pass<'_>) -> BTreeMap<IdBuf<Network>, String> {
    pass.all_networks().map(|n| (n.id().to_owned(), n.driver().name().to_owned())).collect()
}

/// Shuts down the tasks displaced by a higher-priority task. Returns that task's pending message.
fn preempt(pass: &mut Pass<'_>, service: &Service, task: &Task, preemption: &Preemption) -> String {
    let reason = format!("displaced by {}, priority {}", task.slot_name(), service.priority());
    for id in &preemption.victims {
        pass.edit_task(id, |t| t.eviction_reason.clone_from(&reason));
        pass.raise_desired_state(id, TaskState::Shutdown);
    }

    let host = pass.node(&preemption.node_id).map_or("", Node::hostname);
    if preemption.victims.is_empty() {
        format!("waiting for tasks to stop on {host}")
    } else {
        format!("waiting for lower-priority tasks to stop on {host}")
    }
}

fn candidate(task: &Task) -> Candidate<'_> {
    Candidate { task_id: task.id(), node_id: task.node_id(), predecessor: None }
}

/// Allocates the task's addresses and records the scheduler's decision in the task.
fn assign_to_node(
    pass: &mut Pass<'_>,
    pools: &mut Option<IpPools>,
    cluster: &ClusterView,
    service: &Service,
    task: &Task,
    node_id: &Id<Node>,
    stop_first_reason: Option<&str>,
) -> Result<(), AllocationError> {
    let pools = pools.get_or_insert_with(|| IpPools::new(pass));
    let networks = attach_task(pass, pools, service, task, node_id)?;
    let generic_resources = cluster.assigned_generic_resources(node_id, task.id()).to_vec();

    let has_data = replica::has_data(pass, service, task);
    let is_start_first = update_order(service, service.update_config()) == UpdateOrder::StartFirst;
    let is_overridden = has_data && is_start_first && task.desired_state() == TaskState::Ready;
    let stop_first_reason = stop_first_reason.or(is_overridden.then_some(STOP_FIRST_REASON));

    let is_stop_first = stop_first_reason.is_some() || has_data;
    let stop_first_reason = stop_first_reason.unwrap_or_default();
    pass.edit_task(task.id(), |t| {
        t.node_id = node_id.into();
        t.networks = networks;
        t.assigned_generic_resources = generic_resources;
        t.scheduled_stop_first = is_stop_first;
        stop_first_reason.clone_into(&mut t.stop_first_reason);
        t.endpoint.clone_from(&service.endpoint);
    });

    let mut message = if task.node_id().is_none() {
        "scheduler assigned task to node".to_owned()
    } else {
        "scheduler confirmed task can run on preassigned node".to_owned()
    };
    if !stop_first_reason.is_empty() {
        message += &format!(" (stop-first: {stop_first_reason})");
    }
    pass.set_observed_state(task.id(), TaskState::Assigned, &message);
    Ok(())
}

/// Returns a copy of the scheduler view with the pass's pending changes applied.
pub(crate) fn scheduler_view(pass: &Pass<'_>) -> ClusterView {
    let mut cluster = pass.cache.scheduler_view().clone();
    apply_pass_changes(pass, &mut cluster);
    cluster
}

/// Applies the pass's pending changes to the scheduler view.
fn apply_pass_changes(pass: &Pass<'_>, cluster: &mut ClusterView) {
    // Pending node changes do not affect scheduling.
    for (id, task) in &pass.tasks {
        cluster.apply_task_change(pass.view.get(id), task.as_deref());
    }

    let spec = pass.view.cluster().and_then(|c| c.spec.as_ref());
    cluster.strategy = spec.map_or(PlacementStrategy::Spread, |s| s.placement_strategy());

    // The scheduler preempts tasks only if it is given priorities.
    cluster.priorities = None;
    if spec.is_some_and(|spec| spec.preemption) {
        let prioritized = pass.all_services().filter(|service| service.priority() != 0);
        cluster.priorities = Some(
            prioritized.map(|service| (service.id().to_owned(), service.priority())).collect(),
        );
        for service in pass.all_services() {
            if let Some(budget) = preemption_budget(pass, service) {
                cluster.disruption_budgets.insert(service.id().to_owned(), budget);
            }
        }
    }
}

/// Undoes the pending changes and placements, restoring the scheduler view to the stored state.
fn undo_pass_changes(pass: &Pass<'_>, cluster: &mut ClusterView) {
    for (id, task) in &pass.tasks {
        if let Some(task) = task {
            cluster.remove_task(task);
        }
        if let Some(stored) = pass.view.get::<Task>(id) {
            cluster.put_task(stored);
        }
    }

    cluster.strategy = PlacementStrategy::default();
    cluster.priorities = None;
    cluster.disruption_budgets.clear();
}
