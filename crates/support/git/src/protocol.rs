//! Messages between the daemon and `swarmd-stack`, on the standard input and output of the process.
//! Each frame has a 32-bit length. A request is one JSON frame, and a response is a JSON frame with
//! a `Result<T, SourceError>`.
//!
//! | Subcommand | Request | Response |
//! |---|---|---|
//! | `resolve` | [`GitRequest`] | [`GitResponse`] |
//! | `checkout [TMPFS]` | [`GitRequest`] | [`GitResponse`] |
//! | `clone DIRECTORY` | [`CloneRequest`] | `()`, then the process exits |

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::path::PathBuf;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::SourceError;
use crate::repository::Repository;

/// Subcommand that resolves a ref.
pub const RESOLVE_SUBCOMMAND: &str = "resolve";
/// Subcommand that checks out a commit in memory.
pub const CHECKOUT_SUBCOMMAND: &str = "checkout";
/// Subcommand that serves a [`CloneRequest`].
pub const CLONE_SUBCOMMAND: &str = "clone";

/// Maximum length of a frame, in bytes. Limits the total size of a stack's secrets and configs.
pub const MAX_FRAME_LEN: usize = 64 << 20;

/// A request that runs `git`.
#[derive(Debug, Serialize, Deserialize)]
pub struct GitRequest {
    pub repository: Repository,
    /// The commit to check out. If `None`, the ref is resolved.
    pub commit: Option<String>,
}

/// Result of a [`GitRequest`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct GitResponse {
    pub commit: String,
    /// Size of the checked out files and of the download.
    pub used_bytes: u64,
    pub omitted: Vec<OmittedPath>,
}

/// A path whose content is not stored in the repository, and is therefore missing from the
/// checkout.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OmittedPath {
    pub path: PathBuf,
    /// Whether it is a submodule rather than a file in Git LFS.
    pub is_submodule: bool,
}

impl std::fmt::Display for OmittedPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let path = self.path.display();
        if self.is_submodule {
            write!(f, "{path} is a submodule that is unavailable or on another server")
        } else {
            write!(f, "{path} is a Git LFS file, which is not fetched")
        }
    }
}

/// A request to write a commit and its submodules to a directory.
#[derive(Default, Serialize, Deserialize)]
pub struct CloneRequest {
    /// An `https://`, `http://` or `git://` URL, which may contain a user and a password.
    pub url: String,
    /// `HEAD`, the name of another ref, or a full commit ID.
    pub git_ref: String,
    /// The start of the ID that the commit, or its annotated tag, must have. Empty accepts any.
    pub checksum: String,
    pub keep_git_dir: bool,
    pub skip_submodules: bool,
}

/// The process's end of the connection. It has no buffer, so a child process can continue on the
/// same streams.
#[derive(Debug)]
pub struct Channel {
    input: File,
    output: File,
}

impl Channel {
    /// Opens the standard input and output.
    pub fn open() -> io::Result<Self> {
        let input = io::stdin().as_fd().try_clone_to_owned()?.into();
        let output = io::stdout().as_fd().try_clone_to_owned()?.into();
        Ok(Self { input, output })
    }

    /// Reads a request. Fails with `UnexpectedEof` if the daemon has closed the connection.
    pub fn read<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut prefix = [0; 4];
        self.input.read_exact(&mut prefix)?;

        let mut frame = vec![0; decode_length(prefix)?];
        self.input.read_exact(&mut frame)?;
        Ok(serde_json::from_slice(&frame)?)
    }

    /// Writes a response.
    pub fn respond<T: Serialize>(&mut self, response: &Result<T, SourceError>) -> io::Result<()> {
        self.write_frame(&serde_json::to_vec(response)?)
    }

    /// Writes a frame.
    pub fn write_frame(&mut self, frame: &[u8]) -> io::Result<()> {
        self.output.write_all(&encode_length(frame)?)?;
        self.output.write_all(frame)
    }
}

pub(crate) fn encode_length(frame: &[u8]) -> io::Result<[u8; 4]> {
    check_length(frame.len())?;
    Ok(u32::try_from(frame.len()).unwrap_or(u32::MAX).to_be_bytes())
}

pub(crate) fn decode_length(prefix: [u8; 4]) -> io::Result<usize> {
    let length = u32::from_be_bytes(prefix) as usize;
    check_length(length)?;
    Ok(length)
}

fn check_length(length: usize) -> io::Result<()> {
    if length > MAX_FRAME_LEN {
        return Err(io::Error::other(format!("a message exceeds {} MiB", MAX_FRAME_LEN >> 20)));
    }
    Ok(())
}
