//! Snapshot encoding as a stream of chunks, and the file that stores the latest snapshot.
//!
//! The file contains the magic (8 bytes), a random ID (16) and a sequence of frames, each with a
//! length (4), a kind (1) and an encrypted record. The frames are the header (`c`), data chunks
//! (`d`) and an end marker (`e`). The file is replaced atomically by a rename.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::rand;
use parking_lot::Mutex;
use prost::Message;
use prost::encoding::{encode_varint, encoded_len_varint};
use swarm_disk::is_full as is_disk_full;
use swarm_throttle::Backoff;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::wire::{AppliedRequest, SnapshotEnd, SnapshotHeader, SnapshotItem, WireError};
use super::{LogId, SnapshotMeta};
use crate::disk::platform::{Platform, with_path};
use crate::disk::seal::{RecordError, Sealer};
use crate::tables::object::KIND_COUNT;
use crate::tables::state::State;
use crate::tables::version::{check_readable, unsupported};
use crate::tables::{migrate, object};
use swarm_api::{Kind, Object};

/// Maximum size of a snapshot chunk in bytes.
pub const CHUNK_BYTES: usize = 1 << 20;

const MAGIC: &[u8; 8] = b"swsnap\x001";
const FILE_NAME: &str = "snapshot";
const HEADER_FRAME: u8 = b'c';
const DATA_FRAME: u8 = b'd';
const END_FRAME: u8 = b'e';
/// Maximum frame size in bytes: a chunk or the header, plus overhead.
const MAX_FRAME_SIZE: u32 = 4 << 20;

/// Delay before retrying a snapshot write on a full disk.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delays before retrying a snapshot write that failed for another reason than a full disk.
const BACKOFF: Backoff = Backoff::new(RETRY_DELAY, Duration::from_secs(60));

/// The kinds of objects in a snapshot, which are all except `Unknown`.
const KINDS: [Kind; KIND_COUNT - 1] = [
    Kind::Node,
    Kind::Service,
    Kind::Task,
    Kind::Network,
    Kind::Secret,
    Kind::Config,
    Kind::Cluster,
    Kind::AuditBatch,
    Kind::Stack,
    Kind::StackManifest,
    Kind::Volume,
    Kind::NotificationTarget,
    Kind::Certificate,
    Kind::StackMigration,
    Kind::StoredClient,
    Kind::StoredSession,
    Kind::StoredProvider,
    Kind::UsedToken,
    Kind::Person,
];

/// Returns the number of items in a snapshot of `state`.
pub(crate) fn item_count(state: &State) -> u64 {
    let objects: usize = KINDS.iter().map(|kind| state.table(*kind).len()).sum();
    (objects + state.requests().count()) as u64
}

/// Protobuf key of [`SnapshotItem::object`]: field number 1 and wire type 2 (length-delimited).
const ITEM_OBJECT: u8 = (1 << 3) | 2;

/// Encodes a [`SnapshotItem`] without cloning the object.
fn encode_object(out: &mut Vec<u8>, object: &Object) {
    let length = object.encoded_len() as u64;
    // The item consists of the one-byte key, the object's length and the object.
    let item_length = 1 + encoded_len_varint(length) as u64 + length;
    encode_varint(item_length, out);
    out.push(ITEM_OBJECT);
    encode_varint(length, out);
    object.encode_raw(out);
}

fn encode_request(out: &mut Vec<u8>, (id, version): (&str, u64)) {
    let request = Some(AppliedRequest { id: id.to_owned(), version });
    out.extend_from_slice(&SnapshotItem { object: None, request }.encode_length_delimited_to_vec());
}

/// Encodes the state in chunks of exactly [`CHUNK_BYTES`], except for the last chunk.
pub(crate) fn encode_chunks(state: &State) -> impl Iterator<Item = Vec<u8>> {
    let mut objects = KINDS.into_iter().flat_map(|kind| state.table(kind).iter());
    let mut requests = state.requests();
    let mut pending = Vec::new();

    std::iter::from_fn(move || {
        while pending.len() < CHUNK_BYTES {
            if let Some(object) = objects.next() {
                encode_object(&mut pending, object);
            } else if let Some(request) = requests.next() {
                encode_request(&mut pending, request);
            } else {
                break;
            }
        }

        // An item may span chunks: return at most one chunk, and keep the rest for the next call.
        if pending.is_empty() {
            return None;
        }
        let remainder = pending.split_off(pending.len().min(CHUNK_BYTES));
        Some(std::mem::replace(&mut pending, remainder))
    })
}

