//! Writes a directory sent by a client. Paths are untrusted: every name is validated, and every
//! parent directory is created by the receiver, so symlinks cannot escape the root.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags};
use swarm_image::{Node, Tree};

use super::attributes::{FileKind, file_kind, permissions};
use crate::buildkit::error::ReceiveError;
use crate::buildkit::proto::{Packet, PacketType, Stat};

/// Maximum number of outstanding file requests. With more than a few hundred, clients block until
/// earlier responses are read, which can deadlock.
const MAX_PENDING_REQUESTS: usize = 64;
/// Maximum number of files per transfer.
const MAX_FILES: u32 = 2_000_000;
/// Kernel limits on the length of a path and of a file name, in bytes.
const MAX_PATH: usize = 4095;
const MAX_NAME: usize = 255;
/// Extended attribute for file capabilities, which images preserve.
const CAPABILITY_XATTR: &str = "security.capability";

/// Receives a directory. All methods perform blocking I/O.
pub struct Receiver {
    root: PathBuf,
    /// The directory from the previous transfer.
    previous: Tree,
    /// The most recent parent directory looked up in `previous`.
    cached_parent: Option<(PathBuf, Option<Node>)>,
    /// Index of the next file.
    next_id: u32,
    created_dirs: BTreeSet<PathBuf>,
    /// Files whose contents have not been requested yet, by index.
    files_to_request: VecDeque<(u32, Stat)>,
    /// Files whose contents are being received, by index.
    requested_files: BTreeMap<u32, (File, Stat)>,
    /// Hard links as pairs of target and link path. They are created after all files are written.
    hard_links: Vec<(PathBuf, PathBuf)>,
    /// Directory modification times in nanoseconds, which are applied last.
    dir_mtimes: Vec<(PathBuf, i64)>,
    listing_complete: bool,
    is_done: bool,
    /// Bytes of file content received.
    pub received_bytes: u64,
}

impl Receiver {
    /// Creates a receiver for an empty directory with no other writers. Unchanged files are linked
    /// from `previous`.
    pub fn new(root: &Path, previous: Tree) -> Self {
        Self {
            root: root.to_owned(),
            previous,
            cached_parent: None,
            next_id: 0,
            created_dirs: BTreeSet::new(),
            files_to_request: VecDeque::new(),
            requested_files: BTreeMap::new(),
            hard_links: Vec::new(),
            dir_mtimes: Vec::new(),
            listing_complete: false,
            is_done: false,
            received_bytes: 0,
        }
    }

    /// Returns whether the transfer is complete.
    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Handles a packet and returns the replies.
    pub fn handle(&mut self, packet: Packet) -> Result<Vec<Packet>, ReceiveError> {
        match (packet.r#type(), packet.stat) {
            (PacketType::PacketStat, Some(stat)) => self.handle_stat(stat)?,
            (PacketType::PacketStat, None) => self.listing_complete = true,
            (PacketType::PacketData, _) => self.handle_data(packet.id, &packet.data)?,
            (PacketType::PacketFin, _) => self.is_done = true,
            (PacketType::PacketErr, _) => {
                let message = String::from_utf8_lossy(&packet.data).into_owned();
                return Err(ReceiveError::Client(message));
            }
            (PacketType::PacketReq, _) => return Err(ReceiveError::UnexpectedPacket),
        }

        let mut replies = Vec::new();
        while self.requested_files.len() < MAX_PENDING_REQUESTS
            && let Some((id, stat)) = self.files_to_request.pop_front()
        {
            let path = self.root.join(&stat.path);
            let file = OpenOptions::new().write(true).create_new(true).open(&path);
            self.requested_files.insert(id, (file.map_err(write_error(&path))?, stat));
            replies.push(new_packet(PacketType::PacketReq, id));
        }

        if self.listing_complete && self.requested_files.is_empty() && !self.is_done {
            self.finish()?;
            // Send the final packet only once.
            self.listing_complete = false;
            replies.push(new_packet(PacketType::PacketFin, 0));
        }
        Ok(replies)
    }

