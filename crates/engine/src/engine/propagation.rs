//! Validates bind mount propagation. A bind mount can propagate mounts only if the host mount that contains its source does.

use std::fs;
use std::path::{Path, PathBuf};

use crate::spec::Propagation;

/// Fails with Docker's error message if `source` cannot be mounted with `propagation`.
pub fn validate(source: &Path, propagation: Propagation) -> Result<(), String> {
    // A missing source is reported when the mounts are resolved.
    let Ok(path) = source.canonicalize() else { return Ok(()) };
    let table = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let Some(mount) = find_mount(&path, &table) else { return Ok(()) };
    let required = match propagation {
        Propagation::Private | Propagation::Rprivate => return Ok(()),
        Propagation::Shared | Propagation::Rshared if mount.is_shared => return Ok(()),
        Propagation::Shared | Propagation::Rshared => "shared",
        Propagation::Slave | Propagation::Rslave if mount.is_shared || mount.is_slave => {
            return Ok(());
        }
        Propagation::Slave | Propagation::Rslave => "shared or slave",
    };
    let (path, mount_point) = (source.display(), mount.mount_point.display());
    Err(format!("path {path} is mounted on {mount_point} but it is not a {required} mount"))
}

#[derive(Debug, PartialEq, Eq)]
struct Mount {
    mount_point: PathBuf,
    is_shared: bool,
    is_slave: bool,
}

/// Returns the mount that contains `path`, according to the mountinfo `table` (proc_pid_mountinfo(5)).
fn find_mount(path: &Path, table: &str) -> Option<Mount> {
    let candidates =
        table.lines().filter_map(parse_mount).filter(|mount| path.starts_with(&mount.mount_point));
    // Among mounts on the same mount point, the last entry is the topmost.
    candidates.max_by_key(|mount| mount.mount_point.components().count())
}

fn parse_mount(line: &str) -> Option<Mount> {
    let (head, _) = line.split_once(" - ")?;
    let mut fields = head.split(' ').skip(4);
    let mount_point = fields.next()?;
    // Whitespace and backslashes are escaped as octal sequences.
    let mount_point = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")]
        .iter()
        .fold(mount_point.to_owned(), |mount_point, (escape, ch)| mount_point.replace(escape, ch));
    let tags: Vec<&str> = fields.skip(1).collect();
    let has_tag = |kind: &str| tags.iter().any(|tag| tag.starts_with(kind));
    Some(Mount {
        mount_point: mount_point.into(),
        is_shared: has_tag("shared:"),
        is_slave: has_tag("master:"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_nearest_topmost_mount() {
        let table = "1 0 8:1 / / rw shared:1 - ext4 /dev/sda rw\n\
                     2 1 8:2 / /data rw,noatime - ext4 /dev/sdb rw\n\
                     3 1 8:2 / /data rw master:4 - ext4 /dev/sdb rw\n\
                     4 1 8:2 / /my\\040data rw shared:7 master:4 - ext4 /dev/sdb rw\n";
        let lookup = |path: &str| {
            let mount = find_mount(Path::new(path), table).unwrap();
            (mount.mount_point.display().to_string(), mount.is_shared, mount.is_slave)
        };
        assert_eq!(lookup("/database"), ("/".into(), true, false));
        assert_eq!(lookup("/data/x"), ("/data".into(), false, true));
        assert_eq!(lookup("/my data"), ("/my data".into(), true, true));
    }
}
