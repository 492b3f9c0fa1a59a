//! Wire encoding of file attributes. Types and permissions use the bits of Go's `os.FileMode`.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use swarm_image::Node;

use crate::buildkit::proto::Stat;

/// File type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    File,
    Dir,
    Symlink,
    Fifo,
    Socket,
    Device,
}

/// Go's file type bits. A character device has both the device bit and [`CHAR_DEVICE`].
const TYPE_BITS: [(u32, FileKind); 5] = [
    (1 << 31, FileKind::Dir),
    (1 << 27, FileKind::Symlink),
    (1 << 26, FileKind::Device),
    (1 << 25, FileKind::Fifo),
    (1 << 24, FileKind::Socket),
];
const CHAR_DEVICE: u32 = 1 << 21;
/// Setuid, setgid and sticky bits, as pairs of Go and Unix values.
const SPECIAL_BITS: [(u32, u32); 3] = [(1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000)];
const PERMISSION_BITS: u32 = 0o777;

/// Returns the file type of a Go file mode.
pub fn file_kind(mode: u32) -> FileKind {
    TYPE_BITS.into_iter().find(|(bit, _)| mode & bit != 0).map_or(FileKind::File, |(_, kind)| kind)
}

/// Converts a Go file mode to Unix permission bits.
pub fn permissions(mode: u32) -> u32 {
    let special = SPECIAL_BITS.into_iter().filter(|(go_bit, _)| mode & go_bit != 0);
    special.fold(mode & PERMISSION_BITS, |bits, (_, unix_bit)| bits | unix_bit)
}

/// Builds the `Stat` message for an image file. `target` is only set for symlinks.
pub fn to_stat(node: &Node, path: &Path, target: Option<&Path>) -> Stat {
    let meta = &node.meta;
    let kind = meta.file_type();
    Stat {
        path: path.to_string_lossy().into_owned(),
        mode: to_go_mode(meta.mode()),
        uid: meta.uid(),
        gid: meta.gid(),
        size: if kind.is_file() { i64::try_from(meta.len()).unwrap_or(i64::MAX) } else { 0 },
        mod_time: meta.mtime().saturating_mul(1_000_000_000).saturating_add(meta.mtime_nsec()),
        linkname: target.map(|target| target.to_string_lossy().into_owned()).unwrap_or_default(),
        devmajor: rustix::fs::major(meta.rdev()).into(),
        devminor: rustix::fs::minor(meta.rdev()).into(),
        ..Stat::default()
    }
}

/// Converts a Unix file mode to a Go file mode.
fn to_go_mode(mode: u32) -> u32 {
    let kind = match mode & 0o170_000 {
        0o040_000 => 1 << 31,
        0o120_000 => 1 << 27,
        0o060_000 => 1 << 26,
        0o020_000 => (1 << 26) | CHAR_DEVICE,
        0o010_000 => 1 << 25,
        0o140_000 => 1 << 24,
        _ => 0,
    };
    let special = SPECIAL_BITS.into_iter().filter(|(_, unix_bit)| mode & unix_bit != 0);
    special.fold(kind | (mode & PERMISSION_BITS), |bits, (go_bit, _)| bits | go_bit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_modes_round_trip() {
        for (mode, expected) in [
            (0o100_644, FileKind::File),
            (0o041_777, FileKind::Dir),
            (0o104_755, FileKind::File),
            (0o120_777, FileKind::Symlink),
            (0o020_600, FileKind::Device),
            (0o010_600, FileKind::Fifo),
        ] {
            assert_eq!(file_kind(to_go_mode(mode)), expected, "{mode:o}");
            assert_eq!(permissions(to_go_mode(mode)), mode & 0o7777, "{mode:o}");
        }
        assert_eq!(to_go_mode(0o041_777), 0x8010_01ff);
    }
}
