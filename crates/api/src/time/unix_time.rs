//! The wall-clock time that decisions receive as an argument.

use std::ops::{Add, AddAssign, Sub};
use std::time::{Duration, SystemTime};

use prost_types::Timestamp;

/// A wall-clock time with nanosecond resolution. The default is the Unix epoch.
///
/// Arithmetic saturates, unlike that of [`SystemTime`], because timestamps come from other nodes
/// and durations from specs, and neither may cause a panic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixTime(i64);

impl UnixTime {
    /// The start of 1970 in UTC.
    pub const EPOCH: Self = Self(0);
    /// The latest time, in the year 2262.
    pub const MAX: Self = Self(i64::MAX);

    /// Creates a time from nanoseconds since the Unix epoch.
    pub const fn from_nanos(nanos: i64) -> Self {
        Self(nanos)
    }

    /// Returns the nanoseconds since the Unix epoch, which are negative for earlier times.
    pub const fn as_nanos(self) -> i64 {
        self.0
    }

    /// Returns the time that has passed since `earlier`. It is zero if `earlier` is later, as it
    /// can be when it was recorded by another clock.
    pub fn saturating_duration_since(self, earlier: Self) -> Duration {
        if self <= earlier {
            return Duration::ZERO;
        }
        Duration::from_nanos(self.0.abs_diff(earlier.0))
    }
}

impl Add<Duration> for UnixTime {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(super::nanos(duration)))
    }
}

impl AddAssign<Duration> for UnixTime {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for UnixTime {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(super::nanos(duration)))
    }
}

impl From<SystemTime> for UnixTime {
    /// Clamps a time before the epoch to the epoch.
    fn from(time: SystemTime) -> Self {
        Self(super::unix_nanos(time))
    }
}

impl From<UnixTime> for SystemTime {
    /// Clamps a time before the epoch to the epoch.
    fn from(time: UnixTime) -> Self {
        SystemTime::UNIX_EPOCH + time.saturating_duration_since(UnixTime::EPOCH)
    }
}

impl From<&Timestamp> for UnixTime {
    fn from(time: &Timestamp) -> Self {
        Self(super::to_nanos(time))
    }
}

impl From<Timestamp> for UnixTime {
    fn from(time: Timestamp) -> Self {
        Self::from(&time)
    }
}

impl From<UnixTime> for Timestamp {
    fn from(time: UnixTime) -> Self {
        super::from_nanos(time.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_saturates() {
        let time = UnixTime::from_nanos(5);
        let hostile = UnixTime::from(Timestamp { seconds: i64::MIN, nanos: 0 });

        assert_eq!(time + Duration::MAX, UnixTime::MAX);
        assert_eq!(hostile - Duration::MAX, hostile);
        assert_eq!(UnixTime::MAX.saturating_duration_since(hostile).as_nanos(), u64::MAX.into());
    }

    #[test]
    fn no_time_has_passed_since_a_later_time() {
        let earlier = UnixTime::from_nanos(5);
        let later = earlier + Duration::from_nanos(3);

        assert_eq!(later.saturating_duration_since(earlier), Duration::from_nanos(3));
        assert_eq!(earlier.saturating_duration_since(later), Duration::ZERO);
    }
}
