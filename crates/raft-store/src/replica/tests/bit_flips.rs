//! Bit flip tests for a small log and snapshot. Every flip must be detected or harmless, and must
//! never return wrong data.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};

use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::vote::leader_id_std::CommittedLeaderId;
use redb::{BackendError, StorageBackend};
use swarm_api::object::Stored;

use super::memory_disk::MemoryDisk;
use super::*;
use crate::disk::redb::Redb;
use crate::raft::log::contents;
use crate::raft::{Command, Entry, LogId, SnapshotMeta, Vote};
use crate::tables::state::State;

const PAGE_SIZE: usize = 4096;
const SECTOR_SIZE: usize = 512;

/// Storage with one flipped bit. Writes are stored in an overlay.
#[derive(Debug)]
struct FlippedFile {
    original: Arc<Vec<u8>>,
    /// Byte offset and bit index.
    flip: Option<(usize, u8)>,
    overlay: Mutex<BTreeMap<usize, Vec<u8>>>,
    length: AtomicUsize,
}

impl FlippedFile {
    fn new(original: &Arc<Vec<u8>>, flip: Option<(usize, u8)>) -> Self {
        let length = AtomicUsize::new(original.len());
        Self { original: Arc::clone(original), flip, overlay: Mutex::default(), length }
    }

    fn page(&self, overlay: &BTreeMap<usize, Vec<u8>>, page: usize) -> Vec<u8> {
        if let Some(content) = overlay.get(&page) {
            return content.clone();
        }
        let start = (page * PAGE_SIZE).min(self.original.len());
        let mut content =
            self.original[start..(start + PAGE_SIZE).min(self.original.len())].to_vec();
        content.resize(PAGE_SIZE, 0);
        if let Some((pos, bit)) = self.flip.filter(|(pos, _)| pos / PAGE_SIZE == page) {
            content[pos % PAGE_SIZE] ^= 1 << bit;
        }
        content
    }
}

/// Splits a byte range by page. Yields the page number, the range within the page and the offset
/// within the input range.
fn page_ranges(offset: usize, length: usize) -> impl Iterator<Item = (usize, Range<usize>, usize)> {
    let end = offset + length;
    (offset / PAGE_SIZE..end.div_ceil(PAGE_SIZE)).map(move |page| {
        let start = offset.max(page * PAGE_SIZE);
        let range = start - page * PAGE_SIZE..end.min((page + 1) * PAGE_SIZE) - page * PAGE_SIZE;
        (page, range, start - offset)
    })
}

impl StorageBackend for FlippedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.length.load(Ordering::Relaxed) as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let offset = usize::try_from(offset).unwrap();
        let end = offset.checked_add(out.len());
        if end.is_none_or(|end| end > self.length.load(Ordering::Relaxed)) {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let overlay = self.overlay.lock();
        for (page, range, pos) in page_ranges(offset, out.len()) {
            let length = range.len();
            out[pos..pos + length].copy_from_slice(&self.page(&overlay, page)[range]);
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let length = usize::try_from(length).unwrap();
        // A corrupted file may request an arbitrary length.
        if length > 1 << 28 {
            return Err(io::Error::other("disk is full").into());
        }
        self.length.store(length, Ordering::Relaxed);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut overlay = self.overlay.lock();
        for (page, range, pos) in page_ranges(usize::try_from(offset).unwrap(), data.len()) {
            let mut content = self.page(&overlay, page);
            let length = range.len();
            content[range].copy_from_slice(&data[pos..pos + length]);
            overlay.insert(page, content);
        }
        Ok(())
    }
}

/// Returns the offsets to flip: every seventh byte of nonzero sectors and one byte of each other
/// sector. If `SWARM_CRASH_CYCLES` is set, uses every byte, and pages instead of sectors.
fn flip_positions(original: &[u8]) -> Vec<usize> {
    let exhaustive = std::env::var_os("SWARM_CRASH_CYCLES").is_some();
    let size = if exhaustive { PAGE_SIZE } else { SECTOR_SIZE };
    // Seven reaches each bit of a byte, and each field of eight bytes.
    let step = if exhaustive { 1 } else { 7 };
    let parts = original.chunks(size).enumerate();
    let flip_offsets = |(n, part): (usize, &[u8])| {
        let used = part.iter().any(|byte| *byte != 0);
        let offsets = if used { 0..part.len() } else { n % part.len()..n % part.len() + 1 };
        offsets.step_by(step).map(move |pos| n * size + pos)
    };
    parts.flat_map(flip_offsets).collect()
}

fn sealer() -> Arc<Sealer> {
    Arc::new(Sealer::new(&KEY.into()).unwrap())
}

