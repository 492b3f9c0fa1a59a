//! The deployment pipeline of `swarmctl`, GitOps and the web UI: validates a converted stack,
//! builds and pushes its images, pins the other images to digests, and applies it.

mod error;
mod images;
mod mounts;
mod pin;

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::stack::stack_inputs;
use swarm_rpc::{ApplyStackRequest, ErrorReason, GetClusterRequest, StackResult};

pub use error::DeployError;
pub use images::{BuildAuthor, ServiceBuild, StackBuilds, check_skipped_builds, find_image_users};
pub use pin::ResolveImage;

use crate::error::CallError;
use crate::frontend::{Frontend, Unattended};
use crate::stack::{StackChange, list_services};
use crate::{Client, call};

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
        let mut warnings = self.warnings.clone();
        for image in &self.unpinned {
            warnings.push(format!("image {image} could not be pinned to a digest"));
        }
        warnings
    }
}

impl<'a> Pipeline<'a> {
    /// Creates a pipeline that resolves all images without user credentials and builds none.
    pub fn new(client: &'a Client) -> Self {
        Self { client, frontend: &Unattended, resolve_image: ResolveImage::Always, builds: None }
    }

    /// Builds and pins the images. Does not change the stack.
    pub async fn prepare(&self, mut request: ApplyStackRequest) -> Result<Prepared, DeployError> {
        // A manager of version 0.1 rejects a request with fields that it does not know. That is
        // the right outcome for generated values, which it would not store.
        if let Some(spec) = &mut request.spec
            && spec.inputs.as_ref().is_some_and(|inputs| inputs.generated_variables.is_empty())
        {
            let cluster = call!(self.client, get_cluster, GetClusterRequest {})?.cluster;
            spec.inputs.take_if(|_| !cluster.as_ref().is_some_and(stack_inputs::is_supported));
        }

        let builds = self.builds.as_ref().filter(|builds| !builds.services.is_empty());
        let mut warnings = Vec::new();
        if let Some(builds) = builds {
            warnings = builds.check()?;
            self.validate_before_builds(builds, request.clone()).await?;
        }

        let stack = request.spec.get_or_insert_default();
        let existing = list_services(self.client, &stack.name).await?;

        let mut built_names = BTreeMap::new();
        let mut built_indexes = BTreeSet::new();
        if let Some(builds) = builds {
            // Mounts use the names in the Compose file, which the builds replace.
            built_names = mounts::built_names(stack, builds.services);
            built_indexes = builds.run(self.frontend, stack, &existing).await?;
        }

        let mut prebuilt = Vec::new();
        for (index, service) in stack.services.iter_mut().enumerate() {
            if !built_indexes.contains(&index) {
                prebuilt.push(service.spec.get_or_insert_default());
            }
        }
        let mut unpinned = pin::pin_images(
            self.client,
            self.frontend,
            prebuilt,
            &existing,
            self.resolve_image,
            &mut warnings,
        )
        .await?;
        unpinned.extend(self.pin_mounts(stack, &built_names, &existing, &mut warnings).await?);

        Ok(Prepared { request, unpinned, warnings })
    }

    /// Reports an invalid stack before the user has waited for its builds.
    async fn validate_before_builds(
        &self,
        builds: &StackBuilds<'_>,
        mut request: ApplyStackRequest,
    ) -> Result<(), CallError> {
        builds.rename(request.spec.get_or_insert_default());

        match StackChange::Deploy(request).validate(self.client).await {
            // The images do not exist yet. The deployment applies the trust policy to them.
            Err(CallError::Rejected(status))
                if ErrorReason::from_status(&status) == ErrorReason::ImageUntrusted =>
            {
                Ok(())
            }
            result => result,
        }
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
