//! Adapter between a [`Store`] and `rustic_core`.
//!
//! The library ignores some errors and does not expose the causes of others. The adapter therefore
//! records the first failure of the job, and rejects all modifications after it.

use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use bytes::Bytes;
use parking_lot::Mutex;
use rustic_core::{BytesList, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend};

use super::cipher::hash;
use super::error::{Result, corrupt, other};
use super::store::Store;
use crate::job::JobError;

/// Directory for damaged files, which keep their paths in it. restic ignores it.
const QUARANTINE_DIR: &str = "quarantine";

/// Files of a repository, addressed by type and ID.
pub struct Backend {
    pub store: Box<dyn Store>,
    failure: OnceLock<JobError>,
    /// Time at which the job must stop unless its lock has been refreshed.
    lock_deadline: Mutex<Option<SystemTime>>,
    /// The latest file of the lock that the job holds.
    lock_path: Mutex<Option<String>>,
    /// Snapshot that is withheld until [`Backend::commit_snapshot`].
    pending_snapshot: Mutex<Option<(Id, BytesList)>>,
    verifies_writes: AtomicBool,
}

impl Backend {
    /// Creates an adapter for `store`.
    pub fn new(store: Box<dyn Store>) -> Self {
        Self {
            store,
            failure: OnceLock::new(),
            lock_deadline: Mutex::default(),
            lock_path: Mutex::default(),
            pending_snapshot: Mutex::default(),
            verifies_writes: AtomicBool::new(false),
        }
    }

    /// Records a failure of the job, and returns an error for the library.
    pub fn fail(&self, error: JobError) -> Box<RusticError> {
        let error = self.failure.get_or_init(|| error);
        RusticError::new(rustic_core::ErrorKind::Backend, error.message.as_str())
    }

    /// Returns the recorded failure, if any.
    pub fn failure(&self) -> Option<&JobError> {
        self.failure.get()
    }

    /// Fails if the job has failed or its lock has expired.
    pub fn check(&self) -> Result<()> {
        if self.lock_deadline.lock().is_some_and(|deadline| SystemTime::now() > deadline) {
            self.fail(other("the lock on the backup repository expired"));
        }

        match self.failure() {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// Sets the time after which [`Backend::check`] fails.
    pub fn set_lock_deadline(&self, deadline: SystemTime) {
        *self.lock_deadline.lock() = Some(deadline);
    }

    /// Sets the file that [`Backend::check_lock_exists`] looks for.
    pub fn set_lock_path(&self, path: Option<String>) {
        *self.lock_path.lock() = path;
    }

    /// Fails the job if its lock is gone. A host whose clock is ahead takes it for stale, and may
    /// then have pruned the data of this job. If the lock cannot be read, only this call fails.
    pub fn check_lock_exists(&self) -> Result<()> {
        // The guard keeps a refresh from replacing the file during the read.
        let guard = self.lock_path.lock();
        let Some(path) = guard.as_deref() else { return Ok(()) };

        if self.store.read(path, None)?.is_some() {
            return Ok(());
        }

        self.fail(other(
            "another process has removed the lock on the backup repository: check the clocks of \
             the hosts that use it",
        ));
        self.check()
    }

    /// Converts a result of the library. An error without a recorded cause was caused by the
    /// contents of the repository.
    pub fn convert<T>(&self, operation: &str, result: RusticResult<T>) -> Result<T> {
        self.check()?;
        result.map_err(|_| corrupt(format_args!("failed to {operation}")))
    }

    /// Writes the snapshot that the library has saved, which makes the backup visible.
    pub fn commit_snapshot(&self) -> Result<()> {
        self.check_lock_exists()?;

        let pending = self.pending_snapshot.lock().take();
        let (id, content) = pending.ok_or_else(|| other("no snapshot was created"))?;
        self.write(FileType::Snapshot, &id, content)
    }

    /// Reads a file, or the part of `range` that is within it. Fails if the file does not exist.
    pub fn read(&self, kind: FileType, id: &Id, range: Option<Range<u64>>) -> Result<Bytes> {
        let path = path(kind, id);
        self.store.read(&path, range)?.ok_or_else(|| corrupt(format_args!("{path} is missing")))
    }

    /// Reads a range of a file. Fails if the file is shorter.
    pub fn read_exact(&self, kind: FileType, id: &Id, range: Range<u64>) -> Result<Bytes> {
        let data = self.read(kind, id, Some(range.clone()))?;
        if data.len() as u64 != range.end - range.start {
            return Err(corrupt(format_args!("{} is truncated", path(kind, id))));
        }
        Ok(data)
    }

    /// Writes a file, unless the job has failed.
    pub fn write(&self, kind: FileType, id: &Id, content: BytesList) -> Result<()> {
        self.check()?;
        self.store.write(&path(kind, id), content.into_vec())?;

        if self.verifies_writes.load(Ordering::Relaxed) && hash(&self.read(kind, id, None)?) != *id
        {
            return Err(corrupt(format_args!("{} was not stored correctly", path(kind, id))));
        }
        Ok(())
    }

    /// Makes [`Backend::write`] read each file back. For jobs that then delete the only other copy
    /// of its contents.
    pub fn verify_writes(&self) {
        self.verifies_writes.store(true, Ordering::Relaxed);
    }

    /// Moves a damaged file out of the repository, unless the job has failed.
    pub fn quarantine(&self, kind: FileType, id: &Id) -> Result<()> {
        self.check()?;
        let path = path(kind, id);
        self.store.rename(&path, &format!("{QUARANTINE_DIR}/{path}"))
    }

    /// Returns the IDs and sizes of the files of a type.
    pub fn files(&self, kind: FileType) -> Result<Vec<(Id, u64)>> {
        if kind != FileType::Config {
            return self.store.list(kind.dirname());
        }

        // The config is a single file, which has no ID.
        match self.store.read(kind.dirname(), None)? {
            Some(data) => Ok(vec![(Id::default(), data.len() as u64)]),
            None => Ok(Vec::new()),
        }
    }
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        "repository".to_owned()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let files = self.files(kind).map_err(|error| self.fail(error))?;
        Ok(files.into_iter().map(|(id, size)| (id, size.try_into().unwrap_or(u32::MAX))).collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        self.read(kind, id, None).map_err(|error| self.fail(error))
    }

    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        _cacheable: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let range = offset.into()..u64::from(offset) + u64::from(length);
        self.read_exact(kind, id, range).map_err(|error| self.fail(error))
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        path(kind, id)
    }
}

impl WriteBackend for Backend {
    fn write_bytes(
        &self,
        kind: FileType,
        id: &Id,
        _: bool,
        content: BytesList,
    ) -> RusticResult<()> {
        // The snapshot is withheld until it has been checked for omitted files.
        if kind == FileType::Snapshot {
            *self.pending_snapshot.lock() = Some((*id, content));
            return Ok(());
        }
        self.write(kind, id, content).map_err(|error| self.fail(error))
    }

    fn remove(&self, kind: FileType, id: &Id, _cacheable: bool) -> RusticResult<()> {
        let result = self.check().and_then(|()| self.store.remove(&path(kind, id)));
        result.map_err(|error| self.fail(error))
    }
}

fn path(kind: FileType, id: &Id) -> String {
    let dir = kind.dirname();
    let id = id.to_hex();
    let name = id.as_str();
    match kind {
        FileType::Config => dir.to_owned(),
        FileType::Pack => format!("{dir}/{}/{name}", &name[..2]),
        FileType::Index | FileType::Key | FileType::Snapshot => format!("{dir}/{name}"),
    }
}
