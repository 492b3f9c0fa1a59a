//! Runs Syft and Grype in confined containers, and stores their programs and the vulnerability
//! database.
//!
//! The scanners parse hostile images and may be compromised themselves, so their output is
//! untrusted. A node without scanners has no files, containers or tasks of this crate.
#![forbid(unsafe_code)]

mod container;
mod database;
mod download;
mod error;
mod files;
mod job;
mod report;
mod scan;
mod temp_dir;
mod tool;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use swarm_api::ScannerConfig;
use swarm_engine::Engine;
use tokio::sync::{Mutex, OnceCell, RwLock, Semaphore};
use tokio::task::spawn_blocking;

pub use self::error::{DownloadError, Result, ScanError, ToolError};
pub use self::files::{ByteStream, FileStore};
use self::temp_dir::TempDir;

/// Maximum number of scanner containers that run at the same time.
const MAX_CONTAINERS: usize = 2;

/// The scanners of a manager. Clones share the state.
#[derive(Clone)]
pub struct Scanners(Arc<Inner>);

struct Inner {
    engine: Engine,
    dir: PathBuf,
    files: FileStore,
    /// Set once the containers and temporary files of an earlier daemon are removed.
    recovered: OnceCell<()>,
    container_permits: Arc<Semaphore>,
    /// Manifest digests of the loaded scanner images, by the digest of their archive.
    loaded_images: Mutex<HashMap<String, String>>,
    /// Held while a database is unpacked.
    install_lock: Mutex<()>,
    /// Shared while an unpacked database is in use, and exclusive while one is deleted.
    database_users: RwLock<()>,
}

impl Scanners {
    /// Creates the scanners with their state in `dir`, an absolute path. The directory is created
    /// on first use.
    pub fn new(engine: Engine, dir: PathBuf) -> Self {
        Self(Arc::new(Inner {
            engine,
            files: FileStore::new(dir.join("files")),
            dir,
            recovered: OnceCell::new(),
            container_permits: Arc::new(Semaphore::new(MAX_CONTAINERS)),
            loaded_images: Mutex::default(),
            install_lock: Mutex::default(),
            database_users: RwLock::default(),
        }))
    }

    /// Returns the store of programs, images and database archives.
    pub fn files(&self) -> &FileStore {
        &self.0.files
    }

    /// Deletes the files and databases that `config` does not refer to, damaged files, and what an
    /// earlier daemon left behind.
    pub async fn remove_unused(&self, config: &ScannerConfig) -> Result<()> {
        self.recover().await?;
        self.remove_unused_databases(config).await?;
        self.0.files.remove_damaged(config).await?;
        self.0.files.remove_unused(config, std::time::SystemTime::now()).await
    }

    async fn recover(&self) -> Result<()> {
        self.0.recovered.get_or_try_init(|| self.remove_leftovers()).await?;
        Ok(())
    }

    /// Removes the containers and temporary files of an earlier daemon.
    async fn remove_leftovers(&self) -> Result<()> {
        job::remove_abandoned(&self.0.engine).await?;

        let dir = self.0.dir.join("tmp");
        Ok(spawn_blocking(move || swarm_disk::remove_tree(&dir)).await??)
    }

    /// Creates the directory of a job.
    async fn temp_dir(&self) -> Result<Arc<TempDir>> {
        self.recover().await?;
        let parent = self.0.dir.join("tmp");
        Ok(Arc::new(spawn_blocking(move || TempDir::create(&parent)).await??))
    }
}
