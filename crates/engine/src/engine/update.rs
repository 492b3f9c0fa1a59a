//! Updates to existing containers: name, resource limits, metadata, pause state and terminal size.

use std::sync::Arc;

use tokio::task::spawn_blocking;

use super::client::send_request;
use super::create::save_record;
use super::events::{ContainerAction, emit};
use super::lifecycle::{call_error, invalid_state};
use super::{ContainerEntry, Engine};
use crate::cgroup::{freezer, running};
use crate::spec::Resources;
use crate::state::Record;
use crate::wire::{Request, TerminalSize};
use crate::{EngineError, Phase};

impl Engine {
    /// Renames a container.
    pub async fn rename(&self, id: &str, name: &str) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        let _guard = entry.op_lock.lock().await;

        // The container holds both names until the record is written.
        let old_name = entry.name();
        self.reserve_name(name, &entry.id)?;
        let result = self
            .update_record(&entry, |record| {
                for field in [&mut record.name, &mut record.spec.name, &mut record.plan.name] {
                    name.clone_into(field);
                }
            })
            .await;

        let unused_name = if result.is_ok() { old_name.as_str() } else { name };
        self.table().ids_by_name.remove(unused_name);
        result?;

        emit(&self.inner.events, &entry, ContainerAction::Rename(old_name));
        Ok(())
    }

    /// Stores opaque metadata for the container's owner, available from
    /// [`crate::ContainerState::metadata`].
    pub async fn set_metadata(
        &self,
        id: &str,
        metadata: serde_json::Value,
    ) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        let _guard = entry.op_lock.lock().await;
        self.update_record(&entry, |record| record.metadata = metadata).await
    }

    /// Assigns an image to a container that was created from bare layers. The image must consist of
    /// these layers. The spec keeps its empty image name, which hides the container from restricted
    /// callers.
    pub async fn set_image(&self, id: &str, image_id: String) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        let _guard = entry.op_lock.lock().await;
        self.update_record(&entry, |record| record.image_id = image_id).await
    }

    /// Replaces the resolv.conf(5) of a running container.
    pub async fn set_resolv_conf(&self, id: &str, text: String) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        let _guard = entry.op_lock.lock().await;

        // Write in place because the file is bind-mounted.
        let path = self.container_dir(&entry.id).join(super::resolv_conf::FILE_NAME);
        let contents = text.clone();
        spawn_blocking(move || std::fs::write(path, contents))
            .await?
            .map_err(EngineError::io("write resolv.conf"))?;

        self.update_record(&entry, |record| record.spec.resolv_conf = Some(text)).await
    }

    /// Updates a container's resource limits, including while it is running.
    pub async fn update_resources(
        &self,
        id: &str,
        resources: Resources,
    ) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        let _guard = entry.op_lock.lock().await;

        if entry.is_set_up() {
            let mut plan = entry.record().plan_with_cdi_edits();
            plan.resources.clone_from(&resources);
            let context = EngineError::io(format!("update resource limits of {}", entry.name()));
            spawn_blocking(move || running::apply_limits(&plan).map_err(context)).await??;
        }

        self.update_record(&entry, |record| {
            record.plan.resources.clone_from(&resources);
            record.spec.resources = resources;
        })
        .await?;
        emit(&self.inner.events, &entry, ContainerAction::Update);
        Ok(())
    }

    /// Updates a container's record, first on disk and then in memory.
    async fn update_record(
        &self,
        entry: &ContainerEntry,
        change: impl FnOnce(&mut Record),
    ) -> Result<(), EngineError> {
        let mut record = Record::clone(&entry.record());
        change(&mut record);

        let record = Arc::new(record);
        self.write_record(record.clone()).await?;
        *entry.record.write() = record;
        Ok(())
    }

    pub(super) async fn write_record(&self, record: Arc<Record>) -> Result<(), EngineError> {
        let dir = self.container_dir(&record.id);
        let context = EngineError::io(format!("write record of {}", record.name));
        spawn_blocking(move || save_record(&record, &dir).map_err(context)).await?
    }

    /// Pauses all processes of a running container.
    pub async fn pause(&self, id: &str) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        let _guard = entry.op_lock.lock().await;
        if *entry.phase.borrow() != Phase::Running || entry.live().is_paused {
            return Err(invalid_state(&entry, "pause"));
        }

        self.set_frozen(&entry, true).await?;
        emit(&self.inner.events, &entry, ContainerAction::Pause);
        Ok(())
    }

    /// Unpauses a paused container.
    pub async fn unpause(&self, id: &str) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        if !entry.live().is_paused {
            return Err(invalid_state(&entry, "unpause"));
        }
        self.unpause_if_paused(&entry).await
    }

    /// Unpauses the container if it is paused.
    pub(super) async fn unpause_if_paused(
        &self,
        entry: &ContainerEntry,
    ) -> Result<(), EngineError> {
        if entry.live().is_paused {
            self.set_frozen(entry, false).await?;
            emit(&self.inner.events, entry, ContainerAction::Unpause);
        }
        Ok(())
    }

    async fn set_frozen(&self, entry: &ContainerEntry, is_frozen: bool) -> Result<(), EngineError> {
        let cgroup_path = entry.record().plan.cgroup.clone();
        spawn_blocking(move || freezer::set_frozen(&cgroup_path, is_frozen))
            .await?
            .map_err(EngineError::io("freeze or thaw container"))?;
        entry.set_paused(is_frozen);
        Ok(())
    }

    /// Resizes the container's terminal.
    pub async fn resize(&self, id: &str, size: TerminalSize) -> Result<(), EngineError> {
        let entry = self.running_entry(id)?;
        let result = send_request(&self.run_dir(&entry.id), &Request::Resize(size)).await;
        result.map(drop).map_err(|error| call_error(&entry, error))
    }
}
