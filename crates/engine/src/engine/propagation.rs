//! Validates bind mount propagation. A bind mount can propagate mounts only if the host mount that
//! contains its source does.

use std::fs;
use std::path::{Path, PathBuf};

use crate::spec::Propagation;

/// The host mount of a bind source lacks the required propagation type. The message is Docker's.
#[derive(Debug, thiserror::Error)]
#[error("path {path} is mounted on {mount_point} but it is not a {required} mount")]
pub struct PropagationError {
    path: PathBuf,
    mount_point: PathBuf,
    required: &'static str,
}

/// Fails if `source` cannot be mounted with `propagation`.
pub fn validate(source: &Path, propagation: Propagation) -> Result<(), PropagationError> {
    // A missing source is reported when the mounts are resolved.
    let Ok(path) = source.canonicalize() else { return Ok(()) };
    let table = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let Some(mount) = find_mount(&path, &table) else { return Ok(()) };

    let required = if propagation.is_shared() && !mount.is_shared {
        "shared"
    } else if propagation.is_slave() && !mount.is_shared && !mount.is_slave {
        "shared or slave"
    } else {
        return Ok(());
    };
    Err(PropagationError { path: source.to_owned(), mount_point: mount.mount_point, required })
}

#[derive(Debug, PartialEq, Eq)]
struct Mount {
    mount_point: PathBuf,
    is_shared: bool,
    is_slave: bool,
}

/// Returns the mount that contains `path`, according to the mountinfo `table`
/// (proc_pid_mountinfo(5)).
fn find_mount(path: &Path, table: &str) -> Option<Mount> {
    let candidates =
        table.lines().filter_map(parse_mount).filter(|mount| path.starts_with(&mount.mount_point));
    // Among mounts on the same mount point, the last entry is the topmost.
    candidates.max_by_key(|mount| mount.mount_point.components().count())
}

fn parse_mount(line: &str) -> Option<Mount> {
    // The fields before the separator are `ID PARENT DEVICE ROOT MOUNT_POINT OPTIONS TAG...`.
    let (head, _) = line.split_once(" - ")?;
    let mut fields = head.split(' ').skip(4);

    // Whitespace and backslashes are escaped as octal sequences.
    let mut mount_point = fields.next()?.to_owned();
    for (escape, character) in [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")] {
        mount_point = mount_point.replace(escape, character);
    }

    let tags: Vec<&str> = fields.skip(1).collect();
    Some(Mount {
        mount_point: mount_point.into(),
        is_shared: tags.iter().any(|tag| tag.starts_with("shared:")),
        is_slave: tags.iter().any(|tag| tag.starts_with("master:")),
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
