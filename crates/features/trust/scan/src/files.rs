//! Content-addressed storage for the programs, images and database archives of the scanners.

use std::collections::HashMap;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use swarm_api::image::scanner::CHUNK_SIZE;
use swarm_api::{ScannerConfig, ScannerFile};
use swarm_disk::Level;
use tokio::fs;
use tokio::io::AsyncWriteExt;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_util::io::ReaderStream;

use crate::error::{Result, ScanError};

/// Content of a file.
pub type ByteStream = BoxStream<'static, io::Result<Bytes>>;

/// Maximum size of a stored file or a scanned image in bytes.
pub(crate) const MAX_FILE_SIZE: u64 = 16 << 30;
/// Maximum time to wait for a chunk.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for which an unused file is kept, because a setup in progress may be about to use it.
const RETENTION: Duration = Duration::from_secs(3600);
const DIGEST_PREFIX: &str = "sha256:";

/// A directory of files that are named by their SHA-256 hash.
pub struct FileStore {
    dir: PathBuf,
    /// The modification time at which each file has matched its name.
    verified: Mutex<HashMap<String, SystemTime>>,
}

impl FileStore {
    pub(crate) fn new(dir: PathBuf) -> Self {
        Self { dir, verified: Mutex::default() }
    }

    /// Stores a file durably.
    pub async fn store(&self, data: ByteStream) -> Result<ScannerFile> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir).await?;
        let partial = self.dir.join(format!("partial-{}", swarm_api::id::random_id()));
        let result = self.store_through(&partial, data).await;
        if result.is_err() {
            // If this fails too, `remove_unused` deletes the file.
            let _ = fs::remove_file(&partial).await;
        }
        result
    }

    async fn store_through(&self, partial: &Path, data: ByteStream) -> Result<ScannerFile> {
        let mut hash = Context::new(&SHA256);
        let file = write_stream(partial, data, |chunk| hash.update(chunk)).await?;

        // Grype copies an SQLite file with its mode, and then writes to the copy.
        file.set_permissions(Permissions::from_mode(0o755)).await?;
        file.sync_all().await?;
        let name = hex::encode(hash.finish());
        let size_bytes = file.metadata().await?.len();
        // A program cannot be executed while it is open for writing.
        drop(file.into_std().await);

        let from = partial.to_owned();
        let to = self.dir.join(&name);
        tokio::task::spawn_blocking(move || swarm_disk::rename(&from, &to)).await??;
        Ok(ScannerFile { digest: format!("{DIGEST_PREFIX}{name}"), size_bytes })
    }

    /// Returns the content of a file.
    pub async fn open(&self, file: &ScannerFile) -> Result<ByteStream> {
        let file = fs::File::open(self.path(file).await?).await?;
        Ok(ReaderStream::with_capacity(file, CHUNK_SIZE).boxed())
    }

    /// Returns the digests of the stored files. An incomplete file has an invalid digest.
    pub async fn list(&self) -> Result<Vec<String>> {
        let names = list_dir(&self.dir).await?;
        Ok(names.iter().map(|name| format!("{DIGEST_PREFIX}{name}")).collect())
    }

    /// Returns the path of an existing file.
    pub(crate) async fn path(&self, file: &ScannerFile) -> Result<PathBuf> {
        match hash_of(file).map(|name| self.dir.join(name)) {
            Some(path) if fs::try_exists(&path).await? => Ok(path),
            _ => Err(ScanError::MissingFile(swarm_image::excerpt(&file.digest))),
        }
    }

    /// Deletes the files of `config` that do not match their digests, so that they are copied from
    /// another manager again. A file is read once per daemon, and again if it is modified.
    pub(crate) async fn remove_damaged(&self, config: &ScannerConfig) -> Result<()> {
        let mut verified = self.verified.lock().await;
        let names: Vec<&str> = config.files().filter_map(hash_of).collect();
        verified.retain(|name, _| names.contains(&name.as_str()));

        for name in names {
            let path = self.dir.join(name);
            let Ok(metadata) = fs::metadata(&path).await else { continue };
            let modified = metadata.modified()?;
            if verified.get(name) == Some(&modified) {
                continue;
            }

            let is_intact = match hash_file(&path).await {
                Err(error) if error.raw_os_error() == Some(nix::libc::EIO) => false,
                result => result? == name,
            };
            if is_intact {
                verified.insert(name.to_owned(), modified);
            } else {
                tracing::warn!(path = %path.display(), "removing a damaged scanner file");
                fs::remove_file(path).await?;
            }
        }
        Ok(())
    }

    /// Deletes the files that `config` does not refer to, unless they are recent.
    pub(crate) async fn remove_unused(
        &self,
        config: &ScannerConfig,
        now: SystemTime,
    ) -> Result<()> {
        let used: Vec<&str> = config.files().filter_map(hash_of).collect();
        for name in list_dir(&self.dir).await? {
            let path = self.dir.join(&name);
            // An upload may have completed since the directory was listed.
            let Ok(metadata) = fs::metadata(&path).await else { continue };
            if !used.contains(&name.as_str()) && metadata.modified()? + RETENTION < now {
                fs::remove_file(path).await?;
            }
        }
        Ok(())
    }
}

