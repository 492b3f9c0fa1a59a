//! Keeps a restore from taking a new, empty volume for the latest version of the data.
//!
//! Suppose that a cluster is lost, and a user deploys the stack in a new one. The database starts
//! empty, and its hourly backup runs before the user has restored anything. That backup is now the
//! latest in the repository, and its size need not look suspicious. The same happens within one
//! cluster after `volume rm` or `volume abandon`.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::text::size::format_decimal;
use swarm_api::time::UnixTime;
use swarm_api::{Backup, Volume, id};
use swarm_raft_store::View;

use crate::repository::created_at;

/// Fails if `selected` is the backup of a volume that started empty although `backups` had earlier
/// data under its name. Only the user knows which of the two is wanted.
pub(super) fn check(
    view: &View,
    name: &str,
    backups: &[Backup],
    selected: &Backup,
) -> Result<(), ApiError> {
    let volumes = super::known_volumes(view, name);
    let Some(earlier) = find_earlier_data(&volumes, backups, selected) else { return Ok(()) };

    Err(ApiError::Conflict(format!(
        "the latest backup is of a new volume that has the same name as an earlier one: use {} for \
         the earlier volume, or {} for the new one",
        describe_choice(earlier),
        describe_choice(selected)
    )))
}

/// Returns the last backup from before the data in `selected` started empty. `volumes` are those
/// that have had the name, as far as the cluster remembers.
fn find_earlier_data<'b>(
    volumes: &[&Volume],
    backups: &'b [Backup],
    selected: &Backup,
) -> Option<&'b Backup> {
    let backup_time = created_at(selected);
    let starts = volumes.iter().filter_map(|volume| started_empty_at(volume));
    let Some(start) = starts.filter(|start| *start <= backup_time).max() else {
        // The volume was purged, or is another cluster's. Only the repository can tell then.
        return backups.iter().rfind(|backup| {
            backup.other_owner != selected.other_owner && created_at(backup) < backup_time
        });
    };

    let mut restores = volumes.iter().filter_map(|volume| volume.first_restored_at);
    if restores.any(|time| (start..=backup_time).contains(&UnixTime::from(time))) {
        return None;
    }
    backups.iter().rfind(|backup| created_at(backup) < start)
}

fn started_empty_at(volume: &Volume) -> Option<UnixTime> {
    volume.abandoned_at.or(volume.meta()?.created_at).map(UnixTime::from)
}

fn describe_choice(backup: &Backup) -> String {
    let time = prost_types::Timestamp { nanos: 0, ..created_at(backup).into() };
    let size = format_decimal(backup.size_bytes);
    format!("'--backup {}' ({time}, {size})", id::short(&backup.id))
}
