//! Selects tasks to move to even out node load. Only tasks of healthy services that allow
//! start-first replacement are eligible, so no service drops below its replica count. The move
//! itself uses the drain logic.

pub mod automatic;

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{Node, Service, Task, TaskState, UpdateState};
use swarm_raft_store::{StoreError, Transaction, View};
use swarm_scheduler::{Imbalance, Move, RebalanceLimits, rebalance};

use super::pass::Pass;
use super::pass::cache::PassCache;
use super::schedule::{network_drivers, scheduler_view, task_group};
use super::slot::{may_overlap, replicas};

/// A planned task move.
#[derive(Clone, Debug, PartialEq)]
pub struct Relocation {
    pub task: Task,
    /// Hostname of the current node.
    pub from_hostname: String,
    /// Hostname of the destination node.
    pub to_hostname: String,
    /// Description of the imbalance that the move reduces.
    pub reason: String,
}

/// Returns the best moves within `limits`.
pub fn plan_relocations(view: &View, now: UnixTime, limits: RebalanceLimits) -> Vec<Relocation> {
    // The pass is only read. It creates no tasks, so it needs no ID generator.
    let mut no_ids = String::new;
    let cache = PassCache::new(view);
    let pass = Pass::new(&cache, now, &mut no_ids);

    let drivers = network_drivers(&pass);
    let mut groups = Vec::new();
    for service in pass.all_services() {
        if let Some(tasks) = movable_tasks(&pass, service) {
            groups.extend(task_group(service, &tasks, &drivers));
        }
    }

    let moves = rebalance(&mut scheduler_view(&pass), &groups, now, limits);
    moves.iter().filter_map(|task_move| relocation(view, task_move)).collect()
}

/// Returns the service's movable tasks, or `None` unless all replicas are running and no update is
/// in progress.
fn movable_tasks<'d>(pass: &'d Pass<'_>, service: &Service) -> Option<Vec<&'d Task>> {
    let is_updating =
        matches!(service.update_state(), UpdateState::Updating | UpdateState::RollbackStarted);
    if is_updating || service.is_global() || !may_overlap(service) {
        return None;
    }

    let mut tasks: Vec<&Task> =
        pass.tasks_of_service(service.id()).filter(|task| is_running(task)).collect();
    let has_all_replicas = tasks.len() as u64 >= replicas(service);

    // Skip tasks that are already being moved, and tasks that must stay with their volumes.
    tasks.retain(|t| t.eviction_reason.is_empty() && t.volumes.is_empty());
    if has_all_replicas && !tasks.is_empty() { Some(tasks) } else { None }
}

fn is_running(task: &Task) -> bool {
    task.should_run() && task.state() == TaskState::Running
}

fn hostname(view: &View, node_id: &Id<Node>) -> String {
    view.get::<Node>(node_id).map_or(node_id.as_str(), Node::hostname).to_owned()
}

fn relocation(view: &View, task_move: &Move) -> Option<Relocation> {
    let from_hostname = hostname(view, &task_move.from);
    let to_hostname = hostname(view, &task_move.to);

    let (from_count, to_count) = task_move.task_counts;
    let (subject, preposition) = match task_move.imbalance {
        Imbalance::SpreadBranches => ("tasks of the service", "around"),
        Imbalance::ServiceTasks => ("tasks of the service", "on"),
        Imbalance::TotalTasks => ("tasks", "on"),
    };
    let reason = format!(
        "rebalanced: {from_count} {subject} are {preposition} {from_hostname}, {to_count} \
         {preposition} {to_hostname}"
    );

    Some(Relocation {
        task: view.get::<Task>(&task_move.task_id)?.clone(),
        from_hostname,
        to_hostname,
        reason,
    })
}

/// Marks the tasks for relocation if they are still running. Returns the number of marked tasks.
pub fn relocate(tx: &mut Transaction, moves: &[Relocation]) -> Result<usize, StoreError> {
    let mut count = 0;
    for relocation in moves {
        let task = tx.view().get::<Task>(relocation.task.id());
        let Some(mut task) = task.filter(|task| is_running(task)).cloned() else { continue };

        task.eviction_reason.clone_from(&relocation.reason);
        tx.update(task)?;
        count += 1;
    }
    Ok(count)
}
