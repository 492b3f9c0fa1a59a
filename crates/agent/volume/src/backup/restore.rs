//! Restoration of a backup.

use std::fs::{self, File};

use super::DATA_DIR;
use super::error::{Result, other};
use super::restic::{Line, Message, Restic, RetryTimeout};
use super::snapshot::{self, StoredSnapshot, Tag};
use crate::control::Control;
use crate::job::{ErrorKind, Event, JobError, Repository, Snapshot};

/// Restores a backup, by default the latest, into the empty volume and syncs it to disk. restic
/// checks the hash of all data that it reads.
pub fn restore(
    repository: &Repository,
    id: Option<&str>,
    min_free_bytes: u64,
    control: &Control,
) -> Result<Snapshot> {
    // Opened before the first write, so that `syncfs` reports all writeback errors.
    let volume = File::open(DATA_DIR).map_err(other)?;
    if fs::read_dir(DATA_DIR).map_err(other)?.next().is_some() {
        return Err(other("the destination of the restore is not empty"));
    }

    let backup = match id {
        Some(id) => snapshot::find(repository, id)?,
        None => {
            let latest = snapshot::latest(repository)?;
            snapshot::check_not_reverted(repository, Some(&latest))?;
            latest
        }
    };

    let space = Space::reserve(&volume, min_free_bytes, &backup)?;
    let result = download(repository, &backup, &space, control);
    // A full disk explains restic's errors better than they do.
    space.check()?;
    result?;

    rustix::fs::syncfs(&volume)
        .map_err(|error| other(format_args!("failed to write the restored files: {error}")))?;
    Ok(backup.summarize(&repository.owner))
}

fn download(
    repository: &Repository,
    backup: &StoredSnapshot,
    space: &Space<'_>,
    control: &Control,
) -> Result<()> {
    let (source, target) = match &backup.paths[..] {
        // Restoring the directory itself also restores its owner and mode.
        [path] if path == DATA_DIR => (backup.id.clone(), "/"),
        // A user has created this snapshot with `restic backup PATH`.
        [path] => (format!("{}:{path}", backup.id), DATA_DIR),
        _ => (backup.id.clone(), DATA_DIR),
    };

    // restic removes each attribute that the snapshot lacks, and SELinux forbids removing its label.
    let keep_label = "--exclude-xattr=security.selinux";
    let args = ["restore", "--no-lock", "--sparse", keep_label, "--target", target, &source];
    let mut restic = Restic::start_with(repository, &args, RetryTimeout::Long)?;
    while let Some(line) = restic.next_line()? {
        match line {
            Line::Message(Message::Status { bytes_done: done_bytes, total_bytes }) => {
                control.emit(&Event::Progress { done_bytes, total_bytes });
                space.check()?;
            }
            Line::Message(Message::Error(error)) => {
                return Err(other(format_args!(
                    "failed to restore {error}; if the repository is damaged, see \"Repair a \
                     damaged repository\" in the backup guide"
                )));
            }
            _ => {}
        }
    }
    restic.finish()
}

/// The free space of the volume's filesystem. It is checked throughout the restore, because a hostile
/// snapshot can be far larger than it claims.
struct Space<'a> {
    volume: &'a File,
    min_free_bytes: u64,
    /// Bytes that the restore could use when it started.
    usable_bytes: u64,
}

impl<'a> Space<'a> {
    /// Fails if the backup is known not to fit.
    fn reserve(volume: &'a File, min_free_bytes: u64, backup: &StoredSnapshot) -> Result<Self> {
        let usable_bytes = free_bytes(volume)?.saturating_sub(min_free_bytes);
        let space = Self { volume, min_free_bytes, usable_bytes };

        let needed_bytes: u64 = backup.number(Tag::DiskUsage).unwrap_or(0);
        if needed_bytes > usable_bytes {
            return Err(space.error(needed_bytes));
        }
        Ok(space)
    }

    fn check(&self) -> Result<()> {
        if free_bytes(self.volume)? <= self.min_free_bytes {
            return Err(self.error(self.usable_bytes + 1));
        }
        Ok(())
    }

    fn error(&self, needed_bytes: u64) -> JobError {
        let message = format!(
            "insufficient disk space: the backup needs at least {} MB, and {} MB are available",
            needed_bytes.div_ceil(1_000_000),
            self.usable_bytes / 1_000_000
        );
        JobError::new(ErrorKind::InsufficientSpace, message)
    }
}

fn free_bytes(volume: &File) -> Result<u64> {
    let stat = rustix::fs::fstatvfs(volume).map_err(other)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}