/// Rebuilds a state from snapshot chunks.
#[derive(Default)]
pub(crate) struct SnapshotDecoder {
    state: State,
    /// Received bytes that do not form a complete item yet.
    pending: Vec<u8>,
    item_count: u64,
}

impl SnapshotDecoder {
    pub(crate) fn new(header: &SnapshotHeader) -> Self {
        let mut decoder = Self::default();
        decoder.state.terms = header.terms.clone().into();
        decoder
    }

    pub(crate) fn add_chunk(&mut self, chunk: &[u8]) -> Result<(), WireError> {
        self.pending.extend_from_slice(chunk);

        let mut remaining = &self.pending[..];
        loop {
            let mut body = remaining;
            // A length prefix that spans two chunks is decoded once the next chunk arrives.
            let Ok(length) = prost::decode_length_delimiter(&mut body) else { break };
            let Some(encoded) = body.get(..length) else { break };
            let item = decode_item(encoded).map_err(|_| WireError("snapshot"))?;
            insert_item(&mut self.state, item)?;
            self.item_count += 1;
            remaining = &body[length..];
        }

        self.pending = remaining.to_vec();
        Ok(())
    }

    pub(crate) fn finish(mut self, version: u64, end: SnapshotEnd) -> Result<State, WireError> {
        if !self.pending.is_empty() || self.item_count != end.item_count {
            return Err(WireError("snapshot"));
        }
        self.state.version = version;
        Ok(self.state)
    }
}

fn decode_item(encoded: &[u8]) -> Result<SnapshotItem, prost::DecodeError> {
    let mut item = SnapshotItem::decode(encoded)?;
    if let Some(object) = &mut item.object {
        migrate::snapshot_object(object, encoded)?;
    }
    Ok(item)
}

fn insert_item(state: &mut State, item: SnapshotItem) -> Result<(), WireError> {
    match item {
        SnapshotItem { object: Some(object), .. } if object::kind(&object) != Kind::Unknown => {
            let previous_version = None;
            state.put(state.compact(object, previous_version));
        }
        SnapshotItem { request: Some(request), object: None } => {
            state.record_request(&request.id, request.version);
        }
        SnapshotItem { .. } => return Err(WireError("snapshot")),
    }
    Ok(())
}

/// File that stores the latest snapshot.
#[derive(Clone)]
pub(crate) struct SnapshotFile {
    dir: PathBuf,
    sealer: Arc<Sealer>,
    platform: Platform,
    /// Serializes replacements, which share one temporary file. Holds the last log ID of the latest
    /// snapshot.
    write_lock: Arc<Mutex<Option<LogId>>>,
    /// Cancels retries on shutdown.
    closing: CancellationToken,
}

impl SnapshotFile {
    pub(crate) fn new(dir: &Path, sealer: Arc<Sealer>) -> Self {
        Self {
            dir: dir.to_owned(),
            sealer,
            platform: Platform::Host,
            write_lock: Arc::default(),
            closing: CancellationToken::new(),
        }
    }

    /// Uses `platform` instead of the host.
    pub(crate) fn with_platform(self, platform: Platform) -> Self {
        Self { platform, ..self }
    }

    /// Returns the file size in bytes, or 0 if the file is missing or simulated.
    pub(crate) fn size_bytes(&self) -> u64 {
        std::fs::metadata(self.dir.join(FILE_NAME)).map_or(0, |file| file.len())
    }

