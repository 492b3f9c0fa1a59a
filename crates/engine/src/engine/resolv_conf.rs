//! Updates the resolv.conf(5) of running containers when the host's file changes.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::{Engine, Phase};

/// Path of the host's file.
pub(super) const HOST_PATH: &str = "/etc/resolv.conf";
/// File name within a container directory.
pub(super) const FILE_NAME: &str = "resolv.conf";
/// Interval between checks of the host's file.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

impl Engine {
    /// Starts a task that updates the files until the engine is closed.
    pub(super) fn watch_resolv_conf(&self) {
        let inner = Arc::downgrade(&self.inner);
        let closed = self.inner.shutdown.clone();
        tokio::spawn(closed.run_until_cancelled_owned(async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let Some(inner) = inner.upgrade() else { return };
                let engine = Self { inner };
                let result = tokio::task::spawn_blocking(move || engine.sync_resolv_conf()).await;
                if let Ok(Err(error)) = result {
                    tracing::debug!(%error, "failed to update container resolv.conf");
                }
            }
        }));
    }

    fn sync_resolv_conf(&self) -> io::Result<()> {
        for container in self.list().into_iter().chain(self.list_plugin_containers()) {
            let uses_host_file = container.spec().resolv_conf.is_none();
            if container.phase == Phase::Running && uses_host_file {
                sync_file(
                    Path::new(HOST_PATH),
                    &self.container_dir(&container.id).join(FILE_NAME),
                )?;
            }
        }
        Ok(())
    }
}

/// Copies the host's file unless the container's copy was modified more recently. Writes in place
/// because the file is bind-mounted.
fn sync_file(host: &Path, copy: &Path) -> io::Result<()> {
    let copy_mtime = match fs::metadata(copy) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file.map(|file| (file.mtime(), file.mtime_nsec()))?,
    };

    // Use the host file's ctime rather than its mtime, because a file restored from a backup or the
    // new target of a symlink can have an old mtime.
    let host_metadata = [fs::metadata(host)?, fs::symlink_metadata(host)?];
    if host_metadata.iter().any(|file| (file.ctime(), file.ctime_nsec()) > copy_mtime) {
        fs::write(copy, fs::read(host)?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn syncs_from_host_unless_copy_is_newer() {
        let dir = tempfile::tempdir().unwrap();
        let (host, copy) = (dir.path().join("host"), dir.path().join("own"));
        let write = |path: &Path, text: &str, time: SystemTime| {
            fs::write(path, text).unwrap();
            fs::File::options().write(true).open(path).unwrap().set_modified(time).unwrap();
        };
        let (second, now) = (Duration::from_secs(1), SystemTime::now());
        // Simulate a VPN client restoring the original file.
        write(&host, "restored", now - 1000 * second);
        sync_file(&host, &copy).unwrap();
        assert!(!copy.exists(), "file of a removed container should not be created");
        write(&copy, "old", now - 9 * second);
        sync_file(&host, &copy).unwrap();
        assert_eq!(fs::read_to_string(&copy).unwrap(), "restored");
        write(&copy, "custom", now + 9 * second);
        sync_file(&host, &copy).unwrap();
        assert_eq!(fs::read_to_string(&copy).unwrap(), "custom");
    }
}
