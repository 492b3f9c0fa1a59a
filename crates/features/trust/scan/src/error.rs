//! Errors of the scanners.

use std::io;
use std::time::Duration;

use swarm_api::image::scanner::{NO_DATABASE, NOT_SET_UP};
use swarm_api::text::size::format_binary;
use swarm_engine::EngineError;
use swarm_http_client::StatusCode;
use swarm_image::ImageError;

use crate::container::MEMORY_LIMIT;
use crate::database::SCHEMA;
use crate::report::clean_text;

/// Result with a [`ScanError`].
pub type Result<T, E = ScanError> = std::result::Result<T, E>;

/// Error of a scan or of the setup. The message is shown to the user.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    #[error("{NOT_SET_UP}")]
    NotSetUp,
    #[error("{NO_DATABASE}")]
    NoDatabase,
    #[error(
        "the build time of the vulnerability database is more than a day in the future: check \
         its source and the leader's clock"
    )]
    FutureDatabase,
    #[error(
        "this manager has not received the scanner file {0}: see 'swarmctl scan status', and \
         repeat 'swarmctl scan setup' if no manager has it"
    )]
    MissingFile(String),
    #[error("{subject} is larger than {}", format_binary(*limit))]
    TooLarge { subject: &'static str, limit: u64 },
    /// The scanner did not start, exited with an error, exceeded a limit or wrote invalid output.
    #[error("{tool} failed: {reason}")]
    Tool {
        tool: &'static str,
        #[source]
        reason: ToolError,
    },
    #[error("failed to download the vulnerability database from {url}: {reason}")]
    Download {
        url: String,
        #[source]
        reason: DownloadError,
    },
    #[error(transparent)]
    InsufficientSpace(#[from] swarm_disk::InsufficientSpace),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error("failed to transfer or store a scanner file: {0}")]
    Io(#[from] io::Error),
    #[error("a scanner task failed: {0}")]
    Task(#[from] tokio::task::JoinError),
}

impl ScanError {
    /// Returns whether a scanner has run within its limits, and has reported an error.
    pub(crate) fn is_tool_exit(&self) -> bool {
        let Self::Tool { reason, .. } = self else { return false };
        matches!(reason, ToolError::Exit(_) | ToolError::ExitWithMessage { .. })
    }
}

/// Why a run of a scanner failed. Text from the scanner is escaped and truncated.
#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    /// The container could not be created or started.
    #[error("{}", .0.short_message())]
    Start(Box<EngineError>),
    /// Waiting for the container or removing it failed, or it used too much disk space.
    #[error(transparent)]
    Supervision(Box<ScanError>),
    #[error("timed out after {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("canceled")]
    Canceled,
    #[error("out of memory (the limit is {})", format_binary(MEMORY_LIMIT))]
    OutOfMemory,
    #[error("exit code {0}")]
    Exit(i32),
    /// Like [`Self::Exit`], with the last lines of standard error.
    #[error("exit code {code}: {}", stderr.join(" "))]
    ExitWithMessage { code: i32, stderr: Vec<String> },

    #[error("invalid output: {}", clean_text(&.0.to_string()))]
    InvalidOutput(serde_json::Error),
    #[error("invalid database status")]
    InvalidDatabaseStatus,
    #[error("the program did not report a version of {expected}")]
    NoVersion { expected: &'static str },
    #[error("the program is {actual}, not {expected}")]
    OtherProgram { actual: String, expected: &'static str },
    #[error("version {version} does not use database schema {SCHEMA}")]
    UnsupportedSchema { version: String },
}

/// Why the vulnerability database could not be downloaded.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    #[error("invalid URL")]
    InvalidUrl,
    #[error(transparent)]
    Request(#[from] swarm_http_client::Error),
    #[error("HTTP status {0}")]
    Status(StatusCode),
    #[error("invalid listing: {0}")]
    InvalidListing(#[source] serde_json::Error),
    #[error("invalid build time in the listing")]
    InvalidBuildTime,
    #[error("invalid path in the listing")]
    InvalidPath,
    #[error(transparent)]
    Store(Box<ScanError>),
    #[error("the archive does not match the checksum in the listing")]
    ChecksumMismatch,
}
