//! Timer for reconciling a service in the absence of changes.

use std::collections::BTreeMap;

use swarm_api::id::IdBuf;
use swarm_api::time::UnixTime;

/// The next wake-up time of each reconciled object. `None` cancels an earlier one.
pub(crate) type WakeupTimes<T> = BTreeMap<IdBuf<T>, Option<UnixTime>>;

/// Earliest requested wake-up time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WakeupTime(Option<UnixTime>);

impl WakeupTime {
    /// Requests a wake-up at `time`.
    pub(crate) fn request_at(&mut self, time: UnixTime) {
        self.0 = Some(self.0.map_or(time, |earliest| earliest.min(time)));
    }

    /// Returns the earliest requested time, if any.
    pub(crate) fn earliest(self) -> Option<UnixTime> {
        self.0
    }
}
