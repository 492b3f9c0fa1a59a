//! What the log needs of a database: ordered records, a few named ones, and batches that are on
//! disk when they return.
//!
//! Blocking. Records are opaque here: `raft::log` seals and checks them. Chosen by measurement: see
//! ADR 1.

use std::io;
use std::path::Path;

/// One change to the database.
pub(crate) enum Write {
    /// A log record.
    Put { index: u64, record: Vec<u8> },
    /// Removes the records from this index on.
    TruncateFrom(u64),
    /// Removes the records up to and with this index.
    PurgeTo(u64),
    /// A named record.
    Set { name: &'static str, record: Vec<u8> },
}

/// A database. Errors name its file.
pub(crate) trait LogBackend: Send + Sync {
    /// All of `writes`, in order, or none; on disk when it returns.
    fn commit(&self, writes: Vec<Write>) -> io::Result<()>;
    /// Log records from `from` up to, not including, `to`, in order; at least one if there is one,
    /// and no more once `limit` bytes are reached.
    fn read(&self, from: u64, to: u64, limit: usize) -> io::Result<Vec<(u64, Vec<u8>)>>;
    /// A named record.
    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>>;
    /// The path of the file or folder, for messages.
    fn path(&self) -> &Path;
    /// Whether writes that find the disk full wait for room, from now on, or fail.
    fn set_wait_when_full(&self, _enabled: bool) {}
    /// Whether a write waits for room.
    fn is_waiting(&self) -> bool {
        false
    }
    /// Bytes of the disk that nobody can take from it.
    fn allocated_bytes(&self) -> u64 {
        0
    }
    /// Whether its disk has no room of its own for it: then it has what is free, as all others do.
    fn preallocation_failed(&self) -> bool {
        false
    }
}
