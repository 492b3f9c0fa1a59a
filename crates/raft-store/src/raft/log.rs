//! Raft log storage. The full log is encrypted on disk and written by a single thread, and its tail
//! is cached in memory.
//!
//! The writer combines all queued jobs into one batch with one fsync. Writes are only acknowledged
//! once their batch is durable, and never again after a write has failed. The full log is read and
//! verified on open, which is cheap because it is purged after every snapshot.
//!
//! The log also stores *named records*, such as the vote. *Purging* removes the
//! oldest entries, and the *purge marker* is the named record with the ID of the last purged entry.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, RaftLogReader};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;

use self::change::Change;
use self::divergence::{Abandoned, DIVERGED_RECORD};
use self::sizes::EntrySizes;
use self::witnessed::{WITNESSED_RECORD, Witnessed};
use self::writer::{Job, Writer};
use super::reversion::Progress;
use super::wire::{EntryRecord, Identity, LogIdRecord, VoteRecord};
use super::{Entry, LogId, Types, Vote};
use crate::disk::database::{LogBackend, WriteOp};
use crate::disk::platform::{Platform, with_path};
use crate::disk::seal::{RecordError, Sealer};
use crate::error::report_fatal;

mod change;
pub(crate) mod divergence;
mod full_disk;
#[cfg(feature = "simulation")]
mod inspect;
pub(crate) mod offline;
mod sizes;
mod stamps;
mod witnessed;
mod writer;

/// Maximum bytes of durable entries cached for up-to-date followers and the state machine.
const CACHE_BYTES: usize = 8 << 20;
/// Maximum bytes returned by one replication read, unless a single entry is larger.
const MAX_READ_BYTES: usize = 1 << 20;
/// Bytes read per batch at startup and during re-encryption.
const SCAN_BATCH_BYTES: usize = 8 << 20;
/// Approximate memory that the cache needs for an entry, in addition to its command.
const ENTRY_OVERHEAD_BYTES: usize = 64;

const VOTE_RECORD: &str = "vote";
const COMMITTED_RECORD: &str = "committed";
const PURGED_RECORD: &str = "purged";
const IDENTITY_RECORD: &str = "identity";
/// Names of all named records.
const RECORD_NAMES: [&str; 6] = [
    VOTE_RECORD,
    COMMITTED_RECORD,
    PURGED_RECORD,
    IDENTITY_RECORD,
    WITNESSED_RECORD,
    DIVERGED_RECORD,
];

/// Handle to the Raft log. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Log(Arc<Shared>);

struct Shared {
    tail: Mutex<Tail>,
    jobs: mpsc::UnboundedSender<Job>,
    platform: Platform,
    /// Cleared on close, so that the file is released even if clones still exist.
    backend: Mutex<Option<Arc<dyn LogBackend>>>,
    sealer: Arc<Sealer>,
    /// Publishes the first unrecoverable storage error.
    fatal_error: watch::Sender<Option<String>>,
    /// Set during shutdown, when write failures are no longer fatal.
    closing: AtomicBool,
    witnessed_changed: Notify,
}

/// In-memory part of the log.
#[derive(Default)]
struct Tail {
    entries: BTreeMap<u64, Entry>,
    cached_bytes: usize,
    /// Sizes of all entries, including entries that are no longer cached.
    sizes: EntrySizes,
    /// Entries below this index are durable.
    durable_end: u64,
    last_log_id: Option<LogId>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// Whether `committed` has changed since it was persisted. It is written with the next batch,
    /// or after a delay: see `witnessed`.
    committed_dirty: bool,
    /// Start of the batch that is being written, if any.
    writing_since: Option<Instant>,
    witnessed: Witnessed,
    /// See [`Log::abandon`].
    is_abandoned: bool,
}

impl Tail {
    fn vote_term(&self) -> u64 {
        self.vote.map_or(0, |vote| vote.leader_id.term)
    }

