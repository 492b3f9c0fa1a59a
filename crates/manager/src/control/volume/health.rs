//! Problems of volumes and their backups, for listings, metrics and `swarmctl doctor`.

use std::time::Duration;

use prost_types::Timestamp;
use swarm_api::object::Stored;
use swarm_api::time::{nanos, to_nanos};
use swarm_api::*;
use swarm_orchestrator::volume::unavailable_reason;
use swarm_raft_store::View;

use crate::control::in_use::bound_tasks;

/// Time after its due time at which a backup or verification that has not started is overdue. Allows for queuing.
const GRACE_PERIOD: Duration = Duration::from_secs(15 * 60);
/// Time for which a failed automatic move is reported. A move that is still needed is retried sooner.
const FAILED_MOVE_PERIOD: Duration = Duration::from_secs(3600);
/// Maximum number of volume findings, which keeps the diagnosis below the message size limit.
const MAX_FINDINGS: usize = 500;

/// State of the backups, or of the verifications, of a volume.
#[derive(Debug, Default)]
pub struct Health {
    /// Time of the last success.
    pub succeeded_at: Option<Timestamp>,
    /// Error of the last attempt, if it failed.
    pub error: Option<String>,
    /// Time since the next attempt was due, in whole minutes, if it is overdue.
    pub overdue_by: Option<Duration>,
}

impl Health {
    fn new(succeeded_at: Option<Timestamp>, error: &str, due: Option<Timestamp>, now: i64) -> Self {
        let delay = due.and_then(|due| u64::try_from(now.saturating_sub(to_nanos(&due))).ok());
        let delay = delay.map(Duration::from_nanos).filter(|delay| *delay > GRACE_PERIOD);
        Self {
            succeeded_at,
            error: Some(error.to_owned()).filter(|error| !error.is_empty()),
            overdue_by: delay.map(|delay| Duration::from_secs(delay.as_secs() / 60 * 60)),
        }
    }

    fn problems(self, noun: &str) -> impl Iterator<Item = String> {
        let failed = self.error.map(|error| format!("the last {noun} failed: {error}"));
        let overdue = self.overdue_by.map(duration::format);
        failed.into_iter().chain(overdue.map(|delay| format!("the {noun} is overdue by {delay}")))
    }
}

/// Returns the state of the volume's backups.
pub fn of_backups(volume: &Volume, now: i64) -> Health {
    volume.backup.as_ref().map_or_else(Health::default, |status| {
        let succeeded_at = status.last.as_ref().and_then(|backup| backup.created_at);
        Health::new(succeeded_at, &status.error, status.next_backup_at, now)
    })
}

/// Returns the state of the volume's verifications.
pub fn of_verifications(volume: &Volume, now: i64) -> Health {
    volume.backup.as_ref().map_or_else(Health::default, |status| {
        Health::new(status.verified_at, &status.verify_error, status.next_verify_at, now)
    })
}

/// Describes the volume's failed and overdue backups, and a failure to delete old ones.
fn creation_problems(volume: &Volume, now: i64) -> impl Iterator<Item = String> + use<> {
    let is_backup = |operation: &&VolumeOperation| {
        operation.kind() == VolumeOperationKind::Backup
            && operation.phase() == VolumePhase::Succeeded
    };
    // A backup succeeds even if the retention policy cannot be applied. The error remains in its progress.
    let progress = volume.history.iter().rfind(is_backup).and_then(|op| op.progress.as_ref());
    let retention_error = progress.map(|p| p.error.clone()).filter(|error| !error.is_empty());
    of_backups(volume, now).problems("backup").chain(retention_error)
}

/// Describes the problems of the volume's backups and verifications.
pub fn backup_problems(volume: &Volume, now: i64) -> Vec<String> {
    let verifications = of_verifications(volume, now).problems("verification");
    creation_problems(volume, now).chain(verifications).collect()
}

