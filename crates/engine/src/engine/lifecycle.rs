//! Container lifecycle operations: start, kill, stop, wait and remove.

use std::future::ready;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, mem};

use swarm_shim::exit::now_nanos;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::client::{CallError, send_request};
use super::create::write_files;
use super::events::{ContainerAction, emit};
use super::{ContainerEntry, Engine, ipc};
use crate::plan::file;
use crate::spec::{RemoveVolumes, SecretEnv, StartOptions};
use crate::state::Record;
use crate::wire::Request;
use crate::{ContainerState, EngineError, ExitStatus, Phase, cgroup};

/// Default grace period for stopping a standalone container. Managers write that of a service into
/// its spec, from `swarm_api::service::defaults`.
pub const DEFAULT_STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// Time for a killed container to exit before its processes are considered stuck in the kernel.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a shim to forward a signal. Longer than the 10 s for which the shim can block while
/// it waits for a process to start.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(12);
/// Time for a shim to respond after its container was killed, before it is considered unresponsive.
const SHIM_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

impl Engine {
    /// Starts a container's command. An exited container is set up again first. That fails if the
    /// container had secrets or configs, because they are not persisted.
    pub async fn start(&self, id: &str) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        let _guard = entry.op_lock.lock().await;

        let phase = entry.phase.borrow().clone();
        match phase {
            Phase::Running => return Err(invalid_state(&entry, "start")),
            Phase::Created if entry.is_set_up() => self.check_volumes(&entry).await?,
            Phase::Exited(_) if entry.record().has_files => {
                return Err(EngineError::InvalidSpec {
                    container: entry.name(),
                    message: "secrets and configs are not persisted; recreate the container"
                        .to_owned(),
                });
            }
            _ => self.set_up(&entry, None, ready(true)).await?,
        }
        self.start_process(&entry).await
    }

    /// Sets up a standalone container with the options for this run. [`Engine::start`] then starts
    /// its command. Files referenced by `options`, such as the network namespace, must exist once
    /// `resources_ready` resolves to `true`. A value of `false` aborts the setup.
    pub async fn set_up_with(
        &self,
        id: &str,
        options: StartOptions,
        resources_ready: impl Future<Output = bool>,
    ) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        let _guard = entry.op_lock.lock().await;

        let phase = entry.phase.borrow().clone();
        match phase {
            Phase::Running => return Err(invalid_state(&entry, "start")),
            // A previous daemon was killed between setup and start. The resources of that setup no
            // longer exist, so discard it.
            Phase::Created if entry.is_set_up() => drop(self.terminate(&entry, None, None).await?),
            Phase::Created | Phase::Exited(_) => {}
        }

        let result = self.set_up(&entry, Some(options), resources_ready).await;
        if result.is_err() {
            entry.live().attach_waiters.clear();
        }
        result
    }

    async fn start_process(&self, entry: &Arc<ContainerEntry>) -> Result<(), EngineError> {
        let run_dir = self.run_dir(&entry.id);
        send_request(&run_dir, &Request::Start).await.map_err(|error| call_error(entry, error))?;

        entry.live().started_at = Some(now_nanos());
        emit(&self.inner.events, entry, ContainerAction::Start);

        // The container may already have exited.
        entry.phase.send_if_modified(|phase| {
            let created = *phase == Phase::Created;
            if created {
                *phase = Phase::Running;
            }
            created
        });
        self.start_health_checks(entry);
        Ok(())
    }

    /// Sets up the container through a new shim and connects the clients waiting for its output.
    async fn set_up(
        &self,
        entry: &Arc<ContainerEntry>,
        options: Option<StartOptions>,
        resources_ready: impl Future<Output = bool>,
    ) -> Result<(), EngineError> {
        self.check_volumes(entry).await?;
        let mut record = Record::clone(&entry.record());
        record.was_set_up = true;

        // Secrets must not reach the record.
        let mut files = Vec::new();
        let mut secret_env = SecretEnv::default();
        if let Some(mut options) = options {
            files = mem::take(&mut options.files);
            secret_env = mem::take(&mut options.secret_env);
            record.apply_start_options(options);
        }

        let engine = self.clone();
        let prepared = spawn_blocking(move || {
            // Resolve CDI devices again, because a driver update may have changed the library
            // paths.
            record.edits = engine.cdi_edits(&record.spec)?;
            super::devices::check_sources(&record.spec)
                .map_err(EngineError::invalid_spec(&record.name))?;
            engine.apply_cgroup_driver(&mut record);
            // AppArmor may have been enabled or disabled since the last run.
            record.plan.apparmor = engine.apparmor().profile_for(&record.spec);
            engine.prepare_ipc(&mut record)?;
            engine.resolve_log_attributes(&mut record)?;
            engine.prepare_run(&record).map(|()| record)
        });
        let record = Arc::new(prepared.await??);

        let mounts = self.mount_plugin_volumes(&record).await?;
        let _setting_up = self.inner.setting_up.insert(&entry.id);

        // The record only has to be on disk before the command starts, so write it concurrently.
        let (write_result, spawn_result) = tokio::join!(
            self.write_record(record.clone()),
            self.spawn_shim(&record, files, secret_env, resources_ready)
        );
        let pid = spawn_result.inspect_err(|_| self.leave_memory_group(&entry.id))?;
        mounts.keep();

        *entry.record.write() = record;
        entry.exited.send_replace(false);
        entry.phase.send_replace(Phase::Created);

        let waiters = {
            let mut live = entry.live();
            live.pid = Some(pid);
            live.started_at = None;
            mem::take(&mut live.attach_waiters)
        };
        self.spawn_exit_monitor(entry.clone());

        for waiter in waiters {
            // On failure, dropping the sender notifies the client that there is no output.
            if let Ok(call) = self.open_attach(entry).await {
                let _ = waiter.send(call);
            }
        }

        // The command must not start without a record, so the setup is undone.
        if write_result.is_err() {
            self.terminate(entry, None, None).await?;
        }
        write_result
    }

    /// Recreates the files and mounts that a previous run or a reboot removed.
    fn prepare_run(&self, record: &Record) -> Result<(), EngineError> {
        let dir = self.container_dir(&record.id);
        let run_dir = self.run_dir(&record.id);

        for name in record.volumes().filter(|name| !record.plugin_volumes.contains_key(*name)) {
            let volume = self.inner.volumes.load(name)?;
            self.inner.volumes.mount_source(&volume)?;
        }
        self.prepare_bind_sources(&record.name, &record.plan.mounts)?;

        ipc::unmount_shm(&run_dir);
        // The directory is empty before the first run, and missing after a reboot.
        if fs::read_dir(&run_dir).is_ok_and(|mut entries| entries.next().is_some()) {
            let _ = fs::remove_dir_all(&run_dir);
        }
        fs::create_dir_all(&run_dir).map_err(EngineError::io("create run directory"))?;
        ipc::mount_shm(record, &run_dir).map_err(EngineError::io("mount shared memory"))?;

        // A power loss may have truncated unsynced container files.
        swarm_disk::with_reserved_space(&dir, || write_files(record, &dir))
            .map_err(EngineError::io(format!("write files of container {}", record.name)))?;
        ignore_not_found(fs::remove_file(dir.join(super::restore::EXIT_ERROR_FILE)))
            .map_err(EngineError::io("remove exit error"))?;
        // The exit file may be missing if the disk was full.
        ignore_not_found(fs::remove_file(dir.join(file::EXIT)))
            .map_err(EngineError::io("remove exit status"))
    }

    /// Waits for the container to exit.
    pub async fn wait(&self, id: &str) -> Result<ExitStatus, EngineError> {
        let entry = self.find_entry(id)?;
        wait_for_exit(&entry).await
    }

    /// Sends a signal to the container's main process.
    pub async fn kill(&self, id: &str, signal: i32) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        if !entry.is_set_up() {
            return Err(invalid_state(&entry, "kill"));
        }
        self.send_signal(&entry, signal).await
    }

    /// Renews the container's lease: the container is killed unless this is called again within
    /// `ttl`. The shim enforces the lease even while the daemon is down. If the shim is
    /// unresponsive, the container is killed immediately.
    pub async fn renew_lease(&self, id: &str, ttl: Duration) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        // Wait at least `ttl`, so that the previous lease has expired before the container is
        // killed.
        let response_timeout = ttl.max(SIGNAL_TIMEOUT);
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);

        let run_dir = self.run_dir(&entry.id);
        let request = Request::Lease { within: ttl_ms };
        match timeout(response_timeout, send_request(&run_dir, &request)).await {
            Err(_) => self.force_terminate(&entry).await.map(drop),
            // The container has just exited.
            Ok(Ok(_) | Err(CallError::Disconnected(_))) => Ok(()),
            Ok(Err(error)) => Err(call_error(&entry, error)),
        }
    }

    async fn send_signal(&self, entry: &ContainerEntry, signal: i32) -> Result<(), EngineError> {
        let run_dir = self.run_dir(&entry.id);
        // Unpause first, because a frozen process cannot handle signals.
        self.unpause_if_paused(entry).await?;
        emit(&self.inner.events, entry, ContainerAction::Kill(signal));
        match send_request(&run_dir, &Request::Kill { signal }).await {
            Ok(_) => Ok(()),
            // The container has just exited, so the signal is not needed.
            Err(CallError::Disconnected(error)) if error.kind() != ErrorKind::TimedOut => Ok(()),
            Err(error) => Err(call_error(entry, error)),
        }
    }

    /// Runs the pre-stop hooks, sends `signal` or the container's stop signal, and kills the
    /// container if it has not exited within `grace_period`, which defaults to the spec's value, or
    /// 10 s.
    pub async fn stop(
        &self,
        id: &str,
        signal: Option<i32>,
        grace_period: Option<Duration>,
    ) -> Result<ExitStatus, EngineError> {
        let entry = self.find_entry(id)?;
        if let Phase::Exited(status) = &*entry.phase.borrow() {
            return Ok(status.clone());
        }
        if !entry.is_set_up() {
            return Ok(ExitStatus::default());
        }

        let status = self.terminate(&entry, signal, grace_period).await?;
        emit(&self.inner.events, &entry, ContainerAction::Stop);
        Ok(status)
    }

    /// Kills the container if it is running, and waits until it has exited. Unlike [`Self::stop`],
    /// emits no stop event.
    pub async fn kill_and_wait(&self, id: &str) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        if entry.is_set_up() {
            self.terminate(&entry, None, Some(Duration::ZERO)).await?;
        }
        Ok(())
    }

    /// Sends the stop signal, then `SIGKILL`, and finally kills the cgroup, until the container
    /// exits.
    async fn terminate(
        &self,
        entry: &ContainerEntry,
        signal: Option<i32>,
        grace_period: Option<Duration>,
    ) -> Result<ExitStatus, EngineError> {
        let phase = entry.phase.borrow().clone();
        let grace_period =
            grace_period.or(entry.record().spec.stop_grace).unwrap_or(DEFAULT_STOP_GRACE_PERIOD);

        // The signals to send in order, each with the time that the container has to exit.
        let mut steps = Vec::new();
        match phase {
            Phase::Exited(status) => return Ok(status),
            // The container was never started, so its process would ignore a stop signal.
            Phase::Created => {}
            Phase::Running if grace_period.is_zero() => {}
            Phase::Running => {
                let remaining = self.run_pre_stop(entry, grace_period).await;
                steps.push((signal.unwrap_or(entry.record().stop_signal), remaining));
            }
        }
        steps.push((libc::SIGKILL, KILL_TIMEOUT));

        for (signal, wait_time) in steps {
            let Ok(sent) = timeout(SIGNAL_TIMEOUT, self.send_signal(entry, signal)).await else {
                break;
            };
            sent?;
            if let Ok(status) = timeout(wait_time, wait_for_exit(entry)).await {
                return status;
            }
        }
        self.force_terminate(entry).await
    }

    /// Kills a container through its cgroup after the shim failed to stop it. An unresponsive shim
    /// is also killed, because it would hold the container's mounts and never report the exit.
    async fn force_terminate(&self, entry: &ContainerEntry) -> Result<ExitStatus, EngineError> {
        let container = entry.name();
        tracing::warn!(container, "shim failed to stop container; killing its cgroup");

        let cgroup_path = entry.record().plan.cgroup.clone();
        spawn_blocking(move || cgroup::kill(&cgroup_path)).await?;

        let run_dir = self.run_dir(&entry.id);
        if timeout(SHIM_PROBE_TIMEOUT, send_request(&run_dir, &Request::State)).await.is_err() {
            tracing::warn!(container, "shim is not responding; killing it");
            entry.shim_hung.notify_one();
        }

        let result = timeout(KILL_TIMEOUT, wait_for_exit(entry)).await;
        result.unwrap_or_else(|_| {
            let message = "processes did not exit after SIGKILL and are stuck in the kernel";
            Err(EngineError::Shim { container, message: message.to_owned() })
        })
    }

    /// Removes a container that is not running.
    pub async fn remove(&self, id: &str, volumes: RemoveVolumes) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        let _guard = entry.op_lock.lock().await;
        let phase = entry.phase.borrow().clone();
        match phase {
            Phase::Running => return Err(invalid_state(&entry, "remove")),
            Phase::Created => drop(self.stop(&entry.id, None, None).await?),
            Phase::Exited(_) => {}
        }

        let id = entry.id.clone();
        let record = entry.record();
        // Remove the volumes before the record, which is their only reference, so that a crash
        // cannot leak them.
        let volume_result = match volumes {
            RemoveVolumes::Anonymous => self.remove_volumes(&id, &record.anonymous_volumes).await,
            RemoveVolumes::Keep => Ok(()),
        };

        let engine = self.clone();
        let state = entry.state();
        spawn_blocking(move || engine.remove_files(&state)).await??;

        {
            let mut table = self.table();
            table.by_id.remove(&id);
            table.ids_by_name.remove(&record.name);
        }

        emit(&self.inner.events, &entry, ContainerAction::Destroy);
        entry.live().attach_waiters.clear();
        entry.removed.send_replace(true);
        self.inner.volumes.release(&id).await;
        volume_result
    }

    /// Removes the cgroups and the directories of a container. Performs blocking I/O.
    fn remove_files(&self, container: &ContainerState) -> Result<(), EngineError> {
        let dir = self.container_dir(&container.id);
        let run_dir = self.run_dir(&container.id);
        let context =
            |resource: &str| EngineError::io(format!("remove {resource} of {}", container.name));

        let cgroup = &container.plan().cgroup;
        cgroup::remove(cgroup).map_err(context("cgroup"))?;
        cgroup::remove(&cgroup::file_helper_cgroup(cgroup)).map_err(context("cgroup"))?;
        self.archive_log(container);
        self.release_log(container);

        // Remove this list before the record, because crash recovery deletes the listed volumes if
        // the record is missing.
        ignore_not_found(fs::remove_file(dir.join(file::VOLUMES)))
            .map_err(context("pending volume list"))?;
        ignore_not_found(fs::remove_file(dir.join(file::RECORD))).map_err(context("record"))?;

        // If the daemon crashes from here on, it removes the rest at its next startup.
        super::log_urls::remove(&dir);
        ipc::unmount_shm(&run_dir);
        swarm_disk::remove_tree(&run_dir).map_err(context("run directory"))?;
        swarm_disk::remove_tree(&dir).map_err(context("directory"))
    }

    /// Removes the anonymous volumes of the container `id`, which is being removed.
    async fn remove_volumes(&self, id: &str, names: &[String]) -> Result<(), EngineError> {
        for name in names {
            self.inner.volumes.release_for_removal(name, id);
            match self.inner.volumes.remove_anonymous(name).await {
                // The volume is missing, or is shared with another container through
                // `--volumes-from`.
                Err(EngineError::VolumeNotFound(_) | EngineError::VolumeInUse { .. }) => {}
                other => other?,
            }
        }
        Ok(())
    }
}

async fn wait_for_exit(entry: &ContainerEntry) -> Result<ExitStatus, EngineError> {
    let mut phase = entry.phase.subscribe();
    let result = phase.wait_for(|phase| matches!(phase, Phase::Exited(_))).await;
    match result.as_deref() {
        Ok(Phase::Exited(status)) => Ok(status.clone()),
        _ => Err(EngineError::NotFound(entry.id.clone())),
    }
}

fn ignore_not_found(result: std::io::Result<()>) -> std::io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Returns the error for an operation that is invalid in the container's current phase.
pub(super) fn invalid_state(entry: &ContainerEntry, operation: &'static str) -> EngineError {
    let container = entry.name();
    EngineError::InvalidState { container, state: entry.phase.borrow().as_str(), operation }
}

/// Converts a shim request error into an engine error.
pub(super) fn call_error(entry: &ContainerEntry, error: CallError) -> EngineError {
    let container = entry.name();
    match error {
        CallError::Rejected(failure) if failure.code != 0 => {
            EngineError::NotExecutable { container, message: failure.message, code: failure.code }
        }
        other => EngineError::Shim { container, message: other.to_string() },
    }
}