    fn push(&mut self, entry: Entry) {
        self.cached_bytes += entry_size(&entry);
        self.sizes.push(entry.log_id.index, entry_size(&entry));
        self.last_log_id = Some(entry.log_id);
        self.entries.insert(entry.log_id.index, entry);
    }

    fn remove_range(&mut self, range: impl RangeBounds<u64>) {
        let indexes: Vec<u64> = self.entries.range(range).map(|(index, _)| *index).collect();
        for index in indexes {
            self.cached_bytes -= self.entries.remove(&index).as_ref().map_or(0, entry_size);
        }
    }

    /// Evicts the oldest durable entries until the cache is within its limit.
    fn evict(&mut self) {
        while self.cached_bytes > CACHE_BYTES {
            let Some((&oldest, _)) = self.entries.first_key_value() else { break };
            if oldest >= self.durable_end {
                break;
            }
            self.remove_range(..=oldest);
        }
    }
}

fn entry_size(entry: &Entry) -> usize {
    ENTRY_OVERHEAD_BYTES
        + match &entry.payload {
            EntryPayload::Normal(command) => command.0.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        }
}

/// Returns the encryption context that binds a record to its log index.
fn entry_context(index: u64) -> [u8; 12] {
    // The 4-byte prefix is followed by the 8-byte index, for which the dots are placeholders.
    let mut context = *b"log\0........";
    context[4..].copy_from_slice(&index.to_be_bytes());
    context
}

fn corruption_error(path: &Path, subject: &str, error: RecordError) -> io::Error {
    let message = format!("{} is corrupted: {subject}: {error}", path.display());
    io::Error::new(io::ErrorKind::InvalidData, message)
}

fn read_named<M: Message + Default>(
    backend: &dyn LogBackend,
    sealer: &Sealer,
    name: &str,
) -> io::Result<Option<M>> {
    let Some(record) = backend.get_named(name)? else { return Ok(None) };
    let plaintext = sealer.unseal(name.as_bytes(), &record);
    let plaintext = plaintext.map_err(|e| corruption_error(backend.path(), name, e))?;
    let message = M::decode(&*plaintext);
    message.map(Some).map_err(|_| corruption_error(backend.path(), name, RecordError::Malformed))
}

fn decode_entry(path: &Path, sealer: &Sealer, index: u64, record: &[u8]) -> io::Result<Entry> {
    unseal_entry(sealer, index, record)
        .map_err(|error| corruption_error(path, &format!("log entry {index}"), error))
}

fn unseal_entry(sealer: &Sealer, index: u64, record: &[u8]) -> Result<Entry, RecordError> {
    let plaintext = sealer.unseal(&entry_context(index), record)?;
    let record = EntryRecord::decode(&*plaintext).map_err(|_| RecordError::Malformed)?;
    let entry = record.into_entry().map_err(|_| RecordError::Malformed)?;
    if entry.log_id.index != index {
        return Err(RecordError::Malformed);
    }
    Ok(entry)
}

impl Log {
    /// Reads and verifies the log and starts the writer. Returns the log and its identity, if one
    /// was assigned. Later failures are reported through `fatal_error`. Blocking.
    pub(crate) fn open(
        platform: Platform,
        backend: Arc<dyn LogBackend>,
        sealer: Arc<Sealer>,
        fatal_error: watch::Sender<Option<String>>,
    ) -> io::Result<(Self, Option<Identity>)> {
        if let Some(record) = read_named(&*backend, &sealer, DIVERGED_RECORD)? {
            let error = Abandoned { path: backend.path().to_owned(), record };
            return Err(io::Error::new(io::ErrorKind::InvalidData, error));
        }

        let identity = read_named(&*backend, &sealer, IDENTITY_RECORD)?;
        let tail = restore_tail(&*backend, &sealer)?;

        let (jobs, queue) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared {
            tail: Mutex::new(tail),
            jobs,
            platform: platform.clone(),
            backend: Mutex::new(Some(Arc::clone(&backend))),
            sealer,
            fatal_error,
            closing: AtomicBool::new(false),
            witnessed_changed: Notify::new(),
        });

