//! The tasks of a service by slot, and short questions about one task that every step of a pass asks.

pub(crate) mod new_task;
pub(crate) mod node_condition;
pub(crate) mod restart_policy;
pub(crate) mod serving;
pub(crate) mod up_to_date;

use std::collections::BTreeMap;

use swarm_api::time::to_nanos;
use swarm_api::{
    Mount, Network, Service, Task, TaskSpec, TaskState, TerminationReason, UpdateConfig,
    UpdateOrder, mount,
};

use super::pass::Pass;
use node_condition::NodeCondition;

/// A place for one live task: a number (replicated) or a node (global). Each run of a job has its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Slot {
    /// 0 if the service is no job.
    pub(crate) run: u64,
    pub(crate) number: u64,
    pub(crate) node_id: String,
}

impl Slot {
    pub(crate) fn for_task(task: &Task) -> Slot {
        let node_id = if task.slot == 0 { task.node_id.clone() } else { String::new() };
        Slot { run: task.job_iteration, number: task.slot, node_id }
    }
}

/// The service's tasks by slot, oldest first.
pub(crate) fn slots<'d>(pass: &'d Pass<'_>, service_id: &str) -> BTreeMap<Slot, Vec<&'d Task>> {
    let mut slots: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
    // Tasks that are to be removed belong to no slot any more, but a new task must wait for them.
    for task in pass.tasks_of_service(service_id) {
        slots.entry(Slot::for_task(task)).or_default().push(task);
    }
    for tasks in slots.values_mut() {
        tasks.sort_by(|a, b| (pass.age_rank(a), &a.id).cmp(&(pass.age_rank(b), &b.id)));
    }
    slots
}

/// How far the service's tasks are to go.
pub(crate) fn target_state(service: &Service) -> TaskState {
    if service.is_job() { TaskState::Complete } else { TaskState::Running }
}

/// Ended without having been told to, by its own fault or with its node.
pub(crate) fn exited_unexpectedly(task: &Task) -> bool {
    matches!(task.state(), TaskState::Complete | TaskState::Failed | TaskState::Rejected)
        && termination_reason(task) != TerminationReason::Evicted
}

/// Ended without having been told to, while its node went on.
pub(crate) fn self_terminated(task: &Task) -> bool {
    exited_unexpectedly(task) && termination_reason(task) != TerminationReason::NodeRestarted
}

fn termination_reason(task: &Task) -> TerminationReason {
    task.status
        .as_ref()
        .map_or(TerminationReason::Unspecified, |status| status.termination_reason())
}

/// Time of the present status, nanoseconds.
pub(crate) fn status_at(task: &Task) -> i64 {
    let timestamp = task.status.as_ref().and_then(|s| s.timestamp.as_ref());
    timestamp.map_or(0, to_nanos)
}

/// Replicas wanted; one where their number is not up to the service.
pub(crate) fn replicas(service: &Service) -> u64 {
    service.replicas().unwrap_or(1)
}

fn has_host_ports(service: &Service) -> bool {
    service.ports().iter().any(|port| !port.is_ingress() && port.published != 0)
}

/// The order in which a task is replaced, so far as the service decides it: whether there is room for two is for the
/// scheduler to say.
pub(crate) fn update_order(service: &Service, config: Option<&UpdateConfig>) -> UpdateOrder {
    let configured = config.map_or(UpdateOrder::StopFirst, |c| c.order());
    if exclusivity_reason(service).is_some() { UpdateOrder::StopFirst } else { configured }
}

/// Why two tasks of one slot can never run at the same time, wherever they are, in words.
pub(crate) fn exclusivity_reason(service: &Service) -> Option<&'static str> {
    let singleton = service.task_spec().is_some_and(|spec| spec.singleton);
    singleton.then_some("a singleton runs only once")
}

/// Whether the task starts only when the one before it in its slot has stopped.
pub(crate) fn is_stop_first(service: &Service, task: &Task) -> bool {
    let update_order = update_order(service, service.update_config());
    update_order == UpdateOrder::StopFirst || !task.stop_first_reason.is_empty()
}

/// Whether the task is there to be started, and nothing but the task before it keeps it from that.
pub(crate) fn is_prepared(pass: &Pass<'_>, task: &Task) -> bool {
    let due = task.start_after.as_ref().map(to_nanos).is_none_or(|at| at <= pass.now);
    (task.desired_state(), task.state()) == (TaskState::Ready, TaskState::Ready)
        && due
        && NodeCondition::for_task(pass, task) == NodeCondition::Healthy
}

/// Whether nothing speaks against two tasks of one slot for a moment: no port that only one can have, no files that both
/// would write, and no job, whose work would be done twice.
pub(crate) fn may_overlap(service: &Service) -> bool {
    let is_writable = |m: &Mount| m.r#type() != mount::Type::Tmpfs && !m.read_only;
    exclusivity_reason(service).is_none()
        && !has_host_ports(service)
        && !service.is_job()
        && !service.task_spec().is_some_and(|spec| mounts(spec).iter().any(is_writable))
}

pub(crate) fn mounts(spec: &TaskSpec) -> &[Mount] {
    spec.container.as_ref().map_or(&[], |container| &container.mounts)
}

pub(crate) fn ingress<'d>(pass: &'d Pass<'_>) -> Option<&'d Network> {
    pass.all_networks().find(|n| n.is_ingress())
}
