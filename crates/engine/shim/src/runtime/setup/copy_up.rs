//! Copies the image content at a mount target into an empty volume. Files, directories, links,
//! FIFOs and devices are copied with their owners, modes and timestamps, but not their extended
//! attributes.
//!
//! Other containers may write to the volume concurrently, so the copy is staged in a sibling
//! directory that containers cannot access, and its entries are moved into the volume when
//! complete. Host directories used as volumes are populated directly, because their parent
//! directory is not managed by the engine. All access uses directory descriptors, and symlinks are
//! never followed.
//!
//! A lock on the volume ensures that concurrently starting tasks populate it only once. An
//! interrupted copy is restarted. If the copy was complete but had not been moved into the volume,
//! the next container that starts moves it.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{
    AtFlags, Flock, FlockArg, OFlag, OpenHow, RenameFlags, ResolveFlag, openat, openat2,
    readlinkat, renameat, renameat2,
};
use nix::sys::stat::{
    FileStat, Mode, SFlag, fchmod, fstat, fstatat, futimens, mkdirat, mknodat, umask,
};
use nix::sys::time::TimeSpec;
use nix::unistd::{Gid, Uid, fchown, fchownat, linkat, symlinkat};
use pathrs::Root;
use pathrs::flags::OpenFlags;

use crate::cgroup;
use crate::error::{Context, OperationError};
use crate::plan::VOLUME_DATA_DIR;

/// Staging directory for a copy in progress, next to the volume's data directory.
const PARTIAL_DIR: &str = "_copy_up.partial";
/// Staging directory for a completed copy while its entries are moved into the volume.
const COMPLETE_DIR: &str = "_copy_up";
/// The path of the copied tree's root, relative to itself.
const TREE_ROOT: &str = "";

/// Error returned when populating a volume fails.
#[derive(Debug, thiserror::Error)]
#[error("{source}")]
pub struct CopyError {
    pub source: io::Error,
    /// Path of the failed file, relative to the volume.
    pub file: PathBuf,
}

impl CopyError {
    fn at(file: &Path, error: OperationError) -> Self {
        Self { source: io::Error::other(error), file: file.to_owned() }
    }
}

impl From<OperationError> for CopyError {
    fn from(error: OperationError) -> Self {
        Self::at(Path::new(TREE_ROOT), error)
    }
}

/// Copies `target` from `root` into `volume` if the volume is empty. Has no effect if `target` is
/// not a directory in the image.
pub fn populate(root: &Root, target: &Path, volume: &Path) -> Result<(), CopyError> {
    let flags = OpenFlags::O_RDONLY | OpenFlags::O_DIRECTORY | OpenFlags::O_CLOEXEC;
    let source = root.resolve(target).and_then(|handle| handle.reopen(flags));
    let source = source.ok().map(OwnedFd::from);

    // Only a volume that the engine manages has a parent in which the copy can be staged.
    let parent = match volume.parent() {
        Some(parent) if volume.ends_with(VOLUME_DATA_DIR) => parent,
        _ => return populate_directly(volume, source),
    };

    let lock = lock_dir(parent)?;
    match open_dir(lock.as_fd(), Path::new(VOLUME_DATA_DIR)) {
        Ok(content) => populate_staged(parent, lock.as_fd(), &content, source),
        // Entries cannot be renamed across mounts if the data directory is a mount point.
        Err(Errno::EXDEV) => populate_directly(volume, source),
        Err(error) => Err(OperationError::new(failed_to("open", volume), error).into()),
    }
}

fn failed_to(verb: &str, path: &Path) -> String {
    format!("failed to {verb} {}", path.display())
}

/// Locks a directory, waiting for other shims that are populating the same volume.
fn lock_dir(path: &Path) -> Result<Flock<File>, OperationError> {
    let dir = File::open(path).with_context(|| failed_to("open", path))?;
    Flock::lock(dir, FlockArg::LockExclusive)
        .map_err(|(_, error)| OperationError::new(failed_to("lock", path), error))
}

fn populate_directly(volume: &Path, source: Option<OwnedFd>) -> Result<(), CopyError> {
    let lock = lock_dir(volume)?;
    let content = lock.try_clone().with_context(|| failed_to("open", volume))?;
    let content = OwnedFd::from(content);
    match source {
        Some(from) if list_dir(&content)?.is_empty() => TreeCopy::new(from, content).copy(),
        _ => Ok(()),
    }
}

