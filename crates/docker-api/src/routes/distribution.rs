//! `/distribution`: resolves an image reference to its current digest. Clients use the digest to
//! pin a service's image.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Json;
use swarm_api::{RegistryAuth, ServiceSpec};
use swarm_client::image::{Lookup, PinnedImage};
use swarm_docker_types::image::{Descriptor, DistributionInspect, Platform};
use swarm_rpc::ResolveImageRequest;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::registry_auth;
use crate::route::Path;

const OUTDATED_IMAGE_REMEDY: &str = "try again, or keep the current image by adding \
    --resolve-image changed to stack deploy, or by omitting --image from service update";

/// `GET /distribution/{name}/json`
pub async fn inspect(
    State(api): State<Api>,
    Path(reference): Path<String>,
    headers: HeaderMap,
) -> Result<Json<DistributionInspect>> {
    // Clients append the digest to the reference, and `sha256:ID@DIGEST` names no image. The status
    // and the message are Docker's.
    if swarm_reference::is_image_id(reference.trim_start_matches("sha256:")) {
        let message = "no manifest found for full image ID";
        return Err(Error::new(StatusCode::INTERNAL_SERVER_ERROR, message));
    }

    let auth = registry_auth::for_image(&headers, &reference)?;
    let request = ResolveImageRequest { reference, auth, local_only: false };
    let resolved = api.client().images().resolve_image(request).await?.into_inner();
    if let Some(message) = resolved.registry_error {
        // The client would pin its services to an image that may be older than theirs.
        return Err(Error::new(StatusCode::SERVICE_UNAVAILABLE, message));
    }

    let digest = resolved.pinned.split_once('@').map_or("", |(_, digest)| digest).to_owned();
    let platforms = resolved
        .platforms
        .into_iter()
        .map(|platform| Platform { architecture: platform.architecture, os: platform.os });
    Ok(Json(DistributionInspect {
        descriptor: Descriptor { media_type: resolved.media_type, digest, size: resolved.size },
        platforms: platforms.collect(),
    }))
}

/// Restores the digest and platforms of the `stored` spec if `spec` names the same tag, unless
/// that tag is known to have moved. Docker's client sends the bare tag if its lookup has failed,
/// which would replace all tasks. Returns a warning if the digest has been restored, and fails if
/// the registry cannot tell whether the tag has moved.
pub async fn keep_deployed_digest(
    api: &Api,
    spec: &mut ServiceSpec,
    stored: &ServiceSpec,
    auth: Option<RegistryAuth>,
) -> Result<Option<String>> {
    let Some(current) = PinnedImage::from_spec(stored) else { return Ok(None) };
    let reference = spec.container().map(|container| container.image.clone()).unwrap_or_default();
    if reference.contains('@') || !current.reference.contains('@') || !current.is_pin_of(&reference)
    {
        return Ok(None);
    }

    let request = ResolveImageRequest { reference: reference.clone(), auth, local_only: false };
    let resolved = api.client().images().resolve_image(request).await;
    let lookup = Lookup::from_result(resolved.map(|response| response.into_inner()));
    let is_deployed = true;
    lookup.require_current(&reference, is_deployed).map_err(|error| {
        let message = format!("{error}: {OUTDATED_IMAGE_REMEDY}");
        Error::new(StatusCode::SERVICE_UNAVAILABLE, message)
    })?;

    // A registry that fails intermittently may have answered this lookup but not the client's.
    if lookup.into_image().is_none_or(|found| pinned_digest(&found) != pinned_digest(&current)) {
        return Ok(None);
    }
    current.apply_to_declared(spec);
    Ok(Some(format!("image {reference} is unchanged, so the deployed digest is kept")))
}

fn pinned_digest(image: &PinnedImage) -> Option<&str> {
    image.reference.split_once('@').map(|(_, digest)| digest)
}
