//! A directory of JSON records that are looked up by ID or name.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;

use crate::error::{Result, SandboxError};

/// A stored object.
pub(crate) trait Record: Clone + Serialize + DeserializeOwned + Send + 'static {
    fn id(&self) -> &str;
    fn name(&self) -> &str;
    fn created_at(&self) -> u64;
}

/// Records with one file each. Callers must serialize modifications.
pub(crate) struct Records<T> {
    dir: PathBuf,
    by_id: Mutex<BTreeMap<String, T>>,
}

impl<T: Record> Records<T> {
    /// Loads the records in `dir`.
    pub async fn open(dir: PathBuf) -> Result<Self> {
        run_blocking(move || Ok(Self { by_id: Mutex::new(read_records(&dir)?), dir })).await
    }

    /// Returns the records, oldest first.
    pub fn list(&self) -> Vec<T> {
        let mut records: Vec<T> = self.by_id.lock().values().cloned().collect();
        records.sort_by_key(T::created_at);
        records
    }

    /// Finds a record by name, ID or unique ID prefix.
    pub fn find(&self, reference: &str) -> Result<T> {
        let by_id = self.by_id.lock();
        let exact = by_id
            .get(reference)
            .or_else(|| by_id.values().find(|record| record.name() == reference));
        if let Some(record) = exact {
            return Ok(record.clone());
        }

        let mut candidates = by_id.values().filter(|record| record.id().starts_with(reference));
        match (candidates.next(), candidates.next()) {
            (Some(record), None) if !reference.is_empty() => Ok(record.clone()),
            _ => Err(SandboxError::NetworkNotFound(reference.to_owned())),
        }
    }

    pub fn contains_name(&self, name: &str) -> bool {
        self.by_id.lock().values().any(|record| record.name() == name)
    }

    /// Creates or replaces a record.
    pub async fn save(&self, record: T) -> Result<T> {
        let path = self.path(record.id());
        let copy = record.clone();
        run_blocking(move || {
            swarm_disk::write_atomic(&path, 0o600, &serde_json::to_vec(&copy)?).map(drop)
        })
        .await?;

        self.by_id.lock().insert(record.id().to_owned(), record.clone());
        Ok(record)
    }

    pub async fn remove(&self, id: &str) -> Result<()> {
        let path = self.path(id);
        run_blocking(move || match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        })
        .await?;

        self.by_id.lock().remove(id);
        Ok(())
    }

    fn path(&self, id: &str) -> PathBuf {
        self.dir.join(format!("{id}.json"))
    }
}

/// Reads the records in `dir` by ID. Skips unreadable files and files that are not named after
/// their record.
fn read_records<T: Record>(dir: &Path) -> io::Result<BTreeMap<String, T>> {
    fs::create_dir_all(dir)?;

    let mut by_id = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            continue;
        }

        match read_record::<T>(&path) {
            Ok(record) => {
                if path.ends_with(format!("{}.json", record.id())) {
                    by_id.insert(record.id().to_owned(), record);
                }
            }
            Err(error) => {
                let path = path.display();
                tracing::warn!(%path, %error, "failed to read network record");
            }
        }
    }
    Ok(by_id)
}

fn read_record<T: Record>(path: &Path) -> io::Result<T> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

async fn run_blocking<T: Send + 'static>(
    operation: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let result = spawn_blocking(operation).await.unwrap_or_else(|error| Err(error.into()));
    result.map_err(SandboxError::NetworkStore)
}