        backend.set_wait_when_full(true);
        Writer::start(&platform, Arc::downgrade(&shared), backend, queue)?;
        Ok((Self(shared), identity))
    }

    /// Persists the identity of the replica that owns the log.
    pub(crate) async fn set_identity(&self, identity: &Identity) -> io::Result<()> {
        self.write_named(IDENTITY_RECORD, identity.encode_to_vec()).await
    }

    /// Flushes pending writes, stops the writer and closes the file.
    pub(crate) async fn close(&self) {
        let (done, closed) = oneshot::channel();
        let backend = self.0.backend.lock().take();
        drop(backend);
        if self.0.jobs.send(Job::Stop(done)).is_ok() {
            // An error means that the writer has already stopped.
            let _ = closed.await;
        }
    }

    /// Re-encrypts all records that use previous data keys.
    pub(crate) async fn reseal(&self) -> io::Result<()> {
        let mut next_index = Some(0);
        while let Some(index) = next_index {
            let (done, result) = oneshot::channel();
            self.send(Job::Reseal(index, done))?;
            next_index = result.await.unwrap_or_else(|_| Err(closed_error()))?;
        }
        Ok(())
    }

    /// Returns the index of the last purged entry.
    pub(crate) fn purged_index(&self) -> Option<u64> {
        self.0.tail().purged.map(|log_id| log_id.index)
    }

    /// Returns the term of the vote and the last entry, which may not be durable yet.
    pub(crate) fn progress(&self) -> Progress {
        let tail = self.0.tail();
        Progress { term: tail.vote_term(), last: tail.last_log_id }
    }

    /// Like [`Self::progress`], but without the entries that a power failure would lose.
    pub(crate) fn durable_progress(&self) -> Progress {
        let tail = self.0.tail();
        // The cache can lack that entry, in which case the result understates the progress.
        let last_durable = tail.entries.range(..tail.durable_end).next_back();
        Progress { term: tail.vote_term(), last: last_durable.map(|(_, entry)| entry.log_id) }
    }

    /// Returns the index of the first entry that is not durable.
    pub(crate) fn durable_end(&self) -> u64 {
        self.0.tail().durable_end
    }

    /// Returns for how long the current write has been in progress, or zero if there is none.
    pub(crate) fn write_duration(&self) -> Duration {
        self.0.tail().writing_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns the total size in bytes of all entries.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.bytes_after(None)
    }

    /// Returns the total size in bytes of the entries after `index`, or of all if it is `None`.
    pub(crate) fn bytes_after(&self, index: Option<u64>) -> u64 {
        self.0.tail().sizes.bytes_after(index)
    }

    /// Returns the index up to which entries must be purged to leave at most `bytes`, or `None` if
    /// the log already fits.
    pub(crate) fn purge_index_to_fit(&self, bytes: u64) -> Option<u64> {
        self.0.tail().sizes.purge_index_to_fit(bytes)
    }

    async fn write_named(&self, name: &'static str, plaintext: Vec<u8>) -> io::Result<()> {
        self.write_changes(vec![Change::PutNamed { name, plaintext }]).await
    }

    async fn write_changes(&self, changes: Vec<Change>) -> io::Result<()> {
        let (done, result) = oneshot::channel();
        self.send(Job::Change(changes, done))?;
        result.await.unwrap_or_else(|_| Err(closed_error()))
    }

    fn send(&self, job: Job) -> io::Result<()> {
        self.0.jobs.send(job).map_err(|_| closed_error())
    }

    /// Reads the entries in `from..to`, stopping once `max_bytes` is reached.
    async fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        // Purged entries may still exist on disk.
        let from = self.purged_index().map_or(from, |purged| from.max(purged + 1));
        if from >= to {
            return Ok(Vec::new());
        }

        let (cached_from, mut cached) = self.0.tail().cached_range(from, to, max_bytes);
        if cached_from <= from {
            return Ok(cached);
        }

        // The beginning of the range has been evicted from the cache.
        let shared = Arc::clone(&self.0);
        let end = cached_from.min(to);
        let older = self.0.platform.run_blocking(move || shared.read_disk(from, end, max_bytes));
        let mut entries = older.await??;

        // If the disk read stopped at `max_bytes`, appending the cached entries would leave a gap.
        let bytes: usize = entries.iter().map(entry_size).sum();
        let reaches_cache = entries.last().is_none_or(|last| last.log_id.index + 1 == cached_from);
        if bytes < max_bytes && reaches_cache {
            entries.append(&mut cached);
        }
        Ok(entries)
    }
}

