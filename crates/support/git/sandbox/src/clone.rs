//! Writes a commit and its submodules to a directory of the host, for a build.
//!
//! The directory belongs to the unprivileged user only while the child process runs.

use std::ffi::OsStr;
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};
use std::{fs, io};

use swarm_git::limits::{CLONE_TIMEOUT, USER_ID};
use swarm_git::protocol::{Channel, CloneRequest};
use swarm_git::{ErrorKind, SourceError, split_credentials};

use crate::confinement::{self, CLONE_DIR, Tmpfs};
use crate::http;

/// Subcommand of the child process. Its argument is the destination.
pub const CHILD_SUBCOMMAND: &str = "git-clone";
/// Size of the tmpfs, which holds only the settings and the error output of `git`.
const TMPFS_BYTES: u64 = 16 << 20;

/// Runs the child process, and then transfers its files to root.
pub fn run(destination: &Path) -> io::Result<()> {
    lchown(destination, Some(USER_ID), Some(USER_ID))?;
    let args = [OsStr::new(CHILD_SUBCOMMAND), destination.as_os_str()];
    confinement::run_git_process(&args, Tmpfs::New { bytes: TMPFS_BYTES }, CLONE_TIMEOUT)?;

    confinement::enter_clone_as_root(destination)?;
    chown_to_root(CLONE_DIR.into())
}

/// Serves one [`CloneRequest`] in the child process.
pub fn serve(destination: &Path) -> io::Result<()> {
    confinement::enter_git(Some(destination))?;
    std::env::set_current_dir(CLONE_DIR)?;

    let mut channel = Channel::open()?;
    let response = clone(&channel.read()?);
    channel.respond(&response)?;
    response.map_err(io::Error::other)
}

fn clone(request: &CloneRequest) -> Result<(), SourceError> {
    let (url, credentials) = split_credentials(&request.url);
    let git = http::configure_clone(credentials.as_ref())?.in_current_dir();
    git.run(&["init", "-q", "--template="], ErrorKind::Internal)?;
    // The URLs of submodules may be relative to that of `origin`.
    git.run(&["remote", "add", "--", "origin", &url], ErrorKind::InvalidRepository)?;

    let source = ["--no-tags", "--", url.as_str(), request.git_ref.as_str()];
    let shallow_fetch = [&["fetch", "-q", "--depth=1"][..], &source].concat();
    let full_fetch = [&["fetch", "-q"][..], &source].concat();
    match git.run(&shallow_fetch, ErrorKind::Unavailable) {
        // A static file server (the "dumb" HTTP protocol) cannot provide a shallow history.
        Err(_) if url.starts_with("http") => git.run(&full_fetch, ErrorKind::Unavailable)?,
        result => result?,
    };
    git.run(&["checkout", "-q", "FETCH_HEAD"], ErrorKind::InvalidContent)?;

    let ids = git.run(&["rev-parse", "HEAD", "FETCH_HEAD"], ErrorKind::InvalidContent)?;
    check_checksum(&String::from_utf8_lossy(&ids), &request.checksum)?;

    if !request.skip_submodules && Path::new(".gitmodules").is_file() {
        let update = ["submodule", "-q", "update", "--init", "--recursive", "--depth=1"];
        git.run(&update, ErrorKind::Unavailable)?;
    }

    if !request.keep_git_dir {
        fs::remove_dir_all(".git").map_err(|error| SourceError::internal("remove .git", error))?;
    }
    Ok(())
}

/// Fails unless a line of `ids`, the first of which is the commit, starts with `checksum`.
fn check_checksum(ids: &str, checksum: &str) -> Result<(), SourceError> {
    if ids.lines().any(|id| id.starts_with(checksum)) {
        return Ok(());
    }

    let commit = ids.lines().next().unwrap_or_default();
    let message = format!("expected checksum to match {checksum}, got {commit}");
    Err(SourceError::new(ErrorKind::InvalidContent, message))
}

fn chown_to_root(root: PathBuf) -> io::Result<()> {
    let mut pending = vec![root];
    while let Some(path) = pending.pop() {
        lchown(&path, Some(0), Some(0))?;
        if path.symlink_metadata()?.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        }
    }
    Ok(())
}
