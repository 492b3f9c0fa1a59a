//! Copies files between a container and the standard streams of this process (`cp` and `export`).
//!
//! Running and stopped containers use the same confinement. The process is in a cgroup with the
//! container's device rules and in a mount namespace that contains only the container's mounts, and
//! [`confine`] leaves it only the capabilities for file access. No path can therefore reach the
//! host, and the kernel enforces read-only mounts. Files are read through [`Inode`], so only
//! regular files are opened.

mod pack;
mod unpack;

use std::fs::File;
use std::io::{self, BufReader, BufWriter, ErrorKind, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::CWD;
use rustix::mount::{OpenTreeFlags, open_tree};
use rustix::process::fchdir;

use super::process::Confinement;
use super::user::User;
use crate::inode::Inode;
use crate::layer_writer::LayerWriter;
use crate::wire::{EXIT_NOT_FOUND, EXIT_READ_ONLY, Failure, FileAction, FileInfo};

/// Capabilities for reading and writing all files.
const FILE_CAPABILITIES: [&str; 4] = ["CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID"];

/// Maximum number of symlinks in a path, as in the kernel.
const MAX_SYMLINKS: usize = 40;

/// File action that is ready to run in a confined process.
pub struct ConfinedAction<'a> {
    action: &'a FileAction,
    /// Keeps the mount from [`enter_bare_root`] alive during an export.
    _bare_root: Option<OwnedFd>,
}

/// Switches to the container's root user with only the file capabilities, and loads the seccomp
/// filter from `container`. The process must already be in the container's cgroup and mount
/// namespace.
pub fn confine(action: &FileAction, container: Confinement) -> Result<ConfinedAction<'_>, Failure> {
    let bare_root = if matches!(action, FileAction::Export) { enter_bare_root() } else { None };

    // This process never calls exec, so `no_new_privileges` would have no effect.
    let capabilities = FILE_CAPABILITIES.map(str::to_owned).to_vec();
    let confinement = Confinement { capabilities, no_new_privileges: false, ..container };
    confinement.apply(|| User::root().apply())?;
    Ok(ConfinedAction { action, _bare_root: bare_root })
}

impl ConfinedAction<'_> {
    /// Performs the action and returns the exit code. Errors are written to standard error.
    pub fn run(self) -> i32 {
        let (path, result) = match self.action {
            FileAction::Describe { path } => (path.as_path(), write_file_info(&from_root(path))),
            FileAction::Pack { path, name } => {
                (path.as_path(), output().and_then(|to| pack::pack(&from_root(path), name, to)))
            }
            FileAction::Export => (Path::new("/"), export()),
            FileAction::Unpack { dir, keep_owners, options } => {
                let result = input()
                    .and_then(|from| unpack::unpack(from, &from_root(dir), *keep_owners, options));
                (dir.as_path(), result)
            }
        };

        match result {
            Ok(()) => 0,
            Err(error) => report_error(path, &error),
        }
    }
}

/// Writes an error to standard error and returns its exit code.
fn report_error(path: &Path, error: &io::Error) -> i32 {
    let mut reason = match error.raw_os_error() {
        // Docker clients match on Go's lowercase descriptions.
        Some(code) => nix::errno::Errno::from_raw(code).desc().to_lowercase(),
        None => error.to_string(),
    };
    // Errors of the tar crate name the file and have the cause as their source.
    if let Some(cause) = error.get_ref().and_then(std::error::Error::source) {
        reason = format!("{reason}: {cause}");
    }
    let _ = writeln!(io::stderr(), "{}: {reason}", path.display());

    match error.kind() {
        ErrorKind::NotFound => EXIT_NOT_FOUND,
        ErrorKind::ReadOnlyFilesystem => EXIT_READ_ONLY,
        _ => 1,
    }
}

/// Resolves a path against the root so that it does not depend on the working directory.
fn from_root(path: &Path) -> PathBuf {
    Path::new("/").join(path)
}

fn input() -> io::Result<BufReader<File>> {
    Ok(BufReader::new(File::from(io::stdin().as_fd().try_clone_to_owned()?)))
}

/// Returns standard output without line buffering.
fn output() -> io::Result<BufWriter<File>> {
    Ok(BufWriter::new(File::from(io::stdout().as_fd().try_clone_to_owned()?)))
}

fn write_file_info(path: &Path) -> io::Result<()> {
    let inode = Inode::lookup(path)?;
    let metadata = inode.metadata();
    let name = path.file_name().unwrap_or("/".as_ref());
    let link = if metadata.is_symlink() { resolve_link(path) } else { PathBuf::new() };
    let info = FileInfo {
        name: name.to_string_lossy().into_owned(),
        size: metadata.len(),
        mode: metadata.mode(),
        modified: metadata.mtime(),
        link: link.to_string_lossy().into_owned(),
        is_dir: path.is_dir(),
    };

    let mut output = output()?;
    serde_json::to_writer(&mut output, &info)?;
    output.flush()
}

/// Resolves all symlinks in `path`. The result may not exist.
fn resolve_link(path: &Path) -> PathBuf {
    let mut path = path.to_owned();
    for _ in 0..MAX_SYMLINKS {
        let Some(followed) = follow_first_link(&path) else { break };
        path = followed;
    }
    crate::path::clean_path(path)
}

/// Replaces the first symlink in `path` with its target. Returns `None` if there is no symlink.
fn follow_first_link(path: &Path) -> Option<PathBuf> {
    // Search from the root downward. `read_link` fails for everything but a symlink.
    let ancestors: Vec<&Path> = path.ancestors().collect();
    ancestors.into_iter().rev().find_map(|link| {
        let target = link.parent()?.join(std::fs::read_link(link).ok()?);
        let rest = path.strip_prefix(link).ok()?;
        Some(target.components().chain(rest.components()).collect())
    })
}

/// Changes the working directory to a copy of the root mount without its submounts. Requires
/// `CAP_SYS_ADMIN`.
fn enter_bare_root() -> Option<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let root = open_tree(CWD, "/", flags).ok();

    // The kernel refuses to copy the mount alone if its submounts are locked. The export then reads
    // the ordinary root, and lacks the files that volumes hide.
    // https://github.com/torvalds/linux/blob/v6.12/fs/namespace.c
    let has_entered = root.as_ref().is_some_and(|root| fchdir(root).is_ok());
    if !has_entered {
        let _ = std::env::set_current_dir("/");
    }
    root
}

/// Archives the working directory without crossing mount points.
fn export() -> io::Result<()> {
    let root = Inode::lookup(Path::new("."))?;
    let device = root.metadata().dev();

    // This process is in the container's user namespace, so the owners need no mapping.
    let id_map = None;
    let max_mtime = None;
    let mut archive = LayerWriter::new(output()?, id_map, max_mtime);

    root.walk(PathBuf::new(), |inode, name| {
        // The root itself has an empty name and gets no entry.
        if !name.as_os_str().is_empty() {
            archive.add(name, inode)?;
        }
        let should_descend = inode.metadata().dev() == device;
        Ok(should_descend)
    })?;
    archive.finish()
}
