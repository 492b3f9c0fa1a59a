//! Applies the node's trust policy to standalone containers. The managers admit the images of
//! tasks.

use swarm_image::{AdmissionOptions, Image, PolicyViolation};

use super::Engine;
use crate::spec::{ContainerSpec, MountKind, Owner};
use crate::{ContainerState, EngineError};

impl Engine {
    /// Checks an image of a new container, which `name` resolved to. Returns an optional warning.
    pub(super) async fn admit_image(
        &self,
        spec: &ContainerSpec,
        name: &str,
        image: &Image,
    ) -> Result<Option<String>, EngineError> {
        if spec.owner != Owner::User {
            return Ok(None);
        }
        let options = AdmissionOptions::default();
        self.images().admit(name, image, &options).await.map_err(EngineError::Image)
    }

    /// Fails if the current policy rejects an image of an existing container.
    pub async fn admit_container(&self, container: &ContainerState) -> Result<(), EngineError> {
        let options = AdmissionOptions { skip_warnings: true, ..AdmissionOptions::default() };
        let violations = self.find_violations(container, &options).await?;
        let enforced = violations
            .into_iter()
            .map(|(_, violation)| violation)
            .find(|violation| violation.is_enforced);
        self.images().enforce(enforced).map(drop).map_err(EngineError::Image)
    }

    /// Returns the names of the images of a standalone container that violate the policy, including
    /// mounted images.
    pub async fn find_violations(
        &self,
        container: &ContainerState,
        options: &AdmissionOptions,
    ) -> Result<Vec<(String, PolicyViolation)>, EngineError> {
        if container.owner() != Owner::User || container.is_build() {
            return Ok(Vec::new());
        }

        let mut violations = Vec::new();
        for (name, id) in images_of(container) {
            let violation = self.images().find_violation(name, id, None, options).await;
            if let Some(violation) = violation.map_err(EngineError::Image)? {
                violations.push((name.to_owned(), violation));
            }
        }
        Ok(violations)
    }
}

/// Returns the name and the ID of each image of a container.
fn images_of(container: &ContainerState) -> Vec<(&str, &str)> {
    let spec = container.spec();
    let mut images = vec![(spec.image.as_str(), container.image_id.as_str())];
    for planned in &container.record.plan.mounts {
        let Some(image) = planned.image() else { continue };
        let mount = spec.mounts.iter().find(|mount| mount.target == *planned.target());
        let name = match mount.map(|mount| &mount.kind) {
            Some(MountKind::Image { reference }) => reference,
            _ => &image.id,
        };
        images.push((name.as_str(), image.id.as_str()));
    }
    images
}