/// Computes the hexadecimal SHA-256 hash of the content at `path`.
async fn hash_file(path: &Path) -> io::Result<String> {
    let mut chunks = ReaderStream::with_capacity(fs::File::open(path).await?, CHUNK_SIZE);
    let mut hash = Context::new(&SHA256);

    while let Some(chunk) = chunks.next().await {
        hash.update(&chunk?);
    }
    Ok(hex::encode(hash.finish()))
}

/// Returns the hexadecimal hash of a file, or `None` if its digest is invalid.
pub(crate) fn hash_of(file: &ScannerFile) -> Option<&str> {
    let hash = file.digest.strip_prefix(DIGEST_PREFIX)?;
    (hash.len() == 64 && hash.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(hash)
}

/// Returns the names in a directory, which does not have to exist.
pub(crate) async fn list_dir(dir: &Path) -> Result<Vec<String>> {
    let mut entries = match fs::read_dir(dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        result => result?,
    };
    let mut names = Vec::new();
    while let Some(entry) = entries.next_entry().await? {
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    Ok(names)
}

/// Writes `data` to a new file that all users can read. Stops before the disk space is low.
pub(crate) async fn write_stream(
    path: &Path,
    mut data: ByteStream,
    mut inspect: impl FnMut(&[u8]) + Send,
) -> Result<fs::File> {
    let mut file = fs::File::create_new(path).await?;
    file.set_permissions(Permissions::from_mode(0o444)).await?;

    let mut size = 0;
    while let Some(chunk) = timeout(IDLE_TIMEOUT, data.next()).await.map_err(io::Error::from)? {
        let chunk = chunk?;
        size += chunk.len() as u64;
        if size > MAX_FILE_SIZE {
            return Err(ScanError::TooLarge { subject: "the file or image", limit: MAX_FILE_SIZE });
        }

        swarm_disk::check_space(path.parent().unwrap_or(path), Level::Warning)?;
        inspect(&chunk);
        file.write_all(&chunk).await?;
    }

    file.flush().await?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use futures::{TryStreamExt, stream};
    use swarm_api::ScanDatabase;

    use super::*;

    fn content(text: &'static str) -> ByteStream {
        stream::iter([Ok(Bytes::from(text))]).boxed()
    }

    #[tokio::test]
    async fn keeps_used_and_recent_files() {
        let dir = tempfile::tempdir().unwrap();
        let store = FileStore::new(dir.path().join("files"));
        let used = store.store(content("abc")).await.unwrap();
        assert!(used.digest.starts_with("sha256:ba7816bf") && used.size_bytes == 3, "{used:?}");
        let chunks: Vec<Bytes> = store.open(&used).await.unwrap().try_collect().await.unwrap();
        assert_eq!(chunks.concat(), b"abc");
        let metadata = std::fs::metadata(store.path(&used).await.unwrap()).unwrap();
        assert_eq!(metadata.permissions().mode() & 0o777, 0o755);
        store.store(content("unused")).await.unwrap();
        let database = Some(ScanDatabase { file: Some(used.clone()), ..Default::default() });
        let config = ScannerConfig { database, ..Default::default() };
        store.remove_unused(&config, SystemTime::now()).await.unwrap();
        assert_eq!(store.list().await.unwrap().len(), 2);
        store.remove_unused(&config, SystemTime::now() + 2 * RETENTION).await.unwrap();
        assert_eq!(store.list().await.unwrap(), [used.digest]);
    }

    #[tokio::test]
    async fn removes_only_damaged_files() {
        let dir = tempfile::tempdir().unwrap();

        for (stored, remaining) in [("abc", 1), ("abd", 0), ("a", 0)] {
            let store = FileStore::new(dir.path().join(stored));
            let file = store.store(content("abc")).await.unwrap();
            std::fs::write(store.path(&file).await.unwrap(), stored).unwrap();

            let database = Some(ScanDatabase { file: Some(file), ..Default::default() });
            store.remove_damaged(&ScannerConfig { database, ..Default::default() }).await.unwrap();
            assert_eq!(store.list().await.unwrap().len(), remaining, "{stored}");
        }
    }

    #[tokio::test]
    async fn rejects_interrupted_uploads_and_paths_as_digests() {
        let dir = tempfile::tempdir().unwrap();
        let store = FileStore::new(dir.path().join("files"));
        let failure = stream::iter([Err(io::Error::other("connection reset"))]);
        assert!(store.store(content("abc").chain(failure).boxed()).await.is_err());
        assert!(store.list().await.unwrap().is_empty());
        std::fs::write(dir.path().join("secret"), "key").unwrap();
        let outside = ScannerFile { digest: "sha256:../secret".into(), size_bytes: 3 };
        assert!(matches!(store.open(&outside).await, Err(ScanError::MissingFile(_))));
    }
}
