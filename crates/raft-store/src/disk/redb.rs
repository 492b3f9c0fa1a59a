//! Log backend based on redb. Every commit uses `Durability::Immediate`.
//!
//! By default, redb verifies its pages only after a crash, so this module requests a verification
//! on every open. Each commit also writes a *manifest* with the named records and the range of log
//! records. Comparing it with the log detects records that have disappeared.

mod file;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use redb::{Database, Durability, ReadableDatabase, ReadableTable, Table, TableDefinition};

use super::database::{LogBackend, WriteOp};
use file::{FullDiskPolicy, PreallocatedFile, allocated_bytes};

pub(super) const FILE_NAME: &str = "raft.redb";
const LOG_TABLE: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
const MANIFEST_TABLE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("manifest");
const MANIFEST_KEY: &str = "manifest";
const CHECKSUM_LEN: usize = 4;

/// Page cache size. The log tail is cached above this layer, so pages are only reread for lagging
/// followers.
const CACHE_BYTES: usize = 1 << 20;

/// Expected contents of the database.
#[derive(Clone, PartialEq, Message)]
struct Manifest {
    #[prost(btree_map = "string, bytes", tag = "1")]
    named_records: BTreeMap<String, Vec<u8>>,
    #[prost(uint64, optional, tag = "2")]
    first_index: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    last_index: Option<u64>,
    #[prost(uint64, tag = "4")]
    record_count: u64,
}

impl Manifest {
    /// Returns the manifest with the log range and record count updated from `log`.
    fn with_log_range<E: Display>(
        self,
        log: &impl ReadableTable<u64, &'static [u8]>,
        map_err: impl Fn(redb::StorageError) -> E,
    ) -> Result<Self, E> {
        let first_index = log.first().map_err(&map_err)?.map(|(index, _)| index.value());
        let last_index = log.last().map_err(&map_err)?.map(|(index, _)| index.value());
        let record_count = log.len().map_err(&map_err)?;
        Ok(Self { first_index, last_index, record_count, ..self })
    }

    fn encode_with_checksum(&self) -> Vec<u8> {
        let mut bytes = vec![0; CHECKSUM_LEN];
        bytes.extend_from_slice(&self.encode_to_vec());
        let checksum = crc32fast::hash(&bytes[CHECKSUM_LEN..]);
        bytes[..CHECKSUM_LEN].copy_from_slice(&checksum.to_be_bytes());
        bytes
    }

    fn decode_with_checksum(bytes: &[u8]) -> Option<Self> {
        let (checksum, encoded) = bytes.split_first_chunk::<CHECKSUM_LEN>()?;
        if crc32fast::hash(encoded) != u32::from_be_bytes(*checksum) {
            return None;
        }
        Self::decode(encoded).ok()
    }
}

pub(crate) struct Redb {
    database: Database,
    path: PathBuf,
    manifest: Mutex<Manifest>,
    full_disk: Arc<FullDiskPolicy>,
}

impl Redb {
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let path = dir.join(FILE_NAME);
        if !path.try_exists()? {
            Self::create(dir, &path)?;
        }

        let full_disk = Arc::new(FullDiskPolicy::for_open());
        let file = PreallocatedFile::open(&path, Arc::clone(&full_disk))
            .map_err(|e| read_error(&path, e))?;
        let database = builder().create_with_backend(file).map_err(|e| read_error(&path, e))?;
        Ok(Self { full_disk, ..Self::verify(database, path)? })
    }

    /// Creates the database under a temporary name and then renames it, so that a power loss during
    /// initialization cannot leave an unreadable database.
    fn create(dir: &Path, path: &Path) -> io::Result<()> {
        let temp_path = path.with_extension("part");
        match std::fs::remove_file(&temp_path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }

        // Creating a new log is not critical, so fail if the disk is full.
        swarm_disk::check_space(dir, swarm_disk::Level::Full)
            .map_err(|error| io::Error::new(io::ErrorKind::StorageFull, error))?;

        let file = PreallocatedFile::open(&temp_path, Arc::default())
            .map_err(|e| io_error(&temp_path, e))?;
        let database = builder().create_with_backend(file).map_err(|e| io_error(&temp_path, e))?;
        drop(Self::initialize(database, temp_path.clone())?);

        swarm_disk::rename(&temp_path, path)
    }

    /// Opens a database on custom storage, initializing it if necessary.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn open_or_init_storage(disk: impl redb::StorageBackend) -> io::Result<Self> {
        let path = PathBuf::from(FILE_NAME);
        let database = builder().create_with_backend(disk).map_err(|e| io_error(&path, e))?;

        let transaction = database.begin_read().map_err(|e| io_error(&path, e))?;
        let tables = transaction.list_tables().map_err(|e| io_error(&path, e))?.count();
        drop(transaction);
        if tables == 0 { Self::initialize(database, path) } else { Self::verify(database, path) }
    }

    /// Opens an existing database on custom storage.
    #[cfg(test)]
    pub(crate) fn open_existing_storage(disk: impl redb::StorageBackend) -> io::Result<Self> {
        let path = PathBuf::from(FILE_NAME);
        let database = builder().create_with_backend(disk).map_err(|e| io_error(&path, e))?;
        Self::verify(database, path)
    }

    fn initialize(database: Database, path: PathBuf) -> io::Result<Self> {
        let backend =
            Self { database, path, manifest: Mutex::default(), full_disk: Arc::default() };
        // An empty commit creates both tables.
        backend.commit(Vec::new())?;
        Ok(backend)
    }

    /// Verifies the checksums of all pages, and that the database contents match the manifest.
    fn verify(mut database: Database, path: PathBuf) -> io::Result<Self> {
        // The manifest does not cover redb's internal tables. Without this check, a corrupted list
        // of free pages would abort the process at the next commit. The manager would then never
        // learn that it must restore its data from its peers.
        database.check_integrity().map_err(|e| read_error(&path, e))?;

        let transaction = database.begin_read().map_err(|e| read_error(&path, e))?;
        let log = transaction.open_table(LOG_TABLE).map_err(|e| read_error(&path, e))?;
        let table = transaction.open_table(MANIFEST_TABLE).map_err(|e| read_error(&path, e))?;
        let record = table.get(MANIFEST_KEY).map_err(|e| read_error(&path, e))?;
        let manifest = record.and_then(|record| Manifest::decode_with_checksum(record.value()));
        let manifest =
            manifest.ok_or_else(|| corrupted(&path, "manifest is missing or invalid"))?;

        let actual = manifest.clone().with_log_range(&log, |e| read_error(&path, e))?;
        if actual != manifest {
            return Err(corrupted(&path, "log records do not match the manifest"));
        }

        // Close the tables and the read transaction before the database is handed over.
        drop((log, table, transaction));
        Ok(Self { database, path, manifest: Mutex::new(manifest), full_disk: Arc::default() })
    }

    fn io_error(&self, error: impl Display) -> io::Error {
        io_error(&self.path, error)
    }

    fn manifest(&self) -> MutexGuard<'_, Manifest> {
        self.manifest.lock()
    }
}

