//! The mount table of this process.
//! See <https://man7.org/linux/man-pages/man5/proc_pid_mountinfo.5.html>.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::{fs, io};

/// An entry of the mount table.
#[derive(Debug, PartialEq, Eq)]
pub struct Mount {
    /// The mount point.
    pub path: PathBuf,
    /// The type of the filesystem, such as `ext4` or `fuse.rclone`.
    pub filesystem: String,
    /// Whether the mount is in a peer group.
    pub is_shared: bool,
    /// Whether the mount receives mounts from another peer group.
    pub is_slave: bool,
}

/// Returns all mounts, in the order of their creation. Accesses none of them, so an unreachable
/// network server cannot block the call.
pub fn list() -> io::Result<Vec<Mount>> {
    Ok(parse(&fs::read("/proc/self/mountinfo")?))
}

/// Parses the content of a `mountinfo` file. Skips invalid lines.
pub fn parse(table: &[u8]) -> Vec<Mount> {
    table.split(|byte| *byte == b'\n').filter_map(parse_line).collect()
}

/// Parses `ID PARENT DEVICE ROOT MOUNT_POINT OPTIONS TAG... - TYPE ...`.
fn parse_line(line: &[u8]) -> Option<Mount> {
    let mut fields = line.split(|byte| *byte == b' ');
    let path = unescape(fields.nth(4)?)?;
    let tags: Vec<&[u8]> = fields.by_ref().take_while(|field| *field != b"-").collect();
    Some(Mount {
        path,
        filesystem: String::from_utf8_lossy(fields.next()?).into_owned(),
        is_shared: tags.iter().any(|tag| tag.starts_with(b"shared:")),
        is_slave: tags.iter().any(|tag| tag.starts_with(b"master:")),
    })
}

/// Decodes a path, in which every backslash starts three octal digits, such as `\040` for a space.
fn unescape(field: &[u8]) -> Option<PathBuf> {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next()?.to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(3)?;
        path.push(u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok()?);
        path.extend(rest);
    }
    Some(OsString::from_vec(path).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_escaped_mount_point_tags_and_type() {
        let mounts = parse(br"4 1 0:9 / /a\040b rw shared:7 - fuse.rclone master:1 rw");
        let filesystem = "fuse.rclone".to_owned();
        let expected = Mount { path: "/a b".into(), filesystem, is_shared: true, is_slave: false };
        assert_eq!(mounts, [expected]);
    }
}
