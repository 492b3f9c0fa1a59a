//! Images of services: pinning to a digest, so that all nodes run the same image, and names in the
//! cluster registry.

pub mod docker_config;
mod error;
pub mod registry;
pub mod signing;
pub mod transfer;

use swarm_api::{Platform, ServiceSpec};
use swarm_reference::ImageRef;
use swarm_rpc::{ErrorReason, GetServiceRequest, ResolveImageRequest, ResolveImageResponse};

pub use error::ImageError;

use crate::frontend::Frontend;
use crate::{CallError, Client, call};

/// An image digest and its platforms, resolved from a registry or the connected node.
#[derive(Clone, Debug, PartialEq)]
pub struct PinnedImage {
    /// Image reference, including the digest.
    pub reference: String,
    pub platforms: Vec<Platform>,
}

impl From<ResolveImageResponse> for PinnedImage {
    fn from(response: ResolveImageResponse) -> Self {
        Self { reference: response.pinned, platforms: response.platforms }
    }
}

impl PinnedImage {
    /// Returns the image and platforms stored in `spec`.
    pub fn from_spec(spec: &ServiceSpec) -> Option<Self> {
        let task = spec.task.as_ref()?;
        let reference = task.container.as_ref()?.image.clone();
        let platforms = match &task.placement {
            Some(placement) => placement.platforms.clone(),
            None => Vec::new(),
        };
        Some(PinnedImage { reference, platforms })
    }

    /// Returns whether this is `image`, or `image` with a digest added.
    pub fn is_pin_of(&self, image: &str) -> bool {
        let (Ok(pinned), Ok(image)) = (ImageRef::parse(&self.reference), ImageRef::parse(image))
        else {
            return false;
        };
        pinned == image || ImageRef { digest: None, ..pinned } == image
    }

    /// Sets the image reference and platforms in `spec`.
    pub fn apply(&self, spec: &mut ServiceSpec) {
        image_mut(spec).clone_from(&self.reference);
        let task = spec.task.get_or_insert_default();
        if !self.platforms.is_empty() || task.placement.is_some() {
            task.placement.get_or_insert_default().platforms.clone_from(&self.platforms);
        }
    }

    /// Like [`Self::apply`], for a spec from a Compose file, whose `platform` takes precedence over
    /// those of the image.
    pub fn apply_to_declared(&self, spec: &mut ServiceSpec) {
        match Self::from_spec(spec) {
            Some(declared) if !declared.platforms.is_empty() => {
                image_mut(spec).clone_from(&self.reference);
            }
            _ => self.apply(spec),
        }
    }
}

/// Returns a mutable reference to the image of `spec`.
pub fn image_mut(spec: &mut ServiceSpec) -> &mut String {
    &mut spec.task.get_or_insert_default().container.get_or_insert_default().image
}

