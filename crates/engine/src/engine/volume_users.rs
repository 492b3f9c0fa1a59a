//! Operations on a managed volume that must be atomic with respect to the containers that use it.
//!
//! A container checks its volumes while it holds its `op_lock` or, during creation, after it has
//! acquired them. An operation holds the `op_lock` of every user, and fails if a user is still
//! being created.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::OwnedMutexGuard;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::client::send_request;
use super::events::{ContainerAction, emit};
use super::{ContainerEntry, Engine};
use crate::cgroup::freezer;
use crate::plan::file::PAUSE_MARKER;
use crate::spec::{ContainerSpec, MountKind};
use crate::volume::{self, CopyId};
use crate::wire::Request;
use crate::{ContainerState, EngineError, Phase};

/// Time to wait for another operation on a container, such as a start or a `cp`, before its volumes
/// count as in use.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// The containers that use a volume. None of them can be started, paused or removed while this
/// value exists.
struct LockedUsers {
    entries: Vec<Arc<ContainerEntry>>,
    _guards: Vec<OwnedMutexGuard<()>>,
}

impl LockedUsers {
    fn ids(&self) -> Vec<String> {
        self.entries.iter().map(|entry| entry.id.clone()).collect()
    }
}

/// Keeps the running containers of some volumes paused. They are unpaused on drop, when the engine is
/// next opened, or by their shims at the time limit, whichever is first.
pub struct VolumePause {
    engine: Engine,
    volumes: Vec<String>,
    users: LockedUsers,
    /// Containers that were running or paused at the beginning.
    running: Vec<Arc<ContainerEntry>>,
    /// The subset of `running` that must be unpaused.
    paused: Vec<Arc<ContainerEntry>>,
    /// Time from which the shims may have unpaused the containers.
    deadline: Instant,
}

impl VolumePause {
    /// Returns whether no container has been able to write to the volumes. Stopping a container
    /// unpauses it.
    pub fn is_intact(&self) -> bool {
        Instant::now() < self.deadline
            && self.running.iter().all(|entry| entry.live().is_paused)
            && self.engine.users_of(&self.volumes).into_keys().eq(self.users.ids())
    }

    fn pause_all(&mut self) -> std::io::Result<()> {
        for entry in self.running.iter().filter(|entry| !entry.live().is_paused) {
            self.paused.push(entry.clone());
            std::fs::write(self.engine.pause_marker(&entry.id), "")?;
            freezer::set_frozen(&entry.record().plan.cgroup, true)?;
            entry.set_paused(true);
            emit(&self.engine.inner.events, entry, ContainerAction::Pause);
        }
        Ok(())
    }
}

impl Drop for VolumePause {
    /// Unpauses synchronously, because a spawned task would not run if the daemon is stopping.
    fn drop(&mut self) {
        for entry in &self.paused {
            self.engine.end_volume_pause(entry);
        }
    }
}

impl Engine {
    /// Returns the containers that mount the volume and are running or paused.
    pub fn running_containers_using(&self, name: &str) -> Vec<ContainerState> {
        let users = self.inner.volumes.containers_using(name);
        let states = users.iter().filter_map(|id| self.inspect(id).ok());
        states.filter(|state| state.phase == Phase::Running).collect()
    }

    /// Fences the copy `id` for an operation. Fails with [`EngineError::VolumeInUse`] if a
    /// container can write to it.
    pub async fn fence_volume(
        &self,
        name: &str,
        id: &CopyId,
        operation_id: &str,
    ) -> Result<(), EngineError> {
        let users = self.lock_users(&[name], is_running).await?;
        let id = id.clone();
        let operation_id = operation_id.to_owned();
        self.inner
            .volumes
            .modify_if_idle(name, users.ids(), users, move |store, name| {
                store.fence(name, &id, &operation_id)
            })
            .await
    }

    /// Moves the outdated copy `id` out of the volume namespace. Fails if a container has mounted
    /// it. Exited containers keep their reference to the name.
    pub async fn retire_copy(&self, name: &str, id: &CopyId) -> Result<(), EngineError> {
        let users = self.lock_users(&[name], ContainerEntry::is_set_up).await?;
        let id = id.clone();
        self.inner
            .volumes
            .modify_if_idle(name, users.ids(), users, move |store, name| store.retire(name, &id))
            .await
    }

    /// Makes the sealed copy `id` the volume `name`. An unrelated volume of that name becomes
    /// `NAME.replaced-TIMESTAMP`. Fails if a container has mounted it.
    pub async fn promote_copy(&self, name: &str, id: &CopyId) -> Result<(), EngineError> {
        let users = self.lock_users(&[name], ContainerEntry::is_set_up).await?;
        let id = id.clone();
        self.inner
            .volumes
            .modify_if_idle(name, users.ids(), users, move |store, name| store.promote(name, &id))
            .await
    }

