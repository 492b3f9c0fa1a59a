//! The tables of the store. All functions block.
//!
//! A record is identified by its stream, time and ID, so adding it twice has no effect. It also has
//! a local sequence number, which other managers use as a replication cursor. A late record has an
//! old time but a new sequence number, so it is still replicated.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, RangeInclusive};
use std::path::Path;

use prost::Message;
use redb::backends::InMemoryBackend;
use redb::{
    CompactionMode, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable, Table,
    TableDefinition,
};
use swarm_api::id::random_id;
use swarm_api::time::UnixTime;
use swarm_controller::clock::Clock;
use swarm_raft_store::Cipher;
use swarm_rpc::{FetchHistoryResponse, HistoryCursor, HistoryRecord};

use super::stream::WEEK;
use super::{HistoryError, Stream};

/// The stream, the Unix time in nanoseconds, and the ID of a record.
type Key = (u32, i64, u64);
/// The key and the encrypted data of a record.
type Record = (Key, &'static [u8]);

/// The sequence numbers by key. It is small, so a query can skip records without reading them.
const INDEX: TableDefinition<'_, Key, u64> = TableDefinition::new("index");
/// The records by sequence number.
const JOURNAL: TableDefinition<'_, u64, Record> = TableDefinition::new("journal");
/// One encoded [`Metadata`].
const METADATA: TableDefinition<'_, (), &[u8]> = TableDefinition::new("metadata");

/// Size of redb's page cache. It is small, because the kernel caches the file too.
const CACHE_BYTES: usize = 1 << 20;
/// Size at which a replication response is complete. Its final record may exceed the limit.
const MAX_FETCH_BYTES: usize = 1 << 20;
/// Amount of data that is re-encrypted in one transaction.
const MAX_RESEAL_BYTES: usize = 4 << 20;
/// Space for the keys of a record in both tables and for the header of its page, in bytes.
const RECORD_OVERHEAD: usize = 128;
const PAGE_BYTES: usize = 4096;
/// Length of the periods in which usage is written to the disk once, in nanoseconds. A commit writes
/// about 40 kB, and an idle cluster adds a frame every ten seconds.
const SYNC_PERIOD_NANOS: i64 = 300 * 1_000_000_000;
/// Sequence numbers that are skipped when a file is opened. Other managers may have seen those of the
/// frames that a crash has lost, and would not fetch new records with the same numbers.
const SKIPPED_SEQUENCES: u64 = 1 << 20;

#[derive(Clone, PartialEq, Message)]
struct Metadata {
    /// Random ID of this file. A rebuilt store has a new one, which invalidates the cursors that
    /// other managers have for it.
    #[prost(string, tag = "1")]
    store_id: String,
    /// The last sequence number that was assigned.
    #[prost(uint64, tag = "2")]
    sequence: u64,
    #[prost(btree_map = "uint32, message", tag = "3")]
    streams: BTreeMap<u32, StreamState>,
    /// The replication cursor for each peer, by node ID.
    #[prost(btree_map = "string, message", tag = "4")]
    cursors: BTreeMap<String, HistoryCursor>,
}

/// Times are Unix times in nanoseconds.
#[derive(Clone, Copy, PartialEq, Message)]
struct StreamState {
    /// Sum of [`disk_bytes`] over the records.
    #[prost(uint64, tag = "1")]
    bytes: u64,
    /// The time from which the stream is complete, apart from the limits. It starts as the creation
    /// time of this store, and moves back when an older history has been replicated.
    #[prost(int64, tag = "2")]
    started_at: i64,
    /// Earlier records were dropped because of [`Stream::max_bytes`].
    #[prost(int64, tag = "3")]
    truncated_before: i64,
}

/// An open store.
pub(super) struct Database {
    redb: redb::Database,
    /// The stored metadata, plus the replication progress that has not been written yet.
    metadata: Metadata,
    /// The period of [`SYNC_PERIOD_NANOS`] in which the last commit was written to the disk.
    synced_period: Option<i64>,
    clock: Clock,
    cipher: Cipher,
}

impl Database {
    /// Opens or creates the file, and verifies all its checksums.
    pub(super) fn open(path: &Path, clock: Clock, cipher: Cipher) -> Result<Self, HistoryError> {
        let is_new = !path.exists();
        let mut redb = redb::Builder::new().set_cache_size(CACHE_BYTES).create(path)?;
        if !is_new {
            redb.check_integrity()?;
        }
        Self::load(redb, clock, cipher)
    }

    pub(super) fn in_memory(clock: Clock, cipher: Cipher) -> Result<Self, HistoryError> {
        Self::load(redb::Builder::new().create_with_backend(InMemoryBackend::new())?, clock, cipher)
    }

    /// Creates the missing tables, and reads or initializes the metadata.
    fn load(redb: redb::Database, clock: Clock, cipher: Cipher) -> Result<Self, HistoryError> {
        // Only a write transaction creates tables, and a reader fails if one is missing.
        let transaction = redb.begin_write()?;
        transaction.open_table(INDEX)?;
        transaction.open_table(JOURNAL)?;

        let mut table = transaction.open_table(METADATA)?;
        let stored = table.get(())?.map(|data| Metadata::decode(data.value())).transpose();
        let stored = stored.map_err(|error| HistoryError::Damaged(error.to_string()))?;
        let mut metadata = match stored {
            Some(stored) => Metadata { sequence: stored.sequence + SKIPPED_SEQUENCES, ..stored },
            None => Metadata { store_id: random_id(), ..Metadata::default() },
        };

        let empty = StreamState { started_at: clock.now().as_nanos(), ..StreamState::default() };
        for stream in Stream::ALL {
            metadata.streams.entry(stream.number()).or_insert(empty);
        }

        table.insert((), metadata.encode_to_vec().as_slice())?;
        drop(table);
        transaction.commit()?;
        Ok(Self { redb, metadata, synced_period: None, clock, cipher })
    }

    pub(super) fn reader(&self) -> Result<Reader<'_>, HistoryError> {
        let transaction = self.redb.begin_read()?;
        Ok(Reader {
            index: transaction.open_table(INDEX)?,
            journal: transaction.open_table(JOURNAL)?,
            metadata: &self.metadata,
            cipher: &self.cipher,
            now: self.clock.now(),
        })
    }

    /// Commits `change` and the removal of the records that exceed a limit. Returns the last
    /// sequence number.
    pub(super) fn write(
        &mut self,
        change: impl FnOnce(&mut Writer<'_>) -> Result<(), HistoryError>,
    ) -> Result<u64, HistoryError> {
        let mut transaction = self.redb.begin_write()?;

        // The writer changes a copy of the metadata, which is discarded if the transaction fails.
        let mut writer = Writer {
            index: transaction.open_table(INDEX)?,
            journal: transaction.open_table(JOURNAL)?,
            metadata: self.metadata.clone(),
            cipher: &self.cipher,
            now: self.clock.now(),
            retention_time: self.clock.retention_time(),
            has_changed: false,
            needs_sync: false,
        };

        change(&mut writer)?;
        for stream in Stream::ALL {
            writer.apply_limits(stream)?;
        }

        let period = Some(writer.now.as_nanos() / SYNC_PERIOD_NANOS);
        let needs_sync = writer.needs_sync || period != self.synced_period;

        // A cursor alone is not worth an fsync, so it is stored with the next record. After a
        // crash, the old cursor only fetches duplicates, which are ignored.
        let (metadata, has_changed) = writer.finish();
        if has_changed {
            if !needs_sync {
                // The commit stays in memory until a later one is written, or the file is closed.
                transaction.set_durability(Durability::None).map_err(redb::Error::from)?;
            }
            transaction.open_table(METADATA)?.insert((), metadata.encode_to_vec().as_slice())?;
            transaction.commit()?;
            self.synced_period = period;
        } else {
            transaction.abort()?;
        }

        self.metadata = metadata;
        Ok(self.metadata.sequence)
    }

    /// Encrypts all records with the current key. It commits in batches, because the file must hold
    /// both versions of a record until the commit. After an interruption, it can be repeated.
    pub(super) fn reseal(&mut self) -> Result<(), HistoryError> {
        let mut next: u64 = 0;
        loop {
            let transaction = self.redb.begin_write()?;
            let mut journal = transaction.open_table(JOURNAL)?;

            // The table cannot be modified during an iteration, so the batch is collected first.
            let mut batch = Vec::new();
            let mut bytes = 0;
            for entry in journal.range(next..)? {
                let (sequence, record) = entry?;
                let key = record.value().0;
                let data = seal(&self.cipher, key, &unseal(&self.cipher, record.value())?)?;
                bytes += data.len();
                batch.push((sequence.value(), key, data));
                if bytes >= MAX_RESEAL_BYTES {
                    break;
                }
            }

            if batch.is_empty() {
                return Ok(());
            }
            for (sequence, key, data) in batch {
                journal.insert(sequence, (key, data.as_slice()))?;
                next = sequence + 1;
            }

            // The table borrows the transaction, which `commit` consumes.
            drop(journal);
            transaction.commit()?;
        }
    }

    /// Returns the unused parts of the file to the file system.
    pub(super) fn compact(&mut self) -> Result<(), HistoryError> {
        self.redb.compact(CompactionMode::Balanced)?;
        Ok(())
    }
}

/// A consistent view of the store.
pub struct Reader<'a> {
    index: ReadOnlyTable<Key, u64>,
    journal: ReadOnlyTable<u64, Record>,
    metadata: &'a Metadata,
    cipher: &'a Cipher,
    now: UnixTime,
}

