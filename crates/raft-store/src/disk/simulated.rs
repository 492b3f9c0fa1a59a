//! Simulated in-memory disk for a replica's database and snapshot. It models latency and loses
//! unsynced data on power loss.

mod file;

use std::collections::BTreeMap;
use std::io::{self, Cursor, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rand::RngExt;
use rand::rngs::StdRng;
use swarm_disk::DiskSpace;

use super::database;
use super::database::LogBackend;
use super::redb::Redb;
use file::VolatileFile;

/// Callback that returns the latency of the next operation.
pub type LatencyFn = Box<dyn FnMut() -> Duration + Send>;

/// Simulated disk. Clones share the same state.
#[derive(Clone)]
pub struct SimulatedDisk(Arc<Mutex<DiskState>>);

struct DiskState {
    /// File that backs the database.
    database_file: VolatileFile,
    files: BTreeMap<String, Vec<u8>>,
    /// Name and previous content of each file whose replacement is not durable yet, oldest first.
    unsynced_replacements: Vec<(String, Option<Vec<u8>>)>,
    latency: LatencyFn,
    powered_off: bool,
    ignores_sync: bool,
    /// Whether syncs do not complete.
    is_stalled: bool,
    space: Space,
}

/// Free space accounting.
#[derive(Default)]
struct Space {
    /// Remaining bytes, or `None` if unlimited.
    available: Option<usize>,
    /// Whether writes block when the disk is full.
    wait_when_full: bool,
    waiting: bool,
}

impl Space {
    fn allocate(&mut self, bytes: usize) -> io::Result<()> {
        let Some(available) = &mut self.available else { return Ok(()) };
        *available = available.checked_sub(bytes).ok_or(io::ErrorKind::StorageFull)?;
        Ok(())
    }
}

/// Retry interval for writes on a full or stalled disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl SimulatedDisk {
    /// Creates an empty disk.
    pub fn new(latency: LatencyFn) -> Self {
        Self::from_parts(VolatileFile::from_image(Vec::new()), BTreeMap::new(), latency)
    }

    /// Configures the disk to acknowledge syncs without persisting data. Used to verify that tests
    /// detect data loss.
    pub fn ignoring_sync(self) -> Self {
        self.state().ignores_sync = true;
        self
    }

    /// Limits the free space to `available` bytes, as if other files filled the disk. `None`
    /// removes the limit.
    pub fn set_free_space(&self, available: Option<usize>) {
        self.state().space.available = available;
    }

    /// Suspends or resumes the completion of syncs.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.state().is_stalled = is_stalled;
    }

    /// Returns the free space, assuming a total size of 1 GiB.
    pub(crate) fn disk_space(&self) -> DiskSpace {
        let total_bytes = 1 << 30;
        let free_bytes =
            self.state().space.available.map_or(total_bytes, |available| available as u64);
        DiskSpace { dir: "disk".into(), free_bytes, total_bytes, free_inodes: 0, total_inodes: 0 }
    }

    /// Waits until `bytes` can be allocated. Fails if the disk is full and waiting is disabled.
    pub(crate) async fn wait_for_space(&self, bytes: usize) -> io::Result<()> {
        loop {
            {
                let mut state = self.state();
                let result = state.space.allocate(bytes);
                state.space.waiting =
                    result.is_err() && state.space.wait_when_full && !state.powered_off;
                if !state.space.waiting {
                    return result;
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    fn from_parts(
        database_file: VolatileFile,
        files: BTreeMap<String, Vec<u8>>,
        latency: LatencyFn,
    ) -> Self {
        let state = DiskState {
            database_file,
            files,
            unsynced_replacements: Vec::new(),
            latency,
            powered_off: false,
            ignores_sync: false,
            is_stalled: false,
            space: Space::default(),
        };
        Self(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock()
    }

    /// Simulates a power loss, after which all I/O on this disk fails. Returns the disk as it is
    /// after a reboot: persisted data is intact, and other writes are randomly applied, lost or
    /// torn.
    pub fn cut_power(&self, rng: &mut StdRng, latency: LatencyFn) -> SimulatedDisk {
        {
            let mut state = self.state();
            state.powered_off = true;
            state.is_stalled = false;
            state.database_file.power_off();
        }
        self.image(rng, latency)
    }

    /// Returns a copy of the disk as it would be after a power loss, like the snapshot of a virtual
    /// machine. This disk is not affected.
    pub fn image(&self, rng: &mut StdRng, latency: LatencyFn) -> SimulatedDisk {
        let state = self.state();
        let image = state.database_file.crash_image(rng);
        let mut files = state.files.clone();
        // Replacements are persisted in order, so losing one also loses all later ones.
        let first_lost = rng.random_range(0..=state.unsynced_replacements.len());
        for (name, before) in state.unsynced_replacements[first_lost..].iter().rev() {
            match before {
                Some(content) => files.insert(name.clone(), content.clone()),
                None => files.remove(name),
            };
        }

        let ignores_sync = state.ignores_sync;
        let available = state.space.available;
        drop(state);

        let recovered = Self::from_parts(VolatileFile::from_image(image), files, latency);
        recovered.set_free_space(available);
        if ignores_sync { recovered.ignoring_sync() } else { recovered }
    }

    pub(crate) fn open_log(&self) -> io::Result<Arc<dyn LogBackend>> {
        let database_file = self.state().database_file.clone();
        let database = Redb::open_or_init_storage(database_file)?;
        Ok(Arc::new(SimulatedBackend { database, disk: self.clone() }))
    }

    pub(crate) fn replace_file(
        &self,
        name: &str,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut content = Vec::new();
        write(&mut content)?;

        let mut state = self.state();
        check_power(&state)?;
        state.space.allocate(content.len())?;
        let before = state.files.insert(name.to_owned(), content);
        state.unsynced_replacements.push((name.to_owned(), before));
        Ok(())
    }

    pub(crate) fn open_file(&self, path: &Path) -> io::Result<Option<Box<dyn Read>>> {
        let state = self.state();
        check_power(&state)?;
        let name = path.file_name().map(|n| n.to_string_lossy()).unwrap_or_default();
        let content = state.files.get(&*name).cloned();
        Ok(content.map(|content| Box::new(Cursor::new(content)) as Box<dyn Read>))
    }

    /// Yields to other tasks to model the wakeup of an I/O thread.
    pub(crate) async fn yield_now(&self) {
        tokio::task::yield_now().await;
    }

    /// Waits until all synced data is durable. Fails if a power loss occurs first.
    pub(crate) async fn persist(&self) -> io::Result<()> {
        let delay = (self.state().latency)();
        tokio::time::sleep(delay).await;
        while self.state().is_stalled {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }

        let mut state = self.state();
        check_power(&state)?;
        if !state.ignores_sync {
            state.database_file.persist();
            state.unsynced_replacements.clear();
        }
        Ok(())
    }
}

fn check_power(state: &DiskState) -> io::Result<()> {
    if state.powered_off { Err(io::Error::other("simulated power loss")) } else { Ok(()) }
}

/// Log backend on a simulated disk.
struct SimulatedBackend {
    database: Redb,
    disk: SimulatedDisk,
}

impl LogBackend for SimulatedBackend {
    fn commit(&self, writes: Vec<database::WriteOp>) -> io::Result<()> {
        self.database.commit(writes)
    }

    fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<(u64, Vec<u8>)>> {
        self.database.read(from, to, max_bytes)
    }

    fn get_named(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.database.get_named(name)
    }

    fn path(&self) -> &Path {
        self.database.path()
    }

    fn set_wait_when_full(&self, enabled: bool) {
        self.disk.state().space.wait_when_full = enabled;
    }

    fn is_waiting_for_space(&self) -> bool {
        self.disk.state().space.waiting
    }

    fn allocated_bytes(&self) -> u64 {
        // The simulation has no preallocation, so it must never limit the log.
        u64::MAX
    }
}
