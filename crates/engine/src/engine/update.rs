//! Changes containers that exist: their names, their limits, what their owners keep with them. Suspends them.

use std::sync::Arc;

use super::client::send_request;
use super::create::save_record;
use super::events::{ContainerAction, emit};
use super::lifecycle::{call_error, invalid_state};
use super::{Engine, Entry, blocking};
use crate::cgroup::running;
use crate::spec::Resources;
use crate::state::Record;
use crate::wire::{Request, TerminalSize};
use crate::{EngineError, Phase};

impl Engine {
    /// Gives a container another name.
    pub async fn rename(&self, id: &str, name: &str) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        let _guard = entry.op_lock.lock().await;
        let old_name = entry.name();
        self.reserve_name(name, &entry.id)?;
        let result = self.update_record(&entry, |record| {
            for field in [&mut record.name, &mut record.spec.name, &mut record.plan.name] {
                name.clone_into(field);
            }
        });
        let result = result.await;
        self.table().names.remove(if result.is_ok() { old_name.as_str() } else { name });
        result?;
        emit(&self.inner.events, &entry, ContainerAction::Rename(old_name));
        Ok(())
    }

    /// Has the engine keep this for the container's owner, who finds it in [`crate::ContainerState::kept`].
    pub async fn set_metadata(
        &self,
        id: &str,
        metadata: serde_json::Value,
    ) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        let _guard = entry.op_lock.lock().await;
        self.update_record(&entry, |record| record.metadata = metadata).await
    }

    /// Gives a container other limits, also while it runs.
    pub async fn update_resources(
        &self,
        id: &str,
        resources: Resources,
    ) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        let _guard = entry.op_lock.lock().await;
        if entry.is_set_up() {
            let mut plan = entry.record().edited_plan();
            plan.resources.clone_from(&resources);
            let context = EngineError::io(format!("change the limits of {}", entry.name()));
            blocking(move || running::apply_limits(&plan).map_err(context)).await?;
        }
        let change = |record: &mut Record| {
            record.plan.resources.clone_from(&resources);
            record.spec.resources = resources;
        };
        self.update_record(&entry, change).await?;
        emit(&self.inner.events, &entry, ContainerAction::Update);
        Ok(())
    }

    /// Changes the record of a container, on the disk first.
    async fn update_record(
        &self,
        entry: &Entry,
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
        let dir = self.dir(&record.id);
        let context = EngineError::io(format!("write the record of {}", record.name));
        blocking(move || save_record(&record, &dir).map_err(context)).await
    }

    /// Suspends all processes of a running container.
    pub async fn pause(&self, id: &str) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        let _guard = entry.op_lock.lock().await;
        if *entry.phase.borrow() != Phase::Running || entry.live().is_paused {
            return Err(invalid_state(&entry, "pause"));
        }
        self.freeze(&entry, true).await?;
        emit(&self.inner.events, &entry, ContainerAction::Pause);
        Ok(())
    }

    /// Lets the processes of a suspended container go on.
    pub async fn unpause(&self, id: &str) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        if !entry.live().is_paused {
            return Err(invalid_state(&entry, "unpause"));
        }
        self.resume(&entry).await
    }

    /// Lets a container go on if it is suspended.
    pub(super) async fn resume(&self, entry: &Entry) -> Result<(), EngineError> {
        if entry.live().is_paused {
            self.freeze(entry, false).await?;
            emit(&self.inner.events, entry, ContainerAction::Unpause);
        }
        Ok(())
    }

    async fn freeze(&self, entry: &Entry, is_frozen: bool) -> Result<(), EngineError> {
        let (group, context) = (entry.record().plan.cgroup.clone(), "suspend a container");
        let freeze = move || running::freeze(&group, is_frozen).map_err(EngineError::io(context));
        blocking(freeze).await?;
        entry.live().is_paused = is_frozen;
        Ok(())
    }

    /// Gives the terminal of a container another size.
    pub async fn resize(&self, id: &str, size: TerminalSize) -> Result<(), EngineError> {
        let entry = self.running_entry(id)?;
        let result = send_request(&self.run_dir(&entry.id), &Request::Resize(size)).await;
        result.map(drop).map_err(|error| call_error(&entry, error))
    }
}
