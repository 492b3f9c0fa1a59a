//! Conversions between protobuf and standard library time types. This module never reads the clock.

mod unix_time;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use prost_types::Timestamp;

pub use unix_time::UnixTime;

/// Converts nanoseconds since the Unix epoch to a timestamp.
pub fn from_nanos(nanos: i64) -> Timestamp {
    // The remainder of a division by 10^9 fits in an i32.
    let subsec_nanos = nanos.rem_euclid(1_000_000_000) as i32;
    Timestamp { seconds: nanos.div_euclid(1_000_000_000), nanos: subsec_nanos }
}

/// Converts a timestamp to nanoseconds since the Unix epoch.
pub fn to_nanos(time: &Timestamp) -> i64 {
    time.seconds.saturating_mul(1_000_000_000).saturating_add(i64::from(time.nanos))
}

/// Converts a wall-clock time to nanoseconds since the Unix epoch. Earlier times are clamped to 0.
pub fn unix_nanos(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    nanos(since)
}

/// Converts a duration to nanoseconds, saturating at `i64::MAX`.
pub fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// Converts a wall-clock time to a timestamp.
pub fn timestamp(time: SystemTime) -> Timestamp {
    from_nanos(unix_nanos(time))
}

/// Converts a protobuf duration to a [`Duration`]. Negative values are clamped to zero.
pub fn to_std(duration: &prost_types::Duration) -> Duration {
    let seconds = u64::try_from(duration.seconds).unwrap_or(0);
    let nanos = u32::try_from(duration.nanos).unwrap_or(0);
    Duration::new(seconds, nanos)
}

/// Converts a [`Duration`] to a protobuf duration.
pub fn to_proto(duration: Duration) -> prost_types::Duration {
    prost_types::Duration {
        seconds: i64::try_from(duration.as_secs()).unwrap_or(i64::MAX),
        nanos: duration.subsec_nanos().cast_signed(),
    }
}

/// Converts an optional protobuf duration, returning `default` if it is unset.
pub fn to_std_or(duration: Option<&prost_types::Duration>, default: Duration) -> Duration {
    duration.map_or(default, to_std)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nanoseconds_round_trip() {
        for nanos in [0, 1, -1, 1_500_000_000, 1_763_000_000_123_456_789] {
            assert_eq!(to_nanos(&from_nanos(nanos)), nanos);
        }
    }
}
