//! Transaction batches. Each transaction runs on the result of the previous ones, and all are
//! committed as one command with one sync.
//!
//! `committer` fills and proposes batches; this module performs no I/O. Transactions appear
//! sequential to their callers, while replicas only observe the final state. A batch modifies a
//! private copy of the tables, which equals the result of applying its command, so the proposer
//! does not need to apply it again.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use prost::bytes::Bytes;
use rustc_hash::FxHashMap;
use swarm_api::Kind;
use swarm_api::time::UnixTime;

use super::apply::AppliedCommand;
use super::command;
use super::key::Key;
use super::state::State;
use crate::error::StoreError;
use crate::tables::change::{Action, Change};
use crate::tables::transaction::{Transaction, UndoRecord};
use crate::tables::view::View;

/// Size of a command without its actions, in bytes.
const COMMAND_OVERHEAD: usize = 64;

/// Transactions based on `base` that are applied together at `index`.
pub(crate) struct Batch {
    base: View,
    /// Moved into the running transaction. Remains `None` if that transaction panics.
    working_view: Option<View>,
    index: u64,
    /// Wall-clock time of the first transaction, used for the whole batch.
    now: UnixTime,
    /// The written objects, in order of first write.
    writes: Vec<UndoRecord>,
    /// Position of each object in `writes`. Empty until there is a second transaction.
    positions: FxHashMap<(Kind, Key), usize>,
    encoded_bytes: usize,
    transaction_count: usize,
    request_ids: Vec<String>,
}

/// Batch that is ready to be proposed.
pub(crate) struct FinishedBatch {
    pub(crate) base: Arc<State>,
    pub(crate) applied: AppliedCommand,
    index: u64,
    now: UnixTime,
    request_ids: Vec<String>,
}

impl Batch {
    pub(crate) fn new(base: View, index: u64, now: UnixTime) -> Self {
        Self {
            working_view: Some(base.clone()),
            base,
            index,
            now,
            writes: Vec::new(),
            positions: FxHashMap::default(),
            encoded_bytes: COMMAND_OVERHEAD,
            transaction_count: 0,
            request_ids: Vec::new(),
        }
    }

    /// Returns whether a transaction panicked, in which case the batch cannot be committed.
    pub(crate) fn is_aborted(&self) -> bool {
        self.working_view.is_none()
    }

    /// Returns the number of transactions in the batch.
    pub(crate) fn transaction_count(&self) -> usize {
        self.transaction_count
    }

    /// Returns whether adding `bytes` would exceed a command size of `limit` bytes.
    pub(crate) fn would_exceed(&self, bytes: usize, limit: usize) -> bool {
        self.encoded_bytes + bytes > limit
    }

    /// Returns the version at which the request was or will be applied.
    pub(crate) fn request_version(&self, request_id: &str) -> Option<u64> {
        self.working_view.as_ref()?.request_version(request_id)
    }

    /// Starts a transaction, which must be committed or rolled back. Returns `None` if the batch is
    /// aborted. Objects written in the batch already have their final version, so updates based on
    /// older versions are rejected.
    pub(crate) fn begin(&mut self) -> Option<Transaction> {
        let working = self.working_view.take()?;
        Some(Transaction::new(self.base.clone(), working, self.index, self.now))
    }

    /// Discards a transaction's writes.
    pub(crate) fn rollback(&mut self, transaction: Transaction) {
        self.working_view = Some(transaction.undo());
    }

    /// Adds a transaction's writes to the batch. `bytes` is their encoded size.
    pub(crate) fn commit(
        &mut self,
        transaction: Transaction,
        bytes: usize,
        request_id: Option<&str>,
    ) {
        self.encoded_bytes += bytes + request_id.map_or(0, str::len);
        self.transaction_count += 1;

        let (mut working, touched) = transaction.into_parts();
        self.add_writes(touched);
        if let Some(request_id) = request_id {
            self.request_ids.push(request_id.to_owned());
            Arc::make_mut(&mut working.0).record_request(request_id, self.index);
        }
        self.working_view = Some(working);
    }

    /// Merges a transaction's writes into the batch's, keeping one record per object.
    fn add_writes(&mut self, writes: Vec<UndoRecord>) {
        if self.writes.is_empty() {
            self.writes = writes;
            return;
        }

        // Most batches have one transaction, so `positions` is filled only when a second one
        // arrives. Add the writes of the first one if they are still missing.
        let unindexed = self.writes.iter().enumerate().skip(self.positions.len());
        self.positions.extend(unindexed.map(|(position, write)| (write.key, position)));
        for write in writes {
            match self.positions.entry(write.key) {
                Entry::Occupied(entry) => self.writes[*entry.get()].after = write.after,
                Entry::Vacant(entry) => {
                    entry.insert(self.writes.len());
                    self.writes.push(write);
                }
            }
        }
    }

    /// Computes the net change for each modified object. Returns `None` if the batch has no effect.
    pub(crate) fn finish(self) -> Option<FinishedBatch> {
        let mut state = self.working_view?.0;
        let changes: Vec<_> = self.writes.into_iter().filter_map(net_change).collect();

        if changes.is_empty() && self.request_ids.is_empty() {
            return None;
        }

        Arc::make_mut(&mut state).version = self.index;
        Some(FinishedBatch {
            base: self.base.0,
            applied: AppliedCommand { state, changes },
            index: self.index,
            now: self.now,
            request_ids: self.request_ids,
        })
    }
}

/// Returns the overall change to an object, or `None` if the batch created and removed it again.
fn net_change(write: UndoRecord) -> Option<Change> {
    let (action, object) = match (&write.before, write.after) {
        (None, None) => return None,
        (None, Some(object)) => (Action::Created, object),
        (Some(_), Some(object)) => (Action::Updated, object),
        (Some(old), None) => (Action::Removed, Arc::clone(old)),
    };
    Some(Change { action, object, old: write.before })
}

impl FinishedBatch {
    pub(crate) fn index(&self) -> u64 {
        self.index
    }

    /// Encodes the command for replication.
    pub(crate) fn encode_command(&self) -> Bytes {
        command::encode(&self.applied.changes, &self.request_ids, self.index, self.now)
    }
}

/// Returns [`StoreError::TooLarge`] if `bytes` do not fit in a command of `limit` bytes.
pub(crate) fn check_size(bytes: usize, limit: usize) -> Result<(), StoreError> {
    let size = bytes + COMMAND_OVERHEAD;
    if size > limit { Err(StoreError::TooLarge { size, limit }) } else { Ok(()) }
}