fn closed_error() -> io::Error {
    io::Error::other("raft log is closed")
}

fn restore_tail(backend: &dyn LogBackend, sealer: &Sealer) -> io::Result<Tail> {
    let purged = read_named::<LogIdRecord>(backend, sealer, PURGED_RECORD)?.map(LogId::from);
    let mut tail = Tail {
        purged,
        last_log_id: purged,
        vote: read_named::<VoteRecord>(backend, sealer, VOTE_RECORD)?.map(Vote::from),
        committed: read_named::<LogIdRecord>(backend, sealer, COMMITTED_RECORD)?.map(LogId::from),
        sizes: EntrySizes::starting_at(purged.map_or(0, |p| p.index + 1)),
        witnessed: Witnessed::restore(read_named(backend, sealer, WITNESSED_RECORD)?),
        ..Tail::default()
    };

    // Ignore any entries that remain before the purge marker.
    let mut next = purged.map_or(0, |p| p.index + 1);
    loop {
        let records = backend.read(next, u64::MAX, SCAN_BATCH_BYTES)?;
        if records.is_empty() {
            break;
        }

        for (index, record) in records {
            if index != next {
                let reason = format!("log entries before {index} are missing");
                return Err(corruption_error(backend.path(), &reason, RecordError::Malformed));
            }
            tail.push(decode_entry(backend.path(), sealer, index, &record)?);
            next = index + 1;
        }
        tail.durable_end = next;
        tail.evict();
    }

    tail.durable_end = tail.last_log_id.map_or(0, |l| l.index + 1);
    Ok(tail)
}

/// Re-encrypts one batch of records that use previous data keys, starting at index `from`. Returns
/// the writes and the index at which to continue. The first batch includes the named records.
fn reseal_batch(
    backend: &dyn LogBackend,
    sealer: &Sealer,
    from: u64,
) -> io::Result<(Vec<WriteOp>, Option<u64>)> {
    let path = backend.path();
    let mut writes = Vec::new();

    if from == 0 {
        for name in RECORD_NAMES {
            let record = backend.get_named(name)?.filter(|record| sealer.uses_old_key(record));
            if let Some(record) = record {
                let record =
                    sealer.reseal(name.as_bytes(), &record).map_err(|e| with_path(path, e))?;
                writes.push(WriteOp::PutNamed { name, record });
            }
        }
    }

    let mut next = None;
    for (index, record) in backend.read(from, u64::MAX, SCAN_BATCH_BYTES)? {
        if sealer.uses_old_key(&record) {
            let record =
                sealer.reseal(&entry_context(index), &record).map_err(|e| with_path(path, e))?;
            writes.push(WriteOp::Put { index, record });
        }
        next = Some(index + 1);
    }
    Ok((writes, next))
}

/// Returns the entries and the vote as they would be served to Raft.
#[cfg(test)]
pub(crate) fn contents(
    backend: &dyn LogBackend,
    sealer: &Sealer,
) -> io::Result<(Vec<Entry>, Option<Vote>)> {
    let tail = restore_tail(backend, sealer)?;
    Ok((tail.entries.into_values().collect(), tail.vote))
}

