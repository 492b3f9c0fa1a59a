//! Collects the entries of a layer and writes them as a tar archive.

mod difference;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};
use swarm_build_context::{CAPABILITY_XATTR, read_capabilities};
use swarm_dockerfile::Ignore;
use swarm_image::{Node, Tree};
use tar::{Builder, EntryType, Header};
use tokio_util::sync::CancellationToken;

use crate::cache_key::CacheKey;
use crate::chmod::Chmod;
use crate::error::{BuildError, Result};
use crate::source_tree::FileDigests;

/// Maximum number of files per instruction. Each entry uses a few hundred bytes of memory.
const MAX_ENTRIES: usize = 2_000_000;
/// Maximum length of a path in bytes. Linux opens no longer one (`PATH_MAX`).
const MAX_PATH_BYTES: usize = 4095;
/// Maximum total length of the paths of one instruction, in bytes.
const MAX_TOTAL_PATH_BYTES: usize = 256 << 20;
/// File name prefix reserved for whiteouts.
const WHITEOUT_PREFIX: &[u8] = b".wh.";
/// Size of the write buffer in bytes.
const BUFFER_SIZE: usize = 256 << 10;
/// Mode of implicitly created directories.
const DEFAULT_DIR_MODE: u32 = 0o755;
const SETGID: u32 = 0o2000;

/// A layer entry.
#[derive(Debug)]
struct Entry {
    content: Content,
    mode: u32,
    owner: (u32, u32),
    /// Modification time in seconds since the Unix epoch.
    mtime: u64,
}

#[derive(Debug)]
enum Content {
    Dir,
    File(Node),
    Text(Vec<u8>),
    Symlink(PathBuf),
    /// A FIFO or device node.
    Special(Node),
}

impl Entry {
    fn is_dir(&self) -> bool {
        matches!(self.content, Content::Dir)
    }
}

/// The rules for a new entry whose path exists.
enum Merge {
    /// A directory and a file cannot replace each other.
    Copy,
    /// An entry of an archive replaces anything but a directory with a directory. A directory that
    /// is not `listed` is only part of the names of other entries, and replaces nothing.
    Extract { listed: BTreeSet<PathBuf> },
}

/// Layer entries by image path. Directories are ordered before their contents.
#[derive(Debug)]
pub struct LayerEntries {
    entries: BTreeMap<PathBuf, Entry>,
    /// Total length of the paths that have been inserted.
    path_bytes: usize,
    /// Ends the work on these entries, which runs on a thread that outlives a canceled build.
    pub cancel: CancellationToken,
    /// The filesystem below this layer.
    base_tree: Tree,
    /// Owner override for new files.
    pub owner: Option<(u32, u32)>,
    /// Mode override for copied files.
    pub mode: Option<Chmod>,
    /// Exclude patterns, relative to each source.
    pub exclude: Ignore,
    /// Modification time of generated entries, in seconds since the Unix epoch.
    now: u64,
}

impl LayerEntries {
    /// Creates an empty layer on top of `tree`.
    pub fn new(base_tree: Tree, now: u64) -> Self {
        Self {
            entries: BTreeMap::new(),
            path_bytes: 0,
            cancel: CancellationToken::new(),
            base_tree,
            owner: None,
            mode: None,
            exclude: Ignore::default(),
            now,
        }
    }

