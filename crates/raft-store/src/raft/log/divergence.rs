//! Detects a log that contradicts that of another member, and takes it out of use.
//!
//! Raft assumes that an ID names one entry, and that every leader has all committed entries, so it
//! compares only IDs and skips what is committed. A reverted machine can break both assumptions:
//!
//! - A leader that is restored from a snapshot of its memory writes the same IDs again.
//! - Reverted members can elect a leader that lacks an entry, while its only holder is away.
//!
//! The replicas would then apply different commands without any error. The log that is on the wrong
//! side is *abandoned* instead: the replica stops, and its next start fails to open the log.

use std::path::PathBuf;

use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use prost::Message;

use super::change::Change;
use super::writer::Job;
use super::{Log, Tail};
use crate::error::report_fatal;
use crate::raft::wire::DivergedRecord;
use crate::raft::{Entry, LogId, Types};

pub(super) const DIVERGED_RECORD: &str = "diverged";

/// The side whose log is wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Divergence {
    /// The leader has written two different entries with one ID.
    Leader,
    /// The group has continued without an entry that this member has committed.
    Follower,
    /// This member has another command than the group for one ID, but has not committed it.
    UncommittedEntry,
}

impl Divergence {
    /// Describes the situation of the member whose log is wrong.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Leader => "this manager was reverted to a snapshot while it was the leader",
            Self::Follower => "this manager has writes that the others have lost in a revert",
            Self::UncommittedEntry => "this manager has an entry from a leader that was reverted",
        }
    }
}

/// The error for opening a log that was abandoned.
#[derive(Debug, thiserror::Error)]
#[error("{} is unusable: {}", .path.display(), .record.reason)]
pub(crate) struct Abandoned {
    pub(crate) path: PathBuf,
    pub(crate) record: DivergedRecord,
}

/// Only commands are compared, because versions may encode a membership differently.
fn checksum(entry: &Entry) -> u32 {
    match &entry.payload {
        EntryPayload::Normal(command) => crc32fast::hash(&command.0),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// Returns whether one log cannot contain both entries, because terms never decrease along a log.
fn exclude_each_other(a: LogId, b: LogId) -> bool {
    let (earlier, later) = (a.min(b), a.max(b));
    earlier.leader_id.term < later.leader_id.term && earlier.index >= later.index
}

impl Tail {
    fn cached(&self, log_id: LogId) -> Option<&Entry> {
        self.entries.get(&log_id.index).filter(|entry| entry.log_id == log_id)
    }
}

impl Log {
    /// Returns the checksum of an entry, if it is in memory.
    pub(crate) fn checksum(&self, log_id: LogId) -> Option<u32> {
        let entry = self.0.tail().cached(log_id).cloned();
        entry.as_ref().map(checksum)
    }

    /// Compares this log with a leader's `request`, whose previous entry has `prev_checksum`.
    pub(crate) fn find_divergence(
        &self,
        request: &AppendEntriesRequest<Types>,
        prev_checksum: Option<u32>,
    ) -> Option<Divergence> {
        let term = request.vote.leader_id.term;
        let (own_term, committed) = {
            let tail = self.0.tail();
            (tail.vote_term(), tail.committed.max(tail.purged))
        };
        // A deposed leader may lack committed entries, and the core rejects it anyway.
        if term < own_term || committed.is_some_and(|id| term < id.leader_id.term) {
            return None;
        }

        let entry_ids = request.entries.iter().map(|entry| entry.log_id);
        let mut ids = request.prev_log_id.into_iter().chain(entry_ids);

        // The leader's log excludes an entry that this member has committed.
        if committed.is_some_and(|committed| ids.any(|id| exclude_each_other(id, committed))) {
            return Some(Divergence::Follower);
        }

        // One ID has two different commands. If the ID is from the current term, this leader wrote
        // both. Otherwise, the leader's version prevails.
        let forked = self.first_different_entry(request, prev_checksum)?;
        if forked.leader_id.term == term {
            Some(Divergence::Leader)
        } else if Some(forked) <= committed {
            Some(Divergence::Follower)
        } else {
            Some(Divergence::UncommittedEntry)
        }
    }

    /// Returns the first ID for which the leader has another command than this log. Only entries in
    /// memory are compared.
    fn first_different_entry(
        &self,
        request: &AppendEntriesRequest<Types>,
        prev_checksum: Option<u32>,
    ) -> Option<LogId> {
        if let (Some(prev), Some(theirs)) = (request.prev_log_id, prev_checksum)
            && self.checksum(prev).is_some_and(|own| own != theirs)
        {
            return Some(prev);
        }

        let differs =
            |entry: &&Entry| self.checksum(entry.log_id).is_some_and(|own| own != checksum(entry));
        request.entries.iter().find(differs).map(|entry| entry.log_id)
    }

    /// Stops the replica with a fatal error, and makes the next [`Log::open`] fail.
    pub(crate) fn abandon(&self, divergence: Divergence) {
        if std::mem::replace(&mut self.0.tail().is_abandoned, true) {
            return;
        }

        // Closing the log finishes this write. If it is closed already, the next start finds the
        // same contradiction.
        let reason = divergence.reason();
        let has_lost_writes = divergence == Divergence::Follower;
        let plaintext = DivergedRecord { reason: reason.into(), has_lost_writes }.encode_to_vec();
        let marker = Change::PutNamed { name: DIVERGED_RECORD, plaintext };
        let (done, _) = tokio::sync::oneshot::channel();
        let _ = self.send(Job::Change(vec![marker], done));

        let message = format!("{reason}: restart the daemon to copy the state from the others");
        report_fatal(&self.0.fatal_error, message);
    }

    /// Returns whether the log must no longer be offered to other members.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.0.tail().is_abandoned
    }
}
