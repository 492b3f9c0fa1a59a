//! The progress that this member has seen of its peers, which reveals a revert of their disks.
//!
//! It is stored, so that it outlasts a power failure of all members. It is added to the next batch
//! of the log, and so costs a separate sync only at the end of a burst of writes. The same sync
//! stores the commit index.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use prost::Message;

use super::Log;
use super::change::Change;
use crate::raft::reversion::Progress;
use crate::raft::wire::{Stamps, WitnessedRecord};

pub(super) const WITNESSED_RECORD: &str = "witnessed";

/// Delay before a change is written separately, in which a batch of the log may include it.
const FLUSH_DELAY: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Witnessed {
    /// By Raft ID. The member's own ID has the progress that it has lost in a revert.
    members: BTreeMap<u64, Progress>,
    pub(super) stamps: Stamps,
    pub(super) is_dirty: bool,
}

impl Witnessed {
    pub(super) fn restore(record: Option<WitnessedRecord>) -> Self {
        let WitnessedRecord { members, stamps } = record.unwrap_or_default();
        let members = members.into_iter().map(|(id, progress)| (id, progress.into())).collect();
        Self { members, stamps, is_dirty: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the write that stores the changes since the last call, if there are any.
    pub(super) fn take_change(&mut self) -> Option<Change> {
        if !std::mem::take(&mut self.is_dirty) {
            return None;
        }

        let members = self.members.iter().map(|(id, progress)| (*id, (*progress).into())).collect();
        let plaintext = WitnessedRecord { members, stamps: self.stamps.clone() }.encode_to_vec();
        Some(Change::PutNamed { name: WITNESSED_RECORD, plaintext })
    }
}

impl Log {
    /// Returns the highest progress that is known of each member, by Raft ID.
    pub(crate) fn witnessed(&self) -> BTreeMap<u64, Progress> {
        self.0.tail().witnessed.members.clone()
    }

    /// Records that the member `raft_id` has made `progress` durable.
    pub(crate) fn witness(&self, raft_id: u64, progress: Progress) {
        let witnessed = &mut self.0.tail().witnessed;
        let known = witnessed.members.entry(raft_id).or_default();
        let merged = known.merge(progress);

        if merged != *known {
            *known = merged;
            witnessed.is_dirty = true;
            self.0.witnessed_changed.notify_one();
        }
    }

    /// Forgets the members that have left the group.
    pub(crate) fn retain_witnessed(&self, is_member: impl Fn(&u64) -> bool) {
        self.0.tail().witnessed.members.retain(|id, _| is_member(id));
    }

    /// Waits for a change, and then until it is durable.
    pub(crate) async fn store_next_witnessed(&self) -> io::Result<()> {
        self.0.witnessed_changed.notified().await;
        self.0.platform.sleep(FLUSH_DELAY).await;

        let is_dirty = {
            let tail = self.0.tail();
            tail.witnessed.is_dirty || tail.committed_dirty
        };
        if !is_dirty {
            return Ok(());
        }

        // The writer adds both records to any batch, even an empty one.
        self.write_changes(Vec::new()).await
    }
}