impl Reader<'_> {
    pub(crate) fn now(&self) -> UnixTime {
        self.now
    }

    /// Calls `visit` with the time and decrypted data of each record in `period`, newest first,
    /// until it breaks. Records with an ID that fails `is_selected` are skipped without being read.
    pub(crate) fn scan(
        &self,
        stream: Stream,
        period: RangeInclusive<UnixTime>,
        is_selected: impl Fn(u64) -> bool,
        visit: impl FnMut(UnixTime, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), HistoryError> {
        scan(&self.index, &self.journal, self.cipher, stream, period, is_selected, visit)
    }

    /// Returns the time before which records of the stream may be missing.
    pub(crate) fn complete_since(&self, stream: Stream) -> UnixTime {
        let state = self.metadata.streams.get(&stream.number()).copied().unwrap_or_default();
        let stored = UnixTime::from_nanos(state.started_at.max(state.truncated_before));
        stored.max(self.now - stream.retention()).min(self.now)
    }

    /// Returns the position up to which the records of another manager have been copied.
    pub(crate) fn cursor(&self, node_id: &str) -> Option<HistoryCursor> {
        self.metadata.cursors.get(node_id).cloned()
    }

    /// Returns the records after `cursor` in the order of their insertion, decrypted. Without a
    /// valid cursor, it starts at the beginning.
    pub(crate) fn fetch(
        &self,
        cursor: Option<&HistoryCursor>,
    ) -> Result<FetchHistoryResponse, HistoryError> {
        // A cursor is invalid if this store was rebuilt (another ID) or restored from a backup (the
        // cursor is ahead).
        let Metadata { store_id, sequence: last, .. } = self.metadata;
        let cursor = cursor.filter(|c| c.store_id == *store_id && c.sequence <= *last);
        let mut sequence = cursor.map_or(0, |cursor| cursor.sequence);

        let mut records = Vec::new();
        let mut bytes = 0;
        for entry in self.journal.range(sequence + 1..)? {
            let (number, record) = entry?;
            let (stream, unix_nanos, id) = record.value().0;
            let data = unseal(self.cipher, record.value())?;
            bytes += data.len() + RECORD_OVERHEAD;
            records.push(HistoryRecord { stream, unix_nanos, id, data });
            sequence = number.value();
            if bytes >= MAX_FETCH_BYTES {
                break;
            }
        }

        // The peer may adopt these times only once it has all records, so a partial response omits
        // them.
        let mut complete_since = BTreeMap::new();
        if bytes < MAX_FETCH_BYTES {
            // The last numbers may have been skipped.
            sequence = *last;
            for stream in Stream::ALL {
                complete_since.insert(stream.number(), self.complete_since(stream).as_nanos());
            }
        }

        let cursor = Some(HistoryCursor { store_id: store_id.clone(), sequence });
        Ok(FetchHistoryResponse { records, cursor, complete_since })
    }
}

