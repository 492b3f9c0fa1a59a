//! Copies of mounts (open_tree(2)), which are attached elsewhere.
//!
//! From Linux 5.12 on, a copy gets its attributes before it is attached. On older kernels it gets them afterwards, which is safe
//! because nobody else is in the shim's mount namespace. What older kernels cannot do is refused.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use rustix::fs::{Mode, OFlags, ResolveFlags, StatVfsMountFlags, fstatvfs, openat2};
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};

use crate::inode::descriptor_path;

/// Flags that mount(2) clears in a remount if they are not given again. They have the same numbers there.
const PRESERVED_FLAGS: StatVfsMountFlags = StatVfsMountFlags::RDONLY
    .union(StatVfsMountFlags::NOSUID)
    .union(StatVfsMountFlags::NODEV)
    .union(StatVfsMountFlags::NOEXEC);

/// A copy that is not attached yet.
pub struct Tree {
    root: OwnedFd,
    attributes: Attributes,
    /// Whether the attributes must be set after the copy is attached.
    needs_remount: bool,
}

/// Copies of mounts of the host that stay connected with them: what is mounted below one appears below the other.
#[derive(Default)]
pub struct SharedTrees(Vec<(PathBuf, OwnedFd)>);

impl SharedTrees {
    /// Copies the mounts at these paths, and all below them. Must be called where the host's mounts are.
    pub fn open(paths: &[PathBuf]) -> Result<Self, String> {
        let flags = OpenTreeFlags::OPEN_TREE_CLONE
            | OpenTreeFlags::OPEN_TREE_CLOEXEC
            | OpenTreeFlags::AT_RECURSIVE;
        let open = |path: &PathBuf| match open_tree(rustix::fs::CWD, path, flags) {
            Ok(root) => Ok((path.clone(), root)),
            Err(error) => Err(format!("share {}: {error}", path.display())),
        };
        paths.iter().map(open).collect::<Result<_, _>>().map(Self)
    }

    /// The copy of the mount at this path.
    pub fn get(&self, path: &Path) -> Option<&OwnedFd> {
        self.0.iter().find(|(source, _)| source == path).map(|(_, root)| root)
    }
}

/// The host's files with its own mounts, also those that come later. No process of a container may ever have it.
pub struct HostRoot(OwnedFd);

impl HostRoot {
    /// Must be called where the host's mounts are.
    pub fn open() -> Result<Self, String> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open("/", flags, Mode::empty());
        root.map(Self).map_err(|error| format!("open the host's root folder: {error}"))
    }

    /// Opens a file by its absolute path.
    pub fn open_file(&self, path: &Path) -> io::Result<OwnedFd> {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        Ok(openat2(&self.0, path, flags, Mode::empty(), ResolveFlags::IN_ROOT)?)
    }
}

/// How a copy differs from its original.
#[derive(Clone, Copy, Default)]
pub struct Attributes {
    /// Flags `MOUNT_ATTR_…`, which also apply to mounts below.
    pub flags: u64,
    /// Whether mounts below the copy and below the original stay independent.
    pub private: bool,
    /// The user namespace in which files have the ids that they have on disk.
    pub user_namespace: Option<RawFd>,
}

impl Tree {
    /// Copies the mount at `source`, and the mounts below it if `recursive`.
    pub fn open(source: &Path, recursive: bool, attributes: Attributes) -> io::Result<Self> {
        let mut flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        if recursive {
            flags |= OpenTreeFlags::AT_RECURSIVE;
        }
        Self::from_fd(open_tree(rustix::fs::CWD, source, flags)?, attributes)
    }

    /// A copy that was made already.
    pub fn from_fd(root: OwnedFd, attributes: Attributes) -> io::Result<Self> {
        let needs_remount = match set_attributes(&root, attributes) {
            Err(Errno::ENOSYS) if attributes.user_namespace.is_some() => {
                return Err(io::Error::new(ErrorKind::Unsupported, "that takes Linux 5.12"));
            }
            Err(Errno::ENOSYS) => true,
            other => other.map(|()| false)?,
        };
        Ok(Self { root, attributes, needs_remount })
    }

    /// Mounts the copy on an open file or folder.
    pub fn attach(&self, target: BorrowedFd<'_>) -> io::Result<()> {
        let flags =
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
        move_mount(&self.root, "", target, "", flags)?;
        if self.needs_remount { self.remount() } else { Ok(()) }
    }

    fn remount(&self) -> io::Result<()> {
        if self.attributes.private {
            set_flags(&self.root, MsFlags::MS_PRIVATE | MsFlags::MS_REC)?;
        }
        if self.attributes.flags == 0 {
            return Ok(());
        }
        if self.has_submounts()? {
            let reason = "it has file systems mounted below, which can be made read-only with it \
                          only from Linux 5.12 on";
            return Err(io::Error::new(ErrorKind::Unsupported, reason));
        }
        add_flags(&self.root, self.attributes.flags)
    }

    fn has_submounts(&self) -> io::Result<bool> {
        let fdinfo = fs::read_to_string(format!("/proc/self/fdinfo/{}", self.root.as_raw_fd()))?;
        let mount_id = fdinfo.lines().find_map(|line| line.strip_prefix("mnt_id:")).map(str::trim);
        let mountinfo = fs::read_to_string("/proc/thread-self/mountinfo")?;
        Ok(mountinfo.lines().any(|line| line.split(' ').nth(1) == mount_id))
    }
}

/// Makes an attached mount read-only. Its submounts do not change.
pub fn set_read_only(mount_root: &impl AsFd) -> io::Result<()> {
    add_flags(mount_root, libc::MOUNT_ATTR_RDONLY)
}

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
    let Attributes { flags, private, user_namespace } = attributes;
    if flags == 0 && !private && user_namespace.is_none() {
        return Ok(());
    }
    let attr = libc::mount_attr {
        attr_set: flags | user_namespace.map_or(0, |_| libc::MOUNT_ATTR_IDMAP),
        attr_clr: 0,
        propagation: if private { libc::MS_PRIVATE } else { 0 },
        userns_fd: user_namespace.and_then(|fd| u64::try_from(fd).ok()).unwrap_or(0),
    };
    // SAFETY: the path is a constant that ends in zero. The kernel reads the attributes within the call, up to their given size.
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