    /// Handles an entry of the client's file listing.
    fn handle_stat(&mut self, mut stat: Stat) -> Result<(), ReceiveError> {
        let id = self.next_id;
        self.next_id += 1;
        if id >= MAX_FILES {
            return Err(ReceiveError::TooManyFiles(MAX_FILES));
        }

        let path = validate_path(&stat.path)?;
        // Later writes must use the validated path.
        stat.path = path.to_string_lossy().into_owned();
        let dest = self.root.join(&path);

        if file_kind(stat.mode) == FileKind::Dir {
            self.create_dirs(&path)?;
            self.dir_mtimes.push((dest.clone(), stat.mod_time));
            return set_mode(&dest, stat.mode);
        }

        self.create_dirs(path.parent().unwrap_or(Path::new("")))?;
        match file_kind(stat.mode) {
            FileKind::File if !stat.linkname.is_empty() => {
                let target = validate_path(&stat.linkname)?;
                // A parent that the receiver did not create could be a symlink out of the root.
                let parent = target.parent().filter(|parent| *parent != Path::new(""));
                if parent.is_some_and(|parent| !self.created_dirs.contains(parent)) {
                    let reason = "hard link target does not exist";
                    return Err(ReceiveError::UnsafePath { path: stat.path, reason });
                }
                self.hard_links.push((self.root.join(target), dest));
                Ok(())
            }
            FileKind::File => {
                let unchanged = self.find_unchanged(&path, &stat);
                if unchanged.is_none_or(|unchanged| fs::hard_link(unchanged, &dest).is_err()) {
                    self.files_to_request.push_back((id, stat));
                }
                Ok(())
            }
            FileKind::Symlink => {
                std::os::unix::fs::symlink(&stat.linkname, &dest).map_err(write_error(&dest))?;
                set_mtime(&dest, stat.mod_time)
            }
            FileKind::Fifo => {
                let mode = Mode::from_raw_mode(permissions(stat.mode));
                rustix::fs::mknodat(CWD, &dest, FileType::Fifo, mode, 0)
                    .map_err(|error| write_error(&dest)(error.into()))
            }
            // Skip sockets, which are useless without their listener.
            FileKind::Socket => Ok(()),
            FileKind::Dir | FileKind::Device => Err(ReceiveError::UnsafePath {
                path: stat.path,
                reason: "device files are not allowed in a build context",
            }),
        }
    }

    /// Creates a directory and its parents.
    fn create_dirs(&mut self, path: &Path) -> Result<(), ReceiveError> {
        let ancestors: Vec<&Path> =
            path.ancestors().filter(|path| *path != Path::new("")).collect();
        for path in ancestors.into_iter().rev() {
            if !self.created_dirs.contains(path) {
                let dest = self.root.join(path);
                // Fails if the client has already sent a non-directory with this name.
                fs::create_dir(&dest).map_err(write_error(&dest))?;
                self.created_dirs.insert(path.to_owned());
            }
        }
        Ok(())
    }

    /// Returns the path of the file in the previous transfer, if it is unchanged.
    fn find_unchanged(&mut self, path: &Path, stat: &Stat) -> Option<PathBuf> {
        // Archives, package managers and reproducible builds set times in whole seconds, often the
        // same for every version of a file. Such a time does not show that the contents are
        // unchanged.
        if stat.mod_time % NANOS_PER_SEC == 0 {
            return None;
        }

        // Files are listed by directory, so most lookups have the same parent as the one before.
        let parent = path.parent()?;
        let name = path.file_name()?;
        if self.cached_parent.as_ref().is_none_or(|(cached, _)| cached != parent) {
            let walk = self.previous.resolve(parent, false).ok();
            let dir = walk.and_then(|walk| walk.target().cloned()).filter(Node::is_dir);
            self.cached_parent = Some((parent.to_owned(), dir));
        }

        let dir = self.cached_parent.as_ref().and_then(|(_, dir)| dir.as_ref())?;
        let node = Tree::child(dir, name).ok().flatten()?;

        let meta = &node.meta;
        let time = meta.mtime().checked_mul(NANOS_PER_SEC)?.checked_add(meta.mtime_nsec())?;
        let is_same = meta.is_file()
            && i64::try_from(meta.len()) == Ok(stat.size)
            && meta.mode() & 0o7777 == permissions(stat.mode)
            && time == stat.mod_time;
        is_same.then(|| node.host_path().to_owned())
    }

