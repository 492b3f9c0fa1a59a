//! File access through a helper process, and filesystem diffs.
//!
//! The helper of a running container is started by its shim and needs no lock. The helper of a
//! stopped container holds the container's lock, and is separated from the client by a `relay`.

mod relay;

use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use swarm_shim::runtime::FILES_SUBCOMMAND;
use tokio::sync::OwnedMutexGuard;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use self::relay::Transfer;
use super::exec::Process;
use super::{ContainerEntry, Engine, Session, SessionInput};
use crate::diff::{Change, changes};
use crate::wire::{FileAction, Request};
use crate::{EngineError, Phase};

/// Time that a file operation waits for a container that is set up to be started.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// Guard that prevents a stopped container from being started.
struct StoppedGuard {
    entry: Arc<ContainerEntry>,
    guard: OwnedMutexGuard<()>,
}

impl Engine {
    /// Starts a file operation in a container. Its input and output use the session's streams, and
    /// an extraction may not begin until the input is closed. A caller that stops reading or
    /// writing does not block other operations on the container.
    pub async fn start_file_operation(
        &self,
        id: &str,
        action: FileAction,
    ) -> Result<(Session, SessionInput), EngineError> {
        let Some(stopped) = self.lock_if_stopped(id).await? else {
            return self.start_online_helper(id, action).await;
        };
        let entry = stopped.entry.clone();

        let transfer = if matches!(action, FileAction::Unpack { .. }) {
            // Reject a fenced volume before the upload. The check is repeated afterward.
            self.check_volumes(&entry).await?;
            drop(stopped);
            Transfer::Upload(action)
        } else {
            let (helper, _) = self.start_offline_helper(stopped, &action).await?;
            Transfer::Download(Box::new(helper))
        };

        relay::start(self.clone(), entry, transfer)
    }

    /// Prevents a container from being started. Returns `None` if it is running or already set up.
    async fn lock_if_stopped(&self, id: &str) -> Result<Option<StoppedGuard>, EngineError> {
        let entry = self.find_entry(id)?;
        if *entry.phase.borrow() == Phase::Running {
            return Ok(None);
        }

        let mut guard = entry.op_lock.lock().await;
        if entry.is_set_up() {
            // Setup and start take the lock separately, and this operation was queued between them.
            drop(guard);
            let mut phase = entry.phase.subscribe();
            let _ = timeout(START_TIMEOUT, phase.wait_for(|phase| *phase != Phase::Created)).await;
            guard = entry.op_lock.lock().await;
        }

        if *entry.removed.borrow() {
            return Err(EngineError::NotFound(id.to_owned()));
        }
        let is_active = *entry.phase.borrow() == Phase::Running || entry.is_set_up();
        Ok((!is_active).then_some(StoppedGuard { entry, guard }))
    }

    /// Starts the helper of a running container.
    async fn start_online_helper(
        &self,
        id: &str,
        action: FileAction,
    ) -> Result<(Session, SessionInput), EngineError> {
        self.start_session(id, Request::Files(action), false).await
    }

    /// Starts the helper of a stopped container. The session holds the lock until it is dropped.
    async fn start_offline_helper(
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
        spawn_blocking(move || changes(&record.plan))
            .await?
            .map_err(EngineError::io("compare files"))
    }
}
