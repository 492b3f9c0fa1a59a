//! File access for stopped containers through a helper process, and filesystem diffs.

use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::Arc;

use tokio::sync::OwnedMutexGuard;

use super::exec::Process;
use super::{Engine, Entry, Session, SessionInput, blocking};
use crate::diff::{Change, changes};
use crate::shim::FILES_SUBCOMMAND;
use crate::wire::FileAction;
use crate::{EngineError, Phase};

/// Guard that prevents a stopped container from being started.
pub(super) struct StoppedGuard {
    entry: Arc<Entry>,
    guard: OwnedMutexGuard<()>,
}

impl Engine {
    /// Prevents a container from being started. Returns `None` if it is running or already set up.
    pub(super) async fn lock_if_stopped(
        &self,
        id: &str,
    ) -> Result<Option<StoppedGuard>, EngineError> {
        let entry = self.entry(id)?;
        if *entry.phase.borrow() == Phase::Running {
            return Ok(None);
        }
        let guard = entry.op_lock.clone().lock_owned().await;
        let is_active = *entry.phase.borrow() == Phase::Running || entry.is_set_up();
        Ok((!is_active).then_some(StoppedGuard { entry, guard }))
    }

    pub(super) async fn open_files_offline(
        &self,
        StoppedGuard { entry, guard }: StoppedGuard,
        action: &FileAction,
    ) -> Result<(Session, SessionInput), EngineError> {
        let container = entry.name();
        let io = |error| EngineError::io(format!("open files of container {container}"))(error);
        let engine = self.clone();
        let group = entry.record().plan.cgroup.clone();
        let shim = blocking(move || {
            crate::cgroup::prepare(&group)?;
            engine.shim()
        });
        let shim = shim.await?;
        let action = serde_json::to_string(action).map_err(|error| io(error.into()))?;
        let mut child = tokio::process::Command::new(shim.path())
            .arg0(&self.inner.config.shim)
            .arg(FILES_SUBCOMMAND)
            .arg(self.dir(&entry.id))
            .arg(self.run_dir(&entry.id))
            .arg(action)
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(io)?;
        let mut fds: Vec<OwnedFd> = Vec::new();
        if let Some(output) = child.stdout.take() {
            fds.push(output.into_owned_fd().map_err(io)?);
        }
        if let Some(errors) = child.stderr.take() {
            fds.push(errors.into_owned_fd().map_err(io)?);
        }
        if let Some(input) = child.stdin.take() {
            fds.push(input.into_owned_fd().map_err(io)?);
        }
        let process = Process::Helper { child: Box::new(child), _stopped: guard };
        Session::new(container, process, fds, false)
    }

    /// Returns the container's filesystem changes relative to its image, sorted by path.
    pub async fn changes(&self, id: &str) -> Result<Vec<Change>, EngineError> {
        let record = self.entry(id)?.record();
        let compare = move || changes(&record.plan).map_err(EngineError::io("compare files"));
        blocking(compare).await
    }
}
