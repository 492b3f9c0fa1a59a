//! In-memory file that records the order of pending writes and syncs, so that it can compute the
//! result of a power loss at any point.

use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use rand::RngExt;
use rand::rngs::StdRng;
use redb::{BackendError, StorageBackend};

/// Sector size in bytes. Sector writes are atomic.
const SECTOR_SIZE: usize = 512;
/// Maximum file size in bytes. Larger sizes indicate a database bug.
const MAX_FILE_SIZE: usize = 1 << 28;

#[derive(Debug, Clone)]
pub(crate) struct VolatileFile(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// The content that reads return.
    current: Vec<u8>,
    /// The content that survives any power loss.
    durable: Vec<u8>,
    /// The operations that lead from `durable` to `current`.
    pending: Vec<Operation>,
    powered_off: bool,
}

#[derive(Debug)]
enum Operation {
    Write(usize, Vec<u8>),
    SetLen(usize),
    Sync,
}

fn write_at(image: &mut Vec<u8>, offset: usize, data: &[u8]) {
    let end = offset + data.len();
    if image.len() < end {
        image.resize(end, 0);
    }
    image[offset..end].copy_from_slice(data);
}

impl Operation {
    fn apply(&self, image: &mut Vec<u8>) {
        match self {
            Self::Write(offset, data) => write_at(image, *offset, data),
            Self::SetLen(length) => image.resize(*length, 0),
            Self::Sync => {}
        }
    }

    /// Applies the operation fully, partially or not at all.
    fn apply_randomly(&self, image: &mut Vec<u8>, rng: &mut StdRng) {
        // An operation is lost, torn or applied with equal probability. Only a write can be torn.
        const LOST: i32 = 0;
        const TORN: i32 = 1;
        const OUTCOME_COUNT: i32 = 3;

        match (rng.random_range(0..OUTCOME_COUNT), self) {
            (LOST, _) => {}
            (TORN, Self::Write(offset, data)) => {
                for (n, sector) in data.chunks(SECTOR_SIZE).enumerate() {
                    if rng.random() {
                        write_at(image, offset + n * SECTOR_SIZE, sector);
                    }
                }
            }
            _ => self.apply(image),
        }
    }
}

impl VolatileFile {
    /// Creates a file with `image` as its durable content.
    pub(crate) fn from_image(image: Vec<u8>) -> Self {
        let state = State {
            current: image.clone(),
            durable: image,
            pending: Vec::new(),
            powered_off: false,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Persists all operations up to the last sync.
    pub(crate) fn persist(&self) {
        let mut state = self.state();
        let State { durable, pending, .. } = &mut *state;
        let count = count_synced(pending, pending.len());
        for op in pending.drain(..count) {
            op.apply(durable);
        }
    }

    /// Causes all further operations to fail.
    pub(crate) fn power_off(&self) {
        self.state().powered_off = true;
    }

    /// Returns the file content after a power loss at a random point since the last
    /// [`Self::persist`].
    pub(crate) fn crash_image(&self, rng: &mut StdRng) -> Vec<u8> {
        let state = self.state();
        let mut image = state.durable.clone();

        let crash_point = rng.random_range(0..=state.pending.len());
        let synced_count = count_synced(&state.pending, crash_point);
        for op in &state.pending[..synced_count] {
            op.apply(&mut image);
        }
        for op in &state.pending[synced_count..crash_point] {
            op.apply_randomly(&mut image, rng);
        }

        image
    }

    fn with_state<T>(&self, f: impl FnOnce(&mut State) -> T) -> io::Result<T> {
        let mut state = self.state();
        if state.powered_off {
            Err(io::Error::other("simulated power loss"))
        } else {
            Ok(f(&mut state))
        }
    }
}

/// Returns how many of the first `end` operations are covered by a sync.
fn count_synced(ops: &[Operation], end: usize) -> usize {
    let last = ops[..end].iter().rposition(|op| matches!(op, Operation::Sync));
    last.map_or(0, |index| index + 1)
}

fn checked_size(value: u64) -> io::Result<usize> {
    let size = usize::try_from(value).map_err(io::Error::other)?;
    if size > MAX_FILE_SIZE { Err(io::Error::other("disk is full")) } else { Ok(size) }
}

impl StorageBackend for VolatileFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.state().current.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let from = checked_size(offset)?;
        self.with_state(|state| {
            let end = from.checked_add(out.len());
            let data = end.and_then(|end| state.current.get(from..end));
            let data = data.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
            out.copy_from_slice(data);
            Ok(())
        })?
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let length = checked_size(len)?;
        Ok(self.with_state(|state| {
            state.current.resize(length, 0);
            state.pending.push(Operation::SetLen(length));
        })?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.with_state(|state| state.pending.push(Operation::Sync))?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let offset = checked_size(offset)?;
        Ok(self.with_state(|state| {
            write_at(&mut state.current, offset, data);
            state.pending.push(Operation::Write(offset, data.to_vec()));
        })?)
    }
}
