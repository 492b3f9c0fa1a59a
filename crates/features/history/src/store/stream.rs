//! The kinds of records, and their limits.

use std::time::Duration;

const MIB: u64 = 1 << 20;
const HOUR: Duration = Duration::from_secs(3600);
pub(super) const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

/// A sequence of records of one kind. Each has separate limits, so that a service in a crash loop
/// cannot displace the events of nodes. The numbers are stored and sent to other managers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// Encoded [`swarm_rpc::HistoryEvent`]s.
    Events = 0,
    /// Encoded [`swarm_rpc::TaskFailure`]s.
    Failures = 1,
    /// The [frames](crate::usage::frame) of usage, by the interval that they cover.
    TenSeconds = 2,
    Minutes = 3,
    TenMinutes = 4,
    Hours = 5,
}

impl Stream {
    pub(crate) const ALL: [Self; 6] = [
        Self::Events,
        Self::Failures,
        Self::TenSeconds,
        Self::Minutes,
        Self::TenMinutes,
        Self::Hours,
    ];

    /// Returns `None` for a stream of a later version.
    pub(crate) fn from_number(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|stream| stream.number() == number)
    }

    pub(crate) fn number(self) -> u32 {
        self as u32
    }

    /// Returns the stream that summarizes this one.
    pub(crate) fn summary(self) -> Option<Self> {
        match self {
            Self::TenSeconds => Some(Self::Minutes),
            Self::Minutes => Some(Self::TenMinutes),
            Self::TenMinutes => Some(Self::Hours),
            Self::Events | Self::Failures | Self::Hours => None,
        }
    }

    /// Returns the age at which records expire.
    pub(crate) fn retention(self) -> Duration {
        match self {
            Self::Events | Self::Failures | Self::Hours => WEEK,
            Self::TenSeconds => HOUR / 6,
            Self::Minutes => HOUR * 3,
            Self::TenMinutes => HOUR * 24,
        }
    }

    /// Returns the disk space above which the oldest records are dropped. The streams of usage have
    /// enough for 2,000 nodes and services.
    pub(crate) fn max_bytes(self) -> u64 {
        match self {
            Self::Events | Self::TenSeconds => 8 * MIB,
            Self::Failures => 32 * MIB,
            Self::Minutes => 23 * MIB,
            Self::TenMinutes => 19 * MIB,
            Self::Hours => 22 * MIB,
        }
    }
}
