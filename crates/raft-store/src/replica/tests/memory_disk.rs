//! In-memory disk that tracks synced and unsynced writes and simulates power loss.

use std::io;

use rand::RngExt;
use rand::rngs::StdRng;
use redb::{BackendError, StorageBackend};

use super::*;

/// Sector size in bytes. Sector writes are atomic.
const SECTOR_SIZE: usize = 512;

#[derive(Debug, Clone)]
pub(super) struct MemoryDisk(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    current: Vec<u8>,
    synced: Vec<u8>,
    pending: Vec<Operation>,
    /// Number of operations until the power loss.
    remaining_ops: u64,
}

#[derive(Debug)]
enum Operation {
    Write(usize, Vec<u8>),
    SetLen(usize),
}

fn write_at(image: &mut Vec<u8>, offset: usize, data: &[u8]) {
    let end = offset + data.len();
    if image.len() < end {
        image.resize(end, 0);
    }
    image[offset..end].copy_from_slice(data);
}

impl MemoryDisk {
    /// Creates a disk with the specified content that loses power after `remaining_ops` operations.
    pub(super) fn new(image: Vec<u8>, remaining_ops: u64) -> Self {
        let state =
            State { current: image.clone(), synced: image, pending: Vec::new(), remaining_ops };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Returns the durable content.
    pub(super) fn synced_content(&self) -> Vec<u8> {
        self.0.lock().synced.clone()
    }

    /// Returns the content after a power loss. Each unsynced write is randomly applied, lost or
    /// torn.
    pub(super) fn crash_image(&self, rng: &mut StdRng) -> Vec<u8> {
        let state = self.0.lock();
        let mut image = state.synced.clone();
        for op in &state.pending {
            match (rng.random_range(0..3), op) {
                (0, _) => {}
                (_, Operation::SetLen(length)) => image.resize(*length, 0),
                (1, Operation::Write(offset, data)) => write_at(&mut image, *offset, data),
                (_, Operation::Write(offset, data)) => {
                    for (n, sector) in data.chunks(SECTOR_SIZE).enumerate() {
                        if rng.random() {
                            write_at(&mut image, offset + n * SECTOR_SIZE, sector);
                        }
                    }
                }
            }
        }
        image
    }

    fn with_state<T>(&self, f: impl FnOnce(&mut State) -> T) -> io::Result<T> {
        let mut state = self.0.lock();
        let remaining_ops = state.remaining_ops.checked_sub(1);
        state.remaining_ops =
            remaining_ops.ok_or_else(|| io::Error::other("simulated power loss"))?;
        Ok(f(&mut state))
    }
}

impl StorageBackend for MemoryDisk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().current.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let (state, from) = (self.0.lock(), usize::try_from(offset).unwrap());
        let end = from.checked_add(out.len());
        let data = end.and_then(|end| state.current.get(from..end));
        out.copy_from_slice(data.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let length = usize::try_from(len).unwrap();
        // A corrupted file may request an arbitrary length.
        if length > 1 << 28 {
            return Err(io::Error::other("disk is full").into());
        }
        Ok(self.with_state(|state| {
            state.current.resize(length, 0);
            state.pending.push(Operation::SetLen(length));
        })?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.with_state(|state| {
            for op in std::mem::take(&mut state.pending) {
                match op {
                    Operation::SetLen(length) => state.synced.resize(length, 0),
                    Operation::Write(offset, data) => write_at(&mut state.synced, offset, &data),
                }
            }
        })?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.with_state(|state| {
            let offset = usize::try_from(offset).unwrap();
            write_at(&mut state.current, offset, data);
            state.pending.push(Operation::Write(offset, data.to_vec()));
        })?)
    }
}