/// Populates `data_dir` through staging directories in `parent`, which must be locked. The copy is
/// made in [`PARTIAL_DIR`], renamed to [`COMPLETE_DIR`], and then moved entry by entry.
fn populate_staged(
    parent: &Path,
    parent_fd: BorrowedFd<'_>,
    data_dir: &OwnedFd,
    source: Option<OwnedFd>,
) -> Result<(), CopyError> {
    // If a completed copy exists, an earlier container was interrupted while moving it in.
    let complete = parent.join(COMPLETE_DIR);
    if !complete.exists() {
        let Some(from) = source else { return Ok(()) };
        if !list_dir(data_dir)?.is_empty() {
            return Ok(());
        }
        // If the image's directory is empty too, only its owner, mode and timestamps are copied.
        if list_dir(&from)?.is_empty() {
            return copy_dir_metadata(data_dir, &stat_dir(&from)?, Path::new(TREE_ROOT));
        }

        let partial = parent.join(PARTIAL_DIR);
        remove_staging_dir(&partial)?;
        fs::create_dir(&partial).with_context(|| failed_to("create", &partial))?;
        let to = open_dir(parent_fd, Path::new(PARTIAL_DIR))
            .with_context(|| failed_to("open", &partial))?;

        if let Err(err) = TreeCopy::new(from, to).copy() {
            // Free the space used by the incomplete copy, which may have filled the disk.
            let _ = remove_staging_dir(&partial);
            return Err(err);
        }
        fs::rename(&partial, &complete).with_context(|| failed_to("rename", &partial))?;
    }

    let copy = open_dir(parent_fd, Path::new(COMPLETE_DIR))
        .with_context(|| failed_to("open", &complete))?;
    let stat = stat_dir(&copy)?;
    for name in list_dir(&copy)? {
        move_into_volume(&copy, data_dir, &name)
            .with_context(|| failed_to("move", Path::new(&name)))?;
    }

    copy_dir_metadata(data_dir, &stat, Path::new(TREE_ROOT))?;
    Ok(remove_staging_dir(&complete)?)
}

/// Moves an entry into the volume unless a container has already created one with the same name.
fn move_into_volume(staging_dir: &OwnedFd, data_dir: &OwnedFd, name: &OsStr) -> nix::Result<()> {
    match renameat2(staging_dir, name, data_dir, name, RenameFlags::RENAME_NOREPLACE) {
        Err(Errno::EEXIST) => Ok(()),
        // Some filesystems do not support `RENAME_NOREPLACE`.
        Err(Errno::EINVAL) => renameat(staging_dir, name, data_dir, name),
        other => other,
    }
}

/// Removes a staging directory. Containers cannot write to it.
fn remove_staging_dir(path: &Path) -> Result<(), OperationError> {
    swarm_disk::remove_tree(path).with_context(|| failed_to("remove", path))
}

/// The kind of a copied entry.
#[derive(Debug, PartialEq, Eq)]
enum Entry {
    /// A directory, whose entries and metadata have not been copied yet.
    Directory,
    /// Any other file, which needs no further work.
    Leaf,
}

/// Recursive directory copy.
struct TreeCopy {
    from: OwnedFd,
    to: OwnedFd,
    /// First copied path of each hard-linked file, keyed by device and inode.
    hard_link_targets: RefCell<HashMap<(u64, u64), PathBuf>>,
}

impl TreeCopy {
    fn new(from: OwnedFd, to: OwnedFd) -> Self {
        Self { from, to, hard_link_targets: RefCell::default() }
    }

    /// Copies the tree, including the owner, mode and timestamps of its root.
    fn copy(&self) -> Result<(), CopyError> {
        // Copy breadth-first. The list grows as directories are found, and `next` is the first one
        // that has not been copied.
        let mut dirs = vec![PathBuf::from(TREE_ROOT)];
        let mut next = 0;
        while let Some(path) = dirs.get(next).cloned() {
            dirs.extend(self.copy_dir(&path)?);
            next += 1;
        }

        // Set directory metadata last, because adding entries updates the timestamps.
        for path in dirs.iter().rev() {
            let (from, to) = self.open_pair(path)?;
            copy_dir_metadata(&to, &stat_dir(&from)?, path)?;
        }
        Ok(())
    }

