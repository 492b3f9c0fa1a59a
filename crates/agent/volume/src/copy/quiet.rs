//! Exact copies of a tree that nothing is writing to, without pausing its writers.
//!
//! A pause lasts at least as long as a traversal of the tree. A tree is quiet if no inode has a
//! recent change time. After a sync, every change sets a new one (see [`stamp`]), so a tree that is
//! still quiet after it was copied has had the same contents throughout.

use rustix::fs::Statx;

use super::error::{Context, Result};
use super::root::Root;
use super::walk::{Liveness, Step, Walk};
use super::{metadata, stamp};

/// Runs `copy` if the tree is quiet, and returns whether the result is exact. If it is not, the
/// caller must copy the tree again while the writers are paused.
pub fn attempt(root: &Root, copy: impl FnOnce() -> Result<()>) -> Result<bool> {
    let since = stamp::window_start();
    let is_quiet = stamp::has_reliable_stamps(root).context("inspect", "")?
        && is_unchanged(root, since)?
        && rustix::fs::syncfs(root).is_ok();
    if !is_quiet {
        return Ok(false);
    }

    match copy() {
        Ok(()) => is_unchanged(root, since),
        Err(error) if error.is_race() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns whether every inode was last changed before `since`, in seconds since the Unix epoch.
fn is_unchanged(root: &Root, since: i64) -> Result<bool> {
    let is_old = |stat: &Statx| stat.stx_ctime.tv_sec < since;
    let mut walk = Walk::new(root, Liveness::Live)?;

    while let Some(step) = walk.next_step()? {
        let stat = match step {
            Step::Entry(_, stat) => *stat,
            // An entry that was removed before the traversal reached it shows only here.
            Step::Leave(path, dir) => {
                dir.fd().and_then(|fd| metadata::stat(fd, c"")).context("inspect", &path)?
            }
        };
        if !is_old(&stat) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;
    use std::path::Path;

    use super::*;

    type Change = fn(&Path) -> std::io::Result<()>;

    #[test]
    fn notices_each_kind_of_change() {
        let changes: [Change; 4] = [
            |dir| fs::write(dir.join("album/photo"), "new"),
            |dir| fs::remove_file(dir.join("album/photo")),
            |dir| fs::rename(dir.join("album"), dir.join("other")),
            |dir| fs::write(dir.join("album/added"), ""),
        ];
        let trees = changes.map(|change| {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join("album")).unwrap();
            fs::write(dir.path().join("album/photo"), "old").unwrap();
            (dir, change)
        });

        // File times come from a coarse clock, which only a file can read.
        let clock = tempfile::NamedTempFile::new().unwrap();
        let now = || {
            fs::write(clock.path(), "tick").unwrap();
            clock.path().metadata().unwrap().ctime()
        };
        let since = now() + 1;
        while now() < since {
            std::thread::yield_now();
        }

        for (dir, change) in trees {
            let root = Root::new(dir.path()).unwrap();
            assert!(is_unchanged(&root, since).unwrap());
            change(dir.path()).unwrap();
            assert!(!is_unchanged(&root, since).unwrap());
        }
    }
}
