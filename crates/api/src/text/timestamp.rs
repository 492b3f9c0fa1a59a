//! Parses the points in time that Docker accepts in `--since`, `--until` and the `until` filter.

use std::time::SystemTime;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use prost_types::Timestamp;

use crate::text::duration;
use crate::time;

/// Length of a date in the form `2026-01-02`.
const DATE_LEN: usize = 10;

/// Parses a Unix timestamp, a duration before `now`, or an RFC 3339 timestamp. In the last form,
/// the time or its trailing components may be omitted, and the time zone defaults to the local one.
pub fn parse(text: &str, now: SystemTime) -> Option<Timestamp> {
    parse_unix(text).or_else(|| parse_relative(text, now)).or_else(|| parse_date(text))
}

fn parse_unix(text: &str) -> Option<Timestamp> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    // Pad or truncate the fraction to nine digits.
    let nanos = format!("{fraction:0<9.9}").parse().ok()?;
    Some(Timestamp { seconds: seconds.parse().ok()?, nanos })
}

fn parse_relative(text: &str, now: SystemTime) -> Option<Timestamp> {
    let instant = match text.strip_prefix('-') {
        Some(delay) => now.checked_add(duration::parse(delay).ok()?)?,
        None => now.checked_sub(duration::parse(text).ok()?).unwrap_or(SystemTime::UNIX_EPOCH),
    };
    Some(time::timestamp(instant))
}

fn parse_date(text: &str) -> Option<Timestamp> {
    let (date, rest) = text.split_at_checked(DATE_LEN)?;
    let has_time = rest.starts_with(['T', 't', ' ']);
    let text = if has_time { text.to_owned() } else { format!("{date}T00:00:00{rest}") };

    let instant = match text.parse::<jiff::Timestamp>() {
        Ok(instant) => instant,
        // Without an offset, the time is local.
        Err(_) => TimeZone::system().to_timestamp(text.parse::<DateTime>().ok()?).ok()?,
    };
    Some(Timestamp { seconds: instant.as_second(), nanos: instant.subsec_nanosecond() })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn millis(text: &str) -> Option<i64> {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1000);
        parse(text, now).map(|time| time::to_nanos(&time) / 1_000_000)
    }

    #[test]
    fn parses_absolute_and_relative_times() {
        for (text, expected) in [
            ("0", 0),
            ("7.25", 7_250),
            ("10m", 400_000),
            ("-1m", 1_060_000),
            ("1970-01-02Z", 86_400_000),
            ("1970-01-02+01:00", 82_800_000),
            ("1970-01-01T01Z", 3_600_000),
            ("1970-01-01T00:01-01:00", 3_660_000),
            ("1970-01-01T00:00:01.5Z", 1_500),
        ] {
            assert_eq!(millis(text), Some(expected), "{text}");
        }
        for invalid in ["", "yesterday", "1.x", "1.-5", "2020-13-01", "2020-01-01T25", "2020-01-0é"]
        {
            assert_eq!(millis(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn time_without_zone_is_local() {
        let midnight = millis("2020-01-01").unwrap();
        for (time, offset) in [("T01", 3_600_000), ("T00:01", 60_000), ("T00:00:01.5", 1_500)] {
            assert_eq!(millis(&format!("2020-01-01{time}")), Some(midnight + offset), "{time}");
        }
    }
}
