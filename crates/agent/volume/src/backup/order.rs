//! The order in which snapshots were created. Their times contradict it after a clock has stepped,
//! or after the volume has moved to a node with another time.
//!
//! A snapshot that is not dated after all others gets a tag with its position, so the order also
//! applies in a new cluster. Its date is not changed, because it may be the correct one.

use rustic_core::repofile::SnapshotFile;

/// Prefix of the tag that replaces the time for sorting, in nanoseconds since the Unix epoch.
const TAG: &str = "position=";

fn position(snapshot: &SnapshotFile) -> i128 {
    let tagged = snapshot.tags.iter().find_map(|tag| tag.strip_prefix(TAG)?.parse().ok());
    tagged.unwrap_or_else(|| snapshot.time.timestamp().as_nanosecond())
}

/// Makes a new snapshot sort after the `earlier` ones.
pub fn append(snapshot: &mut SnapshotFile, earlier: &[SnapshotFile]) {
    if let Some(last) = earlier.iter().map(position).max()
        && position(snapshot) <= last
    {
        snapshot.tags.add(format!("{TAG}{}", last.saturating_add(1)));
    }
}

/// Sorts snapshots by creation, oldest first.
pub fn sort(snapshots: &mut [SnapshotFile]) {
    snapshots.sort_by_key(|snapshot| (position(snapshot), snapshot.id));
}

/// Returns the sorted `snapshots` without those that are dated after a successor.
pub fn without_postdated(snapshots: &[SnapshotFile]) -> Vec<SnapshotFile> {
    let mut consistent: Vec<SnapshotFile> = Vec::new();
    for snapshot in snapshots.iter().rev() {
        if consistent.last().is_none_or(|next| snapshot.time <= next.time) {
            consistent.push(snapshot.clone());
        }
    }

    consistent.reverse();
    consistent
}

#[cfg(test)]
pub(super) mod tests {
    use rustic_core::Id;
    use rustic_core::jiff::tz::TimeZone;
    use rustic_core::jiff::{Timestamp, Zoned};

    use super::*;

    /// Returns the time at which a number of hours have passed since a midnight.
    pub fn at_hour(hour: i64) -> Zoned {
        Timestamp::from_second((20_000 * 24 + hour) * 3600).unwrap().to_zoned(TimeZone::UTC)
    }

    /// Returns snapshots that were created in this order, with the clock at these hours.
    pub fn created_at(hours: &[i64]) -> Vec<SnapshotFile> {
        let mut snapshots = Vec::new();
        for hour in hours {
            let id = Id::random().into();
            let mut snapshot = SnapshotFile { id, time: at_hour(*hour), ..SnapshotFile::default() };
            append(&mut snapshot, &snapshots);
            snapshots.push(snapshot);
        }
        snapshots
    }

    #[test]
    fn order_survives_steps_in_both_directions() {
        let created = created_at(&[10, 2, 11, 9000, 12, 12, 13]);
        let mut sorted = created.clone();
        sorted.reverse();
        sort(&mut sorted);

        assert!(sorted.iter().map(|snapshot| snapshot.id).eq(created.iter().map(|s| s.id)));
        assert!(created[2].tags.iter().next().is_none(), "a later date needs no tag");
    }
}
