//! Creation of a snapshot.
//!
//! The library reuses every blob that the index lists, so a snapshot is stored only if the repository
//! shows no damage. Otherwise the repository is repaired, and the backup runs again.

use std::path::{Path, PathBuf};

use rustic_core::BackupOptions;
use rustic_core::repofile::SnapshotFile;

use super::blob::{Blob, Index};
use super::error::{Result, other};
use super::lock::{Mode, Unlocked, with_lock};
use super::repair::{Attempt, retry_after_repair};
use super::repository::{self, Files};
use super::shrink::{self, Candidate};
use super::snapshot::{CONSISTENCY_TAG, check_not_reverted, read_all, summarize};
use super::source::Source;
use super::tree::{Step, Trees};
use super::{damage, order, owner};
use crate::control::Control;
use crate::job::{DumpRun, Event, Repository, Snapshot};

/// Settings of a backup; see [`Job::Backup`](crate::job::Job::Backup).
pub struct CreateOptions {
    pub origin: Option<PathBuf>,
    pub hostname: String,
    pub consistency: String,
    pub dump: Option<DumpRun>,
    pub accept_shrink: bool,
}

/// Creates the repository if it does not exist, and repairs it if it is damaged. [`create`] would
/// also repair it, but possibly while the tasks are stopped.
pub fn prepare(repository: &Repository, control: &Control) -> Result<()> {
    retry_after_repair(repository, control, |_| {
        let Some((files, handle)) = repository::open_if_exists(repository)? else {
            return repository::create(repository);
        };
        let unlocked = with_lock(&files, Mode::Shared, || damage::check(&files, &handle))?;
        warn_if_locked(unlocked, control);
        Ok(())
    })
}

/// Creates a snapshot of `dir`. The snapshot is stored only if it is complete.
pub fn create(
    repository: &Repository,
    dir: &Path,
    options: &CreateOptions,
    control: &Control,
) -> Result<Snapshot> {
    retry_after_repair(repository, control, |attempt| {
        try_create(repository, dir, options, attempt, control)
    })
}

fn try_create(
    repository: &Repository,
    dir: &Path,
    options: &CreateOptions,
    attempt: Attempt,
    control: &Control,
) -> Result<Snapshot> {
    let CreateOptions { origin, hostname, consistency, dump, accept_shrink } = options;
    let (files, handle) = repository::open(repository)?;
    let backend = &files.backend;

    let mut snapshot = SnapshotFile { hostname: hostname.clone(), ..SnapshotFile::default() };
    owner::set(&mut snapshot, &repository.owner);
    if !consistency.is_empty() {
        snapshot.tags.add(format!("{CONSISTENCY_TAG}{consistency}"));
    }

    let mut options = BackupOptions::default();
    // Despite its name, this option makes the library compare the inode numbers.
    options.parent_opts.ignore_inode = true;
    // The library never stores a tree that the previous snapshot has, even if the index lacks it. This
    // option makes it ignore that snapshot.
    options.parent_opts.force = attempt == Attempt::AfterRepair;

    let unlocked = with_lock(&files, Mode::Shared, || {
        let earlier = read_all(&files, &handle)?;
        // The new backup is the remedy, so it must not fail.
        if let Err(error) = check_not_reverted(repository, earlier.last()) {
            control.emit(&Event::Warning(error.message));
        }

        order::append(&mut snapshot, &earlier);

        let source = Source::new(dir, origin.clone(), backend.clone(), control)?;
        let size = source.total_bytes();
        let candidate = Candidate { dir, size, dump: *dump, accept_shrink: *accept_shrink };
        shrink::assess(&mut snapshot, &candidate, &earlier, &repository.owner)?;

        let handle = backend.convert("read the index", handle.to_indexed_ids())?;
        let snapshot = handle.archive(&options, &source, snapshot, &[dir.to_owned()]);
        let snapshot = backend.convert("store the files", snapshot)?;

        // At this point, the check also covers the new packs and the time that the backup took.
        let handle = handle.drop_index();
        damage::check(&files, &handle)?;

        let index = backend.convert("read the index", handle.to_indexed())?;
        check_complete(&files, &index, &snapshot, source.entry_count())?;
        backend.commit_snapshot()?;
        Ok(summarize(&snapshot, &repository.owner))
    })?;
    Ok(warn_if_locked(unlocked, control))
}

/// Returns the result of the work. A lock that remains does not invalidate it.
fn warn_if_locked<T>(unlocked: Unlocked<T>, control: &Control) -> T {
    if let Err(error) = unlocked.removal {
        control.emit(&Event::Warning(error.message));
    }
    unlocked.value
}

/// Checks that the snapshot has `expected` entries and that their contents are in the index. The
/// library omits an entry after any error, and a blob if it has just stored one of the other type
/// with the same ID.
fn check_complete(
    files: &Files,
    index: &Index,
    snapshot: &SnapshotFile,
    expected: u64,
) -> Result<()> {
    let mut count = 0;
    Trees::new(files, index).walk(snapshot.tree, Path::new("/"), |step| {
        let Step::Entry(_, node) = step else { return Ok(()) };
        count += 1;
        for id in node.content.iter().flatten() {
            Blob::find(index, id)?;
        }
        Ok(())
    })?;

    if count != expected {
        return Err(other(format_args!("the backup contains {count} files instead of {expected}")));
    }
    Ok(())
}
