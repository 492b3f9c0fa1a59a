//! Five-field cron schedules with time zone support. The time zone database is bundled, so that all
//! managers compute the same times. `control` rejects schedules that fail to parse.

use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use jiff::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use swarm_api::Schedule;
use swarm_api::time::UnixTime;

/// Maximum number of missed occurrences that are counted.
const MAX_OCCURRENCES: usize = 1000;

/// Error for an invalid schedule.
#[derive(Debug, thiserror::Error, PartialEq)]
pub enum ScheduleError {
    /// The cron expression is malformed.
    #[error(
        "invalid schedule \"{0}\": {1}; expected minute, hour, day of month, month and day of \
         week, such as \"*/5 * * * *\""
    )]
    InvalidCron(String, String),
    /// The expression matches no date, such as February 30.
    #[error("schedule \"{0}\" never matches any date")]
    NeverMatches(String),
    /// The time zone is not in the IANA database.
    #[error("unknown time zone \"{0}\": expected a name such as Europe/Berlin or UTC")]
    UnknownTimeZone(String),
}

/// A validated cron schedule.
pub struct CronSchedule {
    cron: Cron,
    zone: TimeZone,
}

impl CronSchedule {
    /// Parses the cron expression and time zone. Fails if either is invalid or the schedule never
    /// matches.
    pub fn parse(schedule: &Schedule) -> Result<Self, ScheduleError> {
        let text = &schedule.cron;
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
        let cron = parser.build().parse(text).map_err(|error| {
            let reason = error.to_string();
            ScheduleError::InvalidCron(text.clone(), reason.trim_end_matches('.').to_owned())
        })?;

        let zone = match schedule.timezone.as_str() {
            "" => TimeZone::UTC,
            name => TimeZoneDatabase::bundled()
                .get(name)
                .map_err(|_| ScheduleError::UnknownTimeZone(name.to_owned()))?,
        };

        let parsed = CronSchedule { cron, zone };
        match parsed.next_after(UnixTime::EPOCH) {
            Some(_) => Ok(parsed),
            None => Err(ScheduleError::NeverMatches(text.clone())),
        }
    }

    /// Returns the first occurrence after `time`.
    pub fn next_after(&self, time: UnixTime) -> Option<UnixTime> {
        let from = Timestamp::from_nanosecond(i128::from(time.as_nanos())).ok()?;
        let from = from.to_zoned_datetime(self.zone.clone());
        let is_inclusive = false;
        let next = self.cron.find_next_occurrence(&from, is_inclusive).ok()?;
        i64::try_from(next.timestamp().as_nanosecond()).ok().map(UnixTime::from_nanos)
    }

    /// Returns whether the stored time of the next occurrence skips earlier ones, because it was
    /// computed while the clock was ahead. A small difference is ignored, so that a leader whose
    /// clock is slightly behind does not repeat the occurrence that has just run.
    pub fn is_too_late(&self, due: UnixTime, now: UnixTime) -> bool {
        let tolerance = std::time::Duration::from_secs(60);
        self.next_after(now + tolerance).is_some_and(|next| due > next)
    }

    /// Counts the occurrences from `first` to `now`, inclusive, up to `MAX_OCCURRENCES`. `first`
    /// must be an occurrence.
    pub fn count_occurrences(&self, first: UnixTime, now: UnixTime) -> u64 {
        let times = std::iter::successors(Some(first), |time| self.next_after(*time));
        times.take_while(|time| *time <= now).take(MAX_OCCURRENCES).count() as u64
    }

    /// Formats a timestamp in the schedule's time zone.
    pub fn format_time(&self, time: UnixTime) -> String {
        let time =
            Timestamp::from_nanosecond(i128::from(time.as_nanos())).unwrap_or(Timestamp::MAX);
        time.to_zoned_datetime(self.zone.clone()).strftime("%Y-%m-%d %H:%M %Z").to_string()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn parse_time(text: &str) -> UnixTime {
        let time: Timestamp = text.parse().unwrap();
        UnixTime::from_nanos(i64::try_from(time.as_nanosecond()).unwrap())
    }

    fn schedule(cron: &str, timezone: &str) -> Result<CronSchedule, ScheduleError> {
        let (cron, timezone) = (cron.to_owned(), timezone.to_owned());
        CronSchedule::parse(&Schedule { cron, timezone, ..Schedule::default() })
    }

    #[test]
    fn evaluates_schedule_in_its_time_zone() {
        let berlin = schedule("30 7 * * mon-fri", "Europe/Berlin").unwrap();
        // A Thursday in winter, and a Friday in summer.
        let winter = berlin.next_after(parse_time("2026-12-17T00:00:00Z")).unwrap();
        let summer = berlin.next_after(parse_time("2026-07-03T00:00:00Z")).unwrap();
        assert_eq!(
            (winter, summer),
            (parse_time("2026-12-17T06:30:00Z"), parse_time("2026-07-03T05:30:00Z"))
        );
        assert_eq!(berlin.format_time(winter), "2026-12-17 07:30 CET");
        let utc = schedule("*/5 * * * *", "").unwrap();
        assert_eq!(
            utc.next_after(parse_time("2026-12-17T00:05:00Z")),
            Some(parse_time("2026-12-17T00:10:00Z"))
        );
    }

    #[test]
    fn fires_once_across_daylight_saving_transitions() {
        let night = schedule("30 2 * * *", "Europe/Berlin").unwrap();
        for (day, before) in
            [("spring", "2026-03-28T12:00:00Z"), ("autumn", "2026-10-24T12:00:00Z")]
        {
            let first = parse_time(before);
            assert_eq!(
                night.count_occurrences(night.next_after(first).unwrap(), first + 86_400 * SECOND),
                1,
                "{day}"
            );
        }
    }

    #[test]
    fn caps_count_of_missed_occurrences() {
        let minutely = schedule("* * * * *", "").unwrap();
        assert_eq!(minutely.count_occurrences(UnixTime::EPOCH, UnixTime::EPOCH + 180 * SECOND), 4);
        assert_eq!(
            minutely.count_occurrences(UnixTime::EPOCH, UnixTime::from_nanos(i64::MAX / 2)),
            MAX_OCCURRENCES as u64
        );
    }

    #[test]
    fn rejects_invalid_schedules() {
        for (cron, zone, expected) in [
            ("every day", "", "invalid schedule \"every day\""),
            ("61 * * * *", "", "invalid schedule"),
            ("* * * * * *", "", "invalid schedule"),
            ("", "", "invalid schedule"),
            ("0 0 30 2 *", "", "never matches"),
            ("0 0 * * *", "Middle/Earth", "unknown time zone \"Middle/Earth\""),
        ] {
            let error = schedule(cron, zone).err().unwrap().to_string();
            assert!(error.contains(expected), "{cron}: {error}");
        }
    }
}
