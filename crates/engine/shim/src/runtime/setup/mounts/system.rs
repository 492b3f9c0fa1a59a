//! Mounts the kernel's filesystems in a container, and masks the parts that containers must not
//! read or write.
//!
//! The fixed paths here are resolved without following symlinks.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use pathrs::Root;
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};

use super::{MountError, paths};
use crate::cgroup::{self, ROOT as CGROUP_ROOT};
use crate::error::{Context, OperationError};
use crate::inode::descriptor_path;
use crate::open_tree::{Attributes, DetachedMount, set_read_only};
use crate::plan::Plan;
use crate::restricted_paths::{MASKED_PATHS, READONLY_PATHS};
use crate::spec::Sharing;

/// Mount flags for filesystems that contain no executables or devices.
pub const NOSUID_NODEV_NOEXEC: MsFlags =
    MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV).union(MsFlags::MS_NOEXEC);
/// [`NOSUID_NODEV_NOEXEC`] for mount_setattr(2).
pub const ATTR_NOSUID_NODEV_NOEXEC: u64 =
    libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV | libc::MOUNT_ATTR_NOEXEC;

/// Mounts a new filesystem of type `kind` on an open directory.
pub fn mount_on_fd(
    target: &impl AsFd,
    kind: &str,
    flags: MsFlags,
    options: &str,
) -> io::Result<()> {
    mount_named(kind, target, kind, flags, options)
}

/// Like [`mount_on_fd`], with the source name that the mount table shows.
pub fn mount_named(
    source: &str,
    target: &impl AsFd,
    kind: &str,
    flags: MsFlags,
    options: &str,
) -> io::Result<()> {
    let options = Some(options).filter(|options| !options.is_empty());
    Ok(mount(Some(source), &descriptor_path(target), Some(kind), flags, options)?)
}

/// Mounts a new filesystem of type `kind` on the directory `target`, which is created if it is
/// missing.
pub fn mount_at_path(
    root: &Root,
    target: &str,
    kind: &str,
    flags: MsFlags,
    options: &str,
) -> Result<(), OperationError> {
    paths::open_or_create_dir(root, Path::new(target))
        .and_then(|directory| mount_on_fd(&directory, kind, flags, options))
        .with_context(|| format!("cannot mount {kind} on {target}"))
}

/// Bind-mounts the host directory `source` on the directory `target`, which is created if it is
/// missing.
pub fn bind_at_path(
    root: &Root,
    source: &Path,
    target: &Path,
    read_only: bool,
) -> Result<(), OperationError> {
    let flags = ATTR_NOSUID_NODEV_NOEXEC | if read_only { libc::MOUNT_ATTR_RDONLY } else { 0 };
    paths::open_or_create_dir(root, target)
        .and_then(|directory| bind_on_fd(&directory, source, false, flags))
        .with_context(|| format!("cannot mount {} on {}", source.display(), target.display()))
}

/// Creates a private bind mount with the `MOUNT_ATTR_*` `flags` on an open file or directory.
pub fn bind_on_fd(
    target: &impl AsFd,
    source: &Path,
    recursive: bool,
    flags: u64,
) -> io::Result<()> {
    let attributes = Attributes { flags, private: true, ..Attributes::default() };
    DetachedMount::open(source, recursive, attributes)?.attach(target.as_fd())
}

pub fn mount_proc(root: &Root) -> Result<(), OperationError> {
    mount_at_path(root, "/proc", "proc", NOSUID_NODEV_NOEXEC, "")
}

