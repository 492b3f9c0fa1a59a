//! The container of a `RUN` step, which must not outlive its build.
//!
//! A build is canceled by dropping its future. A creation, start or removal that stopped halfway
//! would leave a container or its network namespace behind. Each therefore runs in a task that owns
//! the container, and that drops it afterward if the build no longer waits.

use std::sync::Arc;

use swarm_engine::{ContainerSpec, RemoveVolumes, Rootfs, SecretEnv, SecretFile};
use swarm_standalone::IfRunning;
use swarm_standalone::host_config::ContainerSettings;

use crate::error::Result;
use crate::mounts::RunMounts;
use crate::session::BuildSession;

/// A container that is removed on drop.
pub(crate) struct StepContainer {
    /// Keeps other builds from modifying the contexts that the container mounts.
    session: Arc<BuildSession>,
    /// The sources and locks of the mounts, which are in use until the container is gone.
    mounts: RunMounts,
    id: String,
    needs_removal: bool,
}

impl StepContainer {
    pub async fn create(
        session: Arc<BuildSession>,
        spec: ContainerSpec,
        settings: ContainerSettings,
        rootfs: Rootfs,
        mounts: RunMounts,
    ) -> Result<Self> {
        let creation = tokio::spawn(async move {
            let id = session.builder.containers.create_build_step(spec, settings, rootfs).await?.id;
            Ok(Self { session, mounts, id, needs_removal: true })
        });
        creation.await?
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    pub async fn start(self, files: Vec<SecretFile>, env: SecretEnv) -> Result<Self> {
        let start = tokio::spawn(async move {
            self.session.builder.containers.start_with_secrets(&self.id, files, env).await?;
            Ok(self)
        });
        start.await?
    }

    pub async fn remove(mut self) -> Result<()> {
        self.needs_removal = false;
        tokio::spawn(async move { remove(&self.session, &self.id).await }).await?
    }

    /// Leaves the container to the user.
    pub fn keep(mut self) {
        self.needs_removal = false;
    }
}

impl Drop for StepContainer {
    fn drop(&mut self) {
        if !self.needs_removal {
            return;
        }
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };

        let session = self.session.clone();
        let id = std::mem::take(&mut self.id);
        let mounts = std::mem::take(&mut self.mounts);
        runtime.spawn(async move {
            if let Err(error) = remove(&session, &id).await {
                tracing::warn!(container = id, %error, "failed to remove build container");
            }
            drop(mounts);
        });
    }
}

async fn remove(session: &BuildSession, id: &str) -> Result<()> {
    Ok(session.builder.containers.remove(id, IfRunning::Kill, RemoveVolumes::Anonymous).await?)
}
