//! Which changes a node has applied. A change concerns the node, a message tells it of the change, and the node answers once its
//! networks are as the message says.

use std::collections::VecDeque;

/// The progress of one session's node. Changes are counted, messages have versions; both only grow.
#[derive(Debug, Default)]
pub(super) struct Progress {
    touched: u64,
    sent: VecDeque<Sent>,
    version: u64,
    applied: u64,
}

/// A message, and how many changes the node had been told of with it.
#[derive(Debug)]
struct Sent {
    version: u64,
    touched: u64,
}

impl Progress {
    /// Counts a change that concerns the node.
    pub(super) fn touch(&mut self) {
        self.touched += 1;
    }

    /// Number of changes that have concerned the node.
    pub(super) fn touched(&self) -> u64 {
        self.touched
    }

    /// Version of the newest message.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// The message of this version, and those before it, tell of the first so many changes.
    pub(super) fn record_sent(&mut self, version: u64, touched: u64) {
        self.version = self.version.max(version);
        self.sent.push_back(Sent { version: self.version, touched });
    }

    /// The node has applied this version. Returns how many changes are settled with it, if that is news.
    pub(super) fn record_applied(&mut self, version: u64) -> Option<u64> {
        // A node cannot have applied what it was not sent.
        self.applied = self.applied.max(version.min(self.version));
        self.settle()
    }

    /// Changes that have just been settled: they were in messages that the node has applied.
    pub(super) fn settle(&mut self) -> Option<u64> {
        let mut settled = None;
        while let Some(first) = self.sent.front().filter(|sent| sent.version <= self.applied) {
            settled = Some(first.touched);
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
        progress.touch();
        progress.record_sent(1, 1);
        progress.touch();
        progress.touch();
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
        progress.touch();
        progress.record_sent(progress.version(), 1);
        assert_eq!(progress.settle(), None, "the first message is not applied yet");
        assert_eq!(progress.record_applied(1), Some(1));
        progress.touch();
        progress.record_sent(progress.version(), 2);
        assert_eq!(progress.settle(), Some(2));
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
