//! Starts, signals, stops and removes containers, and waits for their end.

use std::future::ready;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, mem};

use tokio::time::timeout;

use super::client::{CallError, send_request};
use super::create::write_files;
use super::events::{ContainerAction, emit};
use super::{Engine, Entry, LiveState, blocking};
use crate::plan::file;
use crate::spec::{RemoveVolumes, SecretEnv, StartOptions};
use crate::state::{Record, now};
use crate::wire::Request;
use crate::{EngineError, ExitStatus, Phase, cgroup, removal};

/// The default grace of a stop.
pub const STOP_GRACE: Duration = Duration::from_secs(10);
/// How long a killed container may take to end. If it takes longer, its processes hang in the kernel.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a shim may take to pass a signal on. A command that cannot be started keeps it for 10 s.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a shim whose container was killed may take to answer. If it takes longer, it hangs.
const SHIM_TIMEOUT: Duration = Duration::from_secs(3);

impl Engine {
    /// Starts the command of a container. A container that has ended is set up again first. This is impossible if it had
    /// secrets or configs, because these were not stored.
    pub async fn start(&self, id: &str) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        let _guard = entry.op_lock.lock().await;
        let phase = entry.phase.borrow().clone();
        match phase {
            Phase::Running => return Err(invalid_state(&entry, "start")),
            Phase::Created if entry.is_set_up() => {}
            Phase::Exited(_) if entry.record().has_files => {
                return Err(EngineError::InvalidSpec {
                    container: entry.name(),
                    message: "its secrets and configs are not stored, create it again".to_owned(),
                });
            }
            _ => self.set_up(&entry, None, ready(true)).await?,
        }
        self.start_process(&entry).await
    }

    /// Sets up a container of a user, with what it is given for this run. [`Engine::start`] then starts its command. The files of
    /// its surroundings, such as its network, need not be there before `surrounded`, which gives false if they never will.
    pub async fn set_up_with(
        &self,
        id: &str,
        options: StartOptions,
        env_ready: impl Future<Output = bool>,
    ) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        let _guard = entry.op_lock.lock().await;
        let phase = entry.phase.borrow().clone();
        match phase {
            Phase::Running => return Err(invalid_state(&entry, "start")),
            // A daemon that was killed has left it half started, in surroundings that are gone.
            Phase::Created if entry.is_set_up() => drop(self.terminate(&entry, None, None).await?),
            Phase::Created | Phase::Exited(_) => {}
        }
        let result = self.set_up(&entry, Some(options), env_ready).await;
        if result.is_err() {
            entry.live().attach_waiters.clear();
        }
        result
    }

    async fn start_process(&self, entry: &Arc<Entry>) -> Result<(), EngineError> {
        let run_dir = self.run_dir(&entry.id);
        send_request(&run_dir, &Request::Start).await.map_err(|error| call_error(entry, error))?;
        entry.live().started_at = Some(now());
        emit(&self.inner.events, entry, ContainerAction::Start);
        // The container may have ended already.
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

    /// Has a shim set the container up, and connects those to it who wait for its output.
    async fn set_up(
        &self,
        entry: &Arc<Entry>,
        options: Option<StartOptions>,
        env_ready: impl Future<Output = bool>,
    ) -> Result<(), EngineError> {
        let mut record = Record::clone(&entry.record());
        record.was_set_up = true;
        let (mut files, mut secret_env) = (Vec::new(), SecretEnv::default());
        if let Some(mut options) = options {
            files = mem::take(&mut options.files);
            secret_env = mem::take(&mut options.secret_env);
            record.apply_start_options(options);
        }
        let engine = self.clone();
        let prepared = blocking(move || {
            // The host may have another driver since, whose libraries are elsewhere.
            record.edits = engine.cdi_edits(&record.spec)?;
            engine.prepare_run(&record).map(|()| record)
        });
        let record = Arc::new(prepared.await?);
        // Only the start itself must not come before the disk has the record.
        let (written, spawned) = tokio::join!(
            self.write_record(record.clone()),
            self.spawn_shim(&record, files, secret_env, env_ready)
        );
        let pid = spawned?;
        *entry.record.write() = record;
        entry.exited.send_replace(false);
        entry.phase.send_replace(Phase::Created);
        self.watch(entry.clone());
        let waiters = {
            let mut live = entry.live();
            *live = LiveState { pid: Some(pid), ..mem::take(&mut *live) };
            live.started_at = None;
            mem::take(&mut live.attach_waiters)
        };
        for waiter in waiters {
            // Without its call, the listener learns that nothing comes.
            if let Ok(call) = self.open_attach(entry).await {
                let _ = waiter.send(call);
            }
        }
        if written.is_err() {
            self.terminate(entry, None, None).await?;
        }
        written
    }

    /// Makes the files and mounts that an earlier run or a restart of the node has removed.
    fn prepare_run(&self, record: &Record) -> Result<(), EngineError> {
        let (dir, run_dir) = (self.dir(&record.id), self.run_dir(&record.id));
        for name in record.volumes() {
            let volume = self.inner.volumes.load(name)?;
            self.inner.volumes.mount_source(&volume)?;
        }
        // A reboot may have removed the folder.
        let _ = fs::remove_dir_all(&run_dir);
        fs::create_dir_all(&run_dir).map_err(EngineError::io("make run directory"))?;
        // A power cut may have emptied files of the container that were not synced.
        swarm_disk::with_reserve(&dir, || write_files(record, &dir))
            .map_err(EngineError::io(format!("write the files of container {}", record.name)))?;
        // A full disk may have kept it from being written.
        ignore_not_found(fs::remove_file(dir.join(file::EXIT)))
            .map_err(EngineError::io("remove exit status"))
    }

    /// Waits until the container has ended.
    pub async fn wait(&self, id: &str) -> Result<ExitStatus, EngineError> {
        let entry = self.entry(id)?;
        wait_for_exit(&entry).await
    }

    /// Sends a signal to the container's first process.
    pub async fn kill(&self, id: &str, signal: i32) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        if !entry.is_set_up() {
            return Err(invalid_state(&entry, "kill"));
        }
        self.send_signal(&entry, signal).await
    }

    /// Kills the container unless this is called again within this time. The shim does this even if the daemon does not run. If
    /// the shim hangs, it could not, so the container ends now.
    pub async fn lease(&self, id: &str, ttl: Duration) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        // By then the lease before this one has ended too.
        let deadline = ttl.max(SIGNAL_TIMEOUT);
        let within = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        let run_dir = self.run_dir(&entry.id);
        match timeout(deadline, send_request(&run_dir, &Request::Lease { within })).await {
            Err(_) => self.force_terminate(&entry).await.map(drop),
            // The container has just ended.
            Ok(Ok(_) | Err(CallError::Disconnected(_))) => Ok(()),
            Ok(Err(error)) => Err(call_error(&entry, error)),
        }
    }

    async fn send_signal(&self, entry: &Entry, signal: i32) -> Result<(), EngineError> {
        let run_dir = self.run_dir(&entry.id);
        // A suspended process gets the signal when it goes on.
        self.resume(entry).await?;
        emit(&self.inner.events, entry, ContainerAction::Kill(signal));
        match send_request(&run_dir, &Request::Kill { signal }).await {
            Ok(_) => Ok(()),
            // The container has just ended, so the signal is not needed.
            Err(CallError::Disconnected(error)) if error.kind() != ErrorKind::TimedOut => Ok(()),
            Err(error) => Err(call_error(entry, error)),
        }
    }

    /// Sends the container `signal` or its stop signal, and kills it if it has not ended within `grace`. The default grace is
    /// that of the specification, or else 10 s.
    pub async fn stop(
        &self,
        id: &str,
        signal: Option<i32>,
        grace: Option<Duration>,
    ) -> Result<ExitStatus, EngineError> {
        let entry = self.entry(id)?;
        if let Phase::Exited(status) = &*entry.phase.borrow() {
            return Ok(status.clone());
        }
        if !entry.is_set_up() {
            return Ok(ExitStatus::default());
        }
        let status = self.terminate(&entry, signal, grace).await?;
        emit(&self.inner.events, &entry, ContainerAction::Stop);
        Ok(status)
    }

    async fn terminate(
        &self,
        entry: &Entry,
        signal: Option<i32>,
        grace: Option<Duration>,
    ) -> Result<ExitStatus, EngineError> {
        let phase = entry.phase.borrow().clone();
        let grace = grace.or(entry.record().spec.stop_grace).unwrap_or(STOP_GRACE);
        let graceful = match phase {
            Phase::Exited(status) => return Ok(status),
            // The container was never started, so its process would ignore a stop signal.
            Phase::Created => None,
            Phase::Running if grace.is_zero() => None,
            Phase::Running => Some((signal.unwrap_or(entry.record().stop_signal), grace)),
        };
        for (signal, time) in graceful.into_iter().chain([(libc::SIGKILL, KILL_TIMEOUT)]) {
            let Ok(sent) = timeout(SIGNAL_TIMEOUT, self.send_signal(entry, signal)).await else {
                break;
            };
            sent?;
            if let Ok(status) = timeout(time, wait_for_exit(entry)).await {
                return status;
            }
        }
        self.force_terminate(entry).await
    }

    /// Ends a container that its shim does not end. A shim that hangs is killed too, since it would keep the container's mounts
    /// and never report the end.
    async fn force_terminate(&self, entry: &Entry) -> Result<ExitStatus, EngineError> {
        let container = entry.name();
        tracing::warn!(container, "a container was not ended by its shim: killing its cgroup");
        let group = entry.record().plan.cgroup.clone();
        let killed = blocking(move || {
            cgroup::kill(&group);
            Ok(())
        });
        killed.await?;
        let run_dir = self.run_dir(&entry.id);
        if timeout(SHIM_TIMEOUT, send_request(&run_dir, &Request::State)).await.is_err() {
            tracing::warn!(container, "the shim of a container hangs: killing it");
            entry.shim_hung.notify_one();
        }
        let result = timeout(KILL_TIMEOUT, wait_for_exit(entry)).await;
        result.unwrap_or_else(|_| {
            let message = "its processes hang in the kernel: they were killed and do not end";
            Err(EngineError::Shim { container, message: message.to_owned() })
        })
    }

    /// Removes a container that does not run.
    pub async fn remove(&self, id: &str, volumes: RemoveVolumes) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        let _guard = entry.op_lock.lock().await;
        let phase = entry.phase.borrow().clone();
        match phase {
            Phase::Running => return Err(invalid_state(&entry, "remove")),
            Phase::Created => drop(self.stop(&entry.id, None, None).await?),
            Phase::Exited(_) => {}
        }
        let id = entry.id.clone();
        let (dir, run_dir) = (self.dir(&id), self.run_dir(&id));
        let record = entry.record();
        let (cgroup, name) = (record.plan.cgroup.clone(), record.name.clone());
        blocking(move || {
            let context = |resource: &str| EngineError::io(format!("remove {resource} of {name}"));
            cgroup::remove(&cgroup).map_err(context("cgroup"))?;
            cgroup::remove(&cgroup::file_helper(&cgroup)).map_err(context("cgroup"))?;
            // Without a record, the notes would mean that its volumes go too.
            ignore_not_found(fs::remove_file(dir.join(file::VOLUMES))).map_err(context("notes"))?;
            // The record is removed first. After a crash, the next start removes folders without a record.
            ignore_not_found(fs::remove_file(dir.join(file::RECORD))).map_err(context("record"))?;
            removal::remove(&run_dir).map_err(context("run directory"))?;
            removal::remove(&dir).map_err(context("directory"))
        })
        .await?;
        {
            let mut table = self.table();
            table.by_id.remove(&id);
            table.names.remove(&record.name);
        }
        emit(&self.inner.events, &entry, ContainerAction::Destroy);
        entry.live().attach_waiters.clear();
        entry.removed.send_replace(true);
        self.inner.volumes.release(&id).await;
        if volumes == RemoveVolumes::Anonymous {
            for name in &record.anonymous_volumes {
                match self.inner.volumes.remove(name).await {
                    // Another container has it too, by `--volumes-from`.
                    Err(EngineError::VolumeNotFound(_) | EngineError::VolumeInUse { .. }) => {}
                    other => other?,
                }
            }
        }
        Ok(())
    }
}

async fn wait_for_exit(entry: &Entry) -> Result<ExitStatus, EngineError> {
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

/// The refusal of an operation that does not fit the container's phase.
pub(super) fn invalid_state(entry: &Entry, operation: &'static str) -> EngineError {
    let container = entry.name();
    EngineError::InvalidState { container, state: entry.phase.borrow().as_str(), operation }
}

/// Turns an error of a request to the shim into one of the engine.
pub(super) fn call_error(entry: &Entry, error: CallError) -> EngineError {
    let container = entry.name();
    match error {
        CallError::Rejected(failure) if failure.code != 0 => {
            EngineError::NotExecutable { container, message: failure.message, code: failure.code }
        }
        other => EngineError::Shim { container, message: other.to_string() },
    }
}