    /// Ensures that a directory exists. Returns its path with symlinks resolved, and the existing
    /// node, if any.
    pub fn ensure_dir(&mut self, path: &Path) -> Result<(PathBuf, Option<Node>)> {
        self.check_canceled()?;
        check_path_length(path)?;

        let context = || format!("find {} in the image", path.display());
        let walk = self.base_tree.resolve(path, true).map_err(BuildError::io(context()))?;
        for node in walk.resolved.iter().skip(1) {
            if !node.is_dir() {
                return Err(not_a_directory(&node.path));
            }
            // Include the parent directories, because otherwise applying the layer would reset
            // their attributes.
            if !self.entries.contains_key(&node.path) {
                let entry = entry_from_node(node, Content::Dir);
                self.entries.insert(node.path.clone(), entry);
            }
        }

        let mut current = walk.resolved.last().map_or(PathBuf::from("/"), |node| node.path.clone());
        for name in &walk.missing {
            current.push(name);
            if self.entries.get(&current).is_some_and(|entry| !entry.is_dir()) {
                return Err(not_a_directory(&current));
            }
            if !self.entries.contains_key(&current) {
                // As with `mkdir`, a setgid directory passes on that bit and its group.
                let parent = current.parent().and_then(|parent| self.entries.get(parent));
                let (mode, gid) = match parent.filter(|parent| parent.mode & SETGID != 0) {
                    Some(parent) => (DEFAULT_DIR_MODE | SETGID, parent.owner.1),
                    None => (DEFAULT_DIR_MODE, 0),
                };
                let owner = self.owner.unwrap_or((0, gid));
                let entry = Entry { content: Content::Dir, mode, owner, mtime: self.now };
                self.insert(current.clone(), entry)?;
            }
        }
        Ok((current, walk.target().cloned()))
    }

    /// Returns `path` with the image's symlinks resolved.
    pub fn resolve(&self, path: &Path) -> Result<PathBuf> {
        let context = format!("find {} in the image", path.display());
        Ok(self.base_tree.resolve(path, true).map_err(BuildError::io(context))?.path())
    }

    /// Returns whether `path` leads to a directory.
    pub fn is_dir(&self, path: &Path) -> bool {
        let Ok(walk) = self.base_tree.resolve(path, true) else { return false };
        path.parent().is_none() || self.has_dir(&walk.path(), walk.target()) == Some(true)
    }

    /// Returns whether the entry at `path` is a directory, or `None` if there is no entry. `base`
    /// is the image's entry, which one of this layer hides.
    fn has_dir(&self, path: &Path, base: Option<&Node>) -> Option<bool> {
        self.entries.get(path).map(Entry::is_dir).or(base.map(Node::is_dir))
    }

    /// Adds a file with the contents of a heredoc.
    pub fn add_text(&mut self, path: &Path, text: Vec<u8>, mode: u32) -> Result<()> {
        let path = self.resolve_file_path(path)?;
        let mode = self.mode.as_ref().map_or(mode, |chmod| chmod.apply(mode));
        let owner = self.owner.unwrap_or_default();
        self.insert(path, Entry { content: Content::Text(text), mode, owner, mtime: self.now })
    }

    /// Copies a file to `path`.
    pub fn add_file(&mut self, node: &Node, path: &Path) -> Result<()> {
        let path = self.resolve_file_path(path)?;
        self.add_node(node, path)
    }

    /// Copies the contents of `source` into the directory at `path`. The attributes of `source`
    /// itself are not copied.
    pub fn add_dir_contents(&mut self, source: &Node, path: &Path) -> Result<()> {
        let is_new = !self.is_dir(path);
        let (path, existing) = self.ensure_dir(path)?;
        if is_new
            && let Some(Chmod::Octal(mode)) = self.mode
            && let Some(entry) = self.entries.get_mut(&path)
        {
            entry.mode = mode;
        }
        self.add_children(source, path, existing, PathBuf::new(), &Merge::Copy)
    }

    /// Copies `source` to `relative` in the directory at `target`, for `--parents`. `parents` are
    /// the directories above `source`, whose attributes new parent directories get.
    pub fn add_with_parents(
        &mut self,
        source: &Node,
        parents: &[Node],
        target: &Path,
        relative: &Path,
    ) -> Result<()> {
        if self.is_excluded(source, relative)? {
            return Ok(());
        }

        let names = relative.ancestors().skip(1).filter(|name| !name.as_os_str().is_empty());
        let dirs: Vec<(&Path, &Node)> = names.zip(parents.iter().rev()).collect();
        for (name, dir) in dirs.into_iter().rev() {
            let path = target.join(name);
            if !self.is_dir(&path) {
                let path = self.ensure_dir(&path)?.0;
                let entry = entry_from_node(dir, Content::Dir);
                self.insert(path, Entry { owner: self.owner.unwrap_or(entry.owner), ..entry })?;
            }
        }

        let path = target.join(relative);
        if !source.is_dir() {
            return self.add_file(source, &path);
        }
        let is_new = !self.is_dir(&path);
        let (path, existing) = self.ensure_dir(&path)?;
        if is_new {
            self.add_node(source, path.clone())?;
        }
        self.add_children(source, path, existing, relative.to_owned(), &Merge::Copy)
    }

