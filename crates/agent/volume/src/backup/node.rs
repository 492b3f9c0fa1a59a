//! Conversions between file metadata and the nodes of a snapshot. Owners are numeric, because user
//! names are those of the container.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustix::fs::{AtFlags, CWD, FileType, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;
use serde::Serialize;

/// Bits of Go's `fs.FileMode`, which restic stores.
const GO_DIR: u32 = 1 << 31;
const GO_SYMLINK: u32 = 1 << 27;
const GO_DEVICE: u32 = 1 << 26;
const GO_FIFO: u32 = 1 << 25;
const GO_SOCKET: u32 = 1 << 24;
const GO_CHAR_DEVICE: u32 = 1 << 21;
/// Setuid, setgid and sticky bits in Linux and in Go.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
const PERMISSION_BITS: u32 = 0o777;
/// The kernel's limit for the list of attribute names and for each value, in bytes.
const MAX_XATTR_SIZE: usize = 64 << 10;
const NANOS_PER_SECOND: i128 = 1_000_000_000;

/// JSON representation of an extended attribute. The library does not export its type.
#[derive(Serialize)]
struct Xattr {
    name: String,
    value: String,
}

/// Returns the node of a file. It omits what differs between copies of the file; `change_time` adds
/// some of that for regular files.
pub fn read(path: &Path, stat: &fs::Metadata) -> io::Result<Node> {
    let device = stat.rdev();
    let (node_type, type_bits) = match FileType::from_raw_mode(stat.mode()) {
        FileType::RegularFile => (NodeType::File, 0),
        FileType::Directory => (NodeType::Dir, GO_DIR),
        FileType::Symlink => (NodeType::from_link(&fs::read_link(path)?), GO_SYMLINK),
        FileType::BlockDevice => (NodeType::Dev { device }, GO_DEVICE),
        FileType::CharacterDevice => (NodeType::Chardev { device }, GO_DEVICE | GO_CHAR_DEVICE),
        FileType::Fifo => (NodeType::Fifo, GO_FIFO),
        FileType::Socket => (NodeType::Socket, GO_SOCKET),
        FileType::Unknown => return Err(io::Error::other("unknown file type")),
    };

    let mtime = Timestamp::new(stat.mtime(), stat.mtime_nsec() as i32).map_err(io::Error::other)?;
    let mut meta = Metadata {
        mode: Some(to_go_permissions(stat.mode()) | type_bits),
        mtime: Some(mtime),
        atime: Some(mtime),
        ctime: Some(mtime),
        uid: Some(stat.uid()),
        gid: Some(stat.gid()),
        size: if stat.is_file() { stat.len() } else { 0 },
        extended_attributes: serde_json::from_slice(&serde_json::to_vec(&read_xattrs(path)?)?)?,
        ..Metadata::default()
    };

    // A restore recognizes hard links by these fields.
    if !stat.is_dir() && stat.nlink() > 1 {
        meta.device_id = stat.dev();
        meta.inode = stat.ino();
        meta.links = stat.nlink();
    }

    Ok(Node::new_node(path.file_name().unwrap_or_default(), node_type, meta))
}

fn to_go_permissions(linux_mode: u32) -> u32 {
    let mut mode = linux_mode & PERMISSION_BITS;
    for (linux_bit, go_bit) in SPECIAL_BITS {
        if linux_mode & linux_bit != 0 {
            mode |= go_bit;
        }
    }
    mode
}

fn to_linux_permissions(go_mode: u32) -> u32 {
    let mut mode = go_mode & PERMISSION_BITS;
    for (linux_bit, go_bit) in SPECIAL_BITS {
        if go_mode & go_bit != 0 {
            mode |= linux_bit;
        }
    }
    mode
}

fn read_xattrs(path: &Path) -> io::Result<Vec<Xattr>> {
    if matches!(rustix::fs::llistxattr_query(path), Ok(0) | Err(Errno::NOTSUP)) {
        return Ok(Vec::new());
    }

    let mut buffer = vec![0u8; MAX_XATTR_SIZE];
    let length = rustix::fs::llistxattr(path, &mut buffer[..])?;
    let names = String::from_utf8(buffer[..length].to_vec())
        .map_err(|_| io::Error::other("the name of an extended attribute is not valid UTF-8"))?;
    let mut names: Vec<&str> = names.split_terminator('\0').collect();
    names.sort_unstable();

    let mut xattrs = Vec::new();
    for name in names {
        let length = rustix::fs::lgetxattr(path, name, &mut buffer[..])?;
        xattrs.push(Xattr { name: name.to_owned(), value: STANDARD.encode(&buffer[..length]) });
    }
    Ok(xattrs)
}

/// Sets the metadata of the file that was created for `node`. Does not follow symbolic links.
pub fn apply(path: &Path, node: &Node) -> io::Result<()> {
    let meta = &node.meta;

    // Must be first, because it clears the setuid bit and file capabilities.
    std::os::unix::fs::lchown(path, meta.uid, meta.gid)?;

    for xattr in &meta.extended_attributes {
        let value = xattr.value.as_deref().unwrap_or_default();
        rustix::fs::lsetxattr(path, xattr.name.as_str(), value, XattrFlags::empty())?;
    }

    if !node.is_symlink() {
        // restic omits a mode of 0.
        let mode = to_linux_permissions(meta.mode.unwrap_or(0));
        fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    }

    let Some(mtime) = meta.mtime else { return Ok(()) };
    let times = Timestamps {
        last_access: to_timespec(meta.atime.unwrap_or(mtime)),
        last_modification: to_timespec(mtime),
    };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

fn to_timespec(time: Timestamp) -> Timespec {
    let nanos = time.as_nanosecond();
    Timespec {
        tv_sec: nanos.div_euclid(NANOS_PER_SECOND) as i64,
        tv_nsec: nanos.rem_euclid(NANOS_PER_SECOND) as i64,
    }
}
