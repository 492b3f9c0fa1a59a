//! `DELETE /images/NAME` and `POST /images/prune`

use std::collections::{BTreeMap, HashMap, HashSet};

use axum::extract::State;
use axum::response::Json;
use swarm_docker_types::image::{PruneReport, Removal};
use swarm_docker_types::non_empty;
use swarm_engine::Phase;
use swarm_image::{Force, ImageError, ImageSummary, ImageUser, Removed};
use swarm_reference::ImageRef;
use swarm_spec::filter::{BOOL_VALUES, is_true};

use super::list::created_nanos;
use super::{emit_event, find, map_not_found, platform};
use crate::api::Api;
use crate::audit::AuditHandle;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::query::Query;
use crate::route::Path;

/// Maps the ID of each image in use to one of its containers, preferably a running one.
fn used_images(api: &Api) -> HashMap<String, ImageUser> {
    // Running containers are inserted last, so that they replace stopped ones.
    let mut containers = api.engine().list();
    containers.sort_by_key(|container| container.phase == Phase::Running);

    let mut users = HashMap::new();
    for container in containers {
        let is_running = container.phase == Phase::Running;
        for image in container.image_ids() {
            users.insert(image, ImageUser { container_id: container.id.clone(), is_running });
        }
    }
    users
}

fn to_removal(removed: &Removed) -> Removal {
    match removed {
        Removed::Untagged(name) => Removal::Untagged(name.clone()),
        Removed::Deleted(id) => Removal::Deleted(id.clone()),
    }
}

/// Emits `untag` and `delete` events for a removed image.
fn emit_removal_events(
    api: &Api,
    id: &str,
    labels: &BTreeMap<String, String>,
    removed: &[Removed],
) {
    for entry in removed {
        let action = if matches!(entry, Removed::Untagged(_)) { "untag" } else { "delete" };
        emit_event(api, action, id, id, labels);
    }
}

/// Removes an image. `noprune` has no effect, because images are self-contained and have no parent
/// images.
pub async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> Result<Json<Vec<Removal>>> {
    if name.trim().is_empty() {
        return Err(Error::invalid("image name cannot be blank"));
    }

    let image = find(&api, &name).await?;
    platform::check_whole_image(&api, &name, &query, "platforms").await?;
    let force = if query.flag("force") { Force::Yes } else { Force::No };
    let removed = api.engine().images().remove(&name, force, used_images(&api)).await;
    let removed = removed.map_err(|error| map_not_found(&name, error))?;

    emit_removal_events(&api, &image.id, &image.config.labels, &removed);
    Ok(Json(removed.iter().map(to_removal).collect()))
}

/// Removes dangling images or, with `dangling=false`, all unused images. Images that a service
/// refers to are kept. The spare copy of another node's tagged build is not dangling.
pub async fn prune(
    State(api): State<Api>,
    audit: AuditHandle,
    query: Query,
) -> Result<Json<PruneReport>> {
    let filters = query.filters(&["dangling", "label", "label!", "until"])?;
    filters.validate(&[("dangling", BOOL_VALUES)])?;
    let until = filters.until()?.unwrap_or(i64::MAX);
    let dangling_only = filters.match_any("dangling", is_true);

    let (_, size_before) = api.engine().images().count_and_size().await?;
    let mut candidates = api.engine().images().list().await?;
    let used = used_images(&api);
    let spares = api.engine().images().spare_digests();
    candidates.retain(|image| {
        (!dangling_only || (image.repo_tags.is_empty() && !spares.contains(&image.digest)))
&& created_nanos(image.created.as_deref()) <= until
&& filters.match_prune_labels(Some(&image.labels))
// An image that is in use can only lose its spare tags.
&& (image.repo_tags.len() > 1 || !used.contains_key(&image.id))
    });

    let referenced = api.system_info().references.referenced_images(&candidates).await?;
    candidates.retain(|image| !referenced.contains(&image.id));

    let mut removed = Vec::new();
    let mut names = Vec::new();
    for (image, entries) in candidates.iter().zip(prune_images(&api, &candidates).await?) {
        emit_removal_events(&api, &image.id, &image.labels, &entries);
        if let Some(Removed::Untagged(name) | Removed::Deleted(name)) = entries.first() {
            names.push(name.clone());
        }
        removed.extend(entries.iter().map(to_removal));
    }

    audit.set_objects("image", &names);
    let (_, size_after) = api.engine().images().count_and_size().await?;
    let reclaimed = size_before.saturating_sub(size_after);
    api.events().emit(Event::for_prune("image", reclaimed));
    Ok(Json(PruneReport { images_deleted: non_empty(removed), space_reclaimed: reclaimed }))
}

/// Deletes each image or, if a container uses it, removes its spare tags. Returns the removals of
/// each image.
async fn prune_images(api: &Api, images: &[ImageSummary]) -> Result<Vec<Vec<Removed>>> {
    let containers = api.engine().list();
    let mut names = Vec::new();
    let mut owners = Vec::new();
    for (index, image) in images.iter().enumerate() {
        let users = containers.iter().filter(|container| container.image_id == image.id);
        let used: Vec<&str> = users.map(|container| container.spec().image.as_str()).collect();
        if used.is_empty() {
            names.push((image.digest.clone(), Force::Yes));
        } else {
            let tags = spare_tags(&image.repo_tags, &used);
            names.extend(tags.into_iter().map(|tag| (tag.clone(), Force::No)));
        }
        owners.resize(names.len(), index);
    }

    let results = api.engine().images().remove_all(names, used_images(api)).await?;
    let mut removed = vec![Vec::new(); images.len()];
    for (index, result) in owners.into_iter().zip(results) {
        match result {
            Ok(entries) => removed[index].extend(entries),
            // The image was removed, or a container was created from it, concurrently.
            Err(ImageError::NotFound(_) | ImageError::Conflict(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(removed)
}

/// Returns the tags that are not among `used_names`. The image keeps at least its last tag.
fn spare_tags<'t>(tags: &'t [String], used_names: &[&str]) -> Vec<&'t String> {
    let references = used_names.iter().filter_map(|name| ImageRef::parse(name).ok());
    let used: HashSet<String> = references.map(|reference| reference.tagged_name()).collect();
    let mut spare: Vec<&String> = tags.iter().filter(|tag| !used.contains(*tag)).collect();
    if spare.len() == tags.len() {
        spare.pop();
    }
    spare
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn used_image_keeps_its_used_or_last_tag() {
        let tags = ["web:a", "web:latest", "web:z"].map(String::from);
        assert_eq!(spare_tags(&tags, &["web"]), ["web:a", "web:z"]);
        assert_eq!(spare_tags(&tags, &["0123abcd"]), ["web:a", "web:latest"]);
    }
}