    /// Pauses all running containers that use one of the volumes, for at most `limit`.
    pub async fn pause_volume_users(
        &self,
        names: &[&str],
        limit: Duration,
    ) -> Result<VolumePause, EngineError> {
        let users = self.lock_users(names, |_| false).await?;
        let running = users.entries.iter().filter(|entry| is_running(entry)).cloned().collect();
        let mut pause = VolumePause {
            engine: self.clone(),
            volumes: names.iter().map(|&name| name.to_owned()).collect(),
            users,
            running,
            paused: Vec::new(),
            deadline: Instant::now() + limit,
        };

        // A shim from before an upgrade rejects the request. Its container then depends on the
        // restart of a daemon that has died.
        let request = Request::Thaw { after: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX) };
        for entry in &pause.running {
            if send_request(&self.run_dir(&entry.id), &request).await.is_err() {
                tracing::warn!(container = entry.name(), "failed to limit the container's pause");
            }
        }

        let paused = spawn_blocking(move || pause.pause_all().map(|()| pause)).await?;
        paused.map_err(EngineError::io(format!(
            "pause the containers of volume {}",
            names.join(", ")
        )))
    }

    /// Unpauses the container if a [`VolumePause`] paused it. Performs blocking I/O.
    pub(super) fn end_volume_pause(&self, entry: &ContainerEntry) {
        let marker = self.pause_marker(&entry.id);
        if !marker.exists() {
            return;
        }

        if entry.is_set_up()
            && let Err(error) = freezer::set_frozen(&entry.record().plan.cgroup, false)
        {
            return tracing::warn!(container = entry.name(), %error, "failed to unpause container");
        }
        if std::mem::take(&mut entry.live().is_paused) {
            emit(&self.inner.events, entry, ContainerAction::Unpause);
        }

        // The container's next start also removes the marker.
        let _ = std::fs::remove_file(marker);
    }

    fn pause_marker(&self, id: &str) -> PathBuf {
        self.run_dir(id).join(PAUSE_MARKER)
    }

    /// Returns the IDs of the containers that use the volumes, each with one of those volumes.
    fn users_of(&self, names: &[impl AsRef<str>]) -> BTreeMap<String, String> {
        let mut users = BTreeMap::new();
        for name in names.iter().map(AsRef::as_ref) {
            for id in self.inner.volumes.containers_using(name) {
                users.insert(id, name.to_owned());
            }
        }
        users
    }

    /// Locks the containers that use the volumes, in the order of their IDs. Fails if `is_busy` is
    /// true for one of them.
    async fn lock_users(
        &self,
        names: &[&str],
        is_busy: fn(&ContainerEntry) -> bool,
    ) -> Result<LockedUsers, EngineError> {
        let mut entries = Vec::new();
        let mut guards = Vec::new();

        for (id, volume) in self.users_of(names) {
            let in_use = |container| EngineError::VolumeInUse { volume: volume.clone(), container };

            // A user without an entry is still being created.
            let entry = self.find_entry(&id).map_err(|_| in_use(id))?;
            match timeout(LOCK_TIMEOUT, entry.op_lock.lock()).await {
                Ok(guard) if !is_busy(&entry) => guards.push(guard),
                _ => return Err(in_use(entry.name())),
            }
            entries.push(entry);
        }
        Ok(LockedUsers { entries, _guards: guards })
    }

    /// Acquires and checks the named volumes of a new container. A required copy can then no longer
    /// be removed, so it is never created empty. Performs blocking I/O.
    pub(super) fn claim_volumes(&self, id: &str, spec: &ContainerSpec) -> Result<(), EngineError> {
        for mount in &spec.mounts {
            if let MountKind::Volume { name, .. } = &mount.kind
                && !name.is_empty()
            {
                volume::check_name(name)?;
                self.inner.volumes.acquire(name, id);
                self.inner.volumes.check_access_blocking(name, spec.volume_copies.get(name))?;
            }
        }
        Ok(())
    }

    /// Fails if a volume of the container is fenced or is not the required copy. The caller must
    /// hold the `op_lock`.
    pub(super) async fn check_volumes(&self, entry: &ContainerEntry) -> Result<(), EngineError> {
        let record = entry.record();
        let names: Vec<&String> = record.volumes().collect();
        for name in names {
            let required = record.spec.volume_copies.get(name).cloned();
            self.inner.volumes.check_access(name, required).await?;
        }
        Ok(())
    }
}

fn is_running(entry: &ContainerEntry) -> bool {
    *entry.phase.borrow() == Phase::Running
}
