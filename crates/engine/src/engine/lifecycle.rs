//! Starts, signals, stops and removes containers, and waits for their end.

use std::future::ready;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, mem};

use tokio::time::timeout;

use super::client::{CallError, ask};
use super::create::write_files;
use super::events::{ContainerAction, tell};
use super::{Engine, Entry, Live, blocking};
use crate::plan::file;
use crate::spec::{RemoveVolumes, SecretEnv, Surroundings};
use crate::state::{Record, now};
use crate::wire::Request;
use crate::{EngineError, ExitStatus, Phase, cgroup, removal};

/// The default grace of a stop.
pub const STOP_GRACE: Duration = Duration::from_secs(10);
/// How long a killed container may take to end. If it takes longer, its processes hang in the kernel.
const KILL_DEADLINE: Duration = Duration::from_secs(30);
/// How long a shim may take to pass a signal on. A command that cannot be started keeps it for 10 s.
const SIGNAL_DEADLINE: Duration = Duration::from_secs(12);
/// How long a shim whose container was killed may take to answer. If it takes longer, it hangs.
const SHIM_DEADLINE: Duration = Duration::from_secs(3);

impl Engine {
    /// Starts the command of a container. A container that has ended is set up again first. This is impossible if it had
    /// secrets or configs, because these were not stored.
    pub async fn start(&self, id: &str) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        let _changing = entry.changing.lock().await;
        let phase = entry.phase.borrow().clone();
        match phase {
            Phase::Running => return Err(wrong_state(&entry, "start")),
            Phase::Created if entry.is_set_up() => {}
            Phase::Exited(_) if entry.record().has_files => {
                return Err(EngineError::InvalidSpec {
                    container: entry.name(),
                    message: "its secrets and configs are not stored, create it again".to_owned(),
                });
            }
            _ => self.set_up(&entry, None, ready(true)).await?,
        }
        self.begin(&entry).await
    }

    /// Sets up a container of a user, with what it is given for this run. [`Engine::start`] then starts its command. The files of
    /// its surroundings, such as its network, need not be there before `surrounded`, which gives false if they never will.
    pub async fn set_up_in(
        &self,
        id: &str,
        with: Surroundings,
        surrounded: impl Future<Output = bool>,
    ) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        let _changing = entry.changing.lock().await;
        let phase = entry.phase.borrow().clone();
        match phase {
            Phase::Running => return Err(wrong_state(&entry, "start")),
            // A daemon that was killed has left it half started, in surroundings that are gone.
            Phase::Created if entry.is_set_up() => drop(self.end_in(&entry, None, None).await?),
            Phase::Created | Phase::Exited(_) => {}
        }
        let set_up = self.set_up(&entry, Some(with), surrounded).await;
        if set_up.is_err() {
            entry.live().listeners.clear();
        }
        set_up
    }

    async fn begin(&self, entry: &Arc<Entry>) -> Result<(), EngineError> {
        let run = self.run_dir(&entry.id);
        ask(&run, &Request::Start).await.map_err(|error| call_error(entry, error))?;
        entry.live().started_at = Some(now());
        tell(&self.inner.events, entry, ContainerAction::Start);
        // The container may have ended already.
        entry.phase.send_if_modified(|phase| {
            let created = *phase == Phase::Created;
            if created {
                *phase = Phase::Running;
            }
            created
        });
        self.check_health(entry);
        Ok(())
    }

    /// Has a shim set the container up, and connects those to it who wait for its output.
    async fn set_up(
        &self,
        entry: &Arc<Entry>,
        surroundings: Option<Surroundings>,
        surrounded: impl Future<Output = bool>,
    ) -> Result<(), EngineError> {
        let mut record = Record::clone(&entry.record());
        record.was_set_up = true;
        let (mut files, mut secret_env) = (Vec::new(), SecretEnv::default());
        if let Some(mut surroundings) = surroundings {
            files = mem::take(&mut surroundings.files);
            secret_env = mem::take(&mut surroundings.secret_env);
            record.surround(surroundings);
        }
        let engine = self.clone();
        let prepared = blocking(move || {
            // The host may have another driver since, whose libraries are elsewhere.
            record.edits = engine.edits(&record.spec)?;
            engine.prepare_again(&record).map(|()| record)
        });
        let record = Arc::new(prepared.await?);
        // Only the start itself must not come before the disk has the record.
        let (written, spawned) = tokio::join!(
            self.write_record(record.clone()),
            self.spawn_shim(&record, files, secret_env, surrounded)
        );
        let pid = spawned?;
        *entry.record.write() = record;
        entry.ended.send_replace(false);
        entry.phase.send_replace(Phase::Created);
        self.watch(entry.clone());
        let listeners = {
            let mut live = entry.live();
            *live = Live { pid: Some(pid), ..mem::take(&mut *live) };
            live.started_at = None;
            mem::take(&mut live.listeners)
        };
        for listener in listeners {
            // Without its call, the listener learns that nothing comes.
            if let Ok(call) = self.listen(entry).await {
                let _ = listener.send(call);
            }
        }
        if written.is_err() {
            self.end_in(entry, None, None).await?;
        }
        written
    }

    /// Makes the files and mounts that an earlier run or a restart of the node has removed.
    fn prepare_again(&self, record: &Record) -> Result<(), EngineError> {
        let (dir, run) = (self.dir(&record.id), self.run_dir(&record.id));
        for name in record.volumes() {
            let volume = self.inner.volumes.load(name)?;
            self.inner.volumes.content(&volume)?;
        }
        // A reboot may have removed the folder.
        let _ = fs::remove_dir_all(&run);
        fs::create_dir_all(&run).map_err(EngineError::io("make run directory"))?;
        // A power cut may have emptied files of the container that were not synced.
        swarm_room::spend(&dir, || write_files(record, &dir))
            .map_err(EngineError::io(format!("write the files of container {}", record.name)))?;
        // A full disk may have kept it from being written.
        absent(fs::remove_file(dir.join(file::EXIT))).map_err(EngineError::io("remove exit status"))
    }

    /// Waits until the container has ended.
    pub async fn wait(&self, id: &str) -> Result<ExitStatus, EngineError> {
        let entry = self.entry(id)?;
        wait_for_end(&entry).await
    }

    /// Sends a signal to the container's first process.
    pub async fn kill(&self, id: &str, signal: i32) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        if !entry.is_set_up() {
            return Err(wrong_state(&entry, "kill"));
        }
        self.signal(&entry, signal).await
    }

    /// Kills the container unless this is called again within this time. The shim does this even if the daemon does not run. If
    /// the shim hangs, it could not, so the container ends now.
    pub async fn lease(&self, id: &str, within: Duration) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        // By then the lease before this one has ended too.
        let deadline = within.max(SIGNAL_DEADLINE);
        let within = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
        let run = self.run_dir(&entry.id);
        match timeout(deadline, ask(&run, &Request::Lease { within })).await {
            Err(_) => self.end_without_shim(&entry).await.map(drop),
            // The container has just ended.
            Ok(Ok(_) | Err(CallError::Lost(_))) => Ok(()),
            Ok(Err(error)) => Err(call_error(&entry, error)),
        }
    }

    async fn signal(&self, entry: &Entry, signal: i32) -> Result<(), EngineError> {
        let run = self.run_dir(&entry.id);
        // A suspended process gets the signal when it goes on.
        self.resume(entry).await?;
        tell(&self.inner.events, entry, ContainerAction::Kill(signal));
        match ask(&run, &Request::Kill { signal }).await {
            Ok(_) => Ok(()),
            // The container has just ended, so the signal is not needed.
            Err(CallError::Lost(error)) if error.kind() != ErrorKind::TimedOut => Ok(()),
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
        let status = self.end_in(&entry, signal, grace).await?;
        tell(&self.inner.events, &entry, ContainerAction::Stop);
        Ok(status)
    }

    async fn end_in(
        &self,
        entry: &Entry,
        signal: Option<i32>,
        grace: Option<Duration>,
    ) -> Result<ExitStatus, EngineError> {
        let phase = entry.phase.borrow().clone();
        let grace = grace.or(entry.record().spec.stop_grace).unwrap_or(STOP_GRACE);
        let asked = match phase {
            Phase::Exited(status) => return Ok(status),
            // The container was never started, so its process would ignore a stop signal.
            Phase::Created => None,
            Phase::Running if grace.is_zero() => None,
            Phase::Running => Some((signal.unwrap_or(entry.record().stop_signal), grace)),
        };
        for (signal, time) in asked.into_iter().chain([(libc::SIGKILL, KILL_DEADLINE)]) {
            let Ok(sent) = timeout(SIGNAL_DEADLINE, self.signal(entry, signal)).await else {
                break;
            };
            sent?;
            if let Ok(status) = timeout(time, wait_for_end(entry)).await {
                return status;
            }
        }
        self.end_without_shim(entry).await
    }

    /// Ends a container that its shim does not end. A shim that hangs is killed too, since it would keep the container's mounts
    /// and never report the end.
    async fn end_without_shim(&self, entry: &Entry) -> Result<ExitStatus, EngineError> {
        let container = entry.name();
        tracing::warn!(container, "a container was not ended by its shim: killing its cgroup");
        let group = entry.record().plan.cgroup.clone();
        let killed = blocking(move || {
            cgroup::kill(&group);
            Ok(())
        });
        killed.await?;
        let run = self.run_dir(&entry.id);
        if timeout(SHIM_DEADLINE, ask(&run, &Request::State)).await.is_err() {
            tracing::warn!(container, "the shim of a container hangs: killing it");
            entry.shim_hangs.notify_one();
        }
        let ended = timeout(KILL_DEADLINE, wait_for_end(entry)).await;
        ended.unwrap_or_else(|_| {
            let message = "its processes hang in the kernel: they were killed and do not end";
            Err(EngineError::Shim { container, message: message.to_owned() })
        })
    }

    /// Removes a container that does not run.
    pub async fn remove(&self, id: &str, volumes: RemoveVolumes) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        let _changing = entry.changing.lock().await;
        let phase = entry.phase.borrow().clone();
        match phase {
            Phase::Running => return Err(wrong_state(&entry, "remove")),
            Phase::Created => drop(self.stop(&entry.id, None, None).await?),
            Phase::Exited(_) => {}
        }
        let id = entry.id.clone();
        let (dir, run) = (self.dir(&id), self.run_dir(&id));
        let record = entry.record();
        let (cgroup, name) = (record.plan.cgroup.clone(), record.name.clone());
        blocking(move || {
            let context = |what: &str| EngineError::io(format!("remove {what} of {name}"));
            cgroup::remove(&cgroup).map_err(context("cgroup"))?;
            cgroup::remove(&cgroup::file_helper(&cgroup)).map_err(context("cgroup"))?;
            // Without a record, the notes would mean that its volumes go too.
            absent(fs::remove_file(dir.join(file::VOLUMES))).map_err(context("notes"))?;
            // The record is removed first. After a crash, the next start removes folders without a record.
            absent(fs::remove_file(dir.join(file::RECORD))).map_err(context("record"))?;
            removal::remove(&run).map_err(context("run directory"))?;
            removal::remove(&dir).map_err(context("directory"))
        })
        .await?;
        {
            let mut table = self.table();
            table.by_id.remove(&id);
            table.names.remove(&record.name);
        }
        tell(&self.inner.events, &entry, ContainerAction::Destroy);
        entry.live().listeners.clear();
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

async fn wait_for_end(entry: &Entry) -> Result<ExitStatus, EngineError> {
    let mut phase = entry.phase.subscribe();
    let ended = phase.wait_for(|phase| matches!(phase, Phase::Exited(_))).await;
    match ended.as_deref() {
        Ok(Phase::Exited(status)) => Ok(status.clone()),
        _ => Err(EngineError::NotFound(entry.id.clone())),
    }
}

fn absent(result: std::io::Result<()>) -> std::io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// The refusal of an operation that does not fit the container's phase.
pub(super) fn wrong_state(entry: &Entry, operation: &'static str) -> EngineError {
    let container = entry.name();
    EngineError::WrongState { container, state: entry.phase.borrow().word(), operation }
}

/// Turns an error of a request to the shim into one of the engine.
pub(super) fn call_error(entry: &Entry, error: CallError) -> EngineError {
    let container = entry.name();
    match error {
        CallError::Refused(failure) if failure.code != 0 => {
            EngineError::NotExecutable { container, message: failure.message, code: failure.code }
        }
        other => EngineError::Shim { container, message: other.to_string() },
    }
}
