//! The order in which snapshots were created. Their times contradict it after a clock has stepped,
//! or after the volume has moved to a node with another time.
//!
//! A snapshot that is not dated after all others gets a tag with its position, so the order also
//! applies in a new cluster. Its date is not changed, because it may be the correct one.

use jiff::Timestamp;

use super::snapshot::{StoredSnapshot, Tag};

fn position(snapshot: &StoredSnapshot) -> i128 {
    snapshot.number(Tag::Position).unwrap_or_else(|| snapshot.time.as_nanosecond())
}

/// Returns the tag that a snapshot of `time` needs in order to sort after the `earlier` ones.
pub fn tag_for_new(time: Timestamp, earlier: &[StoredSnapshot]) -> Option<String> {
    let last = earlier.iter().map(position).max()?;
    (time.as_nanosecond() <= last).then(|| Tag::Position.with(last.saturating_add(1)))
}

/// Sorts snapshots by creation, oldest first.
pub fn sort(snapshots: &mut [StoredSnapshot]) {
    snapshots.sort_by_cached_key(|snapshot| (position(snapshot), snapshot.id.clone()));
}

/// Returns the sorted `snapshots` without those that are dated after a successor.
pub fn without_postdated<'a>(snapshots: &[&'a StoredSnapshot]) -> Vec<&'a StoredSnapshot> {
    let mut consistent: Vec<&StoredSnapshot> = Vec::new();
    for snapshot in snapshots.iter().rev() {
        if consistent.last().is_none_or(|next| snapshot.time <= next.time) {
            consistent.push(snapshot);
        }
    }

    consistent.reverse();
    consistent
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns the time at which a number of hours have passed since a midnight.
    pub fn at_hour(hour: i64) -> Timestamp {
        Timestamp::from_second((20_000 * 24 + hour) * 3600).unwrap()
    }

    /// Returns snapshots that were created in this order, with the clock at these hours. The ID of
    /// each is its index.
    pub fn created_at(hours: &[i64]) -> Vec<StoredSnapshot> {
        let mut snapshots = Vec::new();
        for (index, hour) in hours.iter().enumerate() {
            let time = at_hour(*hour);
            let tags = Vec::from_iter(tag_for_new(time, &snapshots));
            let id = index.to_string();
            snapshots.push(StoredSnapshot { id, time, tags, ..StoredSnapshot::default() });
        }
        snapshots
    }

    #[test]
    fn order_survives_steps_in_both_directions() {
        let created = created_at(&[10, 2, 11, 9000, 12, 12, 13]);
        let mut sorted = created.clone();
        sorted.reverse();
        sort(&mut sorted);

        assert!(sorted.iter().map(|snapshot| &snapshot.id).eq(created.iter().map(|s| &s.id)));
        assert!(created[2].tags.is_empty(), "a later date needs no tag");
    }
}