/// Mounts sysfs and the container's cgroups, where many runtimes read their limits. On cgroup v1,
/// returns the tmpfs that holds the hierarchies.
pub fn mount_sys(plan: &Plan, root: &Root) -> Result<Option<OwnedFd>, OperationError> {
    mount_at_path(root, "/sys", "sysfs", system_flags(!plan.system_paths), "")?;

    let read_only = !plan.system_paths && !plan.writable_cgroups;
    let cgroups = Path::new(CGROUP_ROOT);
    if cgroup::is_unified() {
        if plan.cgroup_namespace == Sharing::Host {
            // A new mount in the host's cgroup namespace would reset the host's mount options, such
            // as nsdelegate.
            bind_at_path(root, cgroups, cgroups, read_only)?;
        } else {
            mount_at_path(root, CGROUP_ROOT, "cgroup2", system_flags(read_only), "")?;
        }
        return Ok(None);
    }

    mount_at_path(root, CGROUP_ROOT, "tmpfs", NOSUID_NODEV_NOEXEC, "mode=755")?;
    // A nested container engine requires all hierarchies. Symlinks such as `cpu` -> `cpu,cpuacct`
    // become separate mounts.
    for entry in std::fs::read_dir(cgroups).into_iter().flatten().flatten() {
        let source = entry.path().join(plan.cgroup.trim_start_matches('/'));
        if source.is_dir() {
            bind_at_path(root, &source, &entry.path(), read_only)?;
        }
    }
    paths::open_no_symlinks(root, cgroups).with_context(|| format!("failed to open {CGROUP_ROOT}"))
}

fn system_flags(read_only: bool) -> MsFlags {
    if read_only { NOSUID_NODEV_NOEXEC | MsFlags::MS_RDONLY } else { NOSUID_NODEV_NOEXEC }
}

/// Writes a kernel parameter through the container's procfs.
pub fn write_sysctl(root: &Root, name: &str, value: &str) -> io::Result<()> {
    let path = PathBuf::from(format!("proc/sys/{}", name.replace('.', "/")));
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    let file = openat2(root, path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty(), resolve)?;
    File::from(file).write_all(value.as_bytes())
}

/// Makes the tmpfs that holds the cgroup v1 hierarchies read-only.
pub fn restrict_cgroups(cgroup_tmpfs: Option<&OwnedFd>) -> Result<(), OperationError> {
    if let Some(tmpfs) = cgroup_tmpfs {
        set_read_only(tmpfs)
            .with_context(|| format!("failed to remount {CGROUP_ROOT} read-only"))?;
    }
    Ok(())
}

/// Applies the read-only and masked paths. Skips missing paths, and default paths that a mount has
/// replaced with a symlink, because they expose no data.
pub fn restrict_paths(plan: &Plan, root: &Root) -> Result<(), MountError> {
    let restricted = plan.restricted_paths.with_defaults(plan.system_paths);
    for path in restricted.read_only.iter().flatten() {
        restrict_path(root, path, bind_read_only)?;
    }
    for path in restricted.masked.iter().flatten() {
        restrict_path(root, path, mask)?;
    }
    Ok(())
}

fn restrict_path(
    root: &Root,
    path: &str,
    restrict: fn(&OwnedFd) -> io::Result<()>,
) -> Result<(), MountError> {
    let is_default = MASKED_PATHS.contains(&path) || READONLY_PATHS.contains(&path);
    let resolved =
        if is_default { PathBuf::from(path) } else { paths::resolve_path(root, Path::new(path))? };

    let result = match paths::open_no_symlinks(root, &resolved) {
        Ok(Some(file)) => restrict(&file),
        Ok(None) => Ok(()),
        Err(error) => Err(error),
    };
    Ok(result.with_context(|| format!("failed to restrict access to {path}"))?)
}

/// Makes a path read-only. The bind mount inherits the other flags of the mount that contains the
/// path.
fn bind_read_only(target: &OwnedFd) -> io::Result<()> {
    bind_on_fd(target, &descriptor_path(target), true, libc::MOUNT_ATTR_RDONLY)
}

/// Hides a directory under an empty read-only tmpfs, or another file under `/dev/null`.
pub fn mask(target: &impl AsFd) -> io::Result<()> {
    if paths::is_directory(target) {
        mount_on_fd(target, "tmpfs", NOSUID_NODEV_NOEXEC | MsFlags::MS_RDONLY, "mode=755")
    } else {
        bind_on_fd(target, Path::new("/dev/null"), false, libc::MOUNT_ATTR_RDONLY)
    }
}
