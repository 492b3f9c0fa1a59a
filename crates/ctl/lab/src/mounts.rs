//! Helpers for listing and removing mounts under a directory.

use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::{NSFS_MAGIC, statfs};

use crate::error::LabError;

/// Returns the mount points at or below the canonical path `dir` in the current mount namespace, in
/// mount order.
pub(crate) fn list_under(dir: &Path) -> Result<Vec<PathBuf>, LabError> {
    let table = std::fs::read_to_string("/proc/self/mountinfo")
        .map_err(LabError::system("read mount table"))?;
    Ok(parse_mount_points(&table).filter(|point| point.starts_with(dir)).collect())
}

/// Unmounts all mounts at or below `dir` in reverse order. Returns an error message for each
/// failure.
pub(crate) fn unmount_under(dir: &Path) -> Result<Vec<String>, LabError> {
    let mut failures = Vec::new();
    for point in list_under(dir)?.iter().rev() {
        if let Err(errno) = umount2(point, MntFlags::MNT_DETACH) {
            failures.push(format!("failed to unmount {}: {errno}", point.display()));
        }
    }
    Ok(failures)
}

/// Bind-mounts `dir` onto itself with private propagation, which the kernel requires for pinning
/// mount namespaces.
pub(crate) fn make_private(dir: &Path) -> Result<(), LabError> {
    if list_under(dir)?.iter().any(|point| point == dir) {
        return Ok(());
    }

    let none: Option<&str> = None;
    mount(Some(dir), dir, none, MsFlags::MS_BIND, none)
        .and_then(|()| mount(none, dir, none, MsFlags::MS_PRIVATE, none))
        .map_err(LabError::with_path("mount", dir))
}

/// Returns whether `file` is a mounted namespace rather than an empty mount point.
pub(crate) fn is_pinned_namespace(file: &Path) -> bool {
    statfs(file).is_ok_and(|stat| stat.filesystem_type() == NSFS_MAGIC)
}

fn parse_mount_points(table: &str) -> impl Iterator<Item = PathBuf> {
    table.lines().filter_map(|line| line.split(' ').nth(4)).map(unescape)
}

/// Decodes the `\ooo` octal escapes used for whitespace and backslashes.
fn unescape(field: &str) -> PathBuf {
    let mut bytes = Vec::with_capacity(field.len());
    let mut rest = field.as_bytes();
    while let [first, tail @ ..] = rest {
        if let Some((byte, after_escape)) = split_octal_escape(rest) {
            bytes.push(byte);
            rest = after_escape;
        } else {
            bytes.push(*first);
            rest = tail;
        }
    }
    std::ffi::OsString::from_vec(bytes).into()
}

/// If `text` starts with an `\ooo` escape, returns the byte it encodes and the text after it.
fn split_octal_escape(text: &[u8]) -> Option<(u8, &[u8])> {
    let (digits, rest) = text.strip_prefix(b"\\")?.split_at_checked(3)?;
    let digits = std::str::from_utf8(digits).ok()?;
    let byte = u8::from_str_radix(digits, 8).ok()?;
    Some((byte, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_mount_points_with_spaces() {
        let table = "36 25 0:4 net:[1] /var/x/a\\040b/ns rw - nsfs nsfs rw\n\
                     37 25 0:5 / /run rw shared:1 - tmpfs tmpfs rw\n";
        let points: Vec<_> = parse_mount_points(table).collect();
        assert_eq!(points, [PathBuf::from("/var/x/a b/ns"), PathBuf::from("/run")]);
    }
}
