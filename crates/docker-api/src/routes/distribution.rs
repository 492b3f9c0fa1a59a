//! `/distribution`: resolves an image reference to its current digest. Clients use the digest to
//! pin a service's image.

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Json;
use swarm_docker_types::image::{Descriptor, DistributionInspect, Platform};
use swarm_rpc::ResolveImageRequest;

use crate::api::Api;
use crate::error::Result;
use crate::registry_auth;
use crate::route::Path;

/// `GET /distribution/{name}/json`
pub async fn inspect(
    State(api): State<Api>,
    Path(reference): Path<String>,
    headers: HeaderMap,
) -> Result<Json<DistributionInspect>> {
    let auth = registry_auth::for_image(&headers, &reference)?;
    let request = ResolveImageRequest { reference, auth, local_only: false };
    let resolved = api.client().images().resolve_image(request).await?.into_inner();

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
