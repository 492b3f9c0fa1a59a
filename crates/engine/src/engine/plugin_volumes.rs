//! Creates and mounts the plugin volumes of a container. This is separate from resolving its other
//! mounts, which blocks a thread.

use std::collections::BTreeMap;

use swarm_image::ImageConfig;
use tokio::task::spawn_blocking;

use super::{Engine, image_volumes};
use crate::EngineError;
use crate::plan::MountedImage;
use crate::spec::{ContainerSpec, Mount, MountKind, Owner};
use crate::state::Record;
use crate::volume::{self, PluginMounts, VolumeRequest, is_local_driver};

/// The volumes of a new container that its record lists.
#[derive(Default)]
pub(super) struct ContainerVolumes {
    pub anonymous: Vec<String>,
    /// Drivers of the plugin volumes, keyed by volume name.
    pub plugin_drivers: BTreeMap<String, String>,
    /// Images of the image mounts, keyed by reference.
    pub images: BTreeMap<String, MountedImage>,
}

impl Engine {
    /// Acquires the plugin volumes of the container `id`, creating them if necessary. Anonymous
    /// ones are named in `spec`.
    pub(super) async fn create_plugin_volumes(
        &self,
        id: &str,
        spec: &mut ContainerSpec,
        image: &ImageConfig,
    ) -> Result<ContainerVolumes, EngineError> {
        add_image_volumes(spec, image);
        // A task uses only the plugin that its spec or a record names. Otherwise any plugin could
        // take over its volume.
        let search_plugins = spec.owner == Owner::User;
        let mut volumes = ContainerVolumes::default();

        for mount in &mut spec.mounts {
            let MountKind::Volume { name, driver, labels, options, .. } = &mut mount.kind else {
                continue;
            };
            let anonymous = name.is_empty();
            if anonymous && is_local_driver(driver) {
                continue;
            }

            if anonymous {
                *name = volume::anonymous_name();
                volumes.anonymous.push(name.clone());

                let engine = self.clone();
                let id = id.to_owned();
                let name = name.clone();
                spawn_blocking(move || engine.record_pending_volume(&id, &name)).await??;
            }

            volume::check_name(name)?;
            // Acquire the volume before creating it so that it cannot be removed concurrently.
            self.inner.volumes.acquire(name, id);
            let request =
                VolumeRequest { name, driver, labels, options, anonymous, search_plugins };

            if let Some(volume) = self.inner.volumes.ensure_plugin_volume(&request).await? {
                volumes.plugin_drivers.insert(volume.name, volume.driver);
            }
        }
        Ok(volumes)
    }

    /// Mounts the plugin volumes of a container for one run.
    pub(super) async fn mount_plugin_volumes(
        &self,
        record: &Record,
    ) -> Result<PluginMounts, EngineError> {
        self.inner.volumes.mount_plugin_volumes(&record.id, &record.plugin_volumes).await
    }
}

/// Adds a mount for each volume that the image declares, if the spec selects a plugin for them.
fn add_image_volumes(spec: &mut ContainerSpec, image: &ImageConfig) {
    if is_local_driver(&spec.volume_driver) {
        return;
    }
    for target in image_volumes::to_create(image, &spec.mounts) {
        spec.mounts.push(Mount::new(target, MountKind::anonymous_volume(&spec.volume_driver)));
    }
}
