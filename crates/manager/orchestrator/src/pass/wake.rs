//! Timer for reconciling a service in the absence of changes.

/// Earliest requested wake-up time, in nanoseconds since the epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WakeupTime(Option<i64>);

impl WakeupTime {
    /// Requests a wake-up at `time`.
    pub(crate) fn request_at(&mut self, time: i64) {
        self.0 = Some(self.0.map_or(time, |earliest| earliest.min(time)));
    }

    /// Returns the earliest requested time, if any.
    pub(crate) fn earliest(self) -> Option<i64> {
        self.0
    }
}
