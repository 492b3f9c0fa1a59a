//! A local copy whose files share their blocks with the source.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::destination::Destination;
use super::error::{Context, Error, Result};
use super::metadata::{self, Inode};
use super::quiet;
use super::root::Root;
use super::source::{Item, Source, SourceFile};
use super::walk::Liveness;
use crate::control::Control;
use crate::job::{Event, Moment};

/// Clones a tree while it is quiet, or once the daemon has paused its writers. The result is not
/// synced, because that would keep the containers frozen.
pub fn run(from: &Root, to: &Root, moment: Moment, control: &Control) -> Result<()> {
    probe(to)?;
    if moment == Moment::Any && quiet::attempt(from, || clone_tree(from, to))? {
        return Ok(());
    }

    control.emit(&Event::Converged);
    control.wait_for_finalize();
    clone_tree(from, to)
}

fn clone_tree(from: &Root, to: &Root) -> Result<()> {
    let mut source = Source::new(from, Liveness::Idle)?;
    let mut destination = Destination::new(to, Liveness::Idle)?;
    while let Some(item) = source.next_item()? {
        match item {
            Item::Leave(metadata) => destination.leave(&metadata)?,
            Item::Entry(entry, path) => {
                let Some(mut slot) = destination.apply(&entry)? else { continue };
                let original = SourceFile::open(from, &path)?;
                let copy = slot.open(to)?;

                if slot.stat.stx_size > 0 {
                    copy.set_len(0).context("truncate", &path)?;
                }
                clone_file(&original.file, &copy, &path)?;
                metadata::apply(Inode::Open(copy.as_fd()), &original.metadata, &path)?;
            }
        }
    }
    Ok(())
}

/// Fails if the filesystem has no reflinks, even if the source contains no regular file.
fn probe(root: &Root) -> Result<()> {
    let original = create_temp_file(root)?;
    let copy = create_temp_file(root)?;
    clone_file(original, copy, Path::new(""))
}

fn create_temp_file(root: &Root) -> Result<OwnedFd> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    match rustix::fs::openat(root, c".", flags, Mode::RUSR) {
        Err(errno @ Errno::NOTSUP) => Err(Error::NoReflinks(errno)),
        result => result.context("create a temporary file in", ""),
    }
}

fn clone_file(original: impl AsFd, copy: impl AsFd, path: &Path) -> Result<()> {
    match rustix::fs::ioctl_ficlone(copy, original) {
        // Before Linux 5.18, different mounts of one filesystem also result in `EXDEV`.
        // https://github.com/torvalds/linux/blob/v6.12/fs/remap_range.c
        Err(errno @ (Errno::NOTSUP | Errno::XDEV | Errno::INVAL | Errno::NOTTY)) => {
            Err(Error::NoReflinks(errno))
        }
        result => result.context("clone", path),
    }
}
