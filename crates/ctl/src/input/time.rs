//! Parsing of relative (`10m`), Unix and RFC 3339 times.

use std::time::SystemTime;

use anyhow::{Context, Result};
use prost_types::Timestamp;

/// Parses an RFC 3339 timestamp, a Unix timestamp in seconds, or a duration before `now`. Unlike in
/// Docker, the duration can be a number of days.
pub fn parse_since(text: &str, now: SystemTime) -> Result<Timestamp> {
    let days_ago = || {
        let age = swarm_api::text::duration::parse_with_days(text).ok()?;
        Some(swarm_api::time::timestamp(now.checked_sub(age).unwrap_or(SystemTime::UNIX_EPOCH)))
    };

    swarm_api::text::timestamp::parse(text, now).or_else(days_ago).with_context(|| {
        format!(
            "invalid time \"{text}\": expected an RFC 3339 timestamp (2026-01-02T15:04:05Z) or \
             a duration (10m)"
        )
    })
}

/// Parses a time like [`parse_since`] and formats it for the Docker API, as Unix seconds with nine
/// decimals. Returns an empty string for `None`.
pub fn to_docker_timestamp(text: Option<&str>, now: SystemTime) -> Result<String> {
    let Some(text) = text else { return Ok(String::new()) };
    let time = parse_since(text, now)?;
    Ok(format!("{}.{:09}", time.seconds, time.nanos))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn parses_durations_and_timestamps() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1000);
        assert_eq!(parse_since("10m", now).unwrap().seconds, 400);
        assert_eq!(parse_since("1970-01-01T00:01:00Z", now).unwrap().seconds, 60);
        assert_eq!(parse_since("7.25", now).unwrap(), Timestamp { seconds: 7, nanos: 250_000_000 });
        let next_week = now + Duration::from_secs(7 * 24 * 3600);
        assert_eq!(parse_since("7d", next_week).unwrap().seconds, 1000);
        assert!(parse_since("yesterday", now).is_err());
    }
}
