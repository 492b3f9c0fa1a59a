//! The host side of a plugin's propagated mount: a directory that is bind-mounted on itself with
//! shared propagation, so that it does not depend on the propagation of the state directory. All
//! functions block.

use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_bind, mount_change, unmount};

const DETACH: UnmountFlags = UnmountFlags::DETACH.union(UnmountFlags::NOFOLLOW);
/// Maximum number of mounts that are detached from the directory itself. The plugin can stack
/// mounts on it.
const MAX_STACKED_MOUNTS: usize = 1024;

/// Prepares `dir` for a new plugin process. Mounts left by a process that crashed are kept, except
/// for FUSE mounts, which lost their server and would prevent the plugin from mounting the volume
/// again.
pub fn prepare(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let dir = dir.canonicalize()?;
    let mounts = mounts_below(&dir)?;

    for mount in mounts.iter().rev().filter(|mount| mount.is_fuse && mount.path != dir) {
        match unmount(&mount.path, DETACH) {
            // The mount is hidden by another mount.
            Ok(()) | Err(Errno::INVAL | Errno::NOENT) => {}
            Err(error) => return Err(error.into()),
        }
    }

    if !mounts.iter().any(|mount| mount.path == dir) {
        mount_bind(&dir, &dir)?;
    }

    // Leave the peer group of the parent mount, so that submounts exist only below this mount.
    mount_change(&dir, MountPropagationFlags::PRIVATE)?;
    Ok(mount_change(&dir, MountPropagationFlags::SHARED)?)
}

/// Detaches `dir` and all mounts below it. Containers keep the mounts that they already have.
pub fn detach(dir: &Path) -> io::Result<()> {
    for _ in 0..MAX_STACKED_MOUNTS {
        match unmount(dir, DETACH) {
            Ok(()) => {}
            Err(Errno::INVAL | Errno::NOENT) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
    Err(io::Error::other(format!("more than {MAX_STACKED_MOUNTS} mounts are stacked")))
}

/// Removes the detached directory `dir` if it contains only empty mount points. Never deletes a
/// file.
pub fn remove_if_empty(dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        // An entry that remains causes the removal of `dir` to fail.
        let _ = fs::remove_dir(entry?.path());
    }
    fs::remove_dir(dir)
}

#[derive(Debug, PartialEq)]
struct Mount {
    path: PathBuf,
    is_fuse: bool,
}

/// Returns the mounts at or below `dir`, in the order of their creation.
fn mounts_below(dir: &Path) -> io::Result<Vec<Mount>> {
    let table = fs::read("/proc/self/mountinfo")?;
    let mounts = table.split(|byte| *byte == b'\n').filter_map(parse_mount);
    Ok(mounts.filter(|mount| mount.path.starts_with(dir)).collect())
}

/// Parses a line of proc_pid_mountinfo(5).
fn parse_mount(line: &[u8]) -> Option<Mount> {
    let mut fields = line.split(|byte| *byte == b' ');
    // Every backslash starts an escape sequence of three octal digits.
    let mut parts = fields.nth(4)?.split(|byte| *byte == b'\\');
    let mut path = parts.next()?.to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(3)?;
        path.push(u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok()?);
        path.extend(rest);
    }

    let kind = fields.skip_while(|field| *field != b"-").nth(1)?;
    let is_fuse = kind == b"fuse" || kind.starts_with(b"fuse.");
    Some(Mount { path: OsString::from_vec(path).into(), is_fuse })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_escaped_mount_point_and_type() {
        let mount = parse_mount(br"4 1 0:9 / /a\040b rw shared:7 - fuse.rclone remote rw");
        assert_eq!(mount, Some(Mount { path: "/a b".into(), is_fuse: true }));
        assert!(!parse_mount(b"1 0 8:1 / / rw - ext4 fuse rw").unwrap().is_fuse);
    }

    #[test]
    fn removal_keeps_files() {
        let dir = tempfile::tempdir().unwrap();
        let [empty, volume] = ["empty", "volume"].map(|name| dir.path().join(name));
        [&empty, &volume].into_iter().for_each(|path| fs::create_dir(path).unwrap());
        fs::write(volume.join("data"), "1").unwrap();
        assert!(remove_if_empty(dir.path()).is_err());
        assert!(volume.join("data").exists() && !empty.exists());
    }
}
