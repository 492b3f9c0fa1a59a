//! The rounds of a backup. Each one runs `restic backup`, and stores a draft.
//!
//! restic does not read a file whose size, timestamps and inode number are the same as in the
//! *parent* snapshot. That makes the final round short, but the parent must not have a file that
//! can change unnoticed. For example, a database writes to a mapped page while a live round reads
//! the file, and writes to the page again afterwards. Only the first write sets the file's
//! timestamps. `copy::stamp` has the rule for such files.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use super::DATA_DIR;
use super::error::{Result, other};
use super::restic::{self, FileError, Line, Message, Restic, RetryTimeout};
use super::snapshot::{self, DRAFT_HOST, DRAFT_TIME, Tag};
use crate::control::Control;
use crate::copy::{self, stamp};
use crate::job::{ErrorKind, Event, Repository};

/// A live round that takes longer is repeated, because much may have changed in the meantime.
const SHORT_ROUND: Duration = Duration::from_secs(10);
const MAX_LIVE_ROUNDS: usize = 3;
/// Maximum number of files that are removed from a draft. restic compares each with every file.
const MAX_RECENT_FILES: usize = 2000;
const PATTERN_FILE: &str = "/tmp/recent-files";

/// The state that the rounds of one backup share.
pub struct Upload<'a> {
    repository: &'a Repository,
    control: &'a Control,
    volume: File,
    /// Paths to leave out, relative to the volume.
    exclude: &'a [String],
    /// Whether the filesystem's timestamps reveal every change. If not, each round reads all files.
    has_reliable_stamps: bool,
    parent_id: Option<String>,
    /// Bytes that the rounds have added to the repository.
    added_bytes: u64,
    retry_timeout: RetryTimeout,
}

/// The result of a round.
struct Draft {
    id: String,
    /// The first file that the draft lacks, or has only in part.
    error: Option<FileError>,
}

impl<'a> Upload<'a> {
    pub fn new(
        repository: &'a Repository,
        parent_id: Option<String>,
        exclude: &'a [String],
        control: &'a Control,
    ) -> Result<Self> {
        let volume = File::open(DATA_DIR).map_err(other)?;
        let has_reliable_stamps = stamp::has_reliable_stamps(&volume).map_err(other)?;
        Ok(Self {
            repository,
            control,
            volume,
            exclude,
            has_reliable_stamps,
            parent_id,
            added_bytes: 0,
            retry_timeout: RetryTimeout::Long,
        })
    }

    /// Uploads the files while they are in use, until little remains for the final round.
    pub fn run_live_rounds(&mut self) -> Result<()> {
        for _ in 0..MAX_LIVE_ROUNDS {
            if self.control.should_finalize() {
                break;
            }

            let start = Instant::now();
            let reliable_before = stamp::window_start();
            let is_synced = rustix::fs::syncfs(&self.volume).is_ok();

            // Errors are expected while the files change. The final round reports those that last.
            let draft = self.run_round(Vec::new())?;
            if is_synced && let Some(id) = self.remove_recent_files(draft.id, reliable_before)? {
                self.parent_id = Some(id);
            }

            if start.elapsed() < SHORT_ROUND {
                break;
            }
        }

        // The tasks are stopped during the final round.
        self.retry_timeout = RetryTimeout::Short;
        Ok(())
    }

    /// Returns the ID of a draft that has all files.
    pub fn run_final_round(&mut self, tags: Vec<String>) -> Result<String> {
        let mut draft = self.run_round(tags.clone())?;

        // After a repair, restic also reports an error for each lost file that it stores again.
        if draft.error.is_some() {
            self.parent_id = Some(draft.id);
            draft = self.run_round(tags)?;
        }

        match draft.error {
            None => Ok(draft.id),
            Some(error) => Err(other(format_args!("failed to back up {error}"))),
        }
    }

