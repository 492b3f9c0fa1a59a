//! The named volumes of a task: waits for the managed ones, and records those that are created
//! empty.

use swarm_engine::EngineError;
use swarm_engine::spec::{ContainerSpec, MountKind};

use super::ContainerController;
use crate::volumes::Waiting;

impl ContainerController {
    /// Waits until the copies to which the task is bound are usable.
    pub(super) async fn wait_for_volumes(&self) {
        let on_wait = |Waiting { message, is_awaiting_commit }| {
            self.progress.send_modify(|progress| {
                progress.message = message;
                progress.is_awaiting_volumes = is_awaiting_commit;
            });
        };
        self.node.volumes.wait_for(&self.task.volumes, on_wait).await;
    }

    /// Waits until the container can start without sharing a volume with a predecessor that is
    /// still stopping.
    pub(super) async fn wait_for_volume_handover(&self) {
        let on_wait = |message: String| self.report_progress(message);
        self.node.volumes.wait_for_predecessors(&self.task, on_wait).await;
        self.wait_for_volumes().await;
    }

    /// Returns the unmanaged named volumes of `spec` that do not exist.
    pub(super) async fn missing_volumes(&self, spec: &ContainerSpec) -> Vec<String> {
        let mut missing = Vec::new();
        for mount in &spec.mounts {
            if let MountKind::Volume { name, .. } = &mount.kind
                && !spec.volume_copies.contains_key(name)
                && let Err(EngineError::VolumeNotFound(name)) =
                    self.node.engine.volumes().get(name).await
            {
                missing.push(name);
            }
        }
        missing
    }

    /// Records those of the previously `missing` volumes that now exist with local data.
    pub(super) async fn record_created_volumes(&self, missing: Vec<String>) {
        for name in missing {
            let volume = self.node.engine.volumes().get(&name).await;
            if volume.is_ok_and(|volume| !volume.is_external()) {
                self.created_volumes.lock().insert(name);
            }
        }
    }
}
