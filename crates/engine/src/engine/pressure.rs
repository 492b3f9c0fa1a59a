//! Reads the signs that a running container has reached a limit: of memory, of CPU time, or of the
//! space in a mount.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags, fstatvfs, openat2};
use tokio::task::spawn_blocking;

use super::Engine;
use crate::cgroup::usage::{self, Throttling};
use crate::{ContainerState, EngineError, MountKind, cgroup};

/// Filesystems whose free space can be read without blocking on a server.
const LOCAL_FILESYSTEMS: [&str; 6] = ["tmpfs", "ext4", "xfs", "btrfs", "zfs", "f2fs"];
/// A filesystem is full if less than this many bytes are available, and less than a fraction of
/// its size. Writes begin to fail before the last block is used.
const MIN_AVAILABLE_BYTES: u64 = 1 << 20;
const MIN_AVAILABLE_DIVISOR: u64 = 50;

/// The effect of its limits on a container since its start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pressure {
    /// Number of processes that the OOM killer has killed. Read only if there is a memory limit.
    pub oom_kills: u64,
    /// Read only if there is a CPU limit.
    pub throttling: Throttling,
    /// Targets of the writable mounts that have no free space or inodes.
    pub full_mounts: Vec<PathBuf>,
}

/// Selects the limits whose effect is read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PressureSources {
    pub memory: bool,
    pub cpu: bool,
}

impl Engine {
    /// Returns the effect of the selected limits on a container, and its full mounts.
    pub async fn pressure(
        &self,
        container: &ContainerState,
        sources: PressureSources,
    ) -> Result<Pressure, EngineError> {
        let group = container.plan().cgroup.clone();
        let pid = container.pid;
        let targets = writable_targets(container);

        let read = move || {
            let mut pressure = Pressure::default();
            if sources.memory {
                pressure.oom_kills = cgroup::oom_kills(&group);
            }
            if sources.cpu {
                pressure.throttling = usage::usage(&group).throttling;
            }
            if let Some(pid) = pid.filter(|_| !targets.is_empty()) {
                pressure.full_mounts = full_mounts(pid, targets);
            }
            pressure
        };
        Ok(spawn_blocking(read).await?)
    }
}

fn writable_targets(container: &ContainerState) -> Vec<PathBuf> {
    let mounts = container.spec().mounts.iter().filter(|mount| match &mount.kind {
        MountKind::Bind { read_only, .. } | MountKind::Volume { read_only, .. } => !read_only,
        other => matches!(other, MountKind::Tmpfs { .. }),
    });
    mounts.map(|mount| mount.target.clone()).collect()
}

/// Returns the `targets` that are full local filesystems in the mount namespace of `pid`. Returns
/// none if the process has exited.
fn full_mounts(pid: i32, mut targets: Vec<PathBuf>) -> Vec<PathBuf> {
    let Ok(root) = File::open(format!("/proc/{pid}/root")) else { return Vec::new() };
    let table = fs::read_to_string(format!("/proc/{pid}/mounts")).unwrap_or_default();

    targets.retain(|target| is_local(&table, target) && is_full(&root, target).unwrap_or(false));
    targets
}

/// Returns whether the topmost mount at `target` in a table of proc_pid_mounts(5) is local.
fn is_local(table: &str, target: &Path) -> bool {
    for line in table.lines().rev() {
        let mut fields = line.split(' ').skip(1);
        if fields.next().is_some_and(|path| Path::new(&path.replace("\\040", " ")) == target) {
            return fields.next().is_some_and(|kind| LOCAL_FILESYSTEMS.contains(&kind));
        }
    }
    false
}

fn is_full(root: &File, target: &Path) -> rustix::io::Result<bool> {
    // The container controls the path, so it must not lead out of its root.
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
    let mount = openat2(root, target, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve)?;
    let stats = fstatvfs(&mount)?;

    let size = stats.f_blocks.saturating_mul(stats.f_frsize);
    let available = stats.f_bavail.saturating_mul(stats.f_frsize);
    let has_no_inodes = stats.f_files > 0 && stats.f_ffree == 0;
    Ok(has_no_inodes || available < MIN_AVAILABLE_BYTES.min(size / MIN_AVAILABLE_DIVISOR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_network_filesystems() {
        let table = "tmpfs /a\\040b tmpfs rw 0 0\n/dev/sda /c ext4 rw 0 0\nnas:/ /c nfs4 rw 0 0\n";
        assert!(is_local(table, Path::new("/a b")));
        assert!(!is_local(table, Path::new("/c")) && !is_local(table, Path::new("/d")));
    }
}
