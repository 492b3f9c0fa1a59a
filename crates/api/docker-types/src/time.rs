//! Timestamp and duration formatting compatible with Docker.

use std::time::Duration;

use prost_types::Timestamp;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Formats a timestamp as RFC 3339 in UTC with nanosecond precision. Returns an empty string if
/// unset.
pub fn rfc3339(time: Option<&Timestamp>) -> String {
    let Some(time) = time else { return String::new() };
    match jiff::Timestamp::new(time.seconds, time.nanos) {
        Ok(time) => format!("{time:.9}"),
        Err(_) => String::new(),
    }
}

/// Like [`rfc3339`], but returns Go's zero time if unset. Used for fields that Docker always
/// includes.
pub fn rfc3339_or_zero(time: Option<&Timestamp>) -> String {
    let text = rfc3339(time);
    if text.is_empty() { "0001-01-01T00:00:00Z".to_owned() } else { text }
}

/// Converts an optional duration to nanoseconds. Docker uses 0 for an unset duration.
pub fn nanos_or_zero(duration: Option<Duration>) -> u64 {
    duration.map_or(0, |duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
}

/// Parses an RFC 3339 timestamp.
pub fn parse(text: &str) -> Option<Timestamp> {
    let time: jiff::Timestamp = text.parse().ok()?;
    Some(Timestamp { seconds: time.as_second(), nanos: time.subsec_nanosecond() })
}

/// Formats an approximate duration with a single unit, such as `About a minute` or `3 hours`.
/// Matches Docker's wording.
pub fn human_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let hours = (seconds + HOUR / 2) / HOUR;
    match seconds {
        0 => "Less than a second".into(),
        1 => "1 second".into(),
        2..60 => format!("{seconds} seconds"),
        60..120 => "About a minute".into(),
        120..HOUR => format!("{} minutes", seconds / MINUTE),
        _ if hours == 1 => "About an hour".into(),
        _ if hours < 48 => format!("{hours} hours"),
        _ if hours < 24 * 14 => format!("{} days", hours / 24),
        _ if hours < 24 * 60 => format!("{} weeks", hours / 24 / 7),
        _ if hours < 24 * 365 * 2 => format!("{} months", hours / 24 / 30),
        _ => format!("{} years", seconds / DAY / 365),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_timestamps_in_utc() {
        let time = Timestamp { seconds: 60, nanos: 5 };
        assert_eq!(rfc3339(Some(&time)), "1970-01-01T00:01:00.000000005Z");
        assert_eq!(rfc3339(None), "");
        assert_eq!(parse(&rfc3339(Some(&time))), Some(time));
    }

    #[test]
    fn formats_durations_with_single_unit() {
        let cases = [
            (0, "Less than a second"),
            (1, "1 second"),
            (59, "59 seconds"),
            (61, "About a minute"),
            (300, "5 minutes"),
            (4000, "About an hour"),
            (3 * HOUR, "3 hours"),
            (3 * DAY, "3 days"),
            (21 * DAY, "3 weeks"),
            (90 * DAY, "3 months"),
            (800 * DAY, "2 years"),
        ];
        for (seconds, expected) in cases {
            assert_eq!(human_duration(Duration::from_secs(seconds)), expected);
        }
    }
}
