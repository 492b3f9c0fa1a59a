//! Writes a folder that a client sends. Its paths may be hostile: each name is checked, and every folder on the way to a file was
//! made here and now, so no link leads out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags};
use swarm_engine::image::{Node, Tree};

use super::attributes::{Kind, kind, permissions};
use crate::error::ReceiveError;
use crate::proto::{Packet, PacketType, Stat};

/// Files that are asked for at a time. With more than some hundred, clients wait until the first are read, maybe for ever.
const MAX_PENDING_REQUESTS: usize = 64;
/// Most files of a folder.
const MAX_FILES: u32 = 2_000_000;
/// The kernel's limits on a path and on a name in it.
const MAX_PATH: usize = 4095;
const MAX_NAME: usize = 255;
/// What a program may do more than its user. Images keep it.
const CAPABILITY: &str = "security.capability";

/// A folder that is being received. Everything here blocks.
pub struct Receiver {
    root: PathBuf,
    /// The folder as it was the last time.
    previous: Tree,
    /// Where the last file was looked for there.
    cached_parent: Option<(PathBuf, Option<Node>)>,
    /// The number of the next file.
    next_id: u32,
    dirs: BTreeSet<PathBuf>,
    queued: VecDeque<(u32, Stat)>,
    open: BTreeMap<u32, (File, Stat)>,
    /// Second names of files, and the times of folders: both are written last.
    links: Vec<(PathBuf, PathBuf)>,
    times: Vec<(PathBuf, i64)>,
    listing_complete: bool,
    is_done: bool,
    /// Bytes of content that have come.
    pub received: u64,
}

impl Receiver {
    /// Writes into an empty folder that nobody else writes to. Files that are the same in `before` are taken from there.
    pub fn new(root: &Path, previous: Tree) -> Self {
        Self {
            root: root.to_owned(),
            previous,
            cached_parent: None,
            next_id: 0,
            dirs: BTreeSet::new(),
            queued: VecDeque::new(),
            open: BTreeMap::new(),
            links: Vec::new(),
            times: Vec::new(),
            listing_complete: false,
            is_done: false,
            received: 0,
        }
    }

