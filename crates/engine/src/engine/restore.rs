//! Live restore: recovers containers after an engine restart, and monitors each live container
//! until it exits.

use std::ffi::OsStr;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::process::Pid;
use swarm_shim::exit::now_nanos;
use swarm_shim::runtime::write_exit;
use tokio::sync::broadcast;
use tokio::task::spawn_blocking;

use super::client::{Response, ShimCall, retry_transient, send_request};
use super::events::{ContainerAction, ContainerEvent, emit};
use super::oom::OomReporter;
use super::{ContainerEntry, Engine, health, hung_shim};
use crate::plan::file;
use crate::spec::Owner;
use crate::state::Record;
use crate::volume::VolumeStore;
use crate::wire::{Request, ShimState};
use crate::{EngineError, ExitStatus, Phase, cgroup};

/// Exit code of a container if its exit was not observed.
const UNKNOWN_EXIT_CODE: i32 = 255;
const NODE_RESTARTED: &str = "the node was restarted";
/// File in a container's directory with the text of [`Engine::set_exit_error`].
pub(super) const EXIT_ERROR_FILE: &str = "exit-error";

impl Engine {
    /// Makes `reason` the error of the running container's exit, whatever its exit code. It is
    /// stored durably, so a caller that is about to stop the container need not see the exit.
    pub async fn set_exit_error(&self, id: &str, reason: &'static str) -> Result<(), EngineError> {
        let path = self.container_dir(&self.find_entry(id)?.id).join(EXIT_ERROR_FILE);
        let write = move || swarm_disk::write_atomic(&path, 0o600, reason.as_bytes()).map(drop);
        spawn_blocking(write).await?.map_err(EngineError::io("write exit error"))
    }

    /// Loads all container records and reconnects to their shims.
    pub(super) async fn restore(&self) -> Result<(), EngineError> {
        let engine = self.clone();
        for record in spawn_blocking(move || engine.load_records()).await?? {
            self.restore_container(record).await;
        }
        Ok(())
    }

    fn load_records(&self) -> Result<Vec<Record>, EngineError> {
        let root = self.inner.config.root.join("containers");
        let mut records = Vec::new();
        for entry in std::fs::read_dir(root).map_err(EngineError::io("list containers"))? {
            let entry = entry.map_err(EngineError::io("list containers"))?;
            records.extend(self.load_record(&entry.path())?);
        }
        Ok(records)
    }

    /// Loads the record in a container directory. Unrelated directories and corrupt records are
    /// logged and skipped so that the engine can still start. Fails on I/O errors, because the
    /// container may be running.
    fn load_record(&self, path: &Path) -> Result<Option<Record>, EngineError> {
        let location = path.display();
        let id = path.file_name().and_then(OsStr::to_str).filter(|name| is_container_id(name));
        let Some(id) = id else {
            tracing::warn!("ignoring {location}: not a container directory");
            return Ok(None);
        };

        let file = path.join(file::RECORD);
        let text = match std::fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotADirectory => {
                tracing::warn!("ignoring {location}: not a container directory");
                return Ok(None);
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                // A crash interrupted the creation or removal of this container.
                self.kill_orphan(id);
                self.remove_pending_volumes(path);
                super::log_urls::remove(path);
                if let Err(error) = swarm_disk::remove_tree(path) {
                    tracing::warn!(%error, "failed to remove incomplete container {location}");
                }
                return Ok(None);
            }
            other => other.map_err(EngineError::io(format!("read {}", file.display())))?,
        };

