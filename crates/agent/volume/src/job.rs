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
    Capture { source: PathBuf },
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
    Reflink { source: PathBuf, destination: PathBuf },
    /// Fails unless a command that started at `started_at` has left a plausible dump in `source`.
    CheckDump { source: PathBuf, started_at: SystemTime },
    /// Opens the repository, and creates it if it does not exist and is not [`Expected`] to. Repairs
    /// it if it is damaged.
    Prepare { repository: Repository },
    /// Makes the next [`Job::Prepare`] or [`Job::Backup`] read all data and repair the repository.
    RequestRepair { repository: Repository },
    /// Creates a snapshot of `source` in an existing repository, which it repairs if necessary.
    Backup {
        repository: Repository,
        source: PathBuf,
        /// The directory of which `source` is a [`Job::Reflink`] clone. Only its metadata is read,
        /// to recognize unchanged files.
        origin: Option<PathBuf>,
        hostname: String,
        /// Stored as the tag `consistency=VALUE`.
        consistency: String,
        /// The command that has written a dump into `source`.
        dump: Option<DumpRun>,
        /// Whether the snapshot is regular even if it or its dump is much smaller than the previous one.
        accept_shrink: bool,
    },
    /// Deletes the snapshots that `retention` does not keep, and the data that only they use. Fails
    /// with [`ErrorKind::Corrupt`] if the snapshot that replaces them may be damaged.
    Forget {
        repository: Repository,
        retention: Retention,
        /// ID of a snapshot that is kept in addition. If it is missing or incomplete and the newest
        /// one is a dump, the job fails.
        protected_id: Option<String>,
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
    /// Returns the location of the job's repository, if it has one.
    pub(crate) fn storage_mut(&mut self) -> Option<&mut Storage> {
        self.repository_mut().map(|repository| &mut repository.storage)
    }

    pub(crate) fn repository_mut(&mut self) -> Option<&mut Repository> {
        match self {
            Self::Send { .. }
            | Self::Receive { .. }
            | Self::Reflink { .. }
            | Self::Capture { .. }
            | Self::Checksum { .. }
            | Self::CheckDump { .. } => None,
            Self::Prepare { repository }
            | Self::RequestRepair { repository }
            | Self::Backup { repository, .. }
            | Self::Forget { repository, .. }
            | Self::List { repository }
            | Self::Restore { repository, .. } => Some(repository),
        }
    }
}

/// The times between which a dump command ran.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct DumpRun {
    pub started_at: SystemTime,
    pub finished_at: SystemTime,
}

/// A repository in restic's format.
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
    /// Empty selects `us-east-1`.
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
    /// If the snapshot is much smaller than the last regular one, the size of that one. With
    /// `shrunk_dump`, the earlier size of the dump.
    pub shrunk_from_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shrunk_dump: Option<ShrunkDump>,
}

/// A dump that is much smaller than in the last regular snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShrunkDump {
    /// Path in the volume, with `*` in place of numbers.
    pub path: String,
    /// 0 if the command has not written it.
    pub size_bytes: u64,
}

/// Instruction for a running job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Nothing writes to the source of a [`Job::Send`] anymore: send the remaining changes and
    /// finish.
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
    /// changes, or a [`Job::Reflink`] is ready to start.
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
    /// The repository or the snapshot does not exist.
    NotFound,
    /// Stored or received data is invalid.
    Corrupt,
    Unsupported,
    Other,
}
