//! Creation of a repository and of a backup.

use std::path::Path;

use jiff::Timestamp;

use super::error::{Result, other};
use super::snapshot::{self, StoredSnapshot, Tag};
use super::upload::Upload;
use super::{DATA_DIR, order, restic, shrink};
use crate::control::Control;
use crate::copy;
use crate::job::{ErrorKind, Event, Repository, Rounds, Snapshot};

/// Unit of `stx_blocks`, in bytes.
const BLOCK_SIZE: u64 = 512;

/// Settings of a backup; see [`Job::Backup`](crate::job::Job::Backup).
pub struct CreateOptions {
    pub hostname: String,
    pub consistency: String,
    pub rounds: Rounds,
    pub accept_shrink: bool,
    pub exclude: Vec<String>,
}

/// Creates the repository if it does not exist, and removes the locks of interrupted jobs.
pub fn prepare(repository: &Repository) -> Result<()> {
    match restic::run(repository, &["unlock"]) {
        Err(error) if error.kind == ErrorKind::NotFound => {
            snapshot::check_may_be_missing(repository)?;
            restic::run(repository, &["init"])
        }
        result => result,
    }
}

/// Backs up the volume. The backup exists only if it is complete.
pub fn create(
    repository: &Repository,
    options: &CreateOptions,
    control: &Control,
) -> Result<Snapshot> {
    let earlier = snapshot::read_all(repository)?.backups;

    // A dump backup has read files that were in use, so a backup of stopped tasks cannot build on it.
    let has_same_method =
        |backup: &&StoredSnapshot| backup.tag(Tag::Consistency) == Some(&options.consistency);
    let parent = earlier.iter().rfind(has_same_method).map(|backup| backup.id.clone());

    let mut upload = Upload::new(repository, parent, &options.exclude, control)?;
    if options.rounds == Rounds::UntilFinalize {
        upload.run_live_rounds()?;
        control.emit(&Event::Converged);
        control.wait_for_finalize();
    }

    // The new backup is the remedy, so it must not fail.
    if let Err(error) = snapshot::check_not_reverted(repository, earlier.last()) {
        control.emit(&Event::Warning(error.message));
    }

    let now = Timestamp::now();
    let tags = tags(options, &earlier, &repository.owner, now)?;
    let draft_id = upload.run_final_round(tags)?;
    let backup = publish(repository, &draft_id, &options.hostname, now)?;
    Ok(backup.summarize(&repository.owner))
}

/// Measures the volume, and returns the tags of its backup.
fn tags(
    options: &CreateOptions,
    earlier: &[StoredSnapshot],
    owner: &str,
    now: Timestamp,
) -> Result<Vec<String>> {
    let mut size = 0u64;
    let mut disk_usage = 0u64;
    copy::for_each_file(Path::new(DATA_DIR), |path, stat| {
        if options.exclude.iter().any(|excluded| path.starts_with(excluded)) {
            return;
        }

        size = size.saturating_add(stat.stx_size);
        // Holes need no space, and the links of a file share theirs.
        let allocated = stat.stx_size.min(stat.stx_blocks.saturating_mul(BLOCK_SIZE));
        disk_usage = disk_usage.saturating_add(allocated / u64::from(stat.stx_nlink.max(1)));
    })?;

    let mut tags =
        vec![Tag::Consistency.with(&options.consistency), Tag::DiskUsage.with(disk_usage)];
    tags.extend(order::tag_for_new(now, earlier));
    if !options.accept_shrink {
        tags.extend(shrink::tag_for_new(size, earlier, owner));
    }
    Ok(tags)
}

/// Copies a draft to a snapshot with the real host and time. Unlike `restic tag`, this needs no
/// exclusive lock, and no permission to delete files.
fn publish(
    repository: &Repository,
    draft_id: &str,
    hostname: &str,
    time: Timestamp,
) -> Result<StoredSnapshot> {
    let host = format!("--new-host={hostname}");
    let time = format!("--new-time={}", time.strftime("%F %T%.f"));
    restic::run(repository, &["rewrite", "--quiet", &host, &time, draft_id])?;

    let backups = snapshot::read_all(repository)?.backups;
    let backup = backups.into_iter().find(|backup| backup.original == draft_id);
    backup.ok_or_else(|| other("the new backup is missing from the repository"))
}