    /// Adds an extracted archive to the directory at `path`. As in BuildKit, the mode and the
    /// exclude patterns do not apply. `list_dirs` reads the archive again, so it is called only if
    /// an entry exists already.
    pub fn add_unpacked(
        &mut self,
        root: &Node,
        path: &Path,
        list_dirs: impl FnOnce() -> Result<BTreeSet<PathBuf>>,
    ) -> Result<()> {
        let (path, existing) = self.ensure_dir(path)?;
        let mut overlaps = false;
        for name in list(root)?.keys() {
            overlaps |= find_child(existing.as_ref(), name)?.is_some();
        }
        let listed = if overlaps { list_dirs()? } else { BTreeSet::new() };

        let (mode, exclude) = (self.mode.take(), std::mem::take(&mut self.exclude));
        self.add_children(root, path, existing, PathBuf::new(), &Merge::Extract { listed })?;
        (self.mode, self.exclude) = (mode, exclude);
        Ok(())
    }

    /// Adds the descendants of `source` to the directory at `path`, which is `existing` in the
    /// image. `relative` is the name of `source` in the exclude patterns.
    fn add_children(
        &mut self,
        source: &Node,
        path: PathBuf,
        existing: Option<Node>,
        relative: PathBuf,
        merge: &Merge,
    ) -> Result<()> {
        let mut stack = vec![(source.clone(), path, existing, relative)];
        while let Some((dir, path, existing, relative)) = stack.pop() {
            for (name, child) in list(&dir)? {
                let path = path.join(&name);
                let relative = relative.join(&name);
                if self.is_excluded(&child, &relative)? {
                    continue;
                }

                let existing = find_child(existing.as_ref(), &name)?;
                match (merge, self.has_dir(&path, existing.as_ref()), child.is_dir()) {
                    (Merge::Copy, Some(true), false) => return Err(is_a_directory(&path)),
                    (Merge::Copy, Some(false), true) => return Err(not_a_directory(&path)),
                    (Merge::Extract { listed }, _, true)
                        if existing.is_some() && !listed.contains(&relative) =>
                    {
                        let (path, existing) = self.ensure_dir(&path)?;
                        stack.push((child, path, existing, relative));
                        continue;
                    }
                    _ => {}
                }

                self.add_node(&child, path.clone())?;
                if child.is_dir() {
                    stack.push((child, path, existing.filter(Node::is_dir), relative));
                }
            }
        }
        Ok(())
    }

    /// Returns whether the patterns exclude `node`, whose name is `relative`, and all below it.
    fn is_excluded(&self, node: &Node, relative: &Path) -> Result<bool> {
        if !self.exclude.has_exceptions() {
            return Ok(self.exclude.is_ignored(&relative.to_string_lossy()));
        }

        let mut stack = vec![(node.clone(), relative.to_owned())];
        while let Some((node, relative)) = stack.pop() {
            self.check_canceled()?;
            if !self.exclude.is_ignored(&relative.to_string_lossy()) {
                return Ok(false);
            }
            if node.is_dir() {
                let children = list(&node)?.into_iter();
                stack.extend(children.map(|(name, child)| (child, relative.join(name))));
            }
        }
        Ok(true)
    }

