//! The disk of a host, which is its state directory, and the faults of that disk.
//!
//! A disk can be slow or full only if it is a separate filesystem. Otherwise the fault would affect
//! the whole machine.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::stat::{major, minor};

use crate::cgroup;
use crate::error::LabError;
use crate::layout::Layout;
use crate::mounts;
use crate::tool::run;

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
