//! Placement diagnostics: evaluates the scheduler's filters for a task on every node.

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{Node, Service, Task, TaskSpec, Volume};
use swarm_raft_store::View;
use swarm_scheduler::NodeFit;

use super::pass::Pass;
use super::pass::cache::PassCache;
use super::schedule::volume_affinity::has_writable_volumes;
use super::schedule::{network_drivers, scheduler_view, task_group};
use super::slot::bound_copy::next_node;
use super::slot::replicas;
use super::volume::binding::managed_claims;
use super::volume::site::{Site, describe, find_site};

/// Value of `NodeFit::rank` for a node on which the task cannot run. The best eligible node has
/// rank 1.
const INELIGIBLE: usize = 0;

/// Evaluates every node for `task` as if it were not assigned yet or, if `task` is `None`, for a
/// new task of the service. The result is sorted with the best node first.
pub fn explain(view: &View, service: &Service, task: Option<&Task>, now: UnixTime) -> Vec<NodeFit> {
    // The pass is only read. It creates no tasks, so it needs no ID generator.
    let mut no_ids = String::new;
    let cache = PassCache::new(view);
    let pass = Pass::new(&cache, now, &mut no_ids);

    let mut cluster = scheduler_view(&pass);
    // An assigned task must not compete with itself for the resources of its node.
    if let Some(task) = task
        && let Some(node_id) = task.node_id()
    {
        cluster.release_task(node_id, task.id());
    }

    let drivers = network_drivers(&pass);
    let tasks: Vec<&Task> = task.into_iter().collect();
    let Some(group) = task_group(service, &tasks, &drivers) else { return Vec::new() };

    // The names of volumes can depend on the slot. Without a task, use slot 1 if the service has at
    // most one replica, and otherwise the slot that scaling up would add.
    let slot = match task {
        Some(task) => task.slot,
        None if replicas(service) > 1 => replicas(service).saturating_add(1),
        None => 1,
    };
    let claims = managed_claims(&pass, service, group.spec, slot);

    // The scheduler does not know where volumes are. Managed volumes restrict its result, whereas
    // unmanaged volumes only make one node preferred.
    let mut fits = swarm_scheduler::explain(&cluster, &group, now);
    if !claims.is_empty() {
        let volumes: Vec<&Volume> =
            claims.iter().filter_map(|c| pass.volume_by_name(&c.name)).collect();
        restrict_to_site(&pass, group.spec, &volumes, &mut fits);
    } else if let Some(preferred) = task.and_then(volume_node) {
        prefer_node(preferred, &mut fits);
    }

    fits
}

/// Ranks `preferred` first among the eligible nodes.
fn prefer_node(preferred: &Id<Node>, fits: &mut [NodeFit]) {
    // `false` sorts first, so ineligible nodes come last.
    fits.sort_by_key(|fit| (fit.rank == INELIGIBLE, fit.node_id != preferred, fit.rank));

    let mut next_rank = 1;
    for fit in fits {
        fit.has_volumes = fit.node_id == preferred;
        if fit.rank != INELIGIBLE {
            fit.rank = next_rank;
            next_rank += 1;
        }
    }
}

/// Excludes the nodes on which the task cannot use its managed volumes.
fn restrict_to_site(pass: &Pass<'_>, spec: &TaskSpec, volumes: &[&Volume], fits: &mut [NodeFit]) {
    let site = find_site(pass, spec, volumes);
    for fit in fits.iter_mut() {
        fit.has_volumes = volumes.iter().any(|volume| next_node(volume) == Some(&fit.node_id));
        let failure = match &site {
            Site::Anywhere | Site::AnotherNode(_) => continue,
            Site::Node(node_id) if *node_id == fit.node_id => {
                // This is the only candidate, so it ranks first unless a filter has excluded it.
                if fit.rank != INELIGIBLE {
                    fit.rank = 1;
                }
                continue;
            }
            Site::Node(_) => describe(pass, volumes),
            Site::Unavailable(reason) => reason.clone(),
        };
        fit.failed_filters.push(failure);
        fit.rank = INELIGIBLE;
    }

    // Eligible nodes come first, by rank. Among the ineligible ones, those with volumes come first.
    fits.sort_by_key(|fit| (fit.rank == INELIGIBLE, fit.rank, !fit.has_volumes));
}

/// Returns the node that holds the task's writable volumes, which is preferred for the slot's next
/// task.
fn volume_node(task: &Task) -> Option<&Id<Node>> {
    let has_volumes = task.spec.as_ref().is_some_and(|spec| has_writable_volumes(spec));
    if has_volumes { task.node_id() } else { None }
}