/// Returns the database file of a log with a few entries.
async fn small_log(sealer: &Arc<Sealer>) -> Vec<u8> {
    let disk = MemoryDisk::new(Vec::new(), u64::MAX);
    let backend = Arc::new(Redb::open_or_init_storage(disk.clone()).unwrap());
    let fatal = watch::Sender::new(None);
    let (mut log, _) = Log::open(Platform::Host, backend, Arc::clone(sealer), fatal).unwrap();
    log.save_vote(&Vote::new(3, 1)).await.unwrap();
    let entry = |index| {
        let log_id = LogId::new(CommittedLeaderId::new(3), index);
        let command = Command(format!("command {index}").into_bytes().into());
        Entry { log_id, payload: EntryPayload::Normal(command) }
    };
    log.append((0..6).map(entry), IOFlushed::noop()).await.unwrap();
    // This write is ordered after the append, so awaiting it also flushes the entries.
    log.set_identity(&Identity { raft_id: 1, node_id: "m1".into() }).await.unwrap();
    log.close().await;
    disk.synced_content()
}

type Content = (Vec<Entry>, Option<Vote>);

fn read_log(disk: FlippedFile, sealer: &Sealer) -> io::Result<Content> {
    contents(&Redb::open_existing_storage(disk)?, sealer)
}

#[derive(Debug, Default)]
struct Outcomes {
    detected: usize,
    harmless: usize,
    undetected: Vec<usize>,
}

thread_local! {
    static EXPECTS_PANIC: Cell<bool> = const { Cell::new(false) };
}

/// Some kinds of corruption make redb panic, which counts as detection. The hook is shared with the
/// other tests of this process, whose panics must still be printed.
fn silence_expected_panics() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !EXPECTS_PANIC.get() {
            default_hook(panic);
        }
    }));
}

fn check_flips(positions: &[usize], original: &Arc<Vec<u8>>, expected: &Content) -> Outcomes {
    let (sealer, mut outcomes) = (sealer(), Outcomes::default());
    for &position in positions {
        let disk = FlippedFile::new(original, Some((position, (position % 8) as u8)));
        EXPECTS_PANIC.set(true);
        let result = catch_unwind(AssertUnwindSafe(|| read_log(disk, &sealer)));
        EXPECTS_PANIC.set(false);

        match result {
            Err(_) | Ok(Err(_)) => outcomes.detected += 1,
            Ok(Ok(actual)) if actual == *expected => outcomes.harmless += 1,
            Ok(Ok(_)) => outcomes.undetected.push(position),
        }
    }
    outcomes
}

#[tokio::test]
async fn log_bit_flips_are_detected_or_harmless() {
    let sealer = sealer();
    let original = Arc::new(small_log(&sealer).await);
    let expected = read_log(FlippedFile::new(&original, None), &sealer).unwrap();
    assert_eq!(expected.0.len(), 6);
    let positions = flip_positions(&original);
    silence_expected_panics();
    let halves = positions.split_at(positions.len() / 2);
    let (first, second) = std::thread::scope(|scope| {
        let first = scope.spawn(|| check_flips(halves.0, &original, &expected));
        (check_flips(halves.1, &original, &expected), first.join())
    });
    let second = second.unwrap();
    assert_eq!(
        [&first.undetected[..], &second.undetected[..]].concat(),
        [0_usize; 0],
        "flips returned wrong data"
    );
    let (detected, harmless) = (first.detected + second.detected, first.harmless + second.harmless);
    println!("log of {} bytes: {detected} flips detected, {harmless} harmless", original.len());
    assert!(detected > 0);
}

#[test]
fn snapshot_bit_flips_and_truncation_are_detected() {
    let dir = tempfile::tempdir().unwrap();
    let file = SnapshotFile::new(dir.path(), sealer());
    let mut state = State::default();
    for n in 0..4 {
        state.put(Arc::new(secret(&format!("s{n}")).into_object()));
    }
    state.record_request("r1", 3);
    file.write(&SnapshotMeta::default(), &state).unwrap();
    let path = dir.path().join("snapshot");
    let original = std::fs::read(&path).unwrap();
    for position in 0..original.len() {
        let mut corrupted = original.clone();
        corrupted[position] ^= 1 << (position % 8);
        std::fs::write(&path, &corrupted).unwrap();
        assert!(file.read().is_err(), "bit flip at {position} was not detected");
        std::fs::write(&path, &original[..position]).unwrap();
        assert!(file.read().is_err(), "truncation at {position} was not detected");
    }
    std::fs::write(&path, &original).unwrap();
    // A partially written temporary file is ignored.
    std::fs::write(dir.path().join("snapshot.part"), &original[..original.len() / 2]).unwrap();
    assert_eq!(file.read().unwrap().unwrap().1.request_version("r1"), Some(3));
    println!("snapshot of {} bytes: all flips and truncations detected", original.len());
}
