//! Fetches the images of a task: that of its container and those of its image mounts.

use std::collections::BTreeMap;

use swarm_engine::spec::{ContainerSpec, MountKind};
use swarm_image::ImageError;

use super::{ContainerController, fatal};
use crate::images::fetch::FetchError;
use crate::tasks::controller::StepError;

/// The reference to use on this node for each reference in a task's spec.
pub(super) struct FetchedImages(BTreeMap<String, String>);

impl FetchedImages {
    /// Replaces the image references in `spec`.
    pub(super) fn apply_to(&self, spec: &mut ContainerSpec) {
        self.replace(&mut spec.image);
        for mount in &mut spec.mounts {
            if let MountKind::Image { reference } = &mut mount.kind {
                self.replace(reference);
            }
        }
    }

    fn replace(&self, reference: &mut String) {
        if let Some(local) = self.0.get(reference.as_str()) {
            reference.clone_from(local);
        }
    }
}

impl ContainerController {
    /// Fetches the images that are not present on this node.
    pub(super) async fn fetch_images(&self) -> Result<FetchedImages, StepError> {
        let assignments = self.node.assignments.borrow().clone().unwrap_or_default();
        let auth = assignments.registry_auths.get(self.task.service_id()).map(|auth| &**auth);
        let references: Vec<&str> = self.container_spec()?.images().collect();

        let on_progress = |message: String| self.report_progress(message);
        let mut images = BTreeMap::new();
        for reference in references {
            let fetch = self.node.fetcher.ensure_image(&self.task, reference, auth, &on_progress);
            let local = fetch.await.map_err(|error| self.fetch_error(error))?;
            images.insert(reference.to_owned(), local);
        }
        Ok(FetchedImages(images))
    }

    fn fetch_error(&self, error: FetchError) -> StepError {
        match error {
            FetchError::Store(ImageError::InsufficientSpace(shortage)) => {
                self.disk_space_error(&shortage)
            }
            local @ FetchError::Store(_) => fatal(local),
            other => StepError::ImageUnavailable(other.to_string()),
        }
    }
}
