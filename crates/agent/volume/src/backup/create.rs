//! Creation of a snapshot.

use std::path::{Path, PathBuf};

use rustic_core::BackupOptions;
use rustic_core::repofile::SnapshotFile;

use super::blob::{Blob, Index};
use super::error::{Result, other};
use super::lock::{Mode, with_lock};
use super::repository::{self, Files};
use super::shrink;
use super::snapshot::{CONSISTENCY_TAG, read_all, summarize};
use super::source::Source;
use super::tree::{Step, Trees};
use crate::control::Control;
use crate::job::{Repository, Snapshot};

/// Settings of a backup; see [`Job::Backup`](crate::job::Job::Backup).
pub struct CreateOptions {
    pub origin: Option<PathBuf>,
    pub hostname: String,
    pub consistency: String,
    pub accept_shrink: bool,
}

/// Creates a snapshot of `dir`. The snapshot is stored only if it is complete.
pub fn create(
    repository: &Repository,
    dir: &Path,
    options: CreateOptions,
    control: &Control,
) -> Result<Snapshot> {
    let CreateOptions { origin, hostname, consistency, accept_shrink } = options;
    let (files, handle) = repository::open(repository)?;
    let backend = &files.backend;

    let mut snapshot = SnapshotFile { hostname, ..SnapshotFile::default() };
    if !consistency.is_empty() {
        snapshot.tags.add(format!("{CONSISTENCY_TAG}{consistency}"));
    }

    let mut options = BackupOptions::default();
    // Despite its name, this option makes the library compare the inode numbers.
    options.parent_opts.ignore_inode = true;

    let unlocked = with_lock(&files, Mode::Shared, || {
        let source = Source::new(dir, origin, backend.clone(), control)?;
        if !accept_shrink
            && let Some(tag) = shrink::tag_for(source.total_bytes(), &read_all(&files, &handle)?)
        {
            snapshot.tags.add(tag);
        }

        let handle = backend.convert("read the index", handle.to_indexed_ids())?;
        let snapshot = handle.archive(&options, &source, snapshot, &[dir.to_owned()]);
        let snapshot = backend.convert("store the files", snapshot)?;

        let index = backend.convert("read the index", handle.drop_index().to_indexed())?;
        check_complete(&files, &index, &snapshot, source.entry_count())?;
        backend.commit_snapshot()?;
        Ok(summarize(&snapshot))
    })?;
    Ok(Snapshot { lock_error: unlocked.removal.err(), ..unlocked.value })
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
