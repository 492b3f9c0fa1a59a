//! Finds the data that a container keeps on this node: the volumes to which it has written, and its
//! host paths on the node's own disk.

use std::fs;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, openat, statat};
use rustix::io::Errno;
use swarm_disk::mounts;
use tokio::task::spawn_blocking;

use super::Engine;
use super::propagation::find_mount;
use crate::plan::PlanMount;
use crate::{ContainerState, EngineError, Phase};

/// Types of the filesystems that only one node can use, and whose contents survive a reboot.
const DISK_FILESYSTEMS: [&str; 18] = [
    "bcachefs",
    "btrfs",
    "exfat",
    "ext2",
    "ext3",
    "ext4",
    "f2fs",
    "fuse.mergerfs",
    "fuse.shfs",
    "fuseblk",
    "jfs",
    "nilfs2",
    "ntfs3",
    "overlay",
    "ubifs",
    "vfat",
    "xfs",
    "zfs",
];
/// Depth of directories at which a volume counts as written. Each level needs a file descriptor.
const MAX_DEPTH: usize = 64;

const DIRECTORY_FLAGS: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// The times of a container that tell its files from those of its image, in nanoseconds since the
/// Unix epoch.
#[derive(Clone, Copy)]
struct Lifetime {
    created_at: u64,
    started_at: u64,
}

impl Lifetime {
    /// A volume is populated between the creation and the start, and the files keep the image's
    /// modification times. A program that unpacks an archive keeps them too, but not the ctime.
    fn has_written(self, file: &Stat) -> bool {
        let nanos = |seconds: i128, nanos: i128| seconds * 1_000_000_000 + nanos;
        nanos(file.st_mtime.into(), file.st_mtime_nsec.into()) >= self.created_at.into()
            || nanos(file.st_ctime.into(), file.st_ctime_nsec.into()) >= self.started_at.into()
    }
}

impl Engine {
    /// Returns whether the container has written a regular file to one of its volumes. Directories,
    /// sockets and the files of the image are not data.
    pub async fn has_written(
        &self,
        container: &ContainerState,
        volume: &str,
    ) -> Result<bool, EngineError> {
        if container.phase == Phase::Created {
            return Ok(false);
        }
        // The time of the start does not survive a reboot.
        let started_at = container.started_at.unwrap_or(u64::MAX);
        let lifetime = Lifetime { created_at: container.created_at, started_at };

        let dir = self.inner.volumes.get(volume).await?.mountpoint;
        let result = spawn_blocking(move || has_written_file(&dir, lifetime)).await?;
        result.map_err(|errno| EngineError::io(format!("read volume {volume}"))(errno.into()))
    }

    /// Returns the targets at which the container can write to a directory on the node's own disk,
    /// other than that of a volume.
    pub async fn local_mounts(
        &self,
        container: &ContainerState,
    ) -> Result<Vec<PathBuf>, EngineError> {
        let mut binds = Vec::new();
        for mount in &container.plan().mounts {
            // A volume with the option `bind` has its host path as the source, like a bind mount.
            if let PlanMount::Bind { source, target, read_only: false, volume, options, .. } = mount
                && !source.starts_with(&self.inner.config.root)
                && !volume.iter().any(|name| container.record.plugin_volumes.contains_key(name))
            {
                binds.push((options.full_path(source), target.clone()));
            }
        }

        let find = move || {
            let table = mounts::list()?;
            binds.retain(|(source, _)| is_local_directory(source, &table));
            Ok(binds.into_iter().map(|(_, target)| target).collect())
        };
        spawn_blocking(find).await?.map_err(EngineError::io("list mounts"))
    }
}

fn has_written_file(path: &Path, lifetime: Lifetime) -> Result<bool, Errno> {
    search(&rustix::fs::open(path, DIRECTORY_FLAGS, Mode::empty())?, lifetime, 0)
}

/// Searches a directory of a running container, which can replace any entry in the meantime.
fn search(dir: &OwnedFd, lifetime: Lifetime, depth: usize) -> Result<bool, Errno> {
    if depth == MAX_DEPTH {
        return Ok(true);
    }

    for entry in Dir::read_from(dir.as_fd())? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }

        let found = statat(dir, name, AtFlags::SYMLINK_NOFOLLOW).and_then(|stat| {
            match FileType::from_raw_mode(stat.st_mode) {
                FileType::RegularFile => Ok(lifetime.has_written(&stat)),
                FileType::Directory => {
                    search(&openat(dir, name, DIRECTORY_FLAGS, Mode::empty())?, lifetime, depth + 1)
                }
                _ => Ok(false),
            }
        });
        match found {
            Ok(false) | Err(Errno::NOENT) => {}
            other => return other,
        }
    }
    Ok(false)
}

fn is_local_directory(path: &Path, table: &[mounts::Mount]) -> bool {
    let is_on_disk = |path: &Path| {
        let mount = find_mount(path, table);
        mount.is_some_and(|mount| DISK_FILESYSTEMS.contains(&mount.filesystem.as_str()))
    };
    // The first check keeps an unreachable network server from blocking the second.
    is_on_disk(path) && fs::canonicalize(path).is_ok_and(|path| is_on_disk(&path) && path.is_dir())
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn only_regular_files_of_the_container_are_data() {
        let volume = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        let file = volume.path().join("sub/file");
        fs::create_dir(volume.path().join("sub")).unwrap();
        fs::File::create(&file).unwrap().set_modified(UNIX_EPOCH).unwrap();
        fs::write(outside.path().join("file"), "new").unwrap();
        std::os::unix::fs::symlink(outside.path(), volume.path().join("link")).unwrap();
        let _socket = UnixListener::bind(volume.path().join("socket")).unwrap();
        let has_data = |started_at| {
            has_written_file(volume.path(), Lifetime { created_at: 1, started_at }).unwrap()
        };

        assert!(!has_data(u64::MAX), "the image has populated the volume before the start");
        assert!(has_data(2), "the container has unpacked the file");
        fs::write(&file, "changed").unwrap();
        assert!(has_data(u64::MAX));
    }

    #[test]
    fn only_a_directory_on_a_disk_is_local() {
        let dir = tempfile::tempdir().unwrap();
        let root = fs::canonicalize(dir.path()).unwrap();
        for name in ["data", "share"] {
            fs::create_dir(root.join(name)).unwrap();
        }
        std::os::unix::fs::symlink("share", root.join("link")).unwrap();
        let _socket = UnixListener::bind(root.join("socket")).unwrap();
        let table = format!(
            "1 0 8:1 / / rw - ext4 /dev/sda rw\n2 1 0:9 / {}/share rw - nfs4 nas:/x rw\n",
            root.display()
        );
        let table = mounts::parse(table.as_bytes());

        for (name, expected) in
            [("data", true), ("share", false), ("link", false), ("socket", false)]
        {
            assert_eq!(is_local_directory(&root.join(name), &table), expected, "{name}");
        }
    }
}