    /// Copies a directory's entries and returns its subdirectories, which are created empty.
    fn copy_dir(&self, path: &Path) -> Result<Vec<PathBuf>, CopyError> {
        let (from, to) = self.open_pair(path)?;

        let mut dirs = Vec::new();
        for name in list_dir(&from)? {
            let path = path.join(&name);
            let entry = self
                .link_or_copy(from.as_fd(), to.as_fd(), &path)
                .map_err(|source| CopyError { source, file: path.clone() })?;
            if entry == Entry::Directory {
                dirs.push(path);
            }
        }
        Ok(dirs)
    }

    /// Copies one entry, or links it to an earlier copy.
    fn link_or_copy(
        &self,
        from: BorrowedFd<'_>,
        to: BorrowedFd<'_>,
        path: &Path,
    ) -> io::Result<Entry> {
        if self.try_hard_link(from, to, path)? {
            return Ok(Entry::Leaf);
        }
        copy_entry(from, to, path.file_name().unwrap_or_default())
    }

    /// Creates a hard link if the file was already copied under another name, and returns whether
    /// it did. Copying each link separately would allow a large file with many links to fill the
    /// disk.
    fn try_hard_link(
        &self,
        from: BorrowedFd<'_>,
        to: BorrowedFd<'_>,
        path: &Path,
    ) -> io::Result<bool> {
        let name = path.file_name().unwrap_or_default();
        let meta = fstatat(from, name, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        let is_regular_file = meta.st_mode & SFlag::S_IFMT.bits() == SFlag::S_IFREG.bits();
        if !is_regular_file || meta.st_nlink < 2 {
            return Ok(false);
        }

        let mut first_paths = self.hard_link_targets.borrow_mut();
        let Some(first) = first_paths.get(&(meta.st_dev, meta.st_ino)) else {
            first_paths.insert((meta.st_dev, meta.st_ino), path.to_owned());
            return Ok(false);
        };

        let parent = open_dir(self.to.as_fd(), first.parent().unwrap_or(Path::new(TREE_ROOT)))?;
        linkat(&parent, first.file_name().unwrap_or_default(), to, name, AtFlags::empty())?;
        Ok(true)
    }

    /// Opens the directory at `path` in the source and in the destination.
    fn open_pair(&self, path: &Path) -> Result<(OwnedFd, OwnedFd), CopyError> {
        let open = |root: &OwnedFd| {
            open_dir(root.as_fd(), path)
                .context("failed to open directory")
                .map_err(|error| CopyError::at(path, error))
        };
        Ok((open(&self.from)?, open(&self.to)?))
    }
}

/// Opens a directory under `root` without following symlinks or crossing mounts.
fn open_dir(root: BorrowedFd<'_>, path: &Path) -> nix::Result<OwnedFd> {
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let resolve = ResolveFlag::RESOLVE_BENEATH
        | ResolveFlag::RESOLVE_NO_SYMLINKS
        | ResolveFlag::RESOLVE_NO_MAGICLINKS
        | ResolveFlag::RESOLVE_NO_XDEV;
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    openat2(root, path, OpenHow::new().flags(flags).resolve(resolve))
}

fn list_dir(dir: &OwnedFd) -> Result<Vec<OsString>, OperationError> {
    let entries = fs::read_dir(format!("/proc/self/fd/{}/", dir.as_raw_fd()));
    entries
        .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect())
        .context("failed to list directory")
}

