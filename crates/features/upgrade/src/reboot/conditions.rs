//! The conditions for each step of a reboot. All functions are pure.

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{ClusterReboot, Node, Service, Task, TaskState, Volume};
use swarm_control::task_counts;
use swarm_raft_store::View;

use crate::plan::{self, Member, abbreviate};

/// The reason why a reboot does not take its next step.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    /// A condition that may end.
    #[error("{0}")]
    Pending(String),
    /// A condition that stops the reboot.
    #[error("{0}")]
    Fatal(String),
}

/// Returns the node that is being rebooted or is next, unless an admin has removed it.
pub(super) fn next_node<'v>(view: &'v View, reboot: &ClusterReboot) -> Option<&'v Node> {
    view.get::<Node>(Id::new(reboot.remaining_ids().first()?))
}

/// Checks all that the store shows. Only the host itself can tell whether it has rebooted.
pub(super) fn check(
    view: &View,
    members: &[Member],
    reboot: &ClusterReboot,
) -> Result<(), Obstacle> {
    check_no_loss(view, reboot)?;

    let node = next_node(view, reboot);
    let (Some(current), Some(node)) = (&reboot.current, node) else {
        check_nodes(members)?;
        check_services(view, reboot)?;
        return node.map_or(Ok(()), |node| check_idle(view, node));
    };
    if !current.boot_id.is_empty() {
        return Ok(());
    }

    if current.availability.is_some() && !node.is_in_maintenance() {
        let name = node.trusted_name();
        return Err(Obstacle::Fatal(format!("the availability of {name} was changed")));
    }
    check_nodes(members)?;
    check_drained(view, reboot, node)
}

fn check_no_loss(view: &View, reboot: &ClusterReboot) -> Result<(), Obstacle> {
    if view.cluster().is_some_and(|cluster| cluster.recovery_id != reboot.recovery_id) {
        return Err(Obstacle::Fatal("the cluster was recovered from an earlier state".into()));
    }

    let failed_over = plan::failed_over_volumes(view.all(), reboot.started_at.map(UnixTime::from));
    if failed_over.is_empty() {
        return Ok(());
    }
    Err(Obstacle::Fatal(format!("volume {} has failed over", abbreviate(&failed_over, ", "))))
}

fn check_nodes(members: &[Member]) -> Result<(), Obstacle> {
    let unhealthy = members.iter().filter(|member| !member.is_healthy);
    pending("not all nodes are ready and reachable", unhealthy.map(|member| member.name.clone()))
}

/// Returns the services that the reboot waits for.
fn watched<'v>(view: &'v View, reboot: &'v ClusterReboot) -> impl Iterator<Item = &'v Service> {
    let services = view.all::<Service>();
    services
        .filter(|service| !service.is_job() && !reboot.ignored_service_ids.contains(&service.id))
}

/// Fails unless every service has all of its tasks. The members of a quorum can be separate
/// services, so even one that is entirely down counts.
pub(super) fn check_services(view: &View, reboot: &ClusterReboot) -> Result<(), Obstacle> {
    let unsettled = watched(view, reboot).filter(|service| {
        let counts = task_counts(view, service);
        counts.running < counts.desired || service.is_updating()
    });
    pending(
        "services lack tasks or are updating",
        unsettled.map(|service| service.name().to_owned()),
    )
}

/// Fails while the node does work that a drain would interrupt.
fn check_idle(view: &View, node: &Node) -> Result<(), Obstacle> {
    let runs = view.tasks_by_node(node.id()).filter(|task| {
        task.occupies_node() && view.get::<Service>(task.service_id()).is_some_and(Service::is_job)
    });
    pending("jobs are running", runs.map(|task| task.service_name().to_owned()))?;

    let busy = view.all::<Volume>().filter(|volume| {
        let operation = volume.operation.as_ref();
        operation.is_some_and(|operation| [&volume.node_id, &operation.node_id].contains(&&node.id))
    });
    pending("volumes are being copied", busy.map(|volume| volume.name().to_owned()))
}

/// Fails while the drain makes progress. A task that no other node can take keeps running, and the
/// shutdown of the host stops it in order.
fn check_drained(view: &View, reboot: &ClusterReboot, node: &Node) -> Result<(), Obstacle> {
    let stopping =
        view.tasks_by_node(node.id()).filter(|task| task.occupies_node() && !task.should_run());
    pending("tasks are stopping", stopping.map(Task::slot_name))?;

    let tasks = watched(view, reboot).flat_map(|service| view.tasks_by_service(service.id()));
    let starting = tasks.filter(|task| {
        let is_unplaced = task.state() == TaskState::Pending;
        task.should_run() && task.state() < TaskState::Running && !is_unplaced
    });
    pending("tasks are starting", starting.map(Task::slot_name))
}

/// Fails with `reason` if there are any `names`.
fn pending(reason: &str, names: impl Iterator<Item = String>) -> Result<(), Obstacle> {
    let mut names: Vec<String> = names.collect();
    names.sort();
    names.dedup();
    if names.is_empty() {
        return Ok(());
    }
    Err(Obstacle::Pending(format!("{reason} ({})", abbreviate(&names, ", "))))
}
