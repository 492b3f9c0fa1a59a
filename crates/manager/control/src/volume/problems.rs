//! Problems of the placement of managed volumes.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::volume::UNCONFIRMED_RECOVERY_LABEL;
use swarm_api::{
    Node, NodeAvailability, TaskState, Volume, VolumeCondition, VolumeOperation,
    VolumeOperationKind, VolumePhase,
};
use swarm_orchestrator::volume::remedy::{has_backup, replace_data};
use swarm_orchestrator::volume::returned_node::reverted_owner;
use swarm_orchestrator::volume::users::VolumeUsers;
use swarm_orchestrator::volume::{advice_to_wait, failover, rejoin_remedy, unavailable_reason};
use swarm_problem::node::NODE_DOWN;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use super::copies;
use crate::in_use::bound_tasks;

/// Time for which a failed automatic move is reported. If the move is still needed, it is retried
/// within this time.
const FAILED_MOVE_PERIOD: Duration = Duration::from_secs(3600);

pub const VOLUME_UNAVAILABLE: Kind = Kind::new(
    "volume-unavailable",
    Severity::Error,
    "The data of a volume is missing or on an unavailable node.",
);
const NODE_REVERTED: Kind = Kind::new(
    "node-reverted",
    Severity::Error,
    "A node was reverted to an older disk, so the tasks that use its volumes are stopped.",
);
const VOLUME_DIVERGED: Kind = Kind::new(
    "volume-diverged",
    Severity::Error,
    "A node has a newer copy of a volume than the one in use.",
);
const VOLUME_MOVE_FAILED: Kind = Kind::new(
    "volume-move-failed",
    Severity::Error,
    "An automatic move of a volume failed within the last hour.",
);
const VOLUME_BLOCKS_DRAIN: Kind = Kind::new(
    "volume-blocks-drain",
    Severity::Warning,
    "A task keeps using a volume on a draining node.",
);

/// Reports volumes that are unavailable, have diverged, have failed to move, or block a drain.
pub struct VolumePlacement;

impl Check<View> for VolumePlacement {
    fn kinds(&self) -> &'static [Kind] {
        &[
            VOLUME_UNAVAILABLE,
            NODE_REVERTED,
            VOLUME_DIVERGED,
            VOLUME_MOVE_FAILED,
            VOLUME_BLOCKS_DRAIN,
        ]
    }

    fn check(&self, view: &View, now: UnixTime, report: &mut Report) {
        check_reverted_nodes(view, report);

        for volume in view.all::<Volume>() {
            check_availability(view, volume, report);
            check_divergence(view, volume, report);

            if let Some(operation) = failed_move(volume, now)
                && needs_move(view, volume)
            {
                let cause = format!("the automatic move failed: {}", operation.error);
                let name = volume.name();
                let remedy =
                    format!("resolve the cause, then run 'swarmctl volume move {name} NODE'");
                report
                    .add(&VOLUME_MOVE_FAILED, Object::of(volume), cause, remedy)
                    .since(operation.phase_changed_at);
            } else {
                check_drain(view, volume, report);
            }
        }
    }
}

/// Reports each reverted node once, however many volumes it has.
fn check_reverted_nodes(view: &View, report: &mut Report) {
    let mut by_node: BTreeMap<&Id<Node>, (&Node, Vec<&str>)> = BTreeMap::new();
    for volume in view.all::<Volume>() {
        if let Some(node) = reverted_owner(view, volume) {
            let (_, names) = by_node.entry(node.id()).or_insert((node, Vec::new()));
            names.push(volume.name());
        }
    }

    for (node, mut names) in by_node.into_values() {
        names.sort_unstable();
        let host = node.trusted_name();
        let cause = format!(
            "the node was reverted to an older disk, so these volumes may lack recent writes: {}",
            names.join(", ")
        );
        let remedy = format!(
            "to continue with the data on that disk, \
             run 'swarmctl volume copy promote --node {host}'; \
             if a volume has a newer backup or standby copy, first run 'swarmctl volume restore \
             VOLUME' or 'swarmctl volume failover VOLUME'"
        );
        report.add(&NODE_REVERTED, Object { name: host.into(), ..Object::of(node) }, cause, remedy);
    }
}