impl Tail {
    /// Returns the index at which the cache starts, and the cached entries in `from..to`, stopping
    /// once `max_bytes` is reached.
    fn cached_range(&self, from: u64, to: u64, max_bytes: usize) -> (u64, Vec<Entry>) {
        let start = match self.entries.first_key_value() {
            Some((first, _)) => *first,
            None => self.last_log_id.map_or(0, |l| l.index + 1),
        };

        let mut entries = Vec::new();
        let mut bytes = 0;
        let from = from.max(start);
        // `range` panics if the start is after the end.
        for (_, entry) in self.entries.range(from..to.max(from)) {
            bytes += entry_size(entry);
            entries.push(entry.clone());
            if bytes >= max_bytes {
                break;
            }
        }
        (start, entries)
    }
}

impl Shared {
    fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock()
    }

    fn backend(&self) -> io::Result<Arc<dyn LogBackend>> {
        let backend = self.backend.lock();
        backend.clone().ok_or_else(closed_error)
    }

    fn read_disk(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        let backend = self.backend()?;

        // Retry once: a key rotation may have re-encrypted the record and removed its old key after
        // it was read.
        let mut result = self.read_entries(&*backend, from, to, max_bytes);
        if result.is_err() {
            result = self.read_entries(&*backend, from, to, max_bytes);
        }

        result.inspect_err(|error| report_fatal(&self.fatal_error, error))
    }

    fn read_entries(
        &self,
        backend: &dyn LogBackend,
        from: u64,
        to: u64,
        max_bytes: usize,
    ) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for (index, record) in backend.read(from, to, max_bytes)? {
            entries.push(decode_entry(backend.path(), &self.sealer, index, &record)?);
        }
        Ok(entries)
    }
}

fn to_half_open(range: impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let (from, to) = to_half_open(range);
        self.read(from, to, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, MAX_READ_BYTES).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.tail().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let tail = self.0.tail();
        Ok(LogState { last_purged_log_id: tail.purged, last_log_id: tail.last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.write_named(VOTE_RECORD, VoteRecord::from(vote).encode_to_vec()).await?;
        self.0.tail().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut tail = self.0.tail();
        tail.committed = committed;
        tail.committed_dirty = true;

        // Only the commit index distinguishes an entry that other members have lost from one that a
        // new leader may replace.
        if !tail.witnessed.is_empty() {
            self.0.witnessed_changed.notify_one();
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.0.tail().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        {
            let mut tail = self.0.tail();
            for entry in &entries {
                tail.push(entry.clone());
            }
        }
        self.send(Job::Append(entries, callback))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |l| l.index + 1);
        self.write_changes(vec![Change::TruncateFrom(from)]).await?;

        let mut tail = self.0.tail();
        tail.remove_range(from..);
        tail.sizes.truncate(from);
        tail.durable_end = tail.durable_end.min(from);
        if tail.last_log_id.is_some_and(|l| l.index >= from) {
            tail.last_log_id = last.or(tail.purged);
        }
        Ok(())
    }

    async fn purge(&mut self, last_purged: LogId) -> io::Result<()> {
        let plaintext = LogIdRecord::from(&last_purged).encode_to_vec();
        let marker = Change::PutNamed { name: PURGED_RECORD, plaintext };

        // Do not wait for the write, because the core cannot send or respond during this call.
        // Later writes are ordered after the purge, and a purge lost in a crash is repeated.
        let (done, _) = oneshot::channel();
        self.send(Job::Change(vec![Change::PurgeTo(last_purged.index), marker], done))?;

        let mut tail = self.0.tail();
        tail.remove_range(..=last_purged.index);
        tail.sizes.purge(last_purged.index);
        tail.purged = Some(last_purged);

        // After installing a snapshot from the leader, the purge may extend past the end of the
        // log.
        if tail.last_log_id.is_none_or(|last| last.index <= last_purged.index) {
            tail.last_log_id = Some(last_purged);
            tail.durable_end = last_purged.index + 1;
        }
        Ok(())
    }
}
