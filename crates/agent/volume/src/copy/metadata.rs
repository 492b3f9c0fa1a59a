//! Reads and sets owners, modes, modification times and extended attributes.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use rustix::fs::{
    self, AtFlags, CWD, FileType, Mode, Statx, StatxFlags, Timespec, Timestamps, XattrFlags,
};
use rustix::io::Errno;

use super::error::{Context, Error, Result};
use super::protocol::{MAX_REQUEST_LEN, Metadata, Xattr};

/// The kernel's limit for a list of attribute names and for one value, in bytes.
const XATTR_BUFFER_SIZE: usize = 64 << 10;
/// Maximum size of the attributes of an inode in bytes, so that they fit in a request.
const MAX_XATTRS_LEN: usize = MAX_REQUEST_LEN / 2;
/// XFS also lists ACLs under these names. Removing them would remove the ACL.
const XFS_ACL_ALIASES: [&[u8]; 2] = [b"trusted.SGI_ACL_FILE", b"trusted.SGI_ACL_DEFAULT"];
/// The label that SELinux gives to every inode, which cannot be removed.
const SELINUX_LABEL: &[u8] = b"security.selinux";

/// Reference to an inode.
#[derive(Debug, Clone, Copy)]
pub enum Inode<'a> {
    Open(BorrowedFd<'a>),
    /// Absolute path of a symbolic link or special file, which cannot be opened.
    Path(&'a Path),
}

/// Returns the status of a directory entry without following it, or of `dir` itself if `name` is
/// empty.
pub fn stat(dir: impl AsFd, name: impl rustix::path::Arg) -> rustix::io::Result<Statx> {
    fs::statx(dir, name, AtFlags::SYMLINK_NOFOLLOW | AtFlags::EMPTY_PATH, StatxFlags::BASIC_STATS)
}

/// Returns the type of an inode.
pub fn file_type(stat: &Statx) -> FileType {
    FileType::from_raw_mode(stat.stx_mode.into())
}

/// Returns the metadata of the inode at the relative `path`, whose status is `stat`.
pub fn read(inode: Inode<'_>, stat: &Statx, path: &Path) -> Result<Metadata> {
    Ok(Metadata {
        mode: stat.stx_mode.into(),
        uid: stat.stx_uid,
        gid: stat.stx_gid,
        mtime_seconds: stat.stx_mtime.tv_sec,
        mtime_nanos: stat.stx_mtime.tv_nsec,
        xattrs: read_xattrs(inode, path)?,
    })
}

/// Sets the attributes that differ, so that an unchanged inode is not written.
pub fn apply(inode: Inode<'_>, metadata: &Metadata, path: &Path) -> Result<()> {
    let current = inode.stat().context("inspect", path)?;

    // The kernel interprets an ID of -1 as "unchanged", and some of these times as "now" or "omit".
    if FileType::from_raw_mode(metadata.mode) != file_type(&current)
        || [metadata.uid, metadata.gid].contains(&u32::MAX)
        || metadata.mtime_nanos >= 1_000_000_000
    {
        return Err(Error::Protocol("invalid file metadata"));
    }

    // The order matters: a new owner clears capabilities and the setuid bit, and an ACL changes the
    // mode.
    let owner_differs = (current.stx_uid, current.stx_gid) != (metadata.uid, metadata.gid);
    if owner_differs {
        inode.set_owner(metadata.uid, metadata.gid).context("set the owner of", path)?;
    }

    let xattrs_differ = apply_xattrs(inode, &metadata.xattrs, path)?;

    let mode_may_differ =
        owner_differs || xattrs_differ || u32::from(current.stx_mode) != metadata.mode;
    if mode_may_differ && file_type(&current) != FileType::Symlink {
        inode.set_mode(Mode::from_raw_mode(metadata.mode)).context("set the mode of", path)?;
    }

    if current.stx_mtime.tv_sec != metadata.mtime_seconds
        || current.stx_mtime.tv_nsec != metadata.mtime_nanos
    {
        let mtime =
            Timespec { tv_sec: metadata.mtime_seconds, tv_nsec: metadata.mtime_nanos.into() };
        inode.set_mtime(mtime).context("set the modification time of", path)?;
    }
    Ok(())
}

fn read_xattrs(inode: Inode<'_>, path: &Path) -> Result<Vec<Xattr>> {
    const OPERATION: &str = "read the extended attributes of";
    // Most inodes have none, which needs no large buffers.
    if matches!(inode.list_xattrs(&mut [0]), Ok(0) | Err(Errno::NOTSUP)) {
        return Ok(Vec::new());
    }

    let mut names = [0; XATTR_BUFFER_SIZE];
    let mut value = [0; XATTR_BUFFER_SIZE];
    let mut total_len = inode.list_xattrs(&mut names).context(OPERATION, path)?;
    let names = names[..total_len].split(|&byte| byte == 0);

    let mut xattrs = Vec::new();
    for name in names.filter(|name| !name.is_empty() && !XFS_ACL_ALIASES.contains(name)) {
        let len = match inode.get_xattr(name, &mut value) {
            Err(Errno::NODATA) => continue,
            result => result.context(OPERATION, path)?,
        };

        total_len += len;
        if total_len > MAX_XATTRS_LEN {
            let unit = "bytes of extended attributes per file";
            return Err(Error::Limit { path: path.into(), limit: MAX_XATTRS_LEN, unit });
        }
        xattrs.push(Xattr { name: name.into(), value: value[..len].into() });
    }
    Ok(xattrs)
}

/// Replaces the extended attributes, including inherited ACLs. Returns whether any changed.
fn apply_xattrs(inode: Inode<'_>, desired: &[Xattr], path: &Path) -> Result<bool> {
    let current = read_xattrs(inode, path)?;
    let mut changed = false;
    for Xattr { name, .. } in &current {
        if name != SELINUX_LABEL && desired.iter().all(|xattr| xattr.name != *name) {
            inode.remove_xattr(name).context("remove an extended attribute of", path)?;
            changed = true;
        }
    }

    for xattr in desired.iter().filter(|xattr| !current.contains(xattr)) {
        inode.set_xattr(xattr).context("set an extended attribute of", path)?;
        changed = true;
    }
    Ok(changed)
}

impl Inode<'_> {
    fn stat(self) -> rustix::io::Result<Statx> {
        match self {
            Self::Open(fd) => stat(fd, c""),
            Self::Path(path) => stat(CWD, path),
        }
    }

    fn set_owner(self, uid: u32, gid: u32) -> io::Result<()> {
        match self {
            Self::Open(fd) => std::os::unix::fs::fchown(fd, Some(uid), Some(gid)),
            Self::Path(path) => std::os::unix::fs::lchown(path, Some(uid), Some(gid)),
        }
    }

    fn set_mode(self, mode: Mode) -> rustix::io::Result<()> {
        match self {
            Self::Open(fd) => fs::fchmod(fd, mode),
            Self::Path(path) => fs::chmod(path, mode),
        }
    }

    fn set_mtime(self, last_modification: Timespec) -> rustix::io::Result<()> {
        let last_access = Timespec { tv_sec: 0, tv_nsec: fs::UTIME_OMIT };
        let times = Timestamps { last_access, last_modification };
        match self {
            Self::Open(fd) => fs::futimens(fd, &times),
            Self::Path(path) => fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW),
        }
    }

    fn list_xattrs(self, names: &mut [u8]) -> rustix::io::Result<usize> {
        match self {
            Self::Open(fd) => fs::flistxattr(fd, names),
            Self::Path(path) => fs::llistxattr(path, names),
        }
    }

    fn get_xattr(self, name: &[u8], value: &mut [u8]) -> rustix::io::Result<usize> {
        match self {
            Self::Open(fd) => fs::fgetxattr(fd, name, value),
            Self::Path(path) => fs::lgetxattr(path, name, value),
        }
    }

    fn set_xattr(self, xattr: &Xattr) -> rustix::io::Result<()> {
        let name = xattr.name.as_slice();
        let flags = XattrFlags::empty();
        match self {
            Self::Open(fd) => fs::fsetxattr(fd, name, &xattr.value, flags),
            Self::Path(path) => fs::lsetxattr(path, name, &xattr.value, flags),
        }
    }

    fn remove_xattr(self, name: &[u8]) -> rustix::io::Result<()> {
        match self {
            Self::Open(fd) => fs::fremovexattr(fd, name),
            Self::Path(path) => fs::lremovexattr(path, name),
        }
    }
}
