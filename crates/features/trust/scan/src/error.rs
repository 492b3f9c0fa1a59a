//! Errors of the scanners.

use std::io;

use swarm_api::scanner::{NO_DATABASE, NOT_SET_UP};
use swarm_api::size::format_binary;
use swarm_engine::EngineError;
use swarm_image::ImageError;

/// Result with a [`ScanError`].
pub type Result<T> = std::result::Result<T, ScanError>;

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
    Tool { tool: &'static str, reason: String },
    #[error("failed to download the vulnerability database from {url}: {reason}")]
    Download { url: String, reason: String },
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
