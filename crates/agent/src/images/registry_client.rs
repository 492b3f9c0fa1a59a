//! Registry lookups for the image of a service, with the credentials and restrictions that its
//! tasks have.

use swarm_api::{ImageAccess, Platform, RegistryAuth};
use swarm_image::{ImageError, ImageStore, Restriction};
use swarm_reference::ImageRef;

use super::{credentials, restriction};

/// Client for the repository of one image. Never consults local images.
pub struct RegistryClient<'a> {
    images: &'a ImageStore,
    reference: &'a ImageRef,
    auth: Option<swarm_image::RegistryAuth>,
    restriction: Option<Restriction>,
}

impl<'a> RegistryClient<'a> {
    /// Creates a client for an image of `stack`.
    pub fn new(
        images: &'a ImageStore,
        reference: &'a ImageRef,
        auth: Option<&RegistryAuth>,
        access: ImageAccess,
        stack: &str,
    ) -> Self {
        let auth = credentials::for_image(&reference.familiar(), auth);
        Self { images, reference, auth, restriction: restriction::from_access(access, stack) }
    }

    /// Lists the tags of the repository.
    pub async fn list_tags(self) -> Result<Vec<String>, ImageError> {
        self.images.list_remote_tags(self.reference, self.auth, self.restriction.as_ref()).await
    }

    /// Returns the digest to which the tag points.
    pub async fn digest(self) -> Result<String, ImageError> {
        self.images.remote_digest(self.reference, self.auth, self.restriction.as_ref()).await
    }

    /// Returns the platforms of the image.
    pub async fn platforms(self) -> Result<Vec<Platform>, ImageError> {
        let name = self.reference.familiar();
        let restriction = self.restriction.as_ref();
        let distribution = self.images.registry_distribution(&name, self.auth, restriction).await?;
        Ok(distribution.platforms.into_iter().map(to_api_platform).collect())
    }
}

pub(super) fn to_api_platform(platform: swarm_image::Platform) -> Platform {
    Platform { architecture: platform.architecture, os: platform.os }
}
