//! `DELETE /images/NAME` and `POST /images/prune`

use std::collections::{HashMap, HashSet};
use std::time::SystemTime;

use axum::extract::{Path, State};
use axum::response::Json;
use serde_json::{Value, json};
use swarm_api::time::nanos_of;
use swarm_engine::image::{ImageError, ImageSummary, Removed};

use super::list::nanos;
use super::{find, missing, tell};
use crate::api::Api;
use crate::error::Result;
use crate::query::{Query, TRUTH, is_true};
use crate::record::Audit;

/// Ids of the images that containers use.
fn used(api: &Api) -> HashSet<String> {
    api.engine().list().into_iter().map(|container| container.image_id).collect()
}

fn shown(removed: &Removed) -> Value {
    match removed {
        Removed::Untagged(name) => json!({ "Untagged": name }),
        Removed::Deleted(id) => json!({ "Deleted": id }),
    }
}

/// Tells of each name that the image has lost, and of its end.
fn tell_removed(api: &Api, id: &str, removed: &[Removed]) {
    for step in removed {
        match step {
            Removed::Untagged(_) => tell(api, "untag", id, id),
            Removed::Deleted(id) => tell(api, "delete", id, id),
        }
    }
}

/// Every image has all of its layers, so none has parents that `noprune` could keep.
pub async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> Result<Json<Value>> {
    let id = find(&api, &name).await?.id;
    let removed = api.engine().images().remove(&name, query.flag("force"), used(&api)).await;
    let removed = removed.map_err(|error| missing(&name, error))?;
    tell_removed(&api, &id, &removed);
    Ok(Json(removed.iter().map(shown).collect()))
}

/// Removes images without names, or all that no container uses.
pub async fn prune(State(api): State<Api>, audit: Audit, query: Query) -> Result<Json<Value>> {
    let filters = query.filters(&["dangling", "label", "label!", "until"])?;
    filters.check(&[("dangling", TRUTH)])?;
    let until = filters.until()?.unwrap_or_else(|| nanos_of(SystemTime::now()));
    let only_nameless = filters.allow("dangling", is_true);
    let goes = |image: &ImageSummary| {
        (image.repo_tags.is_empty() || !only_nameless)
            && nanos(image.created.as_deref()) <= until
            && filters.prune_labels(Some(&image.labels))
    };
    let before = size(&api).await?;
    let (mut removed, mut names) = (Vec::new(), Vec::new());
    for image in api.engine().images().list().await?.iter().filter(|image| goes(image)) {
        let used = used(&api);
        if used.contains(&image.id) {
            continue;
        }
        match api.engine().images().remove(&image.digest, true, used).await {
            Ok(steps) => {
                tell_removed(&api, &image.id, &steps);
                removed.extend(steps.iter().map(shown));
                names.push(image.repo_tags.first().unwrap_or(&image.id).clone());
            }
            // Somebody else has removed it.
            Err(ImageError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    audit.set_objects("image", &names);
    let reclaimed = before.saturating_sub(size(&api).await?);
    let removed = Some(removed).filter(|removed| !removed.is_empty());
    Ok(Json(json!({ "ImagesDeleted": removed, "SpaceReclaimed": reclaimed })))
}

/// Bytes of all layers.
async fn size(api: &Api) -> Result<u64> {
    let mut layers = HashMap::new();
    for image in api.engine().images().list().await? {
        // One that was removed meanwhile takes nothing any more.
        if let Ok(image) = api.engine().images().get(&image.digest).await {
            layers.extend(image.layers.into_iter().map(|layer| (layer.digest, layer.size)));
        }
    }
    Ok(layers.values().sum())
}