/// Returns the findings for all backup targets and managed volumes.
pub fn findings(view: &View, now: i64) -> Vec<Finding> {
    let targets = view.cluster().into_iter().flat_map(|cluster| &cluster.backup_targets);
    let failed = targets.filter(|target| !target.snapshot_error.is_empty());
    let uploads = failed.map(|target| Finding {
        subject: format!("backup target {}", target.name),
        problem: format!("the last upload of a cluster snapshot failed: {}", target.snapshot_error),
        remedy: "check that the managers can reach the target and that its credentials are valid"
            .into(),
    });
    let volumes = view.all::<Volume>().flat_map(|volume| volume_findings(view, volume, now));
    uploads.chain(volumes.take(MAX_FINDINGS)).collect()
}

fn volume_findings(view: &View, volume: &Volume, now: i64) -> Vec<Finding> {
    let name = volume.name();
    let finding = |problem: String, verb: &str, suffix: &str| Finding {
        subject: format!("volume {name}"),
        problem,
        remedy: format!("resolve the cause, then run 'swarmctl volume {verb} {name}{suffix}'"),
    };
    let is_node_down = view.get::<Node>(&volume.node_id).is_some_and(Node::is_down);
    let can_return = is_node_down && volume.condition() != VolumeCondition::Missing;
    let alternative = if can_return { "bring its node back, or " } else { "" };
    let unavailable = unavailable_reason(view, volume).map(|problem| Finding {
        remedy: format!("{alternative}run 'swarmctl volume restore {name}'"),
        ..finding(problem, "restore", "")
    });
    let failed_move = failed_move(volume, now)
        .map(|op| finding(format!("the automatic move failed: {}", op.error), "move", " NODE"))
        .or_else(|| blocked_drain(view, volume));
    let backups = creation_problems(volume, now).map(|p| finding(p, "backup", ""));
    let verifications = of_verifications(volume, now).problems("verification");
    let verifications = verifications.map(|problem| finding(problem, "verify", ""));
    unavailable.into_iter().chain(failed_move).chain(backups).chain(verifications).collect()
}

/// Returns a finding if a task keeps using the volume on a draining node and no operation is in progress.
fn blocked_drain(view: &View, volume: &Volume) -> Option<Finding> {
    let node = view.get::<Node>(&volume.node_id)?;
    let is_draining = node.is_ready() && node.availability() == NodeAvailability::Drain;
    if !is_draining || volume.operation.is_some() {
        return None;
    }
    let service = bound_tasks(view, volume).find(|task| task.should_run())?.service_name();
    Some(Finding {
        subject: format!("volume {}", volume.name()),
        problem: format!("in use on the draining node {}, and not being moved", node.hostname()),
        remedy: format!("run 'swarmctl explain {service}' to see why its task cannot move"),
    })
}

/// Returns the volume's last move if the managers started it and it failed recently.
fn failed_move(volume: &Volume, now: i64) -> Option<&VolumeOperation> {
    let last = volume.history.iter().rfind(|operation| operation.kind().creates_generation())?;
    let age = now.saturating_sub(last.phase_changed_at.as_ref().map_or(0, to_nanos));
    let is_recent = age < nanos(FAILED_MOVE_PERIOD);
    (last.automatic && last.phase() == VolumePhase::Failed && is_recent).then_some(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_error_is_a_problem_until_a_backup_has_none() {
        let mut volume = Volume::default();
        let mut end = |kind: VolumeOperationKind, error: &str| {
            let progress = Some(VolumeProgress { error: error.into(), ..Default::default() });
            volume.operation =
                Some(VolumeOperation { kind: kind.into(), progress, ..Default::default() });
            volume.end_operation(VolumePhase::Succeeded, "", 0);
            backup_problems(&volume, 0)
        };
        assert_eq!(end(VolumeOperationKind::Backup, "locked"), ["locked"]);
        assert_eq!(end(VolumeOperationKind::Move, "retried"), ["locked"]);
        assert!(end(VolumeOperationKind::Backup, "").is_empty());
    }
}
