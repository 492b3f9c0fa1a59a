//! Messages between the daemon and `swarmd-volume`, as lines of JSON on a socket that is the
//! process's standard error.
//!
//! The daemon sends one [`Job`] and then any [`Command`]s. The process sends [`Event`]s, the last
//! of which is [`Event::Finished`] or [`Event::Failed`]. It exits when the daemon closes the
//! socket. Standard input and output carry the data of a transfer.

use std::path::PathBuf;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

/// Work for one process. Paths are directories on the node, which must exist.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Job {
    /// Sends `source` to a [`Job::Receive`] process, and keeps sending changes until
    /// [`Command::Finalize`].
    Send {
        source: PathBuf,
        /// Bytes per second before [`Command::Finalize`]. 0 means unlimited.
        bandwidth_limit: u64,
    },
    /// Like [`Job::Send`], for a source whose writers are only frozen. Reports [`Event::Converged`]
    /// when it is ready for the freeze, and [`Event::Captured`] when that can end. The receiver
    /// finishes only after [`Command::Confirm`].
    Capture { source: PathBuf, moment: Moment },
    /// Reads all of `source`, and returns one [`Snapshot`] whose ID is a checksum of the tree.
    Checksum { source: PathBuf },
    /// Makes `destination` an exact copy of the sender's directory, reusing the files of an
    /// interrupted transfer.
    Receive {
        destination: PathBuf,
        /// Bytes that must remain free on the filesystem.
        min_free_bytes: u64,
    },
    /// Clones `source` into the empty directory `destination` with reflinks. Fails with
    /// [`ErrorKind::Unsupported`] if the filesystem has none. Emits [`Event::Converged`] when it is
    /// ready, and starts at [`Command::Finalize`].
    Reflink { source: PathBuf, destination: PathBuf, moment: Moment },
    /// Creates the repository if it does not exist and is not [`Expected`] to, and removes stale
    /// locks, including all of [`Repository::owner`]. No other job of that cluster may be writing
    /// to the repository.
    Prepare { repository: Repository },
    /// Creates a snapshot of `source` in an existing repository. [`Job::Forget`] should follow.
    Backup {
        repository: Repository,
        source: PathBuf,
        hostname: String,
        /// Stored as the tag `consistency=VALUE`.
        consistency: String,
        rounds: Rounds,
        /// Whether the snapshot is regular even if it is much smaller than the previous one.
        accept_shrink: bool,
        /// Paths to leave out, relative to `source` and without wildcards. A directory is stored empty.
        exclude: Vec<String>,
    },
    /// Checks the repository, and deletes the drafts that backups have left. If it is damaged, fails
    /// with [`ErrorKind::Corrupt`] and deletes nothing.
    Forget {
        repository: Repository,
        /// If set, also deletes the snapshots that it does not keep, and all unused data.
        retention: Option<Retention>,
        protected: Protected,
        /// The time by which snapshots expire. Those with a later date are kept and not counted.
        now: SystemTime,
    },
    /// Lists the snapshots, oldest first. A repository that does not exist has none.
    List { repository: Repository },
    /// Restores a snapshot into the empty directory `destination`, verifies the contents and syncs
    /// them to disk.
    Restore {
        repository: Repository,
        /// Snapshot ID. `None` selects the latest, and prefers those of [`Repository::owner`].
        snapshot: Option<String>,
        destination: PathBuf,
        /// Bytes that must remain free on the filesystem.
        min_free_bytes: u64,
    },
}

impl Job {
    pub(crate) fn repository_mut(&mut self) -> Option<&mut Repository> {
        match self {
            Self::Send { .. }
            | Self::Receive { .. }
            | Self::Reflink { .. }
            | Self::Capture { .. }
            | Self::Checksum { .. } => None,
            Self::Prepare { repository }
            | Self::Backup { repository, .. }
            | Self::Forget { repository, .. }
            | Self::List { repository }
            | Self::Restore { repository, .. } => Some(repository),
        }
    }
}

/// The moment whose data a copy must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Moment {
    /// That of [`Command::Finalize`], which the copies of several volumes can share.
    Finalize,
    /// Any moment during the job. If nothing writes to the source, the job finishes without
    /// [`Event::Converged`], and its writers need no pause.
    Any,
}

/// Number of times that a backup reads its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rounds {
    /// The source is already consistent.
    One,
    /// The source is in use. The job uploads it, emits [`Event::Converged`], and uploads the
    /// remaining changes after [`Command::Finalize`].
    UntilFinalize,
}