    /// Writes a chunk of a file. An empty chunk marks the end of the file.
    fn handle_data(&mut self, id: u32, data: &[u8]) -> Result<(), ReceiveError> {
        let (file, stat) =
            self.requested_files.get_mut(&id).ok_or(ReceiveError::UnexpectedPacket)?;
        if !data.is_empty() {
            self.received_bytes += data.len() as u64;
            return file.write_all(data).map_err(write_error(Path::new(&stat.path)));
        }

        let Some((file, stat)) = self.requested_files.remove(&id) else { return Ok(()) };
        drop(file);
        let dest = self.root.join(&stat.path);
        set_mode(&dest, stat.mode)?;
        if let Some(value) = stat.xattrs.get(CAPABILITY_XATTR) {
            rustix::fs::lsetxattr(&dest, CAPABILITY_XATTR, value, XattrFlags::empty())
                .map_err(|error| write_error(&dest)(error.into()))?;
        }
        set_mtime(&dest, stat.mod_time)
    }

    fn finish(&mut self) -> Result<(), ReceiveError> {
        for (target, link) in self.hard_links.drain(..) {
            fs::hard_link(&target, &link).map_err(write_error(&link))?;
        }
        // Set directory times last, because creating a file updates them.
        self.dir_mtimes.drain(..).rev().try_for_each(|(path, time)| set_mtime(&path, time))
    }
}

const NANOS_PER_SEC: i64 = 1_000_000_000;

/// Validates that a path is relative and confined to the root.
fn validate_path(text: &str) -> Result<PathBuf, ReceiveError> {
    let reject = |reason| Err(ReceiveError::UnsafePath { path: text.to_owned(), reason });
    let path = Path::new(text);
    if text.is_empty() || text.len() > MAX_PATH || text.contains('\0') {
        return reject("path is empty, too long or contains a NUL byte");
    }
    for part in path.components() {
        match part {
            Component::Normal(name) if name.len() <= MAX_NAME => {}
            Component::Normal(_) => return reject("file name is too long"),
            _ => return reject("path escapes the directory"),
        }
    }
    Ok(path.components().collect())
}

fn set_mode(dest: &Path, mode: u32) -> Result<(), ReceiveError> {
    let permissions = fs::Permissions::from_mode(permissions(mode));
    fs::set_permissions(dest, permissions).map_err(write_error(dest))
}

/// Sets the timestamps of a file, directory or symlink. `time` is in nanoseconds since the Unix
/// epoch.
fn set_mtime(dest: &Path, time: i64) -> Result<(), ReceiveError> {
    let time = Timespec {
        tv_sec: time.div_euclid(NANOS_PER_SEC),
        tv_nsec: time.rem_euclid(NANOS_PER_SEC),
    };
    let times = Timestamps { last_access: time, last_modification: time };
    rustix::fs::utimensat(CWD, dest, &times, AtFlags::SYMLINK_NOFOLLOW)
        .map_err(|error| write_error(dest)(error.into()))
}

fn write_error(path: &Path) -> impl Fn(io::Error) -> ReceiveError {
    move |source| ReceiveError::Write { path: path.to_owned(), source }
}

fn new_packet(kind: PacketType, id: u32) -> Packet {
    Packet { r#type: kind.into(), id, ..Packet::default() }
}

#[cfg(test)]
mod tests;