    /// Runs the blocking `work`, which replaces the snapshot. Transient failures, such as exhausted
    /// disk space, descriptors or memory, are retried until shutdown: an error would stop the
    /// replica, while the old snapshot and the log remain valid. Corruption is returned as an
    /// error.
    pub(crate) async fn write_with_retry(
        &self,
        work: impl Fn(&Self) -> io::Result<()> + Clone + Send + 'static,
    ) -> io::Result<()> {
        let mut attempts = 0;
        loop {
            let file = self.clone();
            let attempt = work.clone();
            let error = match self.platform.run_blocking(move || attempt(&file)).await? {
                Err(error) if is_transient(&error) && !self.closing.is_cancelled() => error,
                result => return result,
            };

            // Repeat the warning at exponentially increasing intervals.
            attempts += 1;
            if u32::is_power_of_two(attempts) {
                tracing::warn!(%error, attempts, "failed to write snapshot; retrying");
            }

            let delay = if is_disk_full(&error) { RETRY_DELAY } else { BACKOFF.delay(attempts) };
            let _ = timeout(delay, self.closing.cancelled()).await;
        }
    }

    /// Cancels retries because the replica is shutting down.
    pub(crate) fn cancel_retries(&self) {
        self.closing.cancel();
    }

    /// Durably replaces the snapshot, unless a newer one has already been written. Blocking.
    pub(crate) fn write(&self, meta: &SnapshotMeta, state: &State) -> io::Result<()> {
        let mut last_written = self.write_lock.lock();

        // A write that waited for disk space may be older than a snapshot that was received from
        // the leader in the meantime. Writing it would lose data, because the log entries between
        // the two snapshots have been purged.
        if meta.last_log_id < *last_written {
            return Ok(());
        }

        self.platform
            .replace_file(&self.dir, FILE_NAME, |file| self.write_to(file, meta, state))?;
        *last_written = meta.last_log_id;
        Ok(())
    }

    /// Re-encrypts the snapshot if any frame uses a previous data key. Blocking.
    pub(crate) fn reseal(&self) -> io::Result<()> {
        let _guard = self.write_lock.lock();
        let path = self.dir.join(FILE_NAME);
        let Some(mut old) = self.platform.open_file(&path)? else { return Ok(()) };

        let frames = FrameReader::open(&mut old).map_err(|e| with_path(&path, e))?;
        let is_outdated = frames.any(|record| self.sealer.uses_old_key(record));
        if !is_outdated.map_err(|e| with_path(&path, e))? {
            return Ok(());
        }

        // `replace_file` calls the closure a second time if the disk is full, so the closure must
        // open the old file itself in order to read it from the start.
        self.platform.replace_file(&self.dir, FILE_NAME, |file| {
            let mut old = self.platform.open_file(&path)?.ok_or(io::ErrorKind::NotFound)?;
            let mut frames = FrameReader::open(&mut old)?;

            file.write_all(MAGIC)?;
            file.write_all(&frames.file_id)?;
            loop {
                let Frame { kind, context, record } = frames.next()?;
                write_frame(file, kind, &self.sealer.reseal(&context, &record)?)?;
                if kind == END_FRAME {
                    return Ok(());
                }
            }
        })
    }

    fn write_to(&self, file: &mut dyn Write, meta: &SnapshotMeta, state: &State) -> io::Result<()> {
        let mut id = [0; 16];
        rand::fill(&mut id).map_err(|_| io::Error::other("failed to generate random bytes"))?;
        file.write_all(MAGIC)?;
        file.write_all(&id)?;

        let mut number = 0;
        let mut write_next_frame = |kind: u8, plaintext: &[u8]| {
            let record = self.sealer.seal(&frame_context(&id, number, kind), plaintext)?;
            number += 1;
            write_frame(&mut *file, kind, &record)
        };

        write_next_frame(HEADER_FRAME, &SnapshotHeader::new(meta, state).encode_to_vec())?;
        for chunk in encode_chunks(state) {
            write_next_frame(DATA_FRAME, &chunk)?;
        }
        write_next_frame(END_FRAME, &SnapshotEnd { item_count: item_count(state) }.encode_to_vec())
    }

    /// Reads and verifies the snapshot, or returns `None` if it does not exist. Blocking.
    pub(crate) fn read(&self) -> io::Result<Option<(SnapshotMeta, State)>> {
        let path = self.dir.join(FILE_NAME);
        match self.platform.open_file(&path)? {
            Some(file) => self.read_from(file).map(Some).map_err(|e| with_path(&path, e)),
            None => Ok(None),
        }
    }