/// A write transaction. Its changes are committed together or not at all.
pub struct Writer<'a> {
    index: Table<'a, Key, u64>,
    journal: Table<'a, u64, Record>,
    metadata: Metadata,
    cipher: &'a Cipher,
    now: UnixTime,
    /// The time from which the age of records is measured. Unlike `now`, it ignores a recent
    /// forward step of the clock.
    retention_time: UnixTime,
    /// Whether a record was added or removed.
    has_changed: bool,
    /// Whether an event or a failure was added, which a crash must not lose.
    needs_sync: bool,
}

impl Writer<'_> {
    /// Like [`Reader::scan`], for all IDs.
    pub(crate) fn scan(
        &self,
        stream: Stream,
        period: RangeInclusive<UnixTime>,
        visit: impl FnMut(UnixTime, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), HistoryError> {
        scan(&self.index, &self.journal, self.cipher, stream, period, |_| true, visit)
    }

    /// Adds a record. Duplicates, and records that the limits have already dropped, are ignored
    /// without an error.
    pub(crate) fn insert(
        &mut self,
        stream: Stream,
        time: UnixTime,
        id: u64,
        data: &[u8],
    ) -> Result<(), HistoryError> {
        // Another manager may still have a dropped record, and would send it back and forth.
        let key = (stream.number(), time.as_nanos(), id);
        let is_dropped = time <= self.expired_until(stream)?
            || time.as_nanos() < self.state(stream).truncated_before;
        if is_dropped || self.index.get(key)?.is_some() {
            return Ok(());
        }

        let data = seal(self.cipher, key, data)?;
        self.metadata.sequence += 1;
        self.index.insert(key, self.metadata.sequence)?;
        self.journal.insert(self.metadata.sequence, (key, data.as_slice()))?;
        self.state(stream).bytes += disk_bytes(&data);
        self.has_changed = true;
        self.needs_sync |= matches!(stream, Stream::Events | Stream::Failures);
        Ok(())
    }

    /// Adds the records that the manager `node_id` has returned for `cursor`, and advances the
    /// cursor. The response is ignored if `cursor` is no longer the stored one.
    pub(crate) fn merge(
        &mut self,
        node_id: &str,
        cursor: Option<&HistoryCursor>,
        response: FetchHistoryResponse,
    ) -> Result<(), HistoryError> {
        // If this store was rebuilt during the request, it needs the earlier records too.
        if self.metadata.cursors.get(node_id) != cursor {
            return Ok(());
        }

        for record in &response.records {
            // A peer with a later version may have streams that this version does not know.
            if let Some(stream) = Stream::from_number(record.stream) {
                let time = UnixTime::from_nanos(record.unix_nanos);
                self.insert(stream, time, record.id, &record.data)?;
            }
        }

        // This store now has all records of the peer, so it is complete as far back as the peer.
        for (number, since) in response.complete_since {
            if let Some(state) = self.metadata.streams.get_mut(&number) {
                state.started_at = state.started_at.min(since);
            }
        }

        self.metadata.cursors.insert(node_id.to_owned(), response.cursor.unwrap_or_default());
        Ok(())
    }

    /// Forgets the cursors of managers that are not in `node_ids`.
    pub(crate) fn retain_cursors(&mut self, node_ids: &[String]) {
        self.metadata.cursors.retain(|id, _| node_ids.contains(id));
    }

    fn state(&mut self, stream: Stream) -> &mut StreamState {
        self.metadata.streams.entry(stream.number()).or_default()
    }

    /// Returns the time of the newest record up to `until`, or the epoch if there is none.
    pub(crate) fn newest(&self, stream: Stream, until: UnixTime) -> Result<UnixTime, HistoryError> {
        let period = UnixTime::EPOCH..=until.max(UnixTime::EPOCH);
        let newest = self.index.range(keys(stream, &period))?.next_back().transpose()?;
        Ok(newest.map_or(UnixTime::EPOCH, |(key, _)| UnixTime::from_nanos(key.value().1)))
    }

    /// Returns the time up to which records have expired.
    ///
    /// A frame is kept until it has been summarized, for at most a week. Otherwise, a long outage
    /// would delete the usage of the hour before it.
    fn expired_until(&self, stream: Stream) -> Result<UnixTime, HistoryError> {
        let expired = self.retention_time - stream.retention();
        let Some(summary) = stream.summary() else { return Ok(expired) };
        Ok(expired.min(self.newest(summary, self.now)?).max(self.retention_time - WEEK))
    }

    /// Removes the expired records, and then the oldest ones until the stream is within its size.
    fn apply_limits(&mut self, stream: Stream) -> Result<(), HistoryError> {
        let expired = UnixTime::EPOCH..=self.expired_until(stream)?;
        while self.remove_oldest(stream, expired.clone())?.is_some() {}

        // Records from a clock that was far ahead would otherwise displace all current ones.
        let future = self.now + stream.retention()..=UnixTime::MAX;
        while self.state(stream).bytes > stream.max_bytes() {
            if self.remove_oldest(stream, future.clone())?.is_some() {
                continue;
            }

            let Some(time) = self.remove_oldest(stream, UnixTime::EPOCH..=UnixTime::MAX)? else {
                return Err(HistoryError::Damaged("an empty stream has a size".into()));
            };

            // This stops `insert` from accepting the record again, and lets queries report the gap.
            self.state(stream).truncated_before = time.saturating_add(1);
        }
        Ok(())
    }

    /// Removes the oldest record in `period`, and returns its Unix time in nanoseconds.
    fn remove_oldest(
        &mut self,
        stream: Stream,
        period: RangeInclusive<UnixTime>,
    ) -> Result<Option<i64>, HistoryError> {
        if period.is_empty() {
            return Ok(None);
        }

        let mut entries = self.index.range(keys(stream, &period))?;
        let oldest = entries.next().transpose()?.map(|(key, number)| (key.value(), number.value()));
        drop(entries);
        let Some((key, sequence)) = oldest else { return Ok(None) };

        self.index.remove(key)?;
        let bytes = self.journal.remove(sequence)?.map_or(0, |record| disk_bytes(record.value().1));
        let state = self.state(stream);
        state.bytes = state.bytes.saturating_sub(bytes);
        self.has_changed = true;
        Ok(Some(key.1))
    }

    /// Closes the tables. Returns the new metadata, and whether a record was added or removed.
    fn finish(self) -> (Metadata, bool) {
        (self.metadata, self.has_changed)
    }
}