        match serde_json::from_slice(&text) {
            Ok(record) => {
                super::docker_config::write(&record, path);
                Ok(Some(super::log_urls::load(record, path)))
            }
            Err(error) => {
                tracing::warn!(
                    %error,
                    "{} is corrupt; killing the container and keeping its directory",
                    file.display()
                );
                self.kill_orphan(id);
                Ok(None)
            }
        }
    }

    /// Kills a container that has no readable record. Blocks until its processes have exited.
    fn kill_orphan(&self, id: &str) {
        let cgroup_path = self.orphan_cgroup(id);
        cgroup::kill(&cgroup_path);
        if let Err(error) = cgroup::remove(&cgroup_path) {
            tracing::warn!(%error, "failed to remove cgroup {cgroup_path}");
        }

        super::ipc::unmount_shm(&self.run_dir(id));
        // A reboot may already have removed the directory.
        let _ = std::fs::remove_dir_all(self.run_dir(id));
    }

    /// Determines a container's phase from its shim or exit status, and registers the container.
    async fn restore_container(&self, record: Record) {
        let dir = self.container_dir(&record.id);
        let run_dir = self.run_dir(&record.id);
        for name in record.volumes() {
            self.inner.volumes.acquire(name, &record.id);
        }

        // Without a shim, the container has exited. The shim may have written the exit status.
        let state = query_or_kill_shim(&record, &run_dir).await;
        if state.is_none() && was_never_set_up(&record, &dir, &run_dir).await {
            return self.discard_incomplete(&record.id, &record.name).await;
        }

        let phase = match &state {
            Some(state) if state.started_at.is_some() => Phase::Running,
            Some(_) => Phase::Created,
            None if record.spec.owner != Owner::Task && !record.was_set_up => Phase::Created,
            None => {
                // A reboot removes the runtime directories of all containers.
                let node_restarted = !tokio::fs::try_exists(&run_dir).await.unwrap_or(true);
                let mut status =
                    read_exit_status(dir, run_dir.clone(), record.plan.cgroup.clone()).await;
                // The init system has stopped the task, so exit code 0 is no completion.
                let is_task = record.spec.owner == Owner::Task;
                if is_task && node_restarted && status.shim_received_sigterm {
                    status.error.get_or_insert_with(|| NODE_RESTARTED.to_owned());
                }
                Phase::Exited(ExitStatus { node_restarted, ..status })
            }
        };

        let entry = Arc::new(ContainerEntry::new(record, phase.clone()));
        if let Some(state) = state {
            self.inner.volumes.restore_plugin_mounts(&entry.id, &entry.record().plugin_volumes);
            let is_paused = cgroup::freezer::is_frozen(&entry.record().plan.cgroup);
            let mut live = entry.live();
            live.pid = Some(state.pid);
            live.started_at = state.started_at;
            live.is_paused = is_paused;
        } else {
            health::load_log(&entry, &self.container_dir(&entry.id)).await;
            let started = tokio::fs::read_to_string(run_dir.join(file::STARTED)).await;
            entry.live().started_at = started.ok().and_then(|text| text.parse().ok());
        }

        self.end_volume_pause(&entry);
        self.register(entry.clone());
        match phase {
            Phase::Exited(_) => {}
            Phase::Created if !entry.is_set_up() => {}
            Phase::Created => self.spawn_exit_monitor(entry),
            Phase::Running => {
                self.spawn_exit_monitor(entry.clone());
                self.start_health_checks(&entry);
            }
        }
    }

    pub(super) fn register(&self, entry: Arc<ContainerEntry>) {
        let mut table = self.table();
        table.ids_by_name.insert(entry.name(), entry.id.clone());
        table.by_id.insert(entry.id.clone(), entry);
    }

    /// Monitors a live container until it exits or the engine is dropped.
    pub(super) fn spawn_exit_monitor(&self, entry: Arc<ContainerEntry>) {
        let dir = self.container_dir(&entry.id);
        let run_dir = self.run_dir(&entry.id);
        let closed = self.inner.shutdown.clone();
        let events = self.inner.events.clone();
        let volumes = self.inner.volumes.clone();
        let oom = OomReporter::new(matches!(*entry.phase.borrow(), Phase::Running));

        // A container of the previous daemon has not joined its group yet.
        self.join_memory_group(&entry.record());
        let engine = Arc::downgrade(&self.inner);

        tokio::spawn(async move {
            tokio::select! {
                () = closed.cancelled() => return,
                () = monitor_exit(&entry, dir, run_dir, &events, &volumes, oom) => {}
            }
            if let Some(inner) = engine.upgrade() {
                Engine { inner }.leave_memory_group(&entry.id);
            }
        });
    }
}

/// Returns the state that the container's shim reports, or `None` if there is no shim. A shim that
/// accepts connections but does not respond is killed.
async fn query_or_kill_shim(record: &Record, run_dir: &Path) -> Option<ShimState> {
    let response = retry_transient(|| send_request(run_dir, &Request::State)).await;
    if let Ok(Response::State(state)) = response {
        return Some(state);
    }

    if let Ok(call) = ShimCall::open(run_dir, &Request::Wait).await {
        tracing::warn!(
            container = record.name,
            "shim is not responding; killing the shim and its container"
        );
        call.kill_shim();
    }
    None
}

