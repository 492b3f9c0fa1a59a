//! Fences. While an operation holds the fence of a copy, no container can start with it, even after
//! a daemon restart.

use std::fs;

use tokio::task::spawn_blocking;

use super::copy::{FENCE_FILE, read_marker, rename, write_marker};
use super::{CopyId, VolumeStore, check_name};
use crate::EngineError;

/// File that becomes the fence. It has no effect under this name.
const PREPARED_FENCE_FILE: &str = "fence.prepared";

impl VolumeStore {
    /// Checks that a container can mount the volume: it is not fenced and, if `required` is set, it
    /// is that copy.
    pub async fn check_access(
        &self,
        name: &str,
        required: Option<CopyId>,
    ) -> Result<(), EngineError> {
        let store = self.clone();
        let name = name.to_owned();
        spawn_blocking(move || store.check_access_blocking(&name, required.as_ref())).await?
    }

    pub(crate) fn check_access_blocking(
        &self,
        name: &str,
        required: Option<&CopyId>,
    ) -> Result<(), EngineError> {
        check_name(name)?;
        let lock = self.volume_lock(name);
        let _guard = lock.lock();

        if let Some(id) = required {
            self.load_copy(name, id)?;
        }
        self.check_unfenced(name)
    }

    pub(super) fn check_unfenced(&self, name: &str) -> Result<(), EngineError> {
        match self.fence_holder(name)? {
            Some(_) => Err(EngineError::VolumeFenced(name.to_owned())),
            None => Ok(()),
        }
    }

    fn fence_holder(&self, name: &str) -> Result<Option<String>, EngineError> {
        let holder = read_marker(&self.root.join(name).join(FENCE_FILE));
        holder.map_err(EngineError::io(format!("read volume {name}")))
    }

    /// Writes the fence of an operation in advance. On a filesystem without space or inodes, the
    /// operation then fails before it stops any task, instead of afterwards.
    pub async fn prepare_fence(&self, name: &str, operation_id: &str) -> Result<(), EngineError> {
        check_name(name)?;
        let path = self.root.join(name).join(PREPARED_FENCE_FILE);
        let operation_id = operation_id.to_owned();

        let written = spawn_blocking(move || write_marker(&path, &operation_id)).await?;
        written.map_err(EngineError::io(format!("prepare to fence volume {name}")))
    }

    /// Fences the copy `id`. Fails if another operation holds the fence. The caller must hold the
    /// volume's lock.
    pub(crate) fn fence(
        &self,
        name: &str,
        id: &CopyId,
        operation_id: &str,
    ) -> Result<(), EngineError> {
        self.load_copy(name, id)?;
        if self.fence_holder(name)?.is_some_and(|holder| holder != operation_id) {
            return Err(EngineError::VolumeFenced(name.to_owned()));
        }

        let fence = self.root.join(name).join(FENCE_FILE);
        let prepared = self.root.join(name).join(PREPARED_FENCE_FILE);
        let result = match read_marker(&prepared) {
            Ok(Some(holder)) if holder == operation_id => rename(&prepared, &fence),
            _ => write_marker(&fence, operation_id),
        };
        result.map_err(EngineError::io(format!("fence volume {name}")))
    }

    /// Lifts the fence if this operation holds it. The removal is not synced, because a fence that
    /// reappears is lifted again.
    pub async fn lift_fence(&self, name: &str, operation_id: &str) -> Result<(), EngineError> {
        check_name(name)?;
        let name = name.to_owned();
        let operation_id = operation_id.to_owned();

        self.modify(move |store| {
            let lock = store.volume_lock(&name);
            let _guard = lock.lock();
            if store.fence_holder(&name)? != Some(operation_id) {
                return Ok(());
            }
            fs::remove_file(store.root.join(&name).join(FENCE_FILE))
                .map_err(EngineError::io(format!("lift fence of volume {name}")))
        })
        .await
    }

    /// Calls `change` with the volume's lock held. Fails if a container that is not in `idle` uses
    /// the volume. `guards` keep those containers idle, and are released afterwards even if the
    /// caller is canceled.
    pub(crate) async fn modify_if_idle(
        &self,
        name: &str,
        idle: Vec<String>,
        guards: impl Send + 'static,
        change: impl FnOnce(&Self, &str) -> Result<(), EngineError> + Send + 'static,
    ) -> Result<(), EngineError> {
        check_name(name)?;
        let name = name.to_owned();

        self.modify(move |store| {
            let _guards = guards;
            let lock = store.volume_lock(&name);
            let _guard = lock.lock();

            match store.containers_using(&name).into_iter().find(|id| !idle.contains(id)) {
                Some(container) => Err(EngineError::VolumeInUse { volume: name, container }),
                None => change(store, &name),
            }
        })
        .await
    }
}