/// Implements [`Reader::scan`] for the tables of both kinds of transaction.
fn scan(
    index: &impl ReadableTable<Key, u64>,
    journal: &impl ReadableTable<u64, Record>,
    cipher: &Cipher,
    stream: Stream,
    period: RangeInclusive<UnixTime>,
    is_selected: impl Fn(u64) -> bool,
    mut visit: impl FnMut(UnixTime, &[u8]) -> ControlFlow<()>,
) -> Result<(), HistoryError> {
    if period.is_empty() {
        return Ok(());
    }

    for entry in index.range(keys(stream, &period))?.rev() {
        let (key, sequence) = entry?;
        let (_, time, id) = key.value();
        if !is_selected(id) {
            continue;
        }

        let Some(record) = journal.get(sequence.value())? else {
            return Err(HistoryError::Damaged("a record of the index is missing".into()));
        };
        if visit(UnixTime::from_nanos(time), &unseal(cipher, record.value())?).is_break() {
            break;
        }
    }
    Ok(())
}

fn seal(cipher: &Cipher, key: Key, data: &[u8]) -> Result<Vec<u8>, HistoryError> {
    cipher.seal(&context(key), data).map_err(HistoryError::Io)
}

/// Decrypts a record. Data that cannot be decrypted counts as damage.
fn unseal(cipher: &Cipher, (key, data): (Key, &[u8])) -> Result<Vec<u8>, HistoryError> {
    cipher.unseal(&context(key), data).map_err(|error| HistoryError::Damaged(error.to_string()))
}

/// Returns the encryption context, which binds encrypted data to its record.
fn context((stream, time, id): Key) -> Vec<u8> {
    format!("history/{stream}/{time}/{id}").into_bytes()
}

/// Returns the index range of `period`, for all IDs.
fn keys(stream: Stream, period: &RangeInclusive<UnixTime>) -> RangeInclusive<Key> {
    let first = (stream.number(), period.start().as_nanos(), 0);
    first..=(stream.number(), period.end().as_nanos(), u64::MAX)
}

/// Estimates the space that a record takes. Small records share pages, which are half full after a
/// split, and a large one gets a page whose size is a power of two.
fn disk_bytes(data: &[u8]) -> u64 {
    let bytes = data.len() + RECORD_OVERHEAD;
    (if bytes < PAGE_BYTES { bytes * 2 } else { bytes.next_power_of_two() }) as u64
}
