//! Tracks which changes a node has applied. Each change is sent in a versioned message, and the
//! node acknowledges the version once its networks are configured accordingly. A change is settled
//! once its message is acknowledged.

use std::collections::VecDeque;

/// Maximum number of unacknowledged messages that are tracked individually. A node may never
/// acknowledge any.
const MAX_TRACKED_MESSAGES: usize = 64;

/// Progress of one session. Change numbers and message versions increase monotonically.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// Number of changes that have affected the node.
    change_count: u64,
    /// Messages that the node has not acknowledged, oldest first.
    sent: VecDeque<SentMessage>,
    /// Version of the last message sent.
    version: u64,
    /// Highest version that the node has acknowledged.
    applied_version: u64,
}

/// A sent message and the number of changes that it covers.
#[derive(Debug)]
struct SentMessage {
    version: u64,
    change_count: u64,
}

impl Progress {
    /// Counts a change that affects the node.
    pub(crate) fn count_change(&mut self) {
        self.change_count += 1;
    }

    /// Returns the number of changes that have affected the node.
    pub(crate) fn change_count(&self) -> u64 {
        self.change_count
    }

    /// Returns the latest message version.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Records that messages up to `version` cover the first `change_count` changes.
    pub(crate) fn record_sent(&mut self, version: u64, change_count: u64) {
        self.version = self.version.max(version);
        // If the queue is full, the new entry replaces the newest one. No change is lost: those of
        // the replaced entry settle when the new one is acknowledged.
        self.sent.truncate(MAX_TRACKED_MESSAGES - 1);
        self.sent.push_back(SentMessage { version: self.version, change_count });
    }

    /// Records that the node applied `version`. Returns the number of settled changes if it
    /// advanced.
    pub(crate) fn record_applied(&mut self, version: u64) -> Option<u64> {
        // Ignore versions that were never sent.
        self.applied_version = self.applied_version.max(version.min(self.version));
        self.settle()
    }

    /// Discards acknowledged messages and returns the number of settled changes if it advanced.
    pub(crate) fn settle(&mut self) -> Option<u64> {
        let mut settled = None;
        while let Some(first) = self.sent.front()
            && first.version <= self.applied_version
        {
            settled = Some(first.change_count);
            self.sent.pop_front();
        }
        settled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_settles_when_message_is_applied() {
        let mut progress = Progress::default();
        progress.count_change();
        progress.record_sent(1, 1);
        progress.count_change();
        progress.count_change();
        progress.record_sent(3, 3);
        assert_eq!(progress.record_applied(1), Some(1));
        assert_eq!(progress.record_applied(2), None);
        assert_eq!(progress.record_applied(3), Some(3));
        assert_eq!(progress.record_applied(3), None);
    }

    #[test]
    fn change_without_message_settles_with_previous_message() {
        let mut progress = Progress::default();
        progress.record_sent(1, 0);
        progress.count_change();
        progress.record_sent(progress.version(), 1);
        assert_eq!(progress.settle(), None, "the first message is not applied yet");
        assert_eq!(progress.record_applied(1), Some(1));
        progress.count_change();
        progress.record_sent(progress.version(), 2);
        assert_eq!(progress.settle(), Some(2));
    }

    #[test]
    fn unacknowledged_messages_are_bounded_and_never_settle_early() {
        let mut progress = Progress::default();
        (1..=1000).for_each(|number| progress.record_sent(number, number));
        assert_eq!(progress.sent.len(), MAX_TRACKED_MESSAGES);
        assert!(progress.record_applied(999) < Some(1000));
        assert_eq!(progress.record_applied(1000), Some(1000));
    }

    #[test]
    fn ignores_acknowledgment_of_unsent_version() {
        let mut progress = Progress::default();
        progress.record_sent(1, 1);
        assert_eq!(progress.record_applied(9), Some(1));
        progress.record_sent(2, 2);
        assert_eq!(progress.settle(), None);
    }
}
