//! Keeps the last checkout of each stack, so that the next commit costs only what has changed.
//!
//! A checkout is a tmpfs with the usual limits. It outlives the daemon but not a reboot, so it needs
//! no repair after a power loss, and the files of a repository never reach the disk. The daemon
//! does not read the contents, which a hostile repository controls.
//!
//! All state is in the directory of the cache, and each change of ownership is a rename:
//!
//! | Path | Contents |
//! |---|---|
//! | `HASH_OF_STACK/` | A complete checkout that is not in use |
//! | `busy-RANDOM/` | A checkout that is in use or being deleted, and is deleted after a crash |
//! | `*/files/` | The mount point |
//! | `*/source` | A hash of the repository's URL, credentials and trusted keys |
//!
//! All functions perform blocking I/O.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_lc_rs::digest::{SHA256, digest};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;
use swarm_git::Repository;
use swarm_git::limits::{MAX_CHECKOUT_BYTES, tmpfs_options};

const BUSY_PREFIX: &str = "busy-";
const MOUNT_POINT: &str = "files";
const SOURCE_FILE: &str = "source";
/// Maximum number of unused checkouts. Each mount slows down the start of every container a little.
const MAX_CHECKOUTS: usize = 32;
/// The unused checkouts may occupy this fraction of the memory.
const MEMORY_DIVISOR: u64 = 8;
/// Kernel memory for the inode and the directory entry of a file, in bytes.
const BYTES_PER_FILE: u64 = 1024;
/// Time after which an unused checkout is deleted. Its stack may have another leader.
const MAX_IDLE_TIME: Duration = Duration::from_secs(4 * 24 * 3600);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);

/// The checkouts that a node keeps between commits. Requires root.
#[derive(Debug, Clone)]
pub struct CheckoutCache {
    dir: PathBuf,
    max_bytes: u64,
    /// The paths of the checkouts of the followed stacks. `None` until these are known.
    followed: Arc<Mutex<Option<BTreeSet<PathBuf>>>>,
}

/// The exclusive use of a checkout. Dropping it deletes the files, unless [`Self::keep`] was called.
#[derive(Debug)]
pub(crate) struct Workspace {
    cache: CheckoutCache,
    busy_dir: PathBuf,
    idle_dir: PathBuf,
    /// Whether it has the files of an earlier commit.
    pub(crate) is_reused: bool,
    is_kept: bool,
}

impl CheckoutCache {
    /// Opens the cache in `dir`, which must exist and be accessible only to root.
    pub fn open(dir: PathBuf) -> io::Result<Self> {
        for entry in fs::read_dir(&dir)? {
            let entry = entry?;
            if is_busy(&entry) {
                delete(&entry.path());
            }
        }

        let total_bytes = nix::sys::sysinfo::sysinfo().map_or(0, |info| info.ram_total());
        Ok(Self { dir, max_bytes: total_bytes / MEMORY_DIVISOR, followed: Arc::default() })
    }