/// Copies an entry that must not exist at the destination. Directories are created empty and remain
/// root-owned until populated.
fn copy_entry(from: BorrowedFd<'_>, to: BorrowedFd<'_>, name: &OsStr) -> io::Result<Entry> {
    let meta = fstatat(from, name, AtFlags::AT_SYMLINK_NOFOLLOW)?;
    let kind = SFlag::from_bits_truncate(meta.st_mode & SFlag::S_IFMT.bits());
    match kind {
        SFlag::S_IFDIR => {
            mkdirat(to, name, Mode::S_IRWXU)?;
            return Ok(Entry::Directory);
        }
        SFlag::S_IFREG => {
            copy_file(from, to, name, &meta)?;
            return Ok(Entry::Leaf);
        }
        SFlag::S_IFLNK => symlinkat(readlinkat(from, name)?.as_os_str(), to, name)?,
        // Without cgroup device rules, an image could supply devices that the container is not
        // allowed to create.
        SFlag::S_IFCHR | SFlag::S_IFBLK if !cgroup::supports_device_limits() => {
            return Ok(Entry::Leaf);
        }
        SFlag::S_IFIFO | SFlag::S_IFCHR | SFlag::S_IFBLK => {
            // Set the mode at creation, because a later chmod could follow a symlink that replaced
            // the node.
            let old_umask = umask(Mode::empty());
            let result = mknodat(to, name, kind, mode(&meta), meta.st_rdev);
            umask(old_umask);
            result?;
        }
        // Skip sockets, which are useless without their listener.
        _ => return Ok(Entry::Leaf),
    }

    let (uid, gid) = owner(&meta);
    fchownat(to, name, uid, gid, AtFlags::AT_SYMLINK_NOFOLLOW)?;
    Ok(Entry::Leaf)
}

fn copy_file(
    from: BorrowedFd<'_>,
    to: BorrowedFd<'_>,
    name: &OsStr,
    meta: &FileStat,
) -> io::Result<()> {
    let common = OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let source = openat(from, name, OFlag::O_RDONLY | OFlag::O_NONBLOCK | common, Mode::empty())?;

    let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | common;
    let target = openat(to, name, flags, Mode::S_IRUSR | Mode::S_IWUSR)?;
    let mut target = File::from(target);

    io::copy(&mut File::from(source), &mut target)?;
    set_metadata(&target, meta)?;
    Ok(())
}

fn stat_dir(dir: &OwnedFd) -> Result<FileStat, OperationError> {
    fstat(dir).context("failed to stat directory")
}

fn copy_dir_metadata(dir: &OwnedFd, stat: &FileStat, path: &Path) -> Result<(), CopyError> {
    set_metadata(dir, stat)
        .context("failed to set directory metadata")
        .map_err(|error| CopyError::at(path, error))
}

/// Copies the owner, mode and timestamps. The owner is set first because `chown` clears setuid
/// bits.
fn set_metadata(file: &impl AsFd, stat: &FileStat) -> nix::Result<()> {
    let (uid, gid) = owner(stat);
    fchown(file, uid, gid)?;
    fchmod(file, mode(stat))?;
    let accessed = TimeSpec::new(stat.st_atime, stat.st_atime_nsec);
    futimens(file, &accessed, &TimeSpec::new(stat.st_mtime, stat.st_mtime_nsec))
}

fn owner(meta: &FileStat) -> (Option<Uid>, Option<Gid>) {
    (Some(Uid::from_raw(meta.st_uid)), Some(Gid::from_raw(meta.st_gid)))
}

