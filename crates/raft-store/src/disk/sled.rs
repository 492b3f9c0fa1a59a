//! Log backend based on sled, for comparison only. sled's `flush` is not durable, so the file is
//! also synced explicitly.
//!
//! The explicit sync prevents data loss on power failure, but a crash during recovery can still
//! permanently corrupt the directory.

use std::fmt::Display;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use super::database::{LogBackend, WriteOp};

pub(super) const DIR: &str = "raft.sled";

pub(crate) struct Sled {
    database: sled::Db,
    log: sled::Tree,
    named: sled::Tree,
    path: PathBuf,
}

impl Sled {
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let path = dir.join(DIR);
        let database = sled::open(&path).map_err(|e| io_error(&path, e))?;
        let log = database.open_tree("log").map_err(|e| io_error(&path, e))?;
        let named = database.open_tree("named").map_err(|e| io_error(&path, e))?;
        let backend = Self { database, log, named, path };
        backend.sync()?;
        File::open(dir)?.sync_all()?;
        Ok(backend)
    }

    fn io_error(&self, error: impl Display) -> io::Error {
        io_error(&self.path, error)
    }

    fn sync(&self) -> io::Result<()> {
        self.database.flush().map_err(|e| self.io_error(e))?;
        File::open(self.path.join("db"))
            .and_then(|f| f.sync_data())
            .map_err(|e| self.io_error(e))?;
        File::open(&self.path).and_then(|f| f.sync_all()).map_err(|e| self.io_error(e))
    }

    /// Adds the removal of the stored log records in `range` to `batch`.
    fn remove(
        &self,
        batch: &mut sled::Batch,
        range: impl std::ops::RangeBounds<Vec<u8>>,
    ) -> io::Result<()> {
        for key in self.log.range(range).keys() {
            batch.remove(key.map_err(|e| self.io_error(e))?);
        }
        Ok(())
    }

    /// Applies and empties the batch of log records. A batch is atomic, so the log cannot have
    /// gaps.
    fn apply(&self, log: &mut sled::Batch) -> io::Result<()> {
        self.log.apply_batch(std::mem::take(log)).map_err(|e| self.io_error(e))
    }
}

fn io_error(path: &Path, error: impl Display) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}

fn key(index: u64) -> Vec<u8> {
    index.to_be_bytes().to_vec()
}

impl LogBackend for Sled {
    fn commit(&self, writes: Vec<WriteOp>) -> io::Result<()> {
        let mut log = sled::Batch::default();
        let mut named = sled::Batch::default();
        for write in writes {
            match write {
                WriteOp::Put { index, record } => log.insert(key(index), record),
                WriteOp::TruncateFrom(index) => {
                    // Apply earlier inserts first, so that the removal covers them.
                    self.apply(&mut log)?;
                    self.remove(&mut log, key(index)..)?;
                }
                WriteOp::PurgeTo(index) => {
                    self.apply(&mut log)?;
                    self.remove(&mut log, ..=key(index))?;
                }
                WriteOp::PutNamed { name, record } => named.insert(name, record),
            }
        }

        self.named.apply_batch(named).map_err(|e| self.io_error(e))?;
        self.apply(&mut log)?;
        self.sync()
    }

    fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<(u64, Vec<u8>)>> {
        let mut records = Vec::new();
        let mut bytes = 0;
        for row in self.log.range(key(from)..key(to)) {
            let (index, record) = row.map_err(|e| self.io_error(e))?;
            let index = <[u8; 8]>::try_from(&*index).map_err(|e| self.io_error(e))?;
            bytes += record.len();
            records.push((u64::from_be_bytes(index), record.to_vec()));
            if bytes >= max_bytes {
                break;
            }
        }
        Ok(records)
    }

    fn get_named(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let record = self.named.get(name).map_err(|e| self.io_error(e))?;
        Ok(record.map(|r| r.to_vec()))
    }

    fn path(&self) -> &Path {
        &self.path
    }
}
