//! Stamps, which prove that a file has not changed since it was read.
//!
//! A stamp covers the inode number, the size and the change time, which a container cannot set.
//! That alone misses a write within the same clock tick, and a write through a memory mapping to a
//! page that is already dirty. A stamp is therefore reliable only if the filesystem was synced well
//! after the change time and before the file was read: writeback write-protects the pages, so the
//! next write faults and sets a later change time. Ext4, XFS and Btrfs behave this way. On other
//! filesystems, and for recently changed files, every round compares the contents.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::{Duration, SystemTime};

use nix::sys::statfs::{BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, fstatfs};
use rustix::fs::Statx;

use super::block::{self, Hash};
use super::error::{Context, Result};
use super::root::{DIRECTORY, Root};

/// Minimum age of a change time. Exceeds the timestamp granularity and the duration of a write in
/// progress.
const SAFETY_WINDOW: Duration = Duration::from_secs(2);
/// Minimum time between syncs, which affect all users of the filesystem.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the stamp of a file.
pub fn of(stat: &Statx) -> Hash {
    let fields = [
        rustix::fs::makedev(stat.stx_dev_major, stat.stx_dev_minor),
        stat.stx_ino,
        stat.stx_size,
        stat.stx_ctime.tv_sec.cast_unsigned(),
        stat.stx_ctime.tv_nsec.into(),
    ];
    block::hash(fields.map(u64::to_le_bytes).as_flattened())
}

/// Returns whether a write after a sync always updates the change time on this filesystem.
pub fn has_reliable_stamps(dir: impl AsFd) -> nix::Result<bool> {
    let filesystem = fstatfs(dir)?.filesystem_type();
    Ok([EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC].contains(&filesystem))
}

/// Whether every future change to a file will change its stamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reliability {
    Reliable,
    /// The stamp will be reliable after a sync that has been requested.
    AwaitingSync,
    Unreliable,
}

/// Syncs the source's filesystem in the background, so that a slow sync never delays the final
/// round.
pub struct Writeback {
    /// Stamps with an earlier change time are reliable. Seconds since the Unix epoch.
    synced_before: Arc<AtomicI64>,
    /// `None` if the filesystem has no reliable stamps.
    requests: Option<SyncSender<()>>,
}

impl Writeback {
    /// Starts the first sync.
    pub fn start(root: &Root) -> Result<Self> {
        let synced_before = Arc::new(AtomicI64::new(i64::MIN));
        if !has_reliable_stamps(root).context("inspect", "")? {
            return Ok(Self { synced_before, requests: None });
        }

        let (requests, received) = mpsc::sync_channel(0);
        let dir = root.open(Path::new(""), DIRECTORY)?;
        let result = synced_before.clone();
        std::thread::spawn(move || sync_on_request(&dir, &received, &result));
        Ok(Self { synced_before, requests: Some(requests) })
    }

    /// Returns whether the first sync is still running.
    pub fn is_starting(&self) -> bool {
        self.requests.is_some() && self.synced_before.load(Ordering::SeqCst) == i64::MIN
    }

    /// Classifies the stamp of a file. Must be called before its contents are read.
    pub fn reliability(&self, stat: &Statx) -> Reliability {
        let changed_at = stat.stx_ctime.tv_sec;

        match &self.requests {
            Some(_) if changed_at < self.synced_before.load(Ordering::SeqCst) => {
                Reliability::Reliable
            }
            Some(requests) if changed_at < window_start() => {
                // If the thread is busy, the next round repeats the request.
                let _ = requests.try_send(());
                Reliability::AwaitingSync
            }
            _ => Reliability::Unreliable,
        }
    }
}

/// Syncs once at the start and then once per request, until the sender is dropped.
fn sync_on_request(dir: &OwnedFd, requests: &Receiver<()>, synced_before: &AtomicI64) {
    loop {
        let start = window_start();
        // After a failure the files are compared by contents.
        if rustix::fs::syncfs(dir).is_ok() {
            synced_before.store(start, Ordering::SeqCst);
        }

        std::thread::sleep(SYNC_INTERVAL);
        if requests.recv().is_err() {
            return;
        }
    }
}

/// Returns the start of the safety window in seconds since the Unix epoch.
pub fn window_start() -> i64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.saturating_sub(SAFETY_WINDOW).as_secs().cast_signed()
}
