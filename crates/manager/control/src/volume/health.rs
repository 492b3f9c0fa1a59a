//! The state of the backups of volumes, for listings, metrics and problems.

use std::time::Duration;

use prost_types::Timestamp;
use swarm_api::text::duration;
use swarm_api::time::UnixTime;
use swarm_api::*;

/// A backup or verification counts as overdue if it has not started this long after it was due. The
/// delay allows for waiting in the queue.
const GRACE_PERIOD: Duration = Duration::from_secs(15 * 60);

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
    fn new(
        succeeded_at: Option<Timestamp>,
        error: &str,
        due: Option<Timestamp>,
        now: UnixTime,
    ) -> Self {
        Self {
            succeeded_at,
            error: if error.is_empty() { None } else { Some(error.to_owned()) },
            overdue_by: due.and_then(|due| overdue_by(&due, now)),
        }
    }

    fn problems(self, noun: &str) -> Vec<String> {
        let mut problems = Vec::new();
        if let Some(error) = self.error {
            problems.push(format!("the last {noun} failed: {error}"));
        }
        if let Some(delay) = self.overdue_by {
            problems.push(format!("the {noun} is overdue by {}", duration::format(delay)));
        }
        problems
    }
}

/// Returns the time since `due`, rounded down to minutes, if it exceeds the grace period.
fn overdue_by(due: &Timestamp, now: UnixTime) -> Option<Duration> {
    let delay = now.saturating_duration_since(due.into());
    if delay <= GRACE_PERIOD {
        return None;
    }

    let minutes = delay.as_secs() / 60;
    Some(Duration::from_secs(minutes * 60))
}

/// Returns the state of the volume's backups.
pub fn of_backups(volume: &Volume, now: UnixTime) -> Health {
    let Some(status) = &volume.backup else { return Health::default() };
    let succeeded_at = status.last.as_ref().and_then(|backup| backup.created_at);
    Health::new(succeeded_at, &status.error, status.next_backup_at, now)
}

/// Returns the state of the volume's verifications.
pub fn of_verifications(volume: &Volume, now: UnixTime) -> Health {
    let Some(status) = &volume.backup else { return Health::default() };
    Health::new(status.verified_at, &status.verify_error, status.next_verify_at, now)
}

/// Returns the warnings of the last backup: an earlier backup is missing, or it has failed to delete
/// old backups or its lock.
pub fn retention_error(volume: &Volume) -> Option<String> {
    let last_backup = volume.history.iter().rfind(|operation| {
        operation.kind() == VolumeOperationKind::Backup
            && operation.phase() == VolumePhase::Succeeded
    })?;

    // A backup succeeds even if the retention policy cannot be applied. The error remains in its
    // progress.
    let error = &last_backup.progress.as_ref()?.error;
    if error.is_empty() { None } else { Some(error.clone()) }
}

/// Describes the last backup if it is much smaller than the ones before.
pub fn shrunk_backup(volume: &Volume) -> Option<String> {
    volume.backup.as_ref()?.last.as_ref()?.describe_shrink()
}

/// Describes the problems of the volume's backups and verifications.
pub fn backup_problems(volume: &Volume, now: UnixTime) -> Vec<String> {
    let mut problems = of_backups(volume, now).problems("backup");
    problems.extend(shrunk_backup(volume));
    problems.extend(retention_error(volume));
    problems.extend(of_verifications(volume, now).problems("verification"));
    problems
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
            volume.end_operation(VolumePhase::Succeeded, "", UnixTime::EPOCH);
            backup_problems(&volume, UnixTime::EPOCH)
        };
        assert_eq!(end(VolumeOperationKind::Backup, "locked"), ["locked"]);
        assert_eq!(end(VolumeOperationKind::Move, "retried"), ["locked"]);
        assert!(end(VolumeOperationKind::Backup, "").is_empty());
    }
}
