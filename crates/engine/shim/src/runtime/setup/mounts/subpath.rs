//! Resolves the subpath of a volume or an image. Their content is untrusted and may change
//! concurrently, so the kernel confines the lookup, and the resulting file descriptor is mounted
//! instead of a path.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags, fstat, openat2};
use rustix::io::Errno;

/// Number of attempts to open a subpath. A lookup with `..` fails with `EAGAIN` if any rename or
/// mount on the host happens concurrently.
const MAX_ATTEMPTS: usize = 64;

/// Error from resolving a subpath. The messages are Docker's, whose CLI derives its exit code from
/// them.
#[derive(Debug, thiserror::Error)]
pub enum SubpathError {
    #[error("path concatenation escapes the base directory, base: {base}, subpath: {subpath}")]
    Escapes { base: PathBuf, subpath: PathBuf },
    #[error("cannot access path {path}: {}", describe(.source))]
    Inaccessible { path: PathBuf, source: Errno },
    #[error("{0} changed while it was being mounted")]
    Changed(PathBuf),
}

fn describe(error: &Errno) -> String {
    nix::errno::Errno::from_raw(error.raw_os_error()).desc().to_lowercase()
}

/// Opens `subpath` beneath `base` with `O_PATH`.
pub fn open(base: &Path, subpath: &Path) -> Result<OwnedFd, SubpathError> {
    open_beneath(base, subpath).map_err(|error| match error {
        // With `RESOLVE_BENEATH`, this error means that the path leaves the base directory.
        Errno::XDEV => SubpathError::Escapes { base: base.to_owned(), subpath: subpath.to_owned() },
        source => SubpathError::Inaccessible { path: base.join(subpath), source },
    })
}

/// Fails unless `file`, which was opened by its full path, is the file at `subpath` beneath `base`.
pub fn verify(file: &OwnedFd, base: &Path, subpath: &Path) -> Result<(), SubpathError> {
    if subpath.as_os_str().is_empty() {
        return Ok(());
    }

    let expected = identity(&open(base, subpath)?);
    if expected.is_some() && expected == identity(file) {
        return Ok(());
    }
    Err(SubpathError::Changed(base.join(subpath)))
}

/// Returns the device and the inode number.
fn identity(file: &OwnedFd) -> Option<(u64, u64)> {
    fstat(file).ok().map(|stat| (stat.st_dev, stat.st_ino))
}

fn open_beneath(base: &Path, subpath: &Path) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let base = rustix::fs::open(base, flags | OFlags::DIRECTORY, Mode::empty())?;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;

    for _ in 0..MAX_ATTEMPTS {
        match openat2(&base, subpath, flags, Mode::empty(), resolve) {
            Err(Errno::AGAIN) => {}
            result => return result,
        }
    }
    Err(Errno::AGAIN)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn follows_symlinks_only_beneath_base() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("a/b")).unwrap();
        for (name, target) in [("inside", "../a/b"), ("absolute", "/"), ("up", "../..")] {
            symlink(target, dir.path().join("a").join(name)).unwrap();
        }
        let error = |subpath: &str| {
            open(dir.path(), Path::new(subpath))
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default()
        };
        assert_eq!(error("a/inside"), "");
        for subpath in ["a/absolute", "a/up", "..", "/etc"] {
            assert!(error(subpath).contains("escapes the base directory"), "{subpath}");
        }
        assert!(error("missing").ends_with("no such file or directory"));
    }
}
