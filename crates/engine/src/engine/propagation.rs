//! Validates bind mount propagation. A bind mount can propagate mounts only if the host mount that
//! contains its source does.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/oci_linux.go>.

use std::path::{Path, PathBuf};

use swarm_disk::mounts::{self, Mount};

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
    let table = mounts::list().unwrap_or_default();
    let Some(mount) = find_mount(&path, &table) else { return Ok(()) };

    let required = if propagation.is_shared() && !mount.is_shared {
        "shared"
    } else if propagation.is_slave() && !mount.is_shared && !mount.is_slave {
        "shared or slave"
    } else {
        return Ok(());
    };
    Err(PropagationError { path: source.to_owned(), mount_point: mount.path.clone(), required })
}

/// Returns the mount that contains `path`.
pub(super) fn find_mount<'t>(path: &Path, table: &'t [Mount]) -> Option<&'t Mount> {
    let candidates = table.iter().filter(|mount| path.starts_with(&mount.path));
    // Among mounts on the same mount point, the last entry is the topmost.
    candidates.max_by_key(|mount| mount.path.components().count())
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
        let table = mounts::parse(table.as_bytes());
        let lookup = |path: &str| {
            let mount = find_mount(Path::new(path), &table).unwrap();
            (mount.path.display().to_string(), mount.is_shared, mount.is_slave)
        };
        assert_eq!(lookup("/database"), ("/".into(), true, false));
        assert_eq!(lookup("/data/x"), ("/data".into(), false, true));
        assert_eq!(lookup("/my data"), ("/my data".into(), true, true));
    }
}
