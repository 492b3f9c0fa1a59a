//! Resolves the subpath of a volume or an image. Their content is untrusted and may change concurrently, so the kernel confines
//! the lookup, and the resulting file descriptor is mounted instead of a path.

use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{Mode, OFlags, ResolveFlags, fstat, openat2};
use rustix::io::Errno;

/// A lookup with `..` fails if any rename or mount on the host happens concurrently.
const MAX_ATTEMPTS: usize = 64;

/// Opens `subpath` beneath `base` with `O_PATH`. The messages are Docker's, whose CLI derives its exit code from them.
pub fn open(base: &Path, subpath: &Path) -> Result<OwnedFd, String> {
    open_beneath(base, subpath).map_err(|error| match error {
        Errno::XDEV => format!(
            "path concatenation escapes the base directory, base: {}, subpath: {}",
            base.display(),
            subpath.display()
        ),
        other => {
            let reason = nix::errno::Errno::from_raw(other.raw_os_error()).desc().to_lowercase();
            format!("cannot access path {}: {reason}", base.join(subpath).display())
        }
    })
}

/// Fails unless `file`, which was opened by its full path, is the file at `subpath` beneath `base`.
pub fn verify(file: &OwnedFd, base: &Path, subpath: &Path) -> Result<(), String> {
    if subpath.as_os_str().is_empty() {
        return Ok(());
    }
    let identity = |file: &OwnedFd| fstat(file).ok().map(|stat| (stat.st_dev, stat.st_ino));
    let expected = identity(&open(base, subpath)?);
    if expected.is_some() && expected == identity(file) {
        return Ok(());
    }
    Err(format!("{} changed while it was being mounted", base.join(subpath).display()))
}

fn open_beneath(base: &Path, subpath: &Path) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let base = rustix::fs::open(base, flags | OFlags::DIRECTORY, Mode::empty())?;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    let mut attempts =
        (0..MAX_ATTEMPTS).map(|_| openat2(&base, subpath, flags, Mode::empty(), resolve));
    attempts.find(|result| !matches!(result, Err(Errno::AGAIN))).unwrap_or(Err(Errno::AGAIN))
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
        let error = |subpath: &str| open(dir.path(), Path::new(subpath)).err().unwrap_or_default();
        assert_eq!(error("a/inside"), "");
        for subpath in ["a/absolute", "a/up", "..", "/etc"] {
            assert!(error(subpath).contains("escapes the base directory"), "{subpath}");
        }
        assert!(error("missing").ends_with("no such file or directory"));
    }
}