/// Returns whether the previous daemon was killed before a shim set up this task container. Such a
/// container never ran and can be created again.
async fn was_never_set_up(record: &Record, dir: &Path, run_dir: &Path) -> bool {
    // A reboot removes the run directory, so a missing PID file proves nothing after one.
    record.spec.owner == Owner::Task
        && !record.was_set_up
        && !is_missing(run_dir).await
        && is_missing(&run_dir.join(file::PID)).await
        && is_missing(&dir.join(file::EXIT)).await
}

/// Returns `true` only if the file is known not to exist.
async fn is_missing(path: &Path) -> bool {
    tokio::fs::try_exists(path).await.is_ok_and(|exists| !exists)
}

/// Waits for the container to exit, then updates its state and emits the exit events.
async fn monitor_exit(
    entry: &ContainerEntry,
    dir: PathBuf,
    run_dir: PathBuf,
    events: &broadcast::Sender<ContainerEvent>,
    volumes: &VolumeStore,
    mut oom: OomReporter,
) {
    let cgroup = entry.record().plan.cgroup.clone();
    let report_oom = || emit(events, entry, ContainerAction::OutOfMemory);

    if let Ok(mut call) = retry_transient(|| ShimCall::open(&run_dir, &Request::Wait)).await {
        let main_process = entry.live().pid.and_then(Pid::from_raw);
        let hang = hung_shim::detect(call.shim_pid(), main_process);

        tokio::select! {
            // Both a response and a closed connection indicate an exit. The details are in the exit
            // file.
            _ = call.next_response() => {}
            () = entry.shim_hung.notified() => call.kill_shim(),
            () = hang => {
                tracing::warn!(container = entry.name(), "shim has missed the exit; killing it");
                call.kill_shim();
            }
            never = oom.watch(&cgroup, report_oom) => match never {},
        }
    }

    health::save_log(entry, &dir).await;
    let status = read_exit_status(dir, run_dir, cgroup).await;
    // Unmount before the exit becomes visible, so that a replacement can mount storage that allows
    // only one user.
    volumes.unmount_plugin_volumes(&entry.id, &entry.record().plugin_volumes).await;

    {
        let mut live = entry.live();
        live.pid = None;
        live.is_paused = false;
    }
    entry.exited.send_replace(true);
    if oom.has_unreported_kill(&status) {
        report_oom();
    }

    // Update the phase first. Subscribers that see the `die` event or the health reset must already
    // observe the exited phase.
    entry.phase.send_replace(Phase::Exited(status.clone()));
    emit(events, entry, ContainerAction::Die(status.code));
    entry.last_exit.send_replace(Some(status));
    entry.health.send_replace(crate::HealthState::None);
}

/// Returns the exit status of a container after its shim has exited. If the shim wrote no status,
/// kills the container's processes and returns a status that describes the cause.
async fn read_exit_status(dir: PathBuf, run_dir: PathBuf, cgroup: String) -> ExitStatus {
    super::ipc::unmount_shm(&run_dir);
    let path = dir.join(file::EXIT);
    if let Ok(text) = retry_transient(|| async { Ok(tokio::fs::read(&path).await?) }).await
        && let Ok(status) = serde_json::from_slice::<ExitStatus>(&text)
    {
        let reason = tokio::fs::read_to_string(dir.join(EXIT_ERROR_FILE)).await.ok();
        return ExitStatus { error: status.error.or(reason), ..status };
    }

    let result = spawn_blocking(move || {
        let rebooted = !run_dir.exists();
        cgroup::kill(&cgroup);
        cgroup::remove(&cgroup).map_err(EngineError::io(format!("remove cgroup {cgroup}")))?;

        let reason = if rebooted { NODE_RESTARTED } else { "its shim was killed" };
        let status = unknown_exit(reason.to_owned());
        if let Err(error) = write_exit(&dir, &status) {
            // The status is determined again at the next daemon start.
            tracing::warn!(dir = %dir.display(), %error, "failed to write exit status");
        }
        Ok(status)
    });
    let result: Result<_, EngineError> = result.await.unwrap_or_else(|error| Err(error.into()));
    result.unwrap_or_else(|error| unknown_exit(error.to_string()))
}

/// Returns the status for a container with an unobserved exit.
fn unknown_exit(reason: String) -> ExitStatus {
    ExitStatus {
        code: UNKNOWN_EXIT_CODE,
        finished_at: now_nanos(),
        error: Some(reason),
        ..ExitStatus::default()
    }
}

/// Returns whether `name` is a valid container ID: 64 lowercase hexadecimal digits.
fn is_container_id(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
}
