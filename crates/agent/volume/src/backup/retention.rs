//! The retention policy: a pure decision about which snapshots have expired.
//!
//! A snapshot that is shrunk or incomplete expires like any other, but does not count against those
//! that are not.

use std::collections::HashSet;

use rustic_core::jiff::Zoned;
use rustic_core::repofile::{SnapshotFile, SnapshotId};
use rustic_core::{KeepOptions, RusticResult};

use super::error::{Result, other};
use super::order;
use super::shrink::is_regular;
use crate::job::Retention;

/// A policy that keeps at least one snapshot.
pub struct Policy {
    keep: KeepOptions,
    last: usize,
    min_age_seconds: i64,
}

impl Policy {
    /// Fails if `retention` keeps nothing.
    pub fn new(retention: Retention) -> Result<Self> {
        let Retention { last, hourly, daily, weekly, monthly, yearly, min_age_seconds } = retention;
        if [last, hourly, daily, weekly, monthly, yearly] == [0; 6] {
            return Err(other("invalid retention policy: it must keep at least one backup"));
        }

        let keep = KeepOptions::default()
            .keep_last(keep_count(last))
            .keep_hourly(keep_count(hourly))
            .keep_daily(keep_count(daily))
            .keep_weekly(keep_count(weekly))
            .keep_monthly(keep_count(monthly))
            .keep_yearly(keep_count(yearly));
        let min_age_seconds = i64::try_from(min_age_seconds).unwrap_or(i64::MAX);
        Ok(Self { keep, last: last.max(1) as usize, min_age_seconds })
    }

    /// Returns the snapshots to delete. Those dated in the future are kept and not counted, because a
    /// node whose clock was ahead would otherwise cause the deletion of the backup that was just
    /// created. `snapshots` must be sorted by creation.
    pub fn expired<'s>(
        &self,
        snapshots: &'s [SnapshotFile],
        incomplete: &HashSet<SnapshotId>,
        now: &Zoned,
    ) -> RusticResult<Vec<&'s SnapshotFile>> {
        let past = || snapshots.iter().filter(|snapshot| is_past(snapshot, now));
        let complete = || past().filter(|snapshot| !incomplete.contains(&snapshot.id));
        let groups: [Vec<SnapshotFile>; 4] = [
            past().cloned().collect(),
            past().filter(|snapshot| is_regular(snapshot)).cloned().collect(),
            complete().cloned().collect(),
            complete().filter(|snapshot| is_regular(snapshot)).cloned().collect(),
        ];

        let mut kept = HashSet::new();
        for group in groups {
            kept.extend(group.iter().rev().take(self.last).map(|snapshot| snapshot.id));

            // The library sorts by time. If that contradicts the order, either date may be wrong.
            for candidates in [order::without_postdated(&group), group] {
                let decisions = self.keep.apply(candidates, now)?.into_iter();
                kept.extend(
                    decisions.filter(|decision| decision.keep).map(|kept| kept.snapshot.id),
                );
            }
        }

        let newest_expirable = now.timestamp().as_second().saturating_sub(self.min_age_seconds);
        let old =
            past().filter(|snapshot| snapshot.time.timestamp().as_second() <= newest_expirable);
        Ok(old.filter(|snapshot| !kept.contains(&snapshot.id)).collect())
    }
}

/// Returns whether the snapshot is not dated in the future.
pub fn is_past(snapshot: &SnapshotFile, now: &Zoned) -> bool {
    snapshot.time.timestamp() <= now.timestamp()
}

/// Converts a count for the library. Zero disables the rule.
fn keep_count(count: u32) -> Option<i32> {
    (count > 0).then(|| i32::try_from(count).unwrap_or(i32::MAX))
}

#[cfg(test)]
mod tests {
    use rustic_core::Id;
    use rustic_core::jiff::SignedDuration;

    use super::*;
    use crate::backup::order::tests::{at_hour, created_at};

    /// Returns the indexes of the snapshots that have expired at the hour `now`.
    fn expired(retention: Retention, hours: &[i64], now: i64) -> Vec<usize> {
        let snapshots = created_at(hours);
        let policy = Policy::new(retention).unwrap();
        let expired = policy.expired(&snapshots, &HashSet::new(), &at_hour(now)).unwrap();

        let is_expired = |index: &usize| expired.iter().any(|s| s.id == snapshots[*index].id);
        (0..hours.len()).filter(is_expired).collect()
    }

    #[test]
    fn wrong_dates_displace_no_backup() {
        let last = Retention { last: 2, ..Retention::default() };
        assert_eq!(expired(last, &[1, 2, 3, -50, 4], 5), [0, 1], "one is backdated");

        let daily = Retention { daily: 2, ..Retention::default() };
        assert!(expired(daily, &[1, 25, 100, 200, 300], 26).is_empty(), "the clock is ahead");
        assert_eq!(expired(daily, &[1, 47, 25, 49], 50), [0], "a wrong date has come");
    }

    #[test]
    fn future_snapshot_does_not_displace_the_latest_backup() {
        let now = Zoned::now();
        let snapshots = [-2, -1, 1].map(|hours| SnapshotFile {
            id: Id::random().into(),
            time: now.checked_add(SignedDuration::from_hours(hours)).unwrap(),
            ..SnapshotFile::default()
        });
        let policy = Policy::new(Retention { last: 1, ..Retention::default() }).unwrap();

        let expired = policy.expired(&snapshots, &HashSet::new(), &now).unwrap();
        assert_eq!(
            expired.iter().map(|snapshot| snapshot.id).collect::<Vec<_>>(),
            [snapshots[0].id]
        );
    }
}