    /// Deletes expired checkouts until dropped. Does not block.
    pub async fn run_expiry(self) {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            let cache = self.clone();
            // A panic has already been logged, and the next round repeats the work.
            let _ = tokio::task::spawn_blocking(move || cache.trim(SystemTime::now())).await;
        }
    }

    /// Deletes the checkouts of all other stacks. One that is in use is deleted afterwards.
    pub fn retain(&self, stacks: &BTreeSet<String>) {
        let paths = stacks.iter().map(|stack| self.idle_dir(stack)).collect();
        *self.followed.lock() = Some(paths);
        self.trim(SystemTime::now());
    }

    /// Deletes the checkouts that have expired at `now`, and the least recently used ones that exceed
    /// the limits.
    pub fn trim(&self, now: SystemTime) {
        let mut checkouts = Vec::new();
        for entry in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            // A sync can take a checkout at any time.
            if !is_busy(&entry)
                && let Ok(used_at) = entry.metadata().and_then(|meta| meta.modified())
            {
                checkouts.push((used_at, entry.path()));
            }
        }
        checkouts.sort_by_key(|(used_at, _)| Reverse(*used_at));

        let mut free_bytes = self.max_bytes;
        for (position, (used_at, path)) in checkouts.into_iter().enumerate() {
            let size = memory_usage(&path.join(MOUNT_POINT));
            let is_needed = used_at + MAX_IDLE_TIME > now && self.is_followed(&path);
            if is_needed && position < MAX_CHECKOUTS && size <= free_bytes {
                free_bytes -= size;
            } else if let Ok(busy_dir) = self.claim(&path) {
                delete(&busy_dir);
            }
        }
    }

    /// Returns the stack's previous checkout if that has the same source, or else an empty one.
    pub(crate) fn take(&self, stack: &str, repository: &Repository) -> io::Result<Workspace> {
        // A client that changes the URL or the credentials may have no access to the earlier files.
        let source = Repository { git_ref: String::new(), ..repository.clone() };
        let source = hash(&serde_json::to_vec(&source)?);
        let idle_dir = self.idle_dir(stack);

        if let Ok(busy_dir) = self.claim(&idle_dir) {
            let workspace = self.workspace(busy_dir, idle_dir.clone(), true);
            if workspace.has_source(&source) {
                return Ok(workspace);
            }
        }

        let workspace = self.workspace(self.create_busy_dir()?, idle_dir, false);
        fs::write(workspace.busy_dir.join(SOURCE_FILE), source)?;
        fs::create_dir(workspace.path())?;

        let flags = MsFlags::MS_NODEV | MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC;
        let options = tmpfs_options(MAX_CHECKOUT_BYTES);
        mount(Some("tmpfs"), &workspace.path(), Some("tmpfs"), flags, Some(options.as_str()))?;
        Ok(workspace)
    }

    fn idle_dir(&self, stack: &str) -> PathBuf {
        self.dir.join(hash(stack.as_bytes()))
    }

    fn is_followed(&self, idle_dir: &Path) -> bool {
        self.followed.lock().as_ref().is_none_or(|paths| paths.contains(idle_dir))
    }

    fn workspace(&self, busy_dir: PathBuf, idle_dir: PathBuf, is_reused: bool) -> Workspace {
        Workspace { cache: self.clone(), busy_dir, idle_dir, is_reused, is_kept: false }
    }

    /// Takes exclusive ownership of an unused checkout, and returns its new path.
    fn claim(&self, idle_dir: &Path) -> io::Result<PathBuf> {
        let busy_dir = self.create_busy_dir()?;
        if let Err(error) = fs::rename(idle_dir, &busy_dir) {
            fs::remove_dir(&busy_dir)?;
            return Err(error);
        }
        Ok(busy_dir)
    }

    fn create_busy_dir(&self) -> io::Result<PathBuf> {
        Ok(tempfile::Builder::new().prefix(BUSY_PREFIX).tempdir_in(&self.dir)?.keep())
    }
}

impl Workspace {
    /// Returns the root of the tmpfs.
    pub(crate) fn path(&self) -> PathBuf {
        self.busy_dir.join(MOUNT_POINT)
    }

    /// Declares that the files are complete and will not change, so that they can be reused.
    pub(crate) fn keep(&mut self) {
        self.is_kept = true;
    }

    fn has_source(&self, source: &str) -> bool {
        // If the run directory is on a disk, a reboot leaves an empty mount point.
        let device = |path: &Path| path.metadata().map(|meta| meta.dev()).ok();
        let is_mounted = device(&self.path()) != device(&self.busy_dir);

        let stored = fs::read_to_string(self.busy_dir.join(SOURCE_FILE));
        is_mounted && stored.is_ok_and(|stored| stored == source)
    }

    /// Returns the checkout to the cache. Fails if a concurrent sync of the stack was first.
    fn release(&self) -> io::Result<()> {
        File::open(&self.busy_dir)?.set_modified(SystemTime::now())?;
        fs::rename(&self.busy_dir, &self.idle_dir)
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        let is_released = self.is_kept && self.release().is_ok();

        // Freeing many files is slow. Without a thread, the daemon cleans up on its next start.
        let cache = self.cache.clone();
        let busy_dir = std::mem::take(&mut self.busy_dir);
        let _ = std::thread::Builder::new().name("trim-checkouts".to_owned()).spawn(move || {
            if is_released { cache.trim(SystemTime::now()) } else { delete(&busy_dir) }
        });
    }
}

fn is_busy(entry: &fs::DirEntry) -> bool {
    entry.file_name().to_string_lossy().starts_with(BUSY_PREFIX)
}

fn hash(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA256, bytes))
}

/// Estimates the memory of a tmpfs in bytes.
fn memory_usage(mount_point: &Path) -> u64 {
    let Ok(usage) = statvfs(mount_point) else { return 0 };
    let data_bytes = (usage.blocks() - usage.blocks_free()) * usage.fragment_size();
    data_bytes + (usage.files() - usage.files_free()) * BYTES_PER_FILE
}

/// Deletes a checkout. The removal of the mount point also detaches the copies of the mount in other
/// namespaces, which would keep the files in memory.
fn delete(busy_dir: &Path) {
    // This fails if nothing is mounted. After any other failure, the removal fails too.
    let _ = umount2(&busy_dir.join(MOUNT_POINT), MntFlags::MNT_DETACH);
    if let Err(error) = fs::remove_dir_all(busy_dir) {
        tracing::warn!(%error, "failed to remove {}", busy_dir.display());
    }
}