    /// Whether the client has nothing more to say.
    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Takes a packet, and gives the answers to it.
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
        while self.open.len() < MAX_PENDING_REQUESTS
            && let Some((id, stat)) = self.queued.pop_front()
        {
            let path = self.root.join(&stat.path);
            let file = OpenOptions::new().write(true).create_new(true).open(&path);
            self.open.insert(id, (file.map_err(write_error(&path))?, stat));
            replies.push(new_packet(PacketType::PacketReq, id));
        }
        if self.listing_complete && self.open.is_empty() && !self.is_done {
            self.finish()?;
            // Only once.
            self.listing_complete = false;
            replies.push(new_packet(PacketType::PacketFin, 0));
        }
        Ok(replies)
    }

    /// Notes a file that the client has.
    fn handle_stat(&mut self, mut stat: Stat) -> Result<(), ReceiveError> {
        let id = self.next_id;
        self.next_id += 1;
        if id >= MAX_FILES {
            return Err(ReceiveError::TooManyFiles(MAX_FILES));
        }
        let path = validate_path(&stat.path)?;
        // What is written later finds it by the checked path.
        stat.path = path.to_string_lossy().into_owned();
        let dest = self.root.join(&path);
        if kind(stat.mode) == Kind::Dir {
            self.create_dirs(&path)?;
            self.times.push((dest.clone(), stat.mod_time));
            return set_mode(&dest, stat.mode);
        }
        self.create_dirs(path.parent().unwrap_or(Path::new("")))?;
        match kind(stat.mode) {
            Kind::File if !stat.linkname.is_empty() => {
                let target = validate_path(&stat.linkname)?;
                let parent = target.parent().filter(|parent| *parent != Path::new(""));
                if parent.is_some_and(|parent| !self.dirs.contains(parent)) {
                    let reason = "it is said to be the same as a file that there is not";
                    return Err(ReceiveError::UnsafePath { path: stat.path, reason });
                }
                self.links.push((self.root.join(target), dest));
                Ok(())
            }
            Kind::File => {
                let unchanged = self.find_unchanged(&path, &stat);
                if unchanged.is_none_or(|unchanged| fs::hard_link(unchanged, &dest).is_err()) {
                    self.queued.push_back((id, stat));
                }
                Ok(())
            }
            Kind::Link => {
                std::os::unix::fs::symlink(&stat.linkname, &dest).map_err(write_error(&dest))?;
                set_mtime(&dest, stat.mod_time)
            }
            Kind::Pipe => {
                let mode = Mode::from_raw_mode(permissions(stat.mode));
                rustix::fs::mknodat(CWD, &dest, FileType::Fifo, mode, 0)
                    .map_err(|error| write_error(&dest)(error.into()))
            }
            // It means nothing without the program that listens on it.
            Kind::Socket => Ok(()),
            Kind::Dir | Kind::Device => Err(ReceiveError::UnsafePath {
                path: stat.path,
                reason: "no build may have devices",
            }),
        }
    }

    /// Makes a folder and those above it.
    fn create_dirs(&mut self, path: &Path) -> Result<(), ReceiveError> {
        let ancestors: Vec<&Path> =
            path.ancestors().filter(|path| *path != Path::new("")).collect();
        for path in ancestors.into_iter().rev() {
            if !self.dirs.contains(path) {
                let dest = self.root.join(path);
                // What else the client has sent by this name is no folder.
                fs::create_dir(&dest).map_err(write_error(&dest))?;
                self.dirs.insert(path.to_owned());
            }
        }
        Ok(())
    }

    /// The place of the same file as it was received before.
    fn find_unchanged(&mut self, path: &Path, stat: &Stat) -> Option<PathBuf> {
        let (parent, name) = (path.parent()?, path.file_name()?);
        if self.cached_parent.as_ref().is_none_or(|(cached, _)| cached != parent) {
            let walk = self.previous.walk(parent, false).ok();
            let dir = walk.and_then(|walk| walk.target().cloned()).filter(Node::is_dir);
            self.cached_parent = Some((parent.to_owned(), dir));
        }
        let dir = self.cached_parent.as_ref().and_then(|(_, dir)| dir.as_ref())?;
        let node = Tree::child(dir, name).ok().flatten()?;
        let meta = &node.meta;
        let time = meta.mtime().checked_mul(NANOS)?.checked_add(meta.mtime_nsec())?;
        let is_same = meta.is_file()
            && i64::try_from(meta.len()) == Ok(stat.size)
            && meta.mode() & 0o7777 == permissions(stat.mode)
            && time == stat.mod_time;
        is_same.then(|| node.host_path().to_owned())
    }

    /// Writes a piece of a file. An empty one ends it.
    fn handle_data(&mut self, id: u32, handle_data: &[u8]) -> Result<(), ReceiveError> {
        let (file, stat) = self.open.get_mut(&id).ok_or(ReceiveError::UnexpectedPacket)?;
        if !handle_data.is_empty() {
            self.received += handle_data.len() as u64;
            return file.write_all(handle_data).map_err(write_error(Path::new(&stat.path)));
        }
        let Some((file, stat)) = self.open.remove(&id) else { return Ok(()) };
        drop(file);
        let dest = self.root.join(&stat.path);
        set_mode(&dest, stat.mode)?;
        if let Some(value) = stat.xattrs.get(CAPABILITY) {
            rustix::fs::lsetxattr(&dest, CAPABILITY, value, XattrFlags::empty())
                .map_err(|error| write_error(&dest)(error.into()))?;
        }
        set_mtime(&dest, stat.mod_time)
    }

    fn finish(&mut self) -> Result<(), ReceiveError> {
        for (target, link) in self.links.drain(..) {
            fs::hard_link(&target, &link).map_err(write_error(&link))?;
        }
        // Each new file changes its folder's time.
        self.times.drain(..).rev().try_for_each(|(path, time)| set_mtime(&path, time))
    }
}

const NANOS: i64 = 1_000_000_000;

/// A path below the folder. All else is refused.
fn validate_path(text: &str) -> Result<PathBuf, ReceiveError> {
    let reject = |reason| Err(ReceiveError::UnsafePath { path: text.to_owned(), reason });
    let path = Path::new(text);
    if text.is_empty() || text.len() > MAX_PATH || text.contains('\0') {
        return reject("this is no path");
    }
    for part in path.components() {
        match part {
            Component::Normal(name) if name.len() <= MAX_NAME => {}
            Component::Normal(_) => return reject("a name in it is too long"),
            _ => return reject("it leads out of the folder"),
        }
    }
    Ok(path.components().collect())
}

fn set_mode(dest: &Path, mode: u32) -> Result<(), ReceiveError> {
    let permissions = fs::Permissions::from_mode(permissions(mode));
    fs::set_permissions(dest, permissions).map_err(write_error(dest))
}

/// Sets the time of a file, folder or link, in nanoseconds since 1970.
fn set_mtime(dest: &Path, time: i64) -> Result<(), ReceiveError> {
    let time = Timespec { tv_sec: time.div_euclid(NANOS), tv_nsec: time.rem_euclid(NANOS) };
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
