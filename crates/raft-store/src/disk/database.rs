//! Database interface for the log: indexed records, a few named records, and durable atomic
//! batches.
//!
//! All calls are blocking. Records are opaque at this layer; `raft::log` encrypts and verifies
//! them. See ADR 1 for the reasons behind the backend choice.

use std::io;
use std::path::Path;

/// Single operation in a write batch.
pub(crate) enum WriteOp {
    /// Stores a log record.
    Put { index: u64, record: Vec<u8> },
    /// Removes all records at or after this index.
    TruncateFrom(u64),
    /// Removes all records up to and including this index.
    PurgeTo(u64),
    /// Stores a named record.
    PutNamed { name: &'static str, record: Vec<u8> },
}

/// Storage backend for the log. Errors include the database path.
pub(crate) trait LogBackend: Send + Sync {
    /// Applies `writes` atomically and in order. They are durable when this method returns.
    fn commit(&self, writes: Vec<WriteOp>) -> io::Result<()>;
    /// Reads the log records in `from..to` in order, stopping once `max_bytes` is reached. Returns
    /// at least one record if the range is not empty.
    fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<(u64, Vec<u8>)>>;
    /// Returns the named record, if it exists.
    fn get_named(&self, name: &str) -> io::Result<Option<Vec<u8>>>;
    /// Returns the database path, for use in error messages.
    fn path(&self) -> &Path;
    /// Sets whether writes on a full disk block until space is available instead of failing.
    fn set_wait_when_full(&self, _enabled: bool) {}
    /// Returns whether a write is blocked on a full disk.
    fn is_waiting_for_space(&self) -> bool {
        false
    }
    /// Returns the number of bytes allocated to the database on disk.
    fn allocated_bytes(&self) -> u64 {
        0
    }
    /// Returns whether preallocation is unavailable, in which case the database competes with other
    /// files for free space.
    fn preallocation_failed(&self) -> bool {
        false
    }
}
