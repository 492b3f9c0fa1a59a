//! The mounts of an existing container, as the user requested them.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use crate::ContainerState;
use crate::plan::PlanMount;
use crate::spec::{Mount, MountKind, MountOptions};

/// A mount of an existing container.
#[derive(Debug, Clone)]
pub struct ListedMount {
    /// Mounts the same source in another container. An anonymous volume has its generated name.
    pub mount: Mount,
    /// Host path of the source. Empty for a tmpfs.
    pub source: PathBuf,
}

impl ContainerState {
    /// Returns the container's mounts, including the volumes that its image declares.
    pub fn mounts(&self) -> Vec<ListedMount> {
        let requested: HashMap<&Path, &Mount> =
            self.spec().mounts.iter().map(|mount| (mount.target.as_path(), mount)).collect();

        self.plan()
            .mounts
            .iter()
            .filter_map(|planned| {
                self.list_mount(planned, requested.get(planned.target().as_path()).copied())
            })
            .filter(|listed| !listed.mount.options.is_unlisted)
            .collect()
    }

    /// Returns the IDs of the images that the container depends on.
    pub fn image_ids(&self) -> Vec<String> {
        let mounted = self.plan().mounts.iter().filter_map(PlanMount::image);
        mounted.map(|image| &image.id).chain([&self.image_id]).cloned().collect()
    }

    fn list_mount(&self, planned: &PlanMount, requested: Option<&Mount>) -> Option<ListedMount> {
        let PlanMount::Bind { source, target, read_only, volume, options, .. } = planned else {
            return Some(ListedMount { mount: requested?.clone(), source: PathBuf::new() });
        };
        if options.is_implicit {
            return None;
        }

        let Some(name) = volume else {
            let mount = requested?.clone();
            let source = match &mount.kind {
                MountKind::Bind { source, .. } => {
                    mount.options.requested_source.as_ref().unwrap_or(source)
                }
                _ => source,
            };
            return Some(ListedMount { source: source.clone(), mount });
        };

        let kind = MountKind::Volume {
            name: name.clone(),
            read_only: *read_only,
            nocopy: true,
            labels: BTreeMap::new(),
            driver: self.volume_driver(name).to_owned(),
            options: BTreeMap::new(),
        };

        let mut options = match requested {
            Some(mount) => mount.options.clone(),
            // The image declares the volume.
            None => MountOptions { mode: Some(String::new()), ..Default::default() },
        };
        options.is_anonymous = self.record.anonymous_volumes.contains(name);
        let mount = Mount { target: target.clone(), kind, options };
        Some(ListedMount { mount, source: source.clone() })
    }
}