/// A restic repository.
#[derive(Clone, Serialize, Deserialize)]
pub struct Repository {
    pub storage: Storage,
    pub password: String,
    pub expected: Expected,
    /// Whether [`Job::Prepare`] accepts a directory that is not on a network filesystem.
    pub is_local: bool,
    /// Identity of the cluster. New snapshots are tagged with it, and those with another tag are never
    /// deleted.
    pub owner: String,
    /// Time of the last snapshot that the cluster knows of, in nanoseconds since the Unix epoch. If
    /// all are older, a backup warns, and a restore of the latest one fails.
    pub last_backup_at: Option<i64>,
}

/// The parts that must already exist. A job fails with [`ErrorKind::NotFound`] instead of creating
/// them, because a directory target is then probably an empty mount point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    Nothing,
    /// Any file in the directory of the target.
    NonEmptyTarget,
    Repository,
}

impl std::fmt::Debug for Repository {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Repository").finish_non_exhaustive()
    }
}

/// Location of a repository.
#[derive(Clone, Serialize, Deserialize)]
pub enum Storage {
    Directory {
        /// Directory on the node, which must exist.
        target: PathBuf,
        /// Path of the repository within `target`. [`Job::Prepare`] creates it.
        path: PathBuf,
    },
    S3(Bucket),
}

/// Location of a repository on an S3 server.
#[derive(Clone, Serialize, Deserialize)]
pub struct Bucket {
    /// Scheme, host and port, such as `https://s3.example.com`.
    pub endpoint: String,
    pub name: String,
    pub prefix: String,
    /// If empty, the server is asked for the bucket's region.
    pub region: String,
    /// Certificates to trust in addition to the node's. May be empty.
    pub ca_pem: String,
    pub access_key_id: String,
    pub secret_access_key: String,
}

/// Number of snapshots to keep, as for `restic forget`.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Retention {
    pub last: u32,
    pub hourly: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
    /// Snapshots that are younger than this are kept in addition.
    #[serde(default)]
    pub min_age_seconds: u64,
}

/// The snapshots that are kept in addition to those of the [`Retention`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Protected {
    /// ID of the last snapshot that has passed a verification.
    pub verified_id: Option<String>,
    /// ID of the last snapshot whose dump was loaded. If it is missing and the newest snapshot is a
    /// dump, nothing is deleted.
    pub loaded_id: Option<String>,
}

/// A snapshot in a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub id: String,
    /// Nanoseconds since the Unix epoch.
    pub created_at: i64,
    /// Total size of the files.
    pub size_bytes: u64,
    /// Bytes added to the repository.
    pub added_bytes: u64,
    pub hostname: String,
    /// Empty if the snapshot has no consistency tag.
    pub consistency: String,
    /// The snapshot's [`Repository::owner`] if it is not that of the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_owner: Option<String>,
    /// If the snapshot is much smaller than the last regular one, the size of that one.
    pub shrunk_from_bytes: Option<u64>,
}

/// Instruction for a running job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Nothing writes to the source of a [`Job::Send`] or [`Job::Backup`] anymore: send the remaining
    /// changes and finish.
    Finalize,
    /// Nothing wrote to the source of a [`Job::Capture`] between `Finalize` and [`Event::Captured`].
    Confirm,
}

/// Report from a running job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// Sent a few times per second at most.
    Progress {
        done_bytes: u64,
        total_bytes: u64,
    },
    /// The destination of a [`Job::Receive`] is on disk and differs from the source only by recent
    /// changes, a [`Job::Reflink`] is ready to start, or a [`Job::Backup`] is ready for its final
    /// round.
    Converged,
    /// A [`Job::Capture`] has finished reading its source.
    Captured,
    /// A problem that does not fail the job, as a message for users.
    Warning(String),
    /// The job succeeded. Contains the snapshots that it created, restored or listed.
    Finished(Vec<Snapshot>),
    Failed(JobError),
}

/// Failure of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct JobError {
    pub kind: ErrorKind,
    pub message: String,
}

impl JobError {
    /// Creates an error with a message for users.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }
}

/// Cause of a [`JobError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorKind {
    /// The connection to the other side of a transfer was lost, or the process was killed. A retry
    /// may succeed.
    Interrupted,
    InsufficientSpace,
    /// The S3 server or the directory is unavailable, or rejects the credentials.
    Unreachable,
    WrongPassword,
    /// Another cluster or a user's restic has locked the repository.
    Locked,
    /// The repository or the snapshot does not exist.
    NotFound,
    /// Stored or received data is invalid.
    Corrupt,
    Unsupported,
    Other,
}
