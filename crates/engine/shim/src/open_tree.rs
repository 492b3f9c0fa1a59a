//! Detached mount clones, created with open_tree(2).
//!
//! Since Linux 5.12, attributes are set before a clone is attached. On older kernels they are set
//! afterwards, which is safe because no other process is in the shim's mount namespace. Operations
//! that older kernels do not support return an error.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use rustix::fs::{Mode, OFlags, ResolveFlags, StatVfsMountFlags, fstatvfs, openat2};
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};

use crate::error::{Context, OperationError};
use crate::inode::descriptor_path;

/// Flags that a remount clears unless they are specified again. statvfs(3) and mount(2) use the
/// same values for them.
const PRESERVED_FLAGS: StatVfsMountFlags = StatVfsMountFlags::RDONLY
    .union(StatVfsMountFlags::NOSUID)
    .union(StatVfsMountFlags::NODEV)
    .union(StatVfsMountFlags::NOEXEC);

/// A detached mount clone.
pub struct DetachedMount {
    root: OwnedFd,
    attributes: Attributes,
    /// Whether the attributes must be set after the clone is attached.
    needs_remount: bool,
}

/// Clones of host mounts that remain in the host's peer group, so that submounts propagate in both
/// directions.
#[derive(Default)]
pub struct SharedMounts(Vec<(PathBuf, OwnedFd)>);

impl SharedMounts {
    /// Recursively clones the mounts at `paths`. Must be called in the host's mount namespace.
    pub fn open(paths: &[PathBuf]) -> Result<Self, OperationError> {
        let flags = OpenTreeFlags::OPEN_TREE_CLONE
            | OpenTreeFlags::OPEN_TREE_CLOEXEC
            | OpenTreeFlags::AT_RECURSIVE;

        let mut clones = Vec::new();
        for path in paths {
            let root = open_tree(rustix::fs::CWD, path, flags)
                .with_context(|| format!("failed to clone shared mount {}", path.display()))?;
            clones.push((path.clone(), root));
        }
        Ok(Self(clones))
    }

    /// Returns the clone of the mount at `path`.
    pub fn get(&self, path: &Path) -> Option<&OwnedFd> {
        self.0.iter().find(|(source, _)| source == path).map(|(_, root)| root)
    }
}

/// The root directory in the host's mount namespace, including later mounts. Must never be passed
/// to a container process.
pub struct HostRoot(OwnedFd);

impl HostRoot {
    /// Opens the root directory. Must be called in the host's mount namespace.
    pub fn open() -> Result<Self, OperationError> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open("/", flags, Mode::empty());
        root.map(Self).context("failed to open host root directory")
    }

    /// Opens a file by its absolute path.
    pub fn open_file(&self, path: &Path) -> io::Result<OwnedFd> {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        Ok(openat2(&self.0, path, flags, Mode::empty(), ResolveFlags::IN_ROOT)?)
    }
}

/// Attributes to apply to a mount clone.
#[derive(Clone, Copy, Default)]
pub struct Attributes {
    /// `MOUNT_ATTR_*` flags, which also apply to submounts.
    pub flags: u64,
    /// Whether the top mount is read-only, without affecting its submounts.
    pub top_read_only: bool,
    /// Whether to disable mount propagation between the clone and the original.
    pub private: bool,
    /// User namespace for an ID-mapped mount. In this namespace, files have their on-disk IDs.
    pub user_namespace: Option<RawFd>,
}

const CLONE: OpenTreeFlags = OpenTreeFlags::OPEN_TREE_CLONE.union(OpenTreeFlags::OPEN_TREE_CLOEXEC);

impl DetachedMount {
    /// Clones the mount at `source` without its submounts.
    pub fn open_single(source: &Path, attributes: Attributes) -> io::Result<Self> {
        Self::from_fd(open_tree(rustix::fs::CWD, source, CLONE)?, attributes)
    }

    /// Clones the mount at `source` with its submounts.
    pub fn open_recursive(source: &Path, attributes: Attributes) -> io::Result<Self> {
        let flags = CLONE | OpenTreeFlags::AT_RECURSIVE;
        Self::from_fd(open_tree(rustix::fs::CWD, source, flags)?, attributes)
    }

