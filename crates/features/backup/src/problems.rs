//! Problems of volume backups and of the uploads of cluster snapshots.

use swarm_api::object::Stored;
use swarm_api::text::duration;
use swarm_api::time::UnixTime;
use swarm_api::{BackupTarget, Volume, VolumeOperationKind};
use swarm_control::volume::health::{self, Health};
use swarm_control::volume::problems::VOLUME_UNAVAILABLE;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use crate::snapshot_upload::snapshot_targets;

const SNAPSHOT_UPLOAD_FAILED: Kind = Kind::new(
    "snapshot-upload-failed",
    Severity::Error,
    "The last upload of a cluster snapshot to a backup target failed.",
);
const SNAPSHOT_RETENTION_FAILED: Kind = Kind::new(
    "snapshot-retention-failed",
    Severity::Warning,
    "Old cluster snapshots in a backup target could not be deleted.",
);
const SNAPSHOT_UPLOADS_OFF: Kind = Kind::new(
    "snapshot-uploads-off",
    Severity::Note,
    "The cluster has backup targets, but none receives its stacks and secrets.",
);

pub(crate) struct SnapshotUploads;

impl Check<View> for SnapshotUploads {
    fn kinds(&self) -> &'static [Kind] {
        &[SNAPSHOT_UPLOAD_FAILED, SNAPSHOT_RETENTION_FAILED, SNAPSHOT_UPLOADS_OFF]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        let Some(cluster) = view.cluster() else { return };
        for target in &cluster.backup_targets {
            check_last_upload(target, report);
        }

        if let Some(first) = cluster.backup_targets.first()
            && snapshot_targets(view).next().is_none()
        {
            let name = &first.name;
            let cause = "no backup target receives the cluster's stacks and secrets";
            let remedy = format!("run 'swarmctl backup-target update --cluster-snapshots {name}'");
            report.add(&SNAPSHOT_UPLOADS_OFF, Object::named("backup target", name), cause, remedy);
        }
    }
}

fn check_last_upload(target: &BackupTarget, report: &mut Report) {
    let BackupTarget { name, snapshot_error, retention_error, .. } = target;
    let object = Object::named("backup target", name);

    if !snapshot_error.is_empty() {
        let cause = format!("the last upload of a cluster snapshot failed: {snapshot_error}");
        let remedy =
            "check that the managers can reach the target and that its credentials are valid";
        report.add(&SNAPSHOT_UPLOAD_FAILED, object, cause, remedy).occurrence(name);
    } else if !retention_error.is_empty() {
        let cause = format!("failed to delete old cluster snapshots: {retention_error}");
        let remedy =
            format!("resolve the cause, then run 'swarmctl cluster snapshot save --target {name}'");
        report.add(&SNAPSHOT_RETENTION_FAILED, object, cause, remedy);
    }
}

const BACKUP_FAILED: Kind = Kind::new(
    "backup-failed",
    Severity::Error,
    "The last backup of a volume, or its verification, failed.",
);
const BACKUP_SHRUNK: Kind = Kind::new(
    "backup-shrunk",
    Severity::Error,
    "The last backup of a volume is less than half the size of the last regular one.",
);
const BACKUP_OVERDUE: Kind = Kind::new(
    "backup-overdue",
    Severity::Warning,
    "A scheduled backup or verification has not started.",
);
const BACKUP_RETENTION_FAILED: Kind = Kind::new(
    "backup-retention-failed",
    Severity::Warning,
    "The last backup of a volume succeeded, but an earlier one is missing or could not be deleted.",
);
const BACKUP_UNVERIFIED: Kind = Kind::new(
    "backup-unverified",
    Severity::Warning,
    "The backups of a volume are dumps, and no verification has loaded any of them.",
);

pub(crate) struct VolumeBackups;

impl Check<View> for VolumeBackups {
    fn kinds(&self) -> &'static [Kind] {
        &[BACKUP_FAILED, BACKUP_SHRUNK, BACKUP_OVERDUE, BACKUP_RETENTION_FAILED, BACKUP_UNVERIFIED]
    }

    fn check(&self, view: &View, now: UnixTime, report: &mut Report) {
        for volume in view.all::<Volume>() {
            let backups = health::of_backups(volume, now);
            check_operation(volume, VolumeOperationKind::Backup, backups, report);

            let verifications = health::of_verifications(volume, now);
            check_operation(volume, VolumeOperationKind::Verify, verifications, report);

            if let Some(cause) = health::shrunk_backup(volume) {
                let remedy = format!(
                    "check the data; if it is complete, run 'swarmctl volume backup create \
                     --accept-shrink {}'",
                    volume.name()
                );
                let last = volume.backup.as_ref().and_then(|status| status.last.as_ref());
                report
                    .add(&BACKUP_SHRUNK, Object::of(volume), cause, remedy)
                    .occurrence(last.map_or("", |backup| &backup.id));
            }

            if let Some(cause) = health::retention_error(volume) {
                let remedy = remedy(volume, VolumeOperationKind::Backup);
                report.add(&BACKUP_RETENTION_FAILED, Object::of(volume), cause, remedy);
            }
            check_dump(volume, report);
        }
    }
}

/// Reports a volume whose dumps may all be unusable. One that was loaded is exempt from retention,
/// so later dumps need not be reported while they wait for their verification.
fn check_dump(volume: &Volume, report: &mut Report) {
    if !volume.has_unverified_dump() || !volume.loaded_backup_id.is_empty() {
        return;
    }

    let cause =
        "none of its dumps has been loaded, and a script can exit with 0 after a failed dump";
    let remedy = format!(
        "set x-backup.restore if it is missing, then run 'swarmctl volume verify {}'",
        volume.name()
    );
    report.add(&BACKUP_UNVERIFIED, Object::of(volume), cause, remedy);
}

fn check_operation(
    volume: &Volume,
    kind: VolumeOperationKind,
    health: Health,
    report: &mut Report,
) {
    let noun = kind.noun();
    if let Some(error) = health.error {
        let last = volume.history.iter().rfind(|operation| operation.kind() == kind);
        let cause = format!("the last {noun} failed: {error}");
        report
            .add(&BACKUP_FAILED, Object::of(volume), cause, remedy(volume, kind))
            .since(last.and_then(|last| last.phase_changed_at))
            .redacted(format!("the last {noun} failed"))
            .occurrence(format!("{noun}/{}", last.map_or("", |last| &last.id)));
    }
    if let Some(delay) = health.overdue_by {
        let cause = format!("the {noun} is overdue by {}", duration::format(delay));
        report
            .add(&BACKUP_OVERDUE, Object::of(volume), cause, remedy(volume, kind))
            .occurrence(noun)
            .caused_by(&VOLUME_UNAVAILABLE, &volume.id);
    }
}

fn remedy(volume: &Volume, kind: VolumeOperationKind) -> String {
    let verb = if kind == VolumeOperationKind::Verify { "verify" } else { "backup create" };
    format!("resolve the cause, then run 'swarmctl volume {verb} {}'", volume.name())
}
