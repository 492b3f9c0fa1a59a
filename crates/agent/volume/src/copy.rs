//! Exact copies of a directory tree: over a byte stream while the tree is in use, or locally with
//! reflinks.
//!
//! A transfer is a series of rounds over the tree (see [`protocol`]). Live rounds run while the
//! source changes, so their result is approximate. The final round runs after all writers have
//! stopped and is exact. The receiver stores nothing but the copy itself: a new transfer compares
//! the contents of whatever the destination holds.
//!
//! - `source` turns a tree into entries, and `destination` applies them. `reflink` connects the two
//!   directly.
//! - `sender` and `receiver` connect them through a stream, and transfer the blocks that differ.
//! - `stamp` decides when a file does not have to be read again.
//! - `quiet` spares the writers of an idle tree their pause.
//! - `checksum` detects damage to a copy that is not in use.

mod block;
mod checksum;
mod destination;
mod error;
mod metadata;
pub mod protocol;
mod quiet;
mod receiver;
mod reflink;
mod root;
mod sender;
mod source;
pub(crate) mod stamp;
mod stream;
mod walk;

use std::path::Path;

use rustix::fs::{FileType, Statx};

use self::root::Root;
use self::sender::Writers;
use self::walk::{Liveness, Step, Walk};
use crate::control::Control;
use crate::job::{JobError, Moment};

/// Runs [`Job::Send`](crate::job::Job::Send) on standard input and output.
pub(crate) fn send(source: &Path, bandwidth_limit: u64, control: &Control) -> Result<(), JobError> {
    Ok(sender::run(&Root::new(source)?, Writers::Stopped, bandwidth_limit, control)?)
}

/// Runs [`Job::Capture`](crate::job::Job::Capture) on standard input and output.
pub(crate) fn capture(source: &Path, moment: Moment, control: &Control) -> Result<(), JobError> {
    let unlimited = 0;
    Ok(sender::run(&Root::new(source)?, Writers::Frozen(moment), unlimited, control)?)
}

/// Passes each regular file below `dir` to `visit`, with its relative path. The tree may be in use.
pub(crate) fn for_each_file(
    dir: &Path,
    mut visit: impl FnMut(&Path, &Statx),
) -> Result<(), JobError> {
    let mut walk = Walk::new(&Root::new(dir)?, Liveness::Live)?;
    while let Some(step) = walk.next_step()? {
        if let Step::Entry(path, stat) = step
            && metadata::file_type(&stat) == FileType::RegularFile
        {
            visit(&path, &stat);
        }
    }
    Ok(())
}

/// Runs [`Job::Checksum`](crate::job::Job::Checksum).
pub(crate) fn checksum(source: &Path) -> Result<String, JobError> {
    Ok(checksum::run(&Root::new(source)?)?)
}

/// Runs [`Job::Receive`](crate::job::Job::Receive) on standard input and output.
pub(crate) fn receive(
    destination: &Path,
    min_free_bytes: u64,
    control: &Control,
) -> Result<(), JobError> {
    Ok(receiver::run(&Root::new(destination)?, min_free_bytes, control)?)
}

/// Runs [`Job::Reflink`](crate::job::Job::Reflink).
pub(crate) fn reflink(
    source: &Path,
    destination: &Path,
    moment: Moment,
    control: &Control,
) -> Result<(), JobError> {
    Ok(reflink::run(&Root::new(source)?, &Root::new(destination)?, moment, control)?)
}
