//! Blocking recursive removal of untrusted directory trees, such as container and image
//! filesystems.
//!
//! The standard library uses a stack frame and a file descriptor per level, so 100,000 nested
//! directories would crash the daemon. This module moves directories deeper than [`MAX_DEPTH`] to
//! the top level before removing them.

use std::ffi::{CStr, CString};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::RangeFrom;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, Mode, OFlags, open, openat, renameat, unlinkat};
use rustix::io::Errno;

/// Maximum recursion depth, which few applications exceed. Each level uses one file descriptor and
/// less than a page of stack.
const MAX_DEPTH: u32 = 64;
const OPEN_FLAGS: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Removes a directory recursively. Succeeds if the directory does not exist.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    let top = match open(path, OPEN_FLAGS, Mode::empty()) {
        Err(Errno::NOENT) => return Ok(()),
        other => File::from(other?),
    };

    let mut spare_names = 0..;
    // Repeat because the listing may have missed directories that were moved up.
    while remove_entries(&top, 0, &top, &mut spare_names)? {}

    match fs::remove_dir(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes the entries of a directory `level` levels below `top`. Returns `false` if it was already
/// empty.
fn remove_entries(
    dir: &File,
    level: u32,
    top: &File,
    spare_names: &mut RangeFrom<u64>,
) -> io::Result<bool> {
    let mut had_entries = false;
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        had_entries = true;

        match unlinkat(dir, name, AtFlags::empty()) {
            Err(Errno::ISDIR) if level == MAX_DEPTH => move_to_top(dir, name, top, spare_names)?,
            Err(Errno::ISDIR) => {
                let subdir = File::from(openat(dir, name, OPEN_FLAGS, Mode::empty())?);
                remove_entries(&subdir, level + 1, top, spare_names)?;
                ignore_not_found(unlinkat(dir, name, AtFlags::REMOVEDIR))?;
            }
            result => ignore_not_found(result)?,
        }
    }
    Ok(had_entries)
}

/// Treats `ENOENT` as success because the entry may be removed concurrently.
fn ignore_not_found(result: rustix::io::Result<()>) -> io::Result<()> {
    match result {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Moves a deeply nested directory directly into `top`, under the first unused name in
/// `spare_names`.
fn move_to_top(
    dir: &File,
    name: &CStr,
    top: &File,
    spare_names: &mut RangeFrom<u64>,
) -> io::Result<()> {
    for number in spare_names {
        let candidate = CString::new(number.to_string())?;
        match renameat(dir, name, top, &candidate) {
            // The name is taken; try the next one.
            Err(Errno::NOTEMPTY | Errno::EXIST | Errno::NOTDIR) => {}
            result => return ignore_not_found(result),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use rustix::fs::mkdirat;

    use super::*;

    #[test]
    fn removes_deeply_nested_directories() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("hostile");
        fs::create_dir(&path).unwrap();
        let mut deepest = File::open(&path).unwrap();
        for _ in 0..10_000 {
            mkdirat(&deepest, "0", Mode::RWXU).unwrap();
            let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC;
            deepest = openat(&deepest, "0", flags, Mode::empty()).unwrap().into();
        }
        remove_tree(&path).unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn removes_symlinks_without_following() {
        let dir = tempfile::tempdir().unwrap();
        let (path, other) = (dir.path().join("hostile"), dir.path().join("other"));
        let deep = format!("hostile/1/2/3{}", "/0".repeat(200));
        for subdir in [deep.as_str(), "hostile/0/1", "hostile/x/0/1", "other"] {
            fs::create_dir_all(dir.path().join(subdir)).unwrap();
        }
        fs::write(other.join("file"), "").unwrap();
        for link in ["link", "1/link", "1/2/3/link"] {
            symlink(&other, path.join(link)).unwrap();
        }
        fs::write(path.join("2"), "").unwrap();
        remove_tree(&path).unwrap();
        assert!(!path.exists() && other.join("file").exists());
        remove_tree(&path).unwrap();
    }
}