    /// Creates the parent directories of a file, and returns its path. The file replaces a symlink
    /// of its name.
    fn resolve_file_path(&mut self, path: &Path) -> Result<PathBuf> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(BuildError::Rejected(format!("cannot copy a file to {}", path.display())));
        };

        let (parent, existing) = self.ensure_dir(parent)?;
        let path = parent.join(name);
        if self.has_dir(&path, find_child(existing.as_ref(), name)?.as_ref()) == Some(true) {
            return Err(is_a_directory(&path));
        }
        Ok(path)
    }

    fn add_node(&mut self, node: &Node, path: PathBuf) -> Result<()> {
        let kind = node.meta.file_type();
        // Skip sockets, which are useless without their listener.
        if kind.is_socket() {
            return Ok(());
        }

        let content = if kind.is_dir() {
            Content::Dir
        } else if kind.is_file() {
            Content::File(node.clone())
        } else if kind.is_symlink() {
            let context = format!("read symlink {}", node.path.display());
            Content::Symlink(std::fs::read_link(node.host_path()).map_err(BuildError::io(context))?)
        } else {
            Content::Special(node.clone())
        };

        let mut entry = entry_from_node(node, content);
        entry.owner = self.owner.unwrap_or(entry.owner);
        entry.mode = self.mode.as_ref().map_or(entry.mode, |chmod| chmod.apply(node.meta.mode()));
        self.insert(path, entry)
    }

    fn insert(&mut self, path: PathBuf, entry: Entry) -> Result<()> {
        self.check_canceled()?;
        check_path_length(&path)?;

        let is_whiteout =
            path.file_name().is_some_and(|name| name.as_bytes().starts_with(WHITEOUT_PREFIX));
        if is_whiteout {
            let message = format!(
                "{}: file names starting with .wh. are reserved for whiteouts",
                path.display()
            );
            return Err(BuildError::Rejected(message));
        }
        if self.entries.len() >= MAX_ENTRIES {
            return Err(BuildError::Rejected(format!(
                "too many files: the maximum is {MAX_ENTRIES}"
            )));
        }

        self.path_bytes += path.as_os_str().len();
        if self.path_bytes > MAX_TOTAL_PATH_BYTES {
            return Err(BuildError::Rejected(format!(
                "the paths of the files exceed {} MiB in total: copy fewer files at a time",
                MAX_TOTAL_PATH_BYTES >> 20
            )));
        }

        let is_dir = entry.is_dir();
        let old = self.entries.insert(path.clone(), entry);
        // A file that replaces a directory of this layer also removes its contents.
        if !is_dir && old.is_some_and(|old| old.is_dir()) {
            self.entries.retain(|other, _| other == &path || !other.starts_with(&path));
        }
        Ok(())
    }

    fn check_canceled(&self) -> Result<()> {
        if self.cancel.is_cancelled() { Err(BuildError::Interrupted) } else { Ok(()) }
    }

    /// Maps each entry that is a hard link to the first entry of the same file.
    fn hard_links(&self) -> HashMap<&Path, &Path> {
        let mut first_entries = HashMap::new();
        let mut links = HashMap::new();
        for (path, entry) in &self.entries {
            let Content::File(node) = &entry.content else { continue };
            if node.meta.nlink() > 1 {
                let inode = (node.meta.dev(), node.meta.ino());
                let (first, source) = *first_entries.entry(inode).or_insert((path, &node.path));
                // One source that is copied to two destinations results in independent files.
                if *source != node.path {
                    links.insert(path.as_path(), first.as_path());
                }
            }
        }
        links
    }

    /// Adds the entries' paths, attributes and contents to a cache key. Timestamps are ignored.
    pub fn hash_into(&self, key: &mut CacheKey, digests: &mut FileDigests<'_>) -> Result<()> {
        let hard_links = self.hard_links();
        for (path, entry) in &self.entries {
            self.check_canceled()?;
            key.add(path.as_os_str().as_bytes());
            if let Some(target) = hard_links.get(path.as_path()) {
                key.add("hard link");
                key.add(target.as_os_str().as_bytes());
                continue;
            }

            let (uid, gid) = entry.owner;
            // The type keeps entries with the same bytes apart, such as a heredoc and a symlink.
            let kind = match entry.content {
                Content::Dir => "dir",
                Content::Text(_) => "text",
                Content::Symlink(_) => "symlink",
                Content::Special(_) => "special",
                Content::File(_) => "file",
            };
            key.add(format!("{kind} {:o} {uid} {gid}", entry.mode));
            match &entry.content {
                Content::Dir => {}
                Content::Text(text) => key.add(text),
                Content::Symlink(target) => key.add(target.as_os_str().as_bytes()),
                Content::Special(node) => key.add(format!("device {}", node.meta.rdev())),
                Content::File(node) => key.add(digests.get(node)?),
            }
        }
        Ok(())
    }

    /// Writes the tar archive, clamping modification times to `max_mtime` (seconds since the Unix
    /// epoch). Performs blocking I/O.
    pub fn write(&self, output: impl Write, max_mtime: Option<u64>) -> io::Result<()> {
        let mut tar = Builder::new(BufWriter::with_capacity(BUFFER_SIZE, output));
        let hard_links = self.hard_links();
        for (path, entry) in &self.entries {
            self.check_canceled().map_err(io::Error::other)?;
            let link_target = hard_links.get(path.as_path());
            let path = path.strip_prefix("/").unwrap_or(path);
            let mut header = Header::new_gnu();
            header.set_mode(entry.mode);
            header.set_uid(entry.owner.0.into());
            header.set_gid(entry.owner.1.into());
            header.set_mtime(max_mtime.map_or(entry.mtime, |max_mtime| max_mtime.min(entry.mtime)));
            header.set_size(0);

            // A hard link needs them too, because its owner is set again when it is unpacked.
            if let Content::File(node) = &entry.content {
                let value = read_capabilities(node.host_path());
                if !value.is_empty() {
                    let name = format!("SCHILY.xattr.{CAPABILITY_XATTR}");
                    tar.append_pax_extensions([(name.as_str(), value.as_slice())])?;
                }
            }

            if let Some(target) = link_target {
                header.set_entry_type(EntryType::Link);
                tar.append_link(&mut header, path, target.strip_prefix("/").unwrap_or(target))?;
                continue;
            }
            match &entry.content {
                Content::Dir => {
                    header.set_entry_type(EntryType::Directory);
                    tar.append_data(&mut header, path, io::empty())?;
                }
                Content::Symlink(target) => {
                    header.set_entry_type(EntryType::Symlink);
                    tar.append_link(&mut header, path, target)?;
                }
                Content::Text(text) => {
                    header.set_size(text.len() as u64);
                    tar.append_data(&mut header, path, text.as_slice())?;
                }
                Content::File(node) => {
                    let length = node.meta.len();
                    header.set_size(length);
                    let content = node.open()?.take(length);
                    tar.append_data(&mut header, path, content)?;
                }
                Content::Special(node) => {
                    header.set_entry_type(special_entry_type(node));
                    header.set_device_major(major(node.meta.rdev()))?;
                    header.set_device_minor(minor(node.meta.rdev()))?;
                    tar.append_data(&mut header, path, io::empty())?;
                }
            }
        }
        tar.into_inner()?.flush()
    }
}