    fn read_from(&self, mut file: impl Read) -> io::Result<(SnapshotMeta, State)> {
        let mut frames = FrameReader::open(&mut file)?;

        let (HEADER_FRAME, header) = frames.next_unsealed(&self.sealer)? else {
            return Err(malformed());
        };
        let header = SnapshotHeader::decode(&*header).map_err(|_| malformed())?;
        check_readable(&header.cluster_version).map_err(unsupported)?;
        let version = header.version;
        let mut decoder = SnapshotDecoder::new(&header);
        let meta = header.into_meta().map_err(|_| malformed())?;

        let end = loop {
            match frames.next_unsealed(&self.sealer)? {
                (DATA_FRAME, chunk) => decoder.add_chunk(&chunk).map_err(|_| malformed())?,
                (END_FRAME, end) => break SnapshotEnd::decode(&*end).map_err(|_| malformed())?,
                _ => return Err(malformed()),
            }
        };

        let state = decoder.finish(version, end).map_err(|_| malformed())?;
        Ok((meta, state))
    }
}

/// An encrypted frame of a snapshot file.
struct Frame {
    kind: u8,
    /// Binds the record to its file, position and kind.
    context: [u8; 25],
    record: Vec<u8>,
}

/// Reader for the encrypted frames of a snapshot file.
struct FrameReader<'a, R> {
    file: &'a mut R,
    file_id: [u8; 16],
    next_frame_number: u64,
}

impl<'a, R: Read> FrameReader<'a, R> {
    fn open(file: &'a mut R) -> io::Result<Self> {
        let mut magic = [0; 8];
        let mut file_id = [0; 16];
        file.read_exact(&mut magic).map_err(map_eof)?;
        file.read_exact(&mut file_id).map_err(map_eof)?;
        if magic != *MAGIC {
            return Err(malformed());
        }
        Ok(Self { file, file_id, next_frame_number: 0 })
    }

    fn next(&mut self) -> io::Result<Frame> {
        let (kind, record) = read_frame(self.file)?;
        let context = frame_context(&self.file_id, self.next_frame_number, kind);
        self.next_frame_number += 1;
        Ok(Frame { kind, context, record })
    }

    /// Returns the kind and the plaintext of the next frame.
    fn next_unsealed(&mut self, sealer: &Sealer) -> io::Result<(u8, Vec<u8>)> {
        let Frame { kind, context, record } = self.next()?;
        let plaintext = sealer.unseal(&context, &record).map_err(corruption_error)?;
        Ok((kind, plaintext))
    }

    /// Returns whether any remaining record matches `predicate`.
    fn any(mut self, predicate: impl Fn(&[u8]) -> bool) -> io::Result<bool> {
        loop {
            let frame = self.next()?;
            if predicate(&frame.record) {
                return Ok(true);
            }
            if frame.kind == END_FRAME {
                return Ok(false);
            }
        }
    }
}

fn write_frame(file: &mut (impl Write + ?Sized), kind: u8, record: &[u8]) -> io::Result<()> {
    let length = u32::try_from(record.len()).map_err(io::Error::other)?;
    file.write_all(&length.to_be_bytes())?;
    file.write_all(&[kind])?;
    file.write_all(record)
}

fn read_frame(file: &mut impl Read) -> io::Result<(u8, Vec<u8>)> {
    let mut prefix = [0; 5];
    file.read_exact(&mut prefix).map_err(map_eof)?;
    let [length @ .., kind] = prefix;
    let length = u32::from_be_bytes(length);
    if length > MAX_FRAME_SIZE {
        return Err(malformed());
    }

    let mut record = vec![0; length as usize];
    file.read_exact(&mut record).map_err(map_eof)?;
    Ok((kind, record))
}

/// Returns the file ID (16 bytes), the frame number (8) and the kind (1), concatenated.
fn frame_context(id: &[u8; 16], number: u64, kind: u8) -> [u8; 25] {
    let mut context = [0; 25];
    context[..16].copy_from_slice(id);
    context[16..24].copy_from_slice(&number.to_be_bytes());
    context[24] = kind;
    context
}

fn is_transient(error: &io::Error) -> bool {
    error.kind() != io::ErrorKind::InvalidData
}

fn corruption_error(error: RecordError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("snapshot is corrupted: {error}"))
}

fn malformed() -> io::Error {
    corruption_error(RecordError::Malformed)
}

fn map_eof(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => corruption_error(RecordError::Truncated),
        _ => error,
    }
}