/// Returns the image mounts of `spec`.
pub fn mounts_mut(spec: &mut ServiceSpec) -> Vec<&mut swarm_api::Mount> {
    let Some(container) = spec.task.as_mut().and_then(|task| task.container.as_mut()) else {
        return Vec::new();
    };
    container
        .mounts
        .iter_mut()
        .filter(|mount| mount.r#type() == swarm_api::container::mount::Type::Image)
        .collect()
}

/// Appends `:latest` to an untagged image.
pub fn add_default_tag(spec: &mut ServiceSpec) {
    let image = image_mut(spec);
    if let Ok(parsed) = ImageRef::parse(image) {
        *image = parsed.familiar();
    }
}

/// Result of looking up an image.
#[derive(Clone, Debug, PartialEq)]
pub enum Lookup {
    Current(PinnedImage),
    /// The registry has failed, and a node has an earlier copy of the tag. It must not replace the
    /// image of a running service, which may be newer.
    Stale {
        image: PinnedImage,
        cause: String,
    },
    /// The lookup has failed, but other nodes may still be able to reach the registry.
    Failed {
        cause: String,
    },
}

/// The registry has not answered, so the image that the cluster has may not be the tag's current one.
#[derive(Debug, thiserror::Error)]
#[error("failed to look up the current image of {image}: {cause}")]
pub struct MayBeOutdated {
    image: String,
    cause: String,
}

impl Lookup {
    /// Fails if a deployment of `name` would succeed with an earlier image of that tag: a node's
    /// copy, or the one that a service keeps if `is_deployed`.
    pub fn require_current(&self, name: &str, is_deployed: bool) -> Result<(), MayBeOutdated> {
        let cause = match self {
            // A name with a digest cannot have a newer image.
            _ if name.contains('@') => return Ok(()),
            Self::Stale { cause, .. } => cause,
            Self::Failed { cause } if is_deployed => cause,
            Self::Current(_) | Self::Failed { .. } => return Ok(()),
        };
        Err(MayBeOutdated { image: name.to_owned(), cause: cause.clone() })
    }

    /// Interprets the outcome of a `ResolveImage` call.
    pub fn from_result(result: Result<ResolveImageResponse, tonic::Status>) -> Self {
        let mut response = match result {
            Ok(response) => response,
            Err(status) => return Self::Failed { cause: status.message().to_owned() },
        };
        match response.registry_error.take() {
            Some(cause) => Self::Stale { image: response.into(), cause },
            None => Self::Current(response.into()),
        }
    }

    /// Returns the image that was found, even if it is stale.
    pub fn into_image(self) -> Option<PinnedImage> {
        match self {
            Self::Current(image) | Self::Stale { image, .. } => Some(image),
            Self::Failed { .. } => None,
        }
    }

    /// Returns the warning for a service that gets this result, if it is stale.
    pub fn stale_image_warning(&self, name: &str) -> Option<String> {
        let Self::Stale { cause, .. } = self else { return None };
        Some(format!("image {name} could not be looked up, so an earlier copy is used: {cause}"))
    }
}

/// Looks up the digest of `image`. Fails only if this client is not allowed to use the image.
pub async fn look_up(
    client: &Client,
    frontend: &dyn Frontend,
    image: &str,
) -> Result<Lookup, CallError> {
    let auth = frontend.registry_auth(image).await;
    let request = ResolveImageRequest { reference: image.to_owned(), auth, local_only: false };

    match client.images().resolve_image(request).await.map(tonic::Response::into_inner) {
        Err(status) if is_denied(&status) => Err(CallError::Rejected(status)),
        result => Ok(Lookup::from_result(result)),
    }
}

/// Returns whether the cluster, and not the registry, has denied a lookup.
fn is_denied(status: &tonic::Status) -> bool {
    matches!(ErrorReason::from_status(status), ErrorReason::ImageDenied | ErrorReason::RoleDenied)
}

/// Returns whether `service`, whose image is `current`, would stay on an earlier image if its tag has
/// moved. That is not so if its tasks have yet to pull the tag.
pub async fn is_deployed(
    client: &Client,
    service: &str,
    current: &PinnedImage,
) -> Result<bool, CallError> {
    if current.reference.contains('@') {
        return Ok(true);
    }
    let request = GetServiceRequest { service: service.to_owned() };
    let counts = call!(client, get_service, request)?.counts;
    Ok(counts.is_some_and(|counts| counts.running > 0))
}

/// Like [`look_up`], for an image that replaces no other.
pub async fn resolve(
    client: &Client,
    frontend: &dyn Frontend,
    image: &str,
) -> Result<Option<PinnedImage>, CallError> {
    Ok(look_up(client, frontend, image).await?.into_image())
}

/// Resolves `image` among the images of the connected node, without contacting a registry.
pub async fn resolve_local(client: &Client, image: &str) -> Option<PinnedImage> {
    let request = ResolveImageRequest { reference: image.to_owned(), auth: None, local_only: true };
    let response = client.images().resolve_image(request).await.ok()?;
    Some(response.into_inner().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinned_image_round_trips_with_platforms() {
        let platform = Platform { architecture: "amd64".into(), os: "linux".into() };
        let pinned = PinnedImage { reference: "web:1@sha256:0".into(), platforms: vec![platform] };
        let mut spec = ServiceSpec::default();
        pinned.apply(&mut spec);
        assert_eq!(PinnedImage::from_spec(&spec), Some(pinned));
    }

    #[test]
    fn earlier_image_of_a_tag_is_not_accepted_as_current() {
        let image = PinnedImage { reference: "web:1@sha256:0".into(), platforms: Vec::new() };
        let stale = Lookup::Stale { image: image.clone(), cause: "timeout".into() };
        let failed = Lookup::Failed { cause: "timeout".into() };
        for (lookup, name, expected) in [
            (&Lookup::Current(image), "web:1", [true, true]),
            (&stale, "web:1", [false, false]),
            (&failed, "web:1", [true, false]),
            (&failed, "web@sha256:0", [true, true]),
        ] {
            let is_accepted =
                [false, true].map(|is_deployed| lookup.require_current(name, is_deployed).is_ok());
            assert_eq!(is_accepted, expected, "{lookup:?}");
        }
    }

    #[test]
    fn denial_by_role_is_no_failure_of_the_registry() {
        let by_role = ErrorReason::RoleDenied.status(tonic::Code::PermissionDenied, "viewer", "");
        assert!(is_denied(&by_role));
        assert!(!is_denied(&tonic::Status::permission_denied("login failed")));
    }

    #[test]
    fn untagged_image_defaults_to_latest() {
        let mut spec = ServiceSpec::default();
        *image_mut(&mut spec) = "web".into();
        add_default_tag(&mut spec);
        assert_eq!(image_mut(&mut spec), "web:latest");
    }
}