    /// Clones the mount at `source`, including submounts if `recursive` is set.
    pub fn open(source: &Path, recursive: bool, attributes: Attributes) -> io::Result<Self> {
        if recursive {
            Self::open_recursive(source, attributes)
        } else {
            Self::open_single(source, attributes)
        }
    }

    /// Wraps an existing clone and applies `attributes`.
    pub fn from_fd(root: OwnedFd, attributes: Attributes) -> io::Result<Self> {
        let needs_remount = match set_attributes(&root, attributes) {
            Ok(()) => false,
            Err(Errno::ENOSYS) if attributes.user_namespace.is_some() => {
                return Err(io::Error::new(
                    ErrorKind::Unsupported,
                    "ID-mapped mounts require Linux 5.12 or later",
                ));
            }
            Err(Errno::ENOSYS) => true,
            Err(error) => return Err(error.into()),
        };
        Ok(Self { root, attributes, needs_remount })
    }

    /// Attaches the clone to an open file or directory.
    pub fn attach(&self, target: BorrowedFd<'_>) -> io::Result<()> {
        // With empty paths, the two descriptors themselves are the source and the target.
        let flags =
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
        move_mount(&self.root, "", target, "", flags)?;

        if self.needs_remount {
            self.remount()?;
        }
        if self.attributes.top_read_only { set_read_only(&self.root) } else { Ok(()) }
    }

    /// Applies the attributes to the attached clone, on kernels without mount_setattr(2).
    fn remount(&self) -> io::Result<()> {
        if self.attributes.private {
            set_flags(&self.root, MsFlags::MS_PRIVATE | MsFlags::MS_REC)?;
        }
        if self.attributes.flags == 0 {
            return Ok(());
        }

        if self.has_submounts()? {
            let reason =
                "source has submounts, and recursive read-only mounts require Linux 5.12 or later";
            return Err(io::Error::new(ErrorKind::Unsupported, reason));
        }
        add_flags(&self.root, self.attributes.flags)
    }

    fn has_submounts(&self) -> io::Result<bool> {
        let fdinfo = fs::read_to_string(format!("/proc/self/fdinfo/{}", self.root.as_raw_fd()))?;
        let mount_id = fdinfo.lines().find_map(|line| line.strip_prefix("mnt_id:")).map(str::trim);

        // The second field of a line is the ID of the parent mount.
        let mountinfo = fs::read_to_string("/proc/thread-self/mountinfo")?;
        Ok(mountinfo.lines().any(|line| line.split(' ').nth(1) == mount_id))
    }
}

/// Remounts an attached mount read-only. Submounts are not affected.
pub fn set_read_only(mount_root: &impl AsFd) -> io::Result<()> {
    add_flags(mount_root, libc::MOUNT_ATTR_RDONLY)
}

/// Adds `MOUNT_ATTR_*` flags to an attached mount. The flags in use have the same values as their
/// `MS_*` counterparts.
fn add_flags(mount_root: &impl AsFd, flags: u64) -> io::Result<()> {
    let flags = (fstatvfs(mount_root)?.f_flag & PRESERVED_FLAGS).bits() | flags;
    set_flags(
        mount_root,
        MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::from_bits_truncate(flags),
    )
}

/// Changes the flags or the propagation type of an attached mount.
pub fn set_flags(mount_root: &impl AsFd, flags: MsFlags) -> io::Result<()> {
    Ok(mount(None::<&str>, &descriptor_path(mount_root), None::<&str>, flags, None::<&str>)?)
}

fn set_attributes(root: &OwnedFd, attributes: Attributes) -> nix::Result<()> {
    let Attributes { flags, private, user_namespace, .. } = attributes;
    if flags == 0 && !private && user_namespace.is_none() {
        return Ok(());
    }

    let attr = libc::mount_attr {
        attr_set: if user_namespace.is_some() { flags | libc::MOUNT_ATTR_IDMAP } else { flags },
        attr_clr: 0,
        propagation: if private { libc::MS_PRIVATE } else { 0 },
        userns_fd: user_namespace.and_then(|fd| u64::try_from(fd).ok()).unwrap_or(0),
    };

    // SAFETY: the path is a NUL-terminated constant. The kernel reads at most the specified size of
    // `attr`, and only during the call.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            root.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH | libc::AT_RECURSIVE,
            std::ptr::from_ref(&attr),
            size_of::<libc::mount_attr>(),
        )
    };
    Errno::result(result).map(drop)
}
