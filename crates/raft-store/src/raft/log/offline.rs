//! Sequential access to the log of a stopped replica.

use std::io;

use super::{
    COMMITTED_RECORD, IDENTITY_RECORD, PURGED_RECORD, SCAN_BATCH_BYTES, VOTE_RECORD,
    corruption_error, decode_entry, read_named,
};
use crate::disk::database::{LogBackend, WriteOp};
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
    let read_index = |name| {
        Ok::<_, io::Error>(read_named::<LogIdRecord>(backend, sealer, name)?.map_or(0, |p| p.index))
    };
    Ok(LogMetadata {
        identity: read_named(backend, sealer, IDENTITY_RECORD)?,
        term: read_named::<VoteRecord>(backend, sealer, VOTE_RECORD)?.map_or(0, |b| b.term),
        commit_index: read_index(COMMITTED_RECORD)?,
        purged_index: read_index(PURGED_RECORD)?,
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
    let put_named = |name: &'static str, plaintext: Vec<u8>| {
        Ok::<_, io::Error>(WriteOp::PutNamed {
            name,
            record: sealer.seal(name.as_bytes(), &plaintext)?,
        })
    };
    backend.commit(vec![
        put_named(IDENTITY_RECORD, identity.encode_to_vec())?,
        put_named(VOTE_RECORD, VoteRecord::from(vote).encode_to_vec())?,
    ])
}
