//! Lists a directory on the client. Files are opened only on Windows, to compute their digests.

use std::collections::HashMap;
use std::fs::{self, DirEntry, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use swarm_platform::fs::{inode, mode, special_file};
use swarm_platform::path::to_posix_bytes;
use swarm_platform::{Inode, SpecialFile};

use crate::entry::{Entry, Kind, file_digest, is_settled, read_capabilities};

/// The decision of a filter about one path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    Include,
    /// Omits the path. The contents of a directory are still examined.
    Exclude,
    /// Omits the path and everything below it.
    ExcludeTree,
}

/// Lists the files below `root` that `filter` selects by their relative path. A directory precedes
/// its contents. `now` must not be later than the call.
pub fn scan(
    root: &Path,
    filter: impl Fn(&Path) -> Selection,
    now: SystemTime,
) -> io::Result<Vec<Entry>> {
    let mut scanner = Scanner { first_names: HashMap::new(), now };
    let mut entries = Vec::new();

    let mut pending = vec![PathBuf::new()];
    while let Some(dir) = pending.pop() {
        let host_dir = root.join(&dir);
        for child in sorted_children(&host_dir).map_err(read_error(&host_dir))? {
            let path = dir.join(child.file_name());
            let selection = filter(&path);
            if selection == Selection::Include {
                entries.extend(scanner.entry(&child, &path).map_err(read_error(&child.path()))?);
            }
            if selection != Selection::ExcludeTree && child.file_type()?.is_dir() {
                pending.push(path);
            }
        }
    }
    Ok(entries)
}

/// Returns a function that adds `path` to the message of an error.
pub fn read_error(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("failed to read {}: {error}", path.display()))
}

fn sorted_children(dir: &Path) -> io::Result<Vec<DirEntry>> {
    let mut children = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
    children.sort_by_cached_key(DirEntry::file_name);
    Ok(children)
}

struct Scanner {
    /// The first listed path of each file that has several, by device and inode number.
    first_names: HashMap<(u64, u64), Vec<u8>>,
    now: SystemTime,
}

impl Scanner {
    /// Describes a file. Returns `None` for sockets and devices, which are specific to this host.
    fn entry(&mut self, file: &DirEntry, path: &Path) -> io::Result<Option<Entry>> {
        let meta = file.metadata()?;
        let inode = inode(&meta);
        let mut entry = Entry {
            path: to_posix_bytes(path),
            mode: mode(&meta),
            mtime: nanos(meta.modified()?),
            ..Entry::default()
        };

        if meta.is_dir() {
            entry.set_kind(Kind::Dir);
        } else if special_file(&meta) == Some(SpecialFile::Pipe) {
            entry.set_kind(Kind::Fifo);
        } else if meta.is_symlink() {
            entry.set_kind(Kind::Symlink);
            entry.target = to_posix_bytes(&fs::read_link(file.path())?);
        } else if !meta.is_file() {
            return Ok(None);
        } else if let Some(first_name) = self.earlier_name(inode, &entry.path) {
            entry.set_kind(Kind::HardLink);
            entry.target = first_name;
        } else {
            entry.set_kind(Kind::File);
            entry.size = meta.len();
            entry.capabilities = read_capabilities(&file.path());
            match inode {
                Some(inode) => entry.version = version(inode, self.now),
                None => entry.digest = file_digest(File::open(file.path())?)?,
            }
        }
        Ok(Some(entry))
    }

    fn earlier_name(&mut self, inode: Option<Inode>, path: &[u8]) -> Option<Vec<u8>> {
        let inode = inode.filter(|inode| inode.links > 1)?;
        let first = self.first_names.entry((inode.device, inode.number)).or_insert(path.to_vec());
        (first.as_slice() != path).then(|| first.clone())
    }
}

/// Returns the [`Entry::version`] of a file. Unlike the modification time, the change time cannot
/// be set, so it also reveals a change by `cp -p`, `rsync -t` or `tar`. The inode number reveals
/// the rename of a parent directory.
fn version(inode: Inode, now: SystemTime) -> Vec<u8> {
    let ctime = nanos(inode.changed_at);
    if !is_settled(ctime, now) {
        return Vec::new();
    }
    [ctime.to_le_bytes(), inode.number.to_le_bytes()].concat()
}

/// Converts a time to nanoseconds since the Unix epoch, saturating in both directions.
fn nanos(time: SystemTime) -> i64 {
    match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_nanos().try_into().unwrap_or(i64::MAX),
        Err(before) => i64::try_from(before.duration().as_nanos()).map_or(i64::MIN, |nanos| -nanos),
    }
}