fn builder() -> redb::Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

fn io_error(path: &Path, error: impl Display) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}

fn corrupted(path: &Path, reason: &str) -> io::Error {
    let message = format!("{} is corrupted: {reason}", path.display());
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Converts a read error, mapping corruption to `InvalidData` to distinguish it from transient
/// errors.
fn read_error(path: &Path, error: impl Into<redb::Error>) -> io::Error {
    let error = error.into();
    let kind = match &error {
        redb::Error::Corrupted(_) | redb::Error::TableDoesNotExist(_) => io::ErrorKind::InvalidData,
        // The file is truncated.
        redb::Error::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            io::ErrorKind::InvalidData
        }
        redb::Error::Io(error) => error.kind(),
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, format!("{}: {error}", path.display()))
}

fn apply_write(
    log: &mut Table<'_, u64, &'static [u8]>,
    manifest: &mut Manifest,
    write: WriteOp,
) -> Result<(), redb::StorageError> {
    match write {
        WriteOp::Put { index, record } => log.insert(index, &*record).map(|_| ()),
        // redb removes a range of records by retaining none of them.
        WriteOp::TruncateFrom(index) => log.retain_in(index.., |_, _| false),
        WriteOp::PurgeTo(index) => log.retain_in(..=index, |_, _| false),
        WriteOp::PutNamed { name, record } => {
            manifest.named_records.insert(name.to_owned(), record);
            Ok(())
        }
    }
}

impl LogBackend for Redb {
    fn commit(&self, writes: Vec<WriteOp>) -> io::Result<()> {
        let mut transaction = self.database.begin_write().map_err(|e| self.io_error(e))?;
        transaction.set_durability(Durability::Immediate).map_err(|e| self.io_error(e))?;
        let mut manifest = self.manifest().clone();

        // The tables borrow the transaction, and must be closed before the commit.
        {
            let mut log = transaction.open_table(LOG_TABLE).map_err(|e| self.io_error(e))?;
            for change in writes {
                apply_write(&mut log, &mut manifest, change).map_err(|e| self.io_error(e))?;
            }

            manifest = manifest.with_log_range(&log, |e| self.io_error(e))?;
            let mut table = transaction.open_table(MANIFEST_TABLE).map_err(|e| self.io_error(e))?;
            table
                .insert(MANIFEST_KEY, &*manifest.encode_with_checksum())
                .map_err(|e| self.io_error(e))?;
        }

        transaction.commit().map_err(|e| self.io_error(e))?;
        *self.manifest() = manifest;
        Ok(())
    }

    fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<(u64, Vec<u8>)>> {
        let transaction = self.database.begin_read().map_err(|e| self.io_error(e))?;
        let log = transaction.open_table(LOG_TABLE).map_err(|e| self.io_error(e))?;

        let mut records = Vec::new();
        let mut bytes = 0;
        for row in log.range(from..to).map_err(|e| self.io_error(e))? {
            let (index, record) = row.map_err(|e| self.io_error(e))?;
            bytes += record.value().len();
            records.push((index.value(), record.value().to_vec()));
            if bytes >= max_bytes {
                break;
            }
        }
        Ok(records)
    }

    fn get_named(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.manifest().named_records.get(name).cloned())
    }

    fn path(&self) -> &Path {
        &self.path
    }

    fn set_wait_when_full(&self, enabled: bool) {
        self.full_disk.set_wait(enabled);
    }

    fn is_waiting_for_space(&self) -> bool {
        self.full_disk.is_waiting()
    }

    fn allocated_bytes(&self) -> u64 {
        allocated_bytes(&self.path)
    }

    fn preallocation_failed(&self) -> bool {
        self.full_disk.preallocation_failed()
    }
}
