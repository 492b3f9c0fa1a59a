//! `/distribution`: resolves an image reference to its current digest. Clients use the digest to pin a service's image.

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Json;
use serde_json::{Value, json};
use swarm_api::{Platform, ResolveImageRequest};

use crate::api::Api;
use crate::error::Result;
use crate::registry_auth;
use crate::route::Path;

/// `GET /distribution/{name}/json`
pub async fn inspect(
    State(api): State<Api>,
    Path(reference): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Value>> {
    let auth = registry_auth::for_image(&headers, &reference)?;
    let request = ResolveImageRequest { reference, auth, local_only: false };
    let resolved = api.client().images().resolve_image(request).await?.into_inner();
    let digest = resolved.pinned.split_once('@').map_or("", |(_, digest)| digest);
    let platform = |p: &Platform| json!({"architecture": p.architecture, "os": p.os});
    Ok(Json(json!({
        "Descriptor": {"mediaType": resolved.media_type, "digest": digest, "size": resolved.size},
        "Platforms": resolved.platforms.iter().map(platform).collect::<Vec<_>>(),
    })))
}
