//! The deployment pipeline of `swarmctl`, GitOps and the web UI: validates a converted stack, builds and pushes its images, pins
//! the other images to digests, and applies it.

mod error;
mod images;
mod mounts;
mod pin;

use std::collections::BTreeSet;

use swarm_rpc::{ApplyStackRequest, ErrorReason, StackResult};

pub use error::DeployError;
pub use images::{BUILD_LABEL, ServiceBuild, StackBuilds};
pub use pin::ResolveImage;

use crate::Client;
use crate::error::CallError;
use crate::frontend::{Frontend, Unattended};
use crate::stack::{StackChange, list_services};

/// Settings of a deployment.
pub struct Pipeline<'a> {
    /// The client whose rights apply to the stack.
    pub client: &'a Client,
    pub frontend: &'a dyn Frontend,
    pub resolve_image: ResolveImage,
    /// The images to build. Leave it unset for a dry run.
    pub builds: Option<StackBuilds<'a>>,
}

/// A request whose images are built and pinned.
#[derive(Debug)]
pub struct Prepared {
    /// The request to commit or simulate with [`StackChange::Deploy`].
    pub request: ApplyStackRequest,
    /// Images that could not be pinned to a digest.
    pub unpinned: BTreeSet<String>,
    /// Warnings about build options, one line each.
    pub warnings: Vec<String>,
}

impl Prepared {
    /// Returns the warnings, including one for each unpinned image.
    pub fn all_warnings(&self) -> Vec<String> {
        let unpinned = self.unpinned.iter();
        let unpinned =
            unpinned.map(|image| format!("image {image} could not be pinned to a digest"));
        self.warnings.iter().cloned().chain(unpinned).collect()
    }
}

impl<'a> Pipeline<'a> {
    /// Creates a pipeline that resolves all images without user credentials and builds none.
    pub fn new(client: &'a Client) -> Self {
        Self { client, frontend: &Unattended, resolve_image: ResolveImage::Always, builds: None }
    }

    /// Builds and pins the images. Does not change the stack.
    pub async fn prepare(&self, mut request: ApplyStackRequest) -> Result<Prepared, DeployError> {
        let builds = self.builds.as_ref().filter(|builds| !builds.services.is_empty());
        let warnings = builds.map(StackBuilds::check).transpose()?.unwrap_or_default();
        if let Some(builds) = builds {
            // Builds are slow, so report an invalid stack first.
            let mut preview = request.clone();
            builds.rename(preview.spec.get_or_insert_default());
            match StackChange::Deploy(preview).validate(self.client).await {
                // The trust policy applies to the results of the builds, which the deployment checks.
                Err(CallError::Rejected(status))
                    if ErrorReason::from_status(&status) == ErrorReason::ImageUntrusted => {}
                result => result?,
            }
        }
        let spec = request.spec.get_or_insert_default();
        let existing = list_services(self.client, &spec.name).await?;
        let built_names =
            mounts::built_names(spec, builds.map_or(&[][..], |builds| builds.services));
        let built = match builds {
            Some(builds) => builds.run(self.frontend, spec, &existing).await?,
            None => BTreeSet::new(),
        };
        let services = spec.services.iter_mut().enumerate();
        let services = services.filter(|(index, _)| !built.contains(index));
        let specs = services.map(|(_, service)| service.spec.get_or_insert_default()).collect();
        let mut unpinned =
            pin::pin_images(self.client, self.frontend, specs, &existing, self.resolve_image)
                .await?;
        unpinned.extend(self.pin_mounts(spec, &built_names, &existing).await?);
        Ok(Prepared { request, unpinned, warnings })
    }

    /// Prepares and commits the request. The result includes the warnings of both steps.
    pub async fn deploy(&self, request: ApplyStackRequest) -> Result<StackResult, DeployError> {
        let prepared = self.prepare(request).await?;
        let warnings = prepared.all_warnings();
        let mut result = StackChange::Deploy(prepared.request).commit(self.client).await?;
        result.warnings = [warnings, result.warnings].concat();
        Ok(result)
    }
}
