//! Sequential access to the log of a stopped replica.

use std::io;

use super::change::Change;
use super::{
    COMMITTED_RECORD, IDENTITY_RECORD, PURGED_RECORD, SCAN_BATCH_BYTES, VOTE_RECORD,
    corruption_error, decode_entry, read_named,
};
use crate::disk::database::LogBackend;
use crate::disk::seal::{RecordError, Sealer};
use crate::raft::wire::{Identity, LogIdRecord, VoteRecord};
use crate::raft::{Entry, Vote};
use prost::Message;

/// Values of a log's named records.
pub(crate) struct LogMetadata {
    pub(crate) identity: Option<Identity>,
    pub(crate) term: u64,
    /// Last persisted commit index, which may be behind the actual commit index.
    pub(crate) commit_index: u64,
    pub(crate) purged_index: u64,
}

/// Reads the named records. Blocking.
pub(crate) fn read_metadata(backend: &dyn LogBackend, sealer: &Sealer) -> io::Result<LogMetadata> {
    let identity = read_named(backend, sealer, IDENTITY_RECORD)?;
    let vote = read_named::<VoteRecord>(backend, sealer, VOTE_RECORD)?;
    let committed = read_named::<LogIdRecord>(backend, sealer, COMMITTED_RECORD)?;
    let purged = read_named::<LogIdRecord>(backend, sealer, PURGED_RECORD)?;

    Ok(LogMetadata {
        identity,
        term: vote.map_or(0, |vote| vote.term),
        commit_index: committed.map_or(0, |log_id| log_id.index),
        purged_index: purged.map_or(0, |log_id| log_id.index),
    })
}

/// Calls `visit` for each entry starting at `from`, in order. Fails if the log has a gap. Blocking.
pub(crate) fn scan(
    backend: &dyn LogBackend,
    sealer: &Sealer,
    from: u64,
    mut visit: impl FnMut(Entry) -> io::Result<()>,
) -> io::Result<()> {
    let mut next = from;
    loop {
        let records = backend.read(next, u64::MAX, SCAN_BATCH_BYTES)?;
        if records.is_empty() {
            return Ok(());
        }

        for (index, record) in records {
            if index != next {
                let reason = format!("log entries before {index} are missing");
                return Err(corruption_error(backend.path(), &reason, RecordError::Malformed));
            }
            visit(decode_entry(backend.path(), sealer, index, &record)?)?;
            next = index + 1;
        }
    }
}

/// Initializes an empty log with its identity and a vote that prevents a return to an earlier term.
pub(crate) fn initialize(
    backend: &dyn LogBackend,
    sealer: &Sealer,
    identity: &Identity,
    vote: &Vote,
) -> io::Result<()> {
    let identity = Change::PutNamed { name: IDENTITY_RECORD, plaintext: identity.encode_to_vec() };
    let vote =
        Change::PutNamed { name: VOTE_RECORD, plaintext: VoteRecord::from(vote).encode_to_vec() };
    backend.commit(vec![identity.seal(sealer)?, vote.seal(sealer)?])
}