fn mode(meta: &FileStat) -> Mode {
    Mode::from_bits_truncate(meta.st_mode)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use super::*;

    /// Image root with files in `/data`, an empty volume and a host directory.
    struct Fixture {
        dir: tempfile::TempDir,
    }

    impl Fixture {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            for name in ["image/data/sub", "volume/_data", "host"] {
                fs::create_dir_all(dir.path().join(name)).unwrap();
            }
            fs::write(dir.path().join("image/data/file"), "new").unwrap();
            fs::write(dir.path().join("image/data/sub/deep"), "deep").unwrap();
            fs::write(dir.path().join("host/file"), "the host's").unwrap();
            Self { dir }
        }

        fn path(&self, name: &str) -> PathBuf {
            self.dir.path().join(name)
        }

        fn open(&self, name: &str) -> OwnedFd {
            File::open(self.path(name)).unwrap().into()
        }

        fn fill(&self) -> Result<(), CopyError> {
            let root = Root::open(self.path("image")).unwrap();
            populate(&root, Path::new("/data"), &self.path("volume/_data"))
        }

        fn read(&self, name: &str) -> Option<String> {
            fs::read_to_string(self.path(name)).ok()
        }

        /// Asserts that only the data directory remains in the volume.
        fn assert_no_staging_dirs(&self) {
            assert_eq!(fs::read_dir(self.path("volume")).unwrap().count(), 1);
        }
    }

    #[test]
    fn does_not_follow_symlink_at_file_destination() {
        let fixture = Fixture::new();
        symlink(fixture.path("host/file"), fixture.path("volume/_data/file")).unwrap();
        let (from, to) = (fixture.open("image/data"), fixture.open("volume/_data"));
        let error = copy_entry(from.as_fd(), to.as_fd(), OsStr::new("file")).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fixture.read("host/file").unwrap(), "the host's");
    }

    #[test]
    fn does_not_enter_symlinked_directory() {
        let fixture = Fixture::new();
        symlink(fixture.path("host"), fixture.path("volume/_data/sub")).unwrap();
        let tree = TreeCopy::new(fixture.open("image/data"), fixture.open("volume/_data"));
        tree.copy_dir(Path::new("sub")).unwrap_err();
        assert!(!fixture.path("host/deep").exists());
    }

    #[test]
    fn copies_content_and_metadata_into_empty_volume() {
        let fixture = Fixture::new();
        let (source, mode) = (fixture.path("image/data"), 0o2750);
        fs::set_permissions(&source, fs::Permissions::from_mode(mode)).unwrap();
        symlink("file", source.join("link")).unwrap();
        fixture.fill().unwrap();
        assert_eq!(fixture.read("volume/_data/sub/deep").unwrap(), "deep");
        let link = fs::read_link(fixture.path("volume/_data/link")).unwrap();
        assert_eq!(link, Path::new("file"));
        let (original, copy) =
            (fs::metadata(&source).unwrap(), fs::metadata(fixture.path("volume/_data")).unwrap());
        assert_eq!(copy.mode() & 0o7777, mode);
        assert_eq!((copy.mtime(), copy.mtime_nsec()), (original.mtime(), original.mtime_nsec()));
        fixture.assert_no_staging_dirs();
    }

    #[test]
    fn preserves_hard_links() {
        let fixture = Fixture::new();
        for name in ["hard", "sub/hard"] {
            let data = fixture.path("image/data");
            fs::hard_link(data.join("file"), data.join(name)).unwrap();
        }
        fixture.fill().unwrap();
        assert_eq!(fs::metadata(fixture.path("volume/_data/sub/hard")).unwrap().nlink(), 3);
        assert_eq!(fixture.read("volume/_data/hard").unwrap(), "new");
        fixture.assert_no_staging_dirs();
    }

    #[test]
    fn skips_non_empty_volume() {
        let fixture = Fixture::new();
        fs::write(fixture.path("volume/_data/own"), "own").unwrap();
        fixture.fill().unwrap();
        assert_eq!(fixture.read("volume/_data/file"), None);
        fixture.assert_no_staging_dirs();
    }

    #[test]
    fn host_directory_copy_leaves_siblings_untouched() {
        let fixture = Fixture::new();
        fs::create_dir(fixture.path("host/app")).unwrap();
        fs::create_dir_all(fixture.path("host/_copy_up/other")).unwrap();
        let root = Root::open(fixture.path("image")).unwrap();
        populate(&root, Path::new("/data"), &fixture.path("host/app")).unwrap();
        assert_eq!(fixture.read("host/app/sub/deep").unwrap(), "deep");
        assert!(
            fixture.path("host/_copy_up/other").exists()
                && !fixture.path("host/app/other").exists()
        );
    }

    #[test]
    fn recovers_from_interrupted_copy() {
        let fixture = Fixture::new();
        fs::create_dir(fixture.path("volume/_copy_up.partial")).unwrap();
        fs::write(fixture.path("volume/_copy_up.partial/file"), "ha").unwrap();
        fixture.fill().unwrap();
        assert_eq!(fixture.read("volume/_data/file").unwrap(), "new");
        // Simulate a later crash, after only some entries were moved.
        fs::create_dir(fixture.path("volume/_copy_up")).unwrap();
        fs::rename(fixture.path("volume/_data/sub"), fixture.path("volume/_copy_up/sub")).unwrap();
        fixture.fill().unwrap();
        assert_eq!(fixture.read("volume/_data/sub/deep").unwrap(), "deep");
        fixture.assert_no_staging_dirs();
    }

    #[test]
    fn concurrent_callers_observe_complete_content() {
        let fixture = Fixture::new();
        for number in 0..200 {
            fs::write(fixture.path("image/data").join(number.to_string()), "x").unwrap();
        }
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    fixture.fill().unwrap();
                    assert_eq!(fs::read_dir(fixture.path("volume/_data")).unwrap().count(), 202);
                });
            }
        });
        fixture.assert_no_staging_dirs();
    }
}