/// Reports a volume whose data cannot be used. If its node is down, this is reported in addition to
/// that problem, because the remedy is different. A reverted or rejoined node has one remedy for all
/// of its volumes.
fn check_availability(view: &View, volume: &Volume, report: &mut Report) {
    let Some(cause) = unavailable_reason(view, volume) else { return };
    let is_node_down = view.owner_of(volume).is_some_and(Node::is_down);
    let can_return = is_node_down && volume.condition() != VolumeCondition::Missing;
    let alternative = if can_return { "bring its node back, or " } else { "" };
    let name = volume.name();
    let is_only_waiting = volume.awaits_inventories && volume.conflicts.is_empty() && !is_node_down;
    let remedy = if is_only_waiting {
        format!(
            "start or admit the nodes that have not reconnected, remove the lost ones, and set the \
             label {UNCONFIRMED_RECOVERY_LABEL} to false if a node has it"
        )
    } else if let Some(advice) = advice_to_wait(volume) {
        format!("{alternative}{advice}")
    } else if failover::is_advisable(view, volume) {
        format!("{alternative}run 'swarmctl volume failover {name}'")
    } else if copies::has_alternative(view, volume) {
        let restore = if has_backup(volume) { ", or restore a backup" } else { "" };
        format!("{alternative}choose from 'swarmctl volume copy ls {name}'{restore}")
    } else {
        format!("{alternative}{}", replace_data(view, volume))
    };

    // The reason that the volume's tasks show has its own remedy, which would be repeated here.
    let is_only_down = can_return && volume.conflicts.is_empty() && !volume.is_reverted();
    let cause = match view.owner_of(volume).filter(|_| is_only_down) {
        Some(node) => format!("its data is on node {}, which is down", node.hostname()),
        None => cause,
    };

    let problem = report.add(&VOLUME_UNAVAILABLE, Object::of(volume), cause, remedy);
    if let Some(node) = reverted_owner(view, volume) {
        problem.caused_by(&NODE_REVERTED, &node.id);
    } else if rejoin_remedy(view, volume).is_some() {
        problem.caused_by(&NODE_DOWN, &volume.node_id);
    }
}

/// Reports a copy from a move or restore that the managers have forgotten.
fn check_divergence(view: &View, volume: &Volume, report: &mut Report) {
    let kept = volume.retained.iter().filter(|copy| copy.is_kept && !copy.expired);
    let mut newer = kept.filter(|copy| copy.generation >= volume.generation);
    let Some(node) = newer.find_map(|copy| view.get::<Node>(copy.node_id())) else { return };

    let name = volume.name();
    let cause = format!(
        "node {} reports a newer copy than the current one, as after a revert of the managers to \
         an older disk",
        node.trusted_name()
    );
    let remedy = format!(
        "if the managers were reverted, choose from 'swarmctl volume copy ls {name}' with 'volume \
         copy promote' or 'volume copy rm'; if not, the node may be compromised, \
         so do not use its copy"
    );
    report.add(&VOLUME_DIVERGED, Object::of(volume), cause, remedy);
}

fn check_drain(view: &View, volume: &Volume, report: &mut Report) {
    let Some(node) = view.owner_of(volume) else { return };
    let is_draining = node.is_ready() && node.availability() == NodeAvailability::Drain;
    if !is_draining || volume.operation.is_some() {
        return;
    }
    let Some(task) = bound_tasks(view, volume).find(|task| task.should_run()) else { return };

    let service = task.service_name();
    let cause = format!("in use on the draining node {}, and not being moved", node.hostname());
    let remedy = format!("run 'swarmctl doctor {service}' to see why its task cannot move");
    report.add(&VOLUME_BLOCKS_DRAIN, Object::of(volume), cause, remedy);
}

/// Returns whether a move can still be needed. It is not if the services were removed, or if all
/// their tasks run and the volume's node is active again.
fn needs_move(view: &View, volume: &Volume) -> bool {
    let is_active =
        view.owner_of(volume).is_some_and(|node| node.availability() == NodeAvailability::Active);

    for service in VolumeUsers::new(view).of(volume.name()) {
        let mut tasks = view.tasks_by_service(service.id());
        if !is_active || tasks.any(|task| task.should_run() && task.state() < TaskState::Running) {
            return true;
        }
    }
    false
}

/// Returns the volume's last move or restore if the managers started it and it failed recently.
fn failed_move(volume: &Volume, now: UnixTime) -> Option<&VolumeOperation> {
    let last = volume.history.iter().rfind(|operation| operation.kind().creates_generation())?;
    let ended_at = last.phase_changed_at.as_ref().map_or(UnixTime::EPOCH, UnixTime::from);
    let is_recent = now.saturating_duration_since(ended_at) < FAILED_MOVE_PERIOD;

    let is_failover = last.kind() == VolumeOperationKind::Failover;
    if last.automatic && !is_failover && last.phase() == VolumePhase::Failed && is_recent {
        Some(last)
    } else {
        None
    }
}
