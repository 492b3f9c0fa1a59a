//! Keeps a standalone container from becoming a second writer of a task's volume.
//!
//! `docker run -v shop_data:/data postgres` would start another server on the files of the running
//! database. The managers never see that request, so the node applies their rule: different programs
//! may share a volume, and the same program needs an acceptance.

use std::collections::BTreeSet;
use std::path::PathBuf;

use swarm_api::container::mount::SHARING_LABEL;
use swarm_engine::spec::MountKind;
use swarm_engine::{ContainerState, Owner};
use swarm_spec::volume::accept::{self, Danger, EffectName};

use crate::containers::Containers;
use crate::error::{ContainersError, Result};

impl Containers {
    /// Fails if a running task has the container's image and program, and writes to one of the
    /// container's volumes at the same path.
    pub(crate) async fn check_no_second_writer(&self, container: &ContainerState) -> Result<()> {
        let accepted = accept::from_labels(container.labels()).unwrap_or_default();
        for mount in exclusive_volumes(container) {
            let volume = &mount.0;
            let name = EffectName::new(Danger::SecondWriter, volume);

            for task in self.inner.engine.running_containers_using(volume) {
                let is_duplicate = task.owner() == Owner::Task
                    && !accepted.contains(&name)
                    && task.plan().args.first() == container.plan().args.first()
                    && exclusive_volumes(&task).contains(&mount);

                if is_duplicate && self.have_same_image(&task, container).await {
                    return Err(ContainersError::InvalidState(format!(
                        "task {} already runs this image on volume {volume}, and two database \
                         servers on the same files corrupt them: use exec, mount the volume \
                         read-only, or add the label {}={name}",
                        task.name,
                        accept::LABEL
                    )));
                }
            }
        }
        Ok(())
    }

    /// Another tag of a repository counts as the same image.
    async fn have_same_image(&self, first: &ContainerState, second: &ContainerState) -> bool {
        first.image_id == second.image_id
            || !self.repositories(first).await.is_disjoint(&self.repositories(second).await)
    }

    async fn repositories(&self, container: &ContainerState) -> BTreeSet<String> {
        let Ok(image) = self.inner.engine.images().get(&container.image_id).await else {
            return BTreeSet::new();
        };
        let tagged = image.repo_tags.iter().filter_map(|name| name.rsplit_once(':'));
        let pinned = image.repo_digests.iter().filter_map(|name| name.split_once('@'));
        tagged.chain(pinned).map(|(repository, _)| repository.to_owned()).collect()
    }
}

/// Returns the name and the path of each writable volume that is not declared as shared.
fn exclusive_volumes(container: &ContainerState) -> Vec<(String, PathBuf)> {
    let mut volumes = Vec::new();
    for listed in container.mounts() {
        if let MountKind::Volume { name, read_only: false, labels, .. } = listed.mount.kind
            && labels.get(SHARING_LABEL).is_none_or(|value| value != "all")
        {
            volumes.push((name, listed.mount.target));
        }
    }
    volumes
}
