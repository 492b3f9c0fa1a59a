//! IPC sharing between containers.
//!
//! A mount cannot be bound from another mount namespace, so the `/dev/shm` of a shareable container
//! is mounted on the host, in the container's run directory, until the container exits.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};

use super::Engine;
use crate::plan::ShmSource;
use crate::spec::{SharedMemory, Sharing};
use crate::state::Record;
use crate::{EngineError, Phase};

/// Private directory in the run directory. It keeps other users of the host out of the
/// world-writable tmpfs.
const IPC_DIR: &str = "ipc";

impl Engine {
    /// Sets the plan's IPC namespace and `/dev/shm` for the next run. Performs blocking I/O.
    pub(super) fn prepare_ipc(&self, record: &mut Record) -> Result<(), EngineError> {
        record.plan.shm = match &record.spec.shm {
            SharedMemory::Private => ShmSource::Tmpfs,
            SharedMemory::None => ShmSource::None,
            SharedMemory::Shareable => ShmSource::Bind(shm_path(&self.run_dir(&record.id))),
            SharedMemory::Container(donor) => {
                let (namespace, shm) = self.shared_ipc(&record.name, donor)?;
                record.plan.ipc = namespace;
                shm
            }
        };
        Ok(())
    }

    /// Returns the IPC namespace and `/dev/shm` of the running container `donor`.
    fn shared_ipc(&self, name: &str, donor: &str) -> Result<(Sharing, ShmSource), EngineError> {
        let entry = self.find_entry(donor)?;
        let state = entry.state();
        let (Phase::Running, Some(pid)) = (&state.phase, state.pid) else {
            return Err(EngineError::InvalidState {
                container: entry.name(),
                state: state.phase.as_str(),
                operation: "share its IPC namespace",
            });
        };

        state.plan().check_joinable().map_err(EngineError::invalid_spec(name))?;

        match (&state.plan().ipc, &state.plan().shm) {
            (Sharing::Host, _) => Ok((Sharing::Host, ShmSource::Tmpfs)),
            (_, shm @ ShmSource::Bind(_)) => {
                Ok((Sharing::Other(format!("/proc/{pid}/ns/ipc").into()), shm.clone()))
            }
            _ => Err(EngineError::InvalidSpec {
                container: name.to_owned(),
                message: format!(
                    "failed to join IPC namespace: container {donor}: non-shareable IPC (start it \
                     with --ipc shareable)"
                ),
            }),
        }
    }
}

fn shm_path(run_dir: &Path) -> PathBuf {
    run_dir.join(IPC_DIR).join("shm")
}

/// Mounts the `/dev/shm` of a shareable container. Has no effect for other containers.
pub(super) fn mount_shm(record: &Record, run_dir: &Path) -> io::Result<()> {
    if record.spec.shm != SharedMemory::Shareable {
        return Ok(());
    }

    let path = shm_path(run_dir);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&path)?;

    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    let options = format!("mode=1777,size={}", record.plan.shm_size);
    Ok(mount(Some("shm"), &path, Some("tmpfs"), flags, Some(options.as_str()))?)
}

/// Unmounts the container's shareable `/dev/shm`, if any. Containers that have joined it keep their
/// mounts.
pub(super) fn unmount_shm(run_dir: &Path) {
    let path = shm_path(run_dir);
    if umount2(&path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW).is_ok() {
        // Removing the mount point also releases its copies in the mount namespaces of other shims.
        let _ = fs::remove_dir(path);
    }
}
