//! The files of containers that do not run: copied by a process of their own, and compared with the image.

use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::Arc;

use tokio::sync::OwnedMutexGuard;

use super::session::Process;
use super::{Engine, Entry, Session, SessionInput, blocking};
use crate::changes::{Change, changes};
use crate::shim::FILES;
use crate::wire::FileAction;
use crate::{EngineError, Phase};

/// A container that cannot be started as long as this exists.
pub(super) struct AtRest {
    entry: Arc<Entry>,
    guard: OwnedMutexGuard<()>,
}

impl Engine {
    /// Keeps a container from being started, unless it runs.
    pub(super) async fn at_rest(&self, id: &str) -> Result<Option<AtRest>, EngineError> {
        let entry = self.entry(id)?;
        if *entry.phase.borrow() == Phase::Running {
            return Ok(None);
        }
        let guard = entry.changing.clone().lock_owned().await;
        let is_up = *entry.phase.borrow() == Phase::Running || entry.is_set_up();
        Ok((!is_up).then_some(AtRest { entry, guard }))
    }

    pub(super) async fn open_files_at_rest(
        &self,
        AtRest { entry, guard }: AtRest,
        action: &FileAction,
    ) -> Result<(Session, SessionInput), EngineError> {
        let container = entry.name();
        let io = |error| EngineError::io(format!("open the files of container {container}"))(error);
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
            .arg(FILES)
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
        let mut came: Vec<OwnedFd> = Vec::new();
        if let Some(output) = child.stdout.take() {
            came.push(output.into_owned_fd().map_err(io)?);
        }
        if let Some(errors) = child.stderr.take() {
            came.push(errors.into_owned_fd().map_err(io)?);
        }
        if let Some(input) = child.stdin.take() {
            came.push(input.into_owned_fd().map_err(io)?);
        }
        let process = Process::Own { child: Box::new(child), _at_rest: guard };
        Session::new(container, process, came, false)
    }

    /// What the container has changed of its image's files, by path.
    pub async fn changes(&self, id: &str) -> Result<Vec<Change>, EngineError> {
        let record = self.entry(id)?.record();
        let compare = move || changes(&record.plan).map_err(EngineError::io("compare files"));
        blocking(compare).await
    }
}