    fn run_round(&mut self, mut tags: Vec<String>) -> Result<Draft> {
        tags.push(Tag::Cluster.with(&self.repository.owner));
        tags.push(Tag::AddedEarlier.with(self.added_bytes));
        let tags = tags.join(",");
        let exclusions: Vec<String> = self.exclude.iter().map(|path| exclusion(path)).collect();

        let mut args = vec!["backup", DATA_DIR, "--host", DRAFT_HOST, "--time", DRAFT_TIME];
        args.extend(["--tag", &tags]);
        args.extend(exclusions.iter().map(String::as_str));
        match &self.parent_id {
            Some(id) if self.has_reliable_stamps => args.extend(["--parent", id]),
            _ => args.push("--force"),
        }

        let mut restic = Restic::start_with(self.repository, &args, self.retry_timeout)?;
        let mut id = None;
        let mut first_error = None;
        while let Some(line) = restic.next_line()? {
            match line {
                Line::Message(Message::Status { bytes_done: done_bytes, total_bytes }) => {
                    let total_bytes = total_bytes.max(done_bytes);
                    self.control.emit(&Event::Progress { done_bytes, total_bytes });
                }
                Line::Message(Message::Error(error)) if !is_deleted(&error.item) => {
                    first_error.get_or_insert(error);
                }
                Line::Message(Message::Summary { snapshot_id, data_added_packed, .. }) => {
                    id = snapshot_id;
                    self.added_bytes = self.added_bytes.saturating_add(data_added_packed);
                }
                _ => {}
            }
        }
        restic.finish()?;

        let id = id.ok_or_else(|| other("restic did not report a snapshot"))?;
        Ok(Draft { id, error: first_error })
    }

    /// Returns a draft that can be a parent: one without the files that have changed since
    /// `reliable_before`, in seconds since the Unix epoch. Their data stays in the repository, so the
    /// next round reads them but uploads only the differences. Returns `None` if that is not
    /// possible.
    fn remove_recent_files(&self, id: String, reliable_before: i64) -> Result<Option<String>> {
        let mut patterns = Vec::new();
        copy::for_each_file(Path::new(DATA_DIR), |path, stat| {
            if stat.stx_ctime.tv_sec >= reliable_before && patterns.len() <= MAX_RECENT_FILES {
                patterns.push(pattern(path));
            }
        })?;
        if patterns.is_empty() {
            return Ok(Some(id));
        }
        if patterns.len() > MAX_RECENT_FILES {
            return Ok(None);
        }

        fs::write(PATTERN_FILE, patterns.join("\n")).map_err(other)?;
        // `--new-host` makes restic store a copy even if the draft has none of the files.
        let args =
            ["rewrite", "--quiet", "--new-host", DRAFT_HOST, "--exclude-file", PATTERN_FILE, &id];
        match restic::run(self.repository, &args) {
            // restic refuses to rewrite some metadata, such as attribute names that are not UTF-8.
            Err(error) if error.kind == ErrorKind::Other => return Ok(None),
            result => result?,
        }

        let drafts = snapshot::read_all(self.repository)?.drafts;
        let copy = drafts.into_iter().find(|draft| draft.original == id);
        Ok(copy.map(|draft| draft.id))
    }
}

/// Returns the option that leaves out a path. A directory stays with its owner and mode, because the
/// restored service may not be allowed to create it.
fn exclusion(path: &str) -> String {
    let path = format!("{DATA_DIR}/{path}");
    let is_directory = fs::symlink_metadata(&path).is_ok_and(|metadata| metadata.is_dir());
    format!("--exclude={path}{}", if is_directory { "/*" } else { "" })
}

/// Returns whether a file no longer exists. Tasks keep deleting files during the backup of a dump.
fn is_deleted(path: &str) -> bool {
    // restic replaces the bytes of a name that are not UTF-8, so that file could not be found.
    let is_exact = !path.is_empty() && !path.contains(char::REPLACEMENT_CHARACTER);
    is_exact && fs::symlink_metadata(path).is_err_and(|e| e.kind() == io::ErrorKind::NotFound)
}

/// Returns a line for `--exclude-file` that matches a path in the volume. Wildcards replace the
/// characters with a special meaning, because matching too many files only costs time.
fn pattern(path: &Path) -> String {
    let mut pattern = format!("{DATA_DIR}/");
    for character in path.to_string_lossy().chars() {
        pattern.push(match character {
            char::REPLACEMENT_CHARACTER => '*',
            '*' | '[' | ']' | '\\' | '$' => '?',
            _ if character.is_whitespace() || character.is_control() => '?',
            _ => character,
        });
    }
    pattern
}
