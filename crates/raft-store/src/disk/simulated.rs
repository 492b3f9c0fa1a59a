//! A disk that holds a replica's database and snapshot in memory, takes its time, and loses at a
//! power cut what no completed sync covers.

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

/// How long the next operation takes.
pub type Latency = Box<dyn FnMut() -> Duration + Send>;

/// A disk. Copies share it.
#[derive(Clone)]
pub struct Disk(Arc<Mutex<DiskState>>);

struct DiskState {
    /// The file that the database lies in.
    database_file: VolatileFile,
    files: BTreeMap<String, Vec<u8>>,
    /// What replaced files held before, oldest first, while it may still come back.
    replaced: Vec<(String, Option<Vec<u8>>)>,
    latency: Latency,
    powered_off: bool,
    ignores_sync: bool,
    space: Space,
}

/// The room that is left on the disk.
#[derive(Default)]
struct Space {
    /// Bytes that may still be written; `None`: as many as are wanted.
    available: Option<usize>,
    /// Whether what finds no room waits for it.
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

/// A write that waits for room looks again after this time.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Disk {
    /// An empty disk.
    pub fn new(latency: Latency) -> Self {
        Self::from_parts(VolatileFile::from_image(Vec::new()), BTreeMap::new(), latency)
    }

    /// A disk that calls synced what it has not written: with it a group must come to harm.
    pub fn ignoring_sync(self) -> Self {
        self.state().ignores_sync = true;
        self
    }

    /// Others write to the disk until only so many bytes are left; `None`: they remove all of it again.
    pub fn set_free_space(&self, available: Option<usize>) {
        self.state().space.available = available;
    }

    /// What is left, as a disk of a gigabyte says it.
    pub(crate) fn disk_space(&self) -> DiskSpace {
        let total = 1 << 30;
        let free = self.state().space.available.map_or(total, |available| available as u64);
        DiskSpace { dir: "disk".into(), free, total, inodes_free: 0, inodes: 0 }
    }

    /// Waits until so many bytes can be written. An error: nobody waits for them any more.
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
        latency: Latency,
    ) -> Self {
        let (replaced, space) = (Vec::new(), Space::default());
        let state = DiskState {
            database_file,
            files,
            replaced,
            latency,
            powered_off: false,
            ignores_sync: false,
            space,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock()
    }

    /// Cuts the power: nothing is read or written here any more. The disk as it is found
    /// afterwards: all that was settled, and of the rest some, none, or torn.
    pub fn cut_power(&self, rng: &mut StdRng, latency: Latency) -> Disk {
        let mut state = self.state();
        state.powered_off = true;
        state.database_file.power_off();
        let image = state.database_file.crash_image(rng);
        let mut files = state.files.clone();
        // A later replacement cannot survive an earlier one that did not.
        let lost = rng.random_range(0..=state.replaced.len());
        for (name, before) in state.replaced[lost..].iter().rev() {
            match before {
                Some(content) => files.insert(name.clone(), content.clone()),
                None => files.remove(name),
            };
        }
        let (ignores_sync, available) = (state.ignores_sync, state.space.available);
        drop(state);
        let recovered = Self::from_parts(VolatileFile::from_image(image), files, latency);
        recovered.set_free_space(available);
        if ignores_sync { recovered.ignoring_sync() } else { recovered }
    }

    pub(crate) fn open_log(&self) -> io::Result<Arc<dyn LogBackend>> {
        let database_file = self.state().database_file.clone();
        let database = Redb::with_storage(database_file)?;
        Ok(Arc::new(SimulatedBackend { database, disk: self.clone() }))
    }

    pub(crate) fn replace(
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
        state.replaced.push((name.to_owned(), before));
        Ok(())
    }

    pub(crate) fn read(&self, path: &Path) -> io::Result<Option<Box<dyn Read>>> {
        let state = self.state();
        check_power(&state)?;
        let name = path.file_name().map(|n| n.to_string_lossy()).unwrap_or_default();
        let content = state.files.get(&*name).cloned();
        Ok(content.map(|content| Box::new(Cursor::new(content)) as Box<dyn Read>))
    }

    /// Lets others go first, as a thread that has to wake up does.
    pub(crate) async fn yield_now(&self) {
        tokio::task::yield_now().await;
    }

    /// Waits until all that was synced is on disk for good. An error: the power failed before.
    pub(crate) async fn persist(&self) -> io::Result<()> {
        let delay = (self.state().latency)();
        tokio::time::sleep(delay).await;
        let mut state = self.state();
        check_power(&state)?;
        if !state.ignores_sync {
            state.database_file.persist();
            state.replaced.clear();
        }
        Ok(())
    }
}

fn check_power(state: &DiskState) -> io::Result<()> {
    if state.powered_off { Err(io::Error::other("the power has failed")) } else { Ok(()) }
}

/// The database on a disk of this kind.
struct SimulatedBackend {
    database: Redb,
    disk: Disk,
}

impl LogBackend for SimulatedBackend {
    fn commit(&self, writes: Vec<database::Write>) -> io::Result<()> {
        self.database.commit(writes)
    }

    fn read(&self, from: u64, to: u64, limit: usize) -> io::Result<Vec<(u64, Vec<u8>)>> {
        self.database.read(from, to, limit)
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.database.get(name)
    }

    fn path(&self) -> &Path {
        self.database.path()
    }

    fn set_wait_when_full(&self, enabled: bool) {
        self.disk.state().space.wait_when_full = enabled;
    }

    fn is_waiting(&self) -> bool {
        self.disk.state().space.waiting
    }

    fn allocated_bytes(&self) -> u64 {
        u64::MAX
    }
}
