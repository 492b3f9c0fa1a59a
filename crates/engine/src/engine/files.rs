//! File access for stopped containers through a helper process, and filesystem diffs.

use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::Arc;

use tokio::sync::OwnedMutexGuard;
use tokio::task::spawn_blocking;

use super::exec::Process;
use super::{ContainerEntry, Engine, Session, SessionInput};
use crate::diff::{Change, changes};
use crate::shim::FILES_SUBCOMMAND;
use crate::wire::FileAction;
use crate::{EngineError, Phase};

/// Guard that prevents a stopped container from being started.
pub(super) struct StoppedGuard {
    entry: Arc<ContainerEntry>,
    guard: OwnedMutexGuard<()>,
}

impl Engine {
    /// Prevents a container from being started. Returns `None` if it is running or already set up.
    pub(super) async fn lock_if_stopped(
        &self,
        id: &str,
    ) -> Result<Option<StoppedGuard>, EngineError> {
        let entry = self.find_entry(id)?;
        if *entry.phase.borrow() == Phase::Running {
            return Ok(None);
        }
        let guard = entry.op_lock.clone().lock_owned().await;
        let is_active = *entry.phase.borrow() == Phase::Running || entry.is_set_up();
        Ok((!is_active).then_some(StoppedGuard { entry, guard }))
    }

    /// Starts a file operation on a stopped container, using a helper process.
    pub(super) async fn start_offline_file_op(
        &self,
        StoppedGuard { entry, guard }: StoppedGuard,
        action: &FileAction,
    ) -> Result<(Session, SessionInput), EngineError> {
        self.check_volumes(&entry).await?;
        let container = entry.name();
        let io_error =
            |error| EngineError::io(format!("open files of container {container}"))(error);
        let engine = self.clone();
        let cgroup_path = entry.record().plan.cgroup.clone();
        let shim = spawn_blocking(move || {
            crate::cgroup::prepare_ancestors(&cgroup_path)?;
            engine.shim_binary()
        });
        let shim = shim.await??;
        let mounts = self.mount_plugin_volumes(&entry.record()).await?;
        let action = serde_json::to_string(action).map_err(|error| io_error(error.into()))?;
        let mut child = tokio::process::Command::new(shim.path())
            .arg0(&self.inner.config.shim_path)
            .arg(FILES_SUBCOMMAND)
            .arg(self.container_dir(&entry.id))
            .arg(self.run_dir(&entry.id))
            .arg(action)
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(io_error)?;
        let mut fds: Vec<OwnedFd> = Vec::new();
        if let Some(output) = child.stdout.take() {
            fds.push(output.into_owned_fd().map_err(io_error)?);
        }
        if let Some(errors) = child.stderr.take() {
            fds.push(errors.into_owned_fd().map_err(io_error)?);
        }
        if let Some(input) = child.stdin.take() {
            fds.push(input.into_owned_fd().map_err(io_error)?);
        }
        let process =
            Process::Helper { child: Box::new(child), _mounts: mounts, _start_guard: guard };
        Session::new(container, process, fds, false)
    }

    /// Returns the container's filesystem changes relative to its image, sorted by path.
    pub async fn changes(&self, id: &str) -> Result<Vec<Change>, EngineError> {
        let record = self.find_entry(id)?.record();
        let compare = move || changes(&record.plan).map_err(EngineError::io("compare files"));
        spawn_blocking(compare).await?
    }
}
