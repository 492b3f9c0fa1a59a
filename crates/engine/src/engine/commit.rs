//! Creates images and layers from containers (`docker commit`).

use std::path::PathBuf;
use std::time::Duration;

use swarm_image::{Image, ImageConfig, Layer, LayerLease, NewImage};

use super::Engine;
use crate::diff::layer;
use crate::spec::ContainerSpec;
use crate::state::Record;
use crate::{EngineError, Phase};

/// Time allowed between the removal of a container's cgroup and the report of its exit.
const EXIT_REPORT_TIMEOUT: Duration = Duration::from_secs(10);

impl Engine {
    /// Creates an image from a container's image and filesystem changes, excluding volumes.
    /// Configuration that `new_image` does not specify is inherited from the container. If `pause`
    /// is set, the container is paused during the commit.
    pub async fn commit(
        &self,
        id: &str,
        new_image: NewImage,
        pause: bool,
    ) -> Result<Image, EngineError> {
        let container = self.inspect(id)?;
        let pause = pause && container.phase == Phase::Running && !container.is_paused;

        let engine = self.clone();
        // Spawn a task so that the container is unpaused even if the caller is canceled.
        let task = tokio::spawn(async move {
            let is_paused = pause && engine.pause_unless_exited(&container.id).await?;
            let result = engine.create_image(&container.record, new_image).await;
            if is_paused && let Err(error) = engine.unpause(&container.id).await {
                // The container has exited or was unpaused concurrently.
                tracing::info!(container = container.name, %error,
                    "failed to unpause container after commit");
            }
            result
        });
        task.await.map_err(|error| EngineError::io("create image")(error.into()))?
    }

    /// Pauses a container, or returns `false` if it has just exited, which also ends its writes.
    async fn pause_unless_exited(&self, id: &str) -> Result<bool, EngineError> {
        let mut phase = self.find_entry(id)?.phase.subscribe();
        let Err(error) = self.pause(id).await else { return Ok(true) };

        // The error does not prove an exit: a host without a freezer reports the same.
        let exit = phase.wait_for(|phase| *phase != Phase::Running);
        match tokio::time::timeout(EXIT_REPORT_TIMEOUT, exit).await {
            Ok(Ok(_)) => Ok(false),
            _ => Err(error),
        }
    }

    /// Returns the configuration that an image committed from the container inherits.
    pub async fn inherited_config(&self, id: &str) -> Result<ImageConfig, EngineError> {
        let record = self.inspect(id)?.record;
        let image = self.images().get(&record.image_id).await.map_err(EngineError::Image)?;
        Ok(effective_config(&record.spec, image.config))
    }

    /// Creates a layer from a container's changes on top of `parents`. Returns `None` if there are
    /// no changes. Paths in `excluded` are omitted, and modification times are clamped to
    /// `max_mtime`, in seconds since the Unix epoch.
    pub async fn commit_layer(
        &self,
        id: &str,
        parents: &[Layer],
        lease: &LayerLease,
        excluded: Vec<PathBuf>,
        max_mtime: Option<u64>,
    ) -> Result<Option<Layer>, EngineError> {
        let plan = self.inspect(id)?.record.plan.clone();
        let write = move |output| layer::write(&plan, output, &excluded, max_mtime);
        self.images().add_layer(parents, lease, write).await.map_err(EngineError::Image)
    }

    async fn create_image(
        &self,
        record: &Record,
        mut new_image: NewImage,
    ) -> Result<Image, EngineError> {
        let image = self.images().get(&record.image_id).await.map_err(EngineError::Image)?;
        let config = effective_config(&record.spec, image.config.clone());

        let origin = &mut new_image.origin;
        origin.container.clone_from(&record.id);
        origin.parent.clone_from(&image.id);
        origin.container_config = serde_json::to_value(&config).unwrap_or_default();
        origin.container_config["Image"] = record.spec.image.as_str().into();
        new_image.config = new_image.config.with_defaults(config);

        let created_by = record.plan.args.join(" ");
        let plan = record.plan.clone();
        let write = move |output| layer::write(&plan, output, &[], None);
        self.images().derive(&image, new_image, created_by, write).await.map_err(EngineError::Image)
    }
}

/// Returns the container's effective configuration as an image config.
fn effective_config(spec: &ContainerSpec, image: ImageConfig) -> ImageConfig {
    let overrides = ImageConfig {
        user: spec.user.clone().unwrap_or_default(),
        env: spec.env.clone(),
        entrypoint: spec.entrypoint.clone().unwrap_or_default(),
        cmd: spec.cmd.clone(),
        working_dir: spec.workdir.clone().unwrap_or_default(),
        labels: spec.labels.clone(),
        stop_signal: spec.stop_signal.clone().unwrap_or_default(),
        healthcheck: spec.healthcheck.as_ref().map(Into::into),
        ..ImageConfig::default()
    };

    let clears_entrypoint = spec.entrypoint.as_ref().is_some_and(Vec::is_empty);
    let mut merged = overrides.with_defaults(image);
    if clears_entrypoint {
        merged.entrypoint = Vec::new();
        merged.cmd = spec.cmd.clone();
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cleared_entrypoint_is_not_inherited() {
        let args = |text: &str| vec![text.to_owned()];
        let image =
            ImageConfig { entrypoint: args("/entry"), cmd: args("a"), ..Default::default() };
        let spec = ContainerSpec { cmd: args("b"), ..ContainerSpec::default() };
        let inherited = effective_config(&spec, image.clone());
        assert_eq!((inherited.entrypoint, inherited.cmd), (args("/entry"), args("b")));
        let cleared =
            effective_config(&ContainerSpec { entrypoint: Some(Vec::new()), ..spec }, image);
        assert_eq!((cleared.entrypoint, cleared.cmd), (Vec::new(), args("b")));
    }
}
