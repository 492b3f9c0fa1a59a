//! The retention policy: a pure decision about which backups have expired.
//!
//! The counts mean the same as for `restic forget`, which cannot express the other rules: a backup
//! that is shrunk or has a wrong date expires like any other, but displaces no regular one.

use std::collections::HashSet;

use jiff::Timestamp;

use super::error::{Result, other};
use super::order;
use super::shrink::is_regular;
use super::snapshot::StoredSnapshot;
use crate::job::Retention;

/// Returns the backups to delete, or fails if `retention` keeps nothing. `backups` must be sorted by
/// creation.
///
/// Backups that are dated in the future are kept and not counted, because a node whose clock was
/// ahead would otherwise cause the deletion of the backup that was just created. So are those of
/// a stack, whose backup needs all of its parts.
pub fn expired(
    retention: Retention,
    backups: &[StoredSnapshot],
    now: Timestamp,
) -> Result<Vec<&StoredSnapshot>> {
    let Retention { last, hourly, daily, weekly, monthly, yearly, min_age_seconds } = retention;
    if [last, hourly, daily, weekly, monthly, yearly] == [0; 6] {
        return Err(other("invalid retention policy: it must keep at least one backup"));
    }

    // Each format names a period, in UTC.
    let periods = [
        (last, "%F %T%.f"),
        (hourly, "%F %H"),
        (daily, "%F"),
        (weekly, "%G %V"),
        (monthly, "%Y %m"),
        (yearly, "%Y"),
    ];
    let past: Vec<&StoredSnapshot> =
        backups.iter().filter(|backup| backup.time <= now && !backup.is_of_stack()).collect();
    let regular = past.iter().copied().filter(|backup| is_regular(backup)).collect();

    let mut kept = HashSet::new();
    for group in [past.clone(), regular] {
        kept.extend(group.iter().rev().take(last.max(1) as usize).map(|backup| &backup.id));

        // If the dates of two backups contradict their order, either date may be wrong.
        for candidates in [order::without_postdated(&group), group] {
            for (count, format) in periods {
                kept.extend(newest_per_period(candidates.clone(), count, format));
            }
        }
    }

    let newest_expirable = now.as_second().saturating_sub_unsigned(min_age_seconds);
    let mut expired = past;
    expired.retain(|b| b.time.as_second() <= newest_expirable && !kept.contains(&b.id));
    Ok(expired)
}

/// Returns the ID of the newest backup in each of the last `count` periods that have a backup.
fn newest_per_period<'a>(
    mut backups: Vec<&'a StoredSnapshot>,
    count: u32,
    format: &str,
) -> Vec<&'a String> {
    backups.sort_by_key(|backup| backup.time);
    backups.reverse();
    backups.dedup_by_key(|backup| backup.time.strftime(format).to_string());
    backups.into_iter().take(count as usize).map(|backup| &backup.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::order::tests::{at_hour, created_at};

    /// Returns the indexes of the backups that have expired at the hour `now`.
    fn expired_at(retention: Retention, hours: &[i64], now: i64) -> Vec<usize> {
        let backups = created_at(hours);
        let expired = expired(retention, &backups, at_hour(now)).unwrap();
        expired.iter().map(|backup| backup.id.parse().unwrap()).collect()
    }

    #[test]
    fn keeps_the_newest_backup_of_each_period() {
        // Hour 0 is the start of Friday, October 4, 2024.
        let hours = [-2400, -100, 1, 2, 71, 72, 73, 73];
        let none = Retention::default();

        assert_eq!(expired_at(Retention { hourly: 2, ..none }, &hours, 74), [0, 1, 2, 3, 4, 6]);
        assert_eq!(expired_at(Retention { daily: 3, ..none }, &hours, 74), [0, 1, 2, 5, 6]);
        assert_eq!(expired_at(Retention { weekly: 2, ..none }, &hours, 74), [0, 1, 2, 3, 5, 6]);
        assert_eq!(expired_at(Retention { monthly: 3, ..none }, &hours, 74), [2, 3, 4, 5, 6]);
        assert_eq!(expired_at(Retention { yearly: 2, ..none }, &hours, 74), [0, 1, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn wrong_dates_displace_no_backup() {
        let last = Retention { last: 2, ..Retention::default() };
        assert_eq!(expired_at(last, &[1, 2, 3, -50, 4], 5), [0, 1], "one is backdated");

        let daily = Retention { daily: 2, ..Retention::default() };
        assert!(expired_at(daily, &[1, 25, 100, 200, 300], 26).is_empty(), "the clock is ahead");
        assert_eq!(expired_at(daily, &[1, 47, 25, 49], 50), [0], "a wrong date has come");
    }

    #[test]
    fn backup_of_a_stack_neither_expires_nor_displaces_another() {
        let mut backups = created_at(&[1, 2, 3, 4]);
        for index in [0, 3] {
            backups[index].tags.push("consistency=snapshot".into());
        }

        let last = Retention { last: 1, ..Retention::default() };
        let expired = expired(last, &backups, at_hour(5)).unwrap();
        assert_eq!(Vec::from_iter(expired.iter().map(|backup| backup.id.as_str())), ["1"]);
    }

    #[test]
    fn future_backup_does_not_displace_the_latest_one() {
        let last = Retention { last: 1, ..Retention::default() };
        assert_eq!(expired_at(last, &[-2, -1, 1], 0), [0]);
    }
}
