//! The disk of a host, which is its state directory, and the faults of that disk.
//!
//! A disk can be slow or full only if it is a separate filesystem. Otherwise the fault would affect
//! the whole machine.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::stat::{major, minor};

use crate::cgroup;
use crate::error::LabError;
use crate::layout::Layout;
use crate::tool::run;
use crate::{mounts, removal};

/// File that takes up the space of a full disk.
const FILLER_FILE: &str = "lab-filler";
/// Largest and smallest steps in which it grows, in bytes.
const MAX_FILL_STEP: i64 = 1 << 30;
const MIN_FILL_STEP: i64 = 1 << 10;

/// Replaces the contents of the directory `$2`, which may be a mount point, with those of `$1`.
const COPY_SCRIPT: &str = r#"set -e
mkdir -p "$2"
find "$2" -mindepth 1 -maxdepth 1 -exec rm -rf {} +
cp -a "$1/." "$2"
"#;

/// Mounts a separate filesystem of `size_mib` on the state directory, unless it is mounted.
pub(crate) fn mount(layout: &Layout, host: &str, size_mib: u32) -> Result<(), LabError> {
    if is_separate(layout, host)? {
        return Ok(());
    }

    let image = layout.host_dir(host).join("disk.img");
    if !image.exists() {
        let unfinished = image.with_extension("new");
        let mut mkfs = Command::new("mkfs.ext4");
        run(mkfs.args(["-qF", "-m", "0"]).arg(&unfinished).arg(format!("{size_mib}M")), "")?;
        fs::rename(&unfinished, &image).map_err(LabError::with_path("create", &image))?;
    }

    let mut mount = Command::new("mount");
    run(mount.args(["-n", "-o", "loop"]).arg(&image).arg(layout.state_dir(host)), "").map(drop)
}

fn is_separate(layout: &Layout, host: &str) -> Result<bool, LabError> {
    let dir = layout.state_dir(host);
    Ok(mounts::list_under(&dir)?.contains(&dir))
}

fn require_separate(layout: &Layout, host: &str) -> Result<(), LabError> {
    if is_separate(layout, host)? {
        return Ok(());
    }
    Err(LabError::Invalid(format!(
        "host {host} uses this machine's disk: create the lab with --disk-size"
    )))
}

/// Uses up the free space.
pub(super) fn fill(layout: &Layout, host: &str) -> Result<(), LabError> {
    require_separate(layout, host)?;
    let path = layout.state_dir(host).join(FILLER_FILE);
    let file = File::create(&path).map_err(LabError::with_path("create", &path))?;

    let mut size = 0;
    let mut step = MAX_FILL_STEP;
    while step >= MIN_FILL_STEP {
        match fallocate(&file, FallocateFlags::empty(), size, step) {
            Ok(()) => size += step,
            Err(Errno::ENOSPC) => step /= 2,
            Err(errno) => return Err(LabError::with_path("extend", &path)(errno)),
        }
    }
    Ok(())
}

/// Frees the space that [`fill`] has taken.
pub(super) fn free(layout: &Layout, host: &str) -> Result<(), LabError> {
    crate::daemon::remove_if_exists(&layout.state_dir(host).join(FILLER_FILE))
}

/// Limits the daemon with this PID to `iops` writes per second, or removes the limit.
pub(super) fn throttle(
    layout: &Layout,
    host: &str,
    pid: i32,
    iops: Option<u32>,
) -> Result<(), LabError> {
    require_separate(layout, host)?;
    let dir = layout.state_dir(host);
    let device = fs::metadata(&dir).map_err(LabError::with_path("inspect", &dir))?.dev();

    let device = format!("{}:{}", major(device), minor(device));
    cgroup::limit_writes(&format!("{}/daemon", layout.host_cgroup(host)), pid, &device, iops)
}

/// Replaces the contents of `to` with those of `from`.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), LabError> {
    run(Command::new("sh").args(["-c", COPY_SCRIPT, "copy"]).arg(from).arg(to), "").map(drop)
}

/// Makes `to`, an earlier and possibly incomplete copy of `from`, equal to it. Only the files that
/// have changed are copied.
pub(super) fn update_copy(from: &Path, to: &Path) -> Result<(), LabError> {
    let mut dirs = vec![(from.to_owned(), to.to_owned())];
    while let Some((source_dir, copy_dir)) = dirs.pop() {
        for entry in fs::read_dir(&copy_dir).map_err(LabError::with_path("read", &copy_dir))? {
            let copy = entry.map_err(LabError::with_path("read", &copy_dir))?.path();
            let source = source_dir.join(copy.file_name().unwrap_or_default());

            match compare(&source, &copy).map_err(LabError::with_path("inspect", &copy))? {
                Comparison::Directories => dirs.push((source, copy)),
                Comparison::SameFile => {}
                Comparison::OutdatedDirectory => removal::remove_dir(&copy)?,
                Comparison::OutdatedFile => crate::daemon::remove_if_exists(&copy)?,
            }
        }
    }

    // All remaining files are current, so this adds only the missing ones.
    run(Command::new("cp").arg("-au").arg(from.join(".")).arg(to), "").map(drop)
}

/// The relation of an entry of a copy to its source.
enum Comparison {
    Directories,
    SameFile,
    OutdatedDirectory,
    OutdatedFile,
}

/// Compares files by their size and modification time, as rsync does.
fn compare(source: &Path, copy: &Path) -> io::Result<Comparison> {
    let copy = fs::symlink_metadata(copy)?;
    let source = fs::symlink_metadata(source).ok();
    let Some(source) = source.filter(|source| source.file_type() == copy.file_type()) else {
        let is_dir = copy.is_dir();
        return Ok(if is_dir { Comparison::OutdatedDirectory } else { Comparison::OutdatedFile });
    };

    if copy.is_dir() {
        return Ok(Comparison::Directories);
    }
    let is_same = source.len() == copy.len() && source.modified()? == copy.modified()?;
    Ok(if is_same { Comparison::SameFile } else { Comparison::OutdatedFile })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_copies_only_the_changes() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("from");
        let to = dir.path().join("to");
        fs::create_dir_all(from.join("becomes-a-file")).unwrap();
        for name in ["kept", "changed", "removed"] {
            fs::write(from.join(name), "old").unwrap();
        }
        copy(&from, &to).unwrap();
        let kept = File::open(to.join("kept")).unwrap();

        fs::remove_file(from.join("removed")).unwrap();
        fs::remove_dir(from.join("becomes-a-file")).unwrap();
        let written = ["changed", "added", "becomes-a-file"];
        for name in written {
            fs::write(from.join(name), "newer").unwrap();
        }
        update_copy(&from, &to).unwrap();

        for name in written {
            assert_eq!(fs::read_to_string(to.join(name)).unwrap(), "newer");
        }
        assert!(!to.join("removed").exists());
        assert_eq!(kept.metadata().unwrap().nlink(), 1, "the file should not be replaced");
    }
}