fn special_entry_type(node: &Node) -> EntryType {
    let kind = node.meta.file_type();
    if kind.is_fifo() {
        EntryType::Fifo
    } else if kind.is_block_device() {
        EntryType::Block
    } else {
        EntryType::Char
    }
}

fn entry_from_node(node: &Node, content: Content) -> Entry {
    let meta = &node.meta;
    let mtime = u64::try_from(meta.mtime()).unwrap_or(0);
    Entry { content, mode: meta.mode() & 0o7777, owner: (meta.uid(), meta.gid()), mtime }
}

/// Rejects a path that no process could open. Each of its parents would be stored as a path of its
/// own, so the memory grows with the square of the length.
pub fn check_path_length(path: &Path) -> Result<()> {
    let length = path.as_os_str().len();
    if length <= MAX_PATH_BYTES {
        return Ok(());
    }

    let start: String = path.to_string_lossy().chars().take(40).collect();
    Err(BuildError::Rejected(format!(
        "the path {start}... has {length} bytes: the maximum is {MAX_PATH_BYTES}"
    )))
}

fn is_a_directory(path: &Path) -> BuildError {
    BuildError::Rejected(format!("cannot replace to directory {} with file", path.display()))
}

fn not_a_directory(path: &Path) -> BuildError {
    BuildError::Rejected(format!("cannot copy to non-directory: {}", path.display()))
}

fn list(dir: &Node) -> Result<BTreeMap<OsString, Node>> {
    Tree::children(dir).map_err(BuildError::io(format!("list {}", dir.path.display())))
}

fn find_child(dir: Option<&Node>, name: &OsStr) -> Result<Option<Node>> {
    let Some(dir) = dir else { return Ok(None) };
    let context = format!("read directory {}", dir.path.display());
    Tree::child(dir, name).map_err(BuildError::io(context))
}
