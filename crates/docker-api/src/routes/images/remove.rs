//! `DELETE /images/NAME` and `POST /images/prune`

use std::collections::{HashMap, HashSet};
use std::time::SystemTime;

use axum::extract::State;
use axum::response::Json;
use swarm_api::filter::{BOOL_VALUES, is_true};
use swarm_api::time::unix_nanos;
use swarm_docker_types::image::{PruneReport, Removal};
use swarm_docker_types::non_empty;
use swarm_image::{ImageError, ImageSummary, Removed};

use super::list::created_nanos;
use super::{emit_event, find, map_not_found};
use crate::api::Api;
use crate::audit::AuditHandle;
use crate::error::Result;
use crate::query::Query;
use crate::route::Path;

/// Returns the IDs of the images that containers use.
fn used_images(api: &Api) -> HashSet<String> {
    api.engine().list().into_iter().map(|container| container.image_id).collect()
}

fn to_removal(removed: &Removed) -> Removal {
    match removed {
        Removed::Untagged(name) => Removal::Untagged(name.clone()),
        Removed::Deleted(id) => Removal::Deleted(id.clone()),
    }
}

/// Emits `untag` and `delete` events for a removed image.
fn emit_removal_events(api: &Api, id: &str, removed: &[Removed]) {
    for entry in removed {
        match entry {
            Removed::Untagged(_) => emit_event(api, "untag", id, id),
            Removed::Deleted(id) => emit_event(api, "delete", id, id),
        }
    }
}

/// Removes an image. `noprune` has no effect, because images are self-contained and have no parent images.
pub async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> Result<Json<Vec<Removal>>> {
    let id = find(&api, &name).await?.id;
    let removed = api.engine().images().remove(&name, query.flag("force"), used_images(&api)).await;
    let removed = removed.map_err(|error| map_not_found(&name, error))?;
    emit_removal_events(&api, &id, &removed);
    Ok(Json(removed.iter().map(to_removal).collect()))
}

/// Removes dangling images or, with `dangling=false`, all unused images. Images that a service refers to are kept.
pub async fn prune(
    State(api): State<Api>,
    audit: AuditHandle,
    query: Query,
) -> Result<Json<PruneReport>> {
    let filters = query.filters(&["dangling", "label", "label!", "until"])?;
    filters.validate(&[("dangling", BOOL_VALUES)])?;
    let until = filters.until()?.unwrap_or_else(|| unix_nanos(SystemTime::now()));
    let dangling_only = filters.match_any("dangling", is_true);
    let should_prune = |image: &ImageSummary| {
        (image.repo_tags.is_empty() || !dangling_only)
            && created_nanos(image.created.as_deref()) <= until
            && filters.match_prune_labels(Some(&image.labels))
    };
    let size_before = total_layer_size(&api).await?;
    let (mut removed, mut names) = (Vec::new(), Vec::new());
    let (mut candidates, used) = (api.engine().images().list().await?, used_images(&api));
    candidates.retain(|image| should_prune(image) && !used.contains(&image.id));
    let referenced = api.system_info().references.referenced_images(&candidates).await?;
    for image in candidates.iter().filter(|image| !referenced.contains(&image.id)) {
        let used = used_images(&api);
        if used.contains(&image.id) {
            continue;
        }
        match api.engine().images().remove(&image.digest, true, used).await {
            Ok(entries) => {
                emit_removal_events(&api, &image.id, &entries);
                removed.extend(entries.iter().map(to_removal));
                names.push(image.repo_tags.first().unwrap_or(&image.id).clone());
            }
            // Removed concurrently.
            Err(ImageError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    audit.set_objects("image", &names);
    let reclaimed = size_before.saturating_sub(total_layer_size(&api).await?);
    Ok(Json(PruneReport { images_deleted: non_empty(removed), space_reclaimed: reclaimed }))
}

/// Returns the total size of all layers in bytes.
async fn total_layer_size(api: &Api) -> Result<u64> {
    let mut layers = HashMap::new();
    for image in api.engine().images().list().await? {
        // Skip images that were removed concurrently.
        if let Ok(image) = api.engine().images().get(&image.digest).await {
            layers.extend(image.layers.into_iter().map(|layer| (layer.digest, layer.size)));
        }
    }
    Ok(layers.values().sum())
}
