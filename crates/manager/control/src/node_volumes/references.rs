//! Finds the volumes and images that services refer to, so that nodes do not prune them.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::object::Stored;
use swarm_api::stack::namespace;
use swarm_api::{Node, Service, ServiceSpec, StackManifest, name};
use swarm_orchestrator::volume::users::VolumeUsers;
use swarm_raft_store::View;
use swarm_reference::{ImageRef, is_image_id};
use swarm_rpc::{FindReferencesRequest, FindReferencesResponse};

/// Returns a referring service for each listed volume and image that has one.
pub(super) fn find(view: &View, request: FindReferencesRequest) -> FindReferencesResponse {
    let mut response = FindReferencesResponse::default();

    let users = VolumeUsers::new(view);
    for volume in request.volumes {
        if name::validate_volume(&volume).is_ok()
            && let Some(service) = users.of(&volume).first().copied()
        {
            response.volumes.insert(volume, service.name().to_owned());
        }
    }

    let services_by_image = services_by_image(view, request.images_are_local);
    for image in request.images {
        if let Some(&service) = image_keys(&image).iter().find_map(|key| services_by_image.get(key))
        {
            response.images.insert(image, service.to_owned());
        }
    }

    response
}

/// Maps each of the [`image_keys`] of a service's images to the name of the service. The previous
/// spec counts too, because a rollback needs its image. Earlier revisions of services and stacks keep
/// only the images that could not be pulled again.
fn services_by_image(view: &View, images_are_local: bool) -> BTreeMap<String, &str> {
    let copies = view.all::<Node>().flat_map(|node| &node.image_copies);
    let irreplaceable: BTreeSet<&str> = copies.map(|copy| copy.reference.as_str()).collect();

    let mut revisions: Vec<(&ServiceSpec, &str)> = Vec::new();
    for manifest in view.all::<StackManifest>() {
        let stack = namespace(manifest.annotations.as_ref());
        revisions.extend(manifest.services.iter().filter_map(|s| Some((s.spec.as_ref()?, stack))));
    }

    let mut services = BTreeMap::new();
    for service in view.all::<Service>() {
        for spec in service.spec.iter().chain(&service.previous_spec) {
            let Some(container) = spec.container() else { continue };
            for key in container.images().flat_map(image_keys) {
                services.insert(key, service.name());
            }
        }
        let history = service.history.iter().filter_map(|revision| revision.spec.as_ref());
        revisions.extend(history.map(|spec| (spec, service.name())));
    }

    for (spec, name) in revisions {
        let Some(container) = spec.container() else { continue };
        let images = container.images().filter(|i| images_are_local || irreplaceable.contains(i));
        for key in images.flat_map(image_keys) {
            services.entry(key).or_insert(name);
        }
    }
    services
}

/// Returns the normalized names under which a node can store an image: by tag, by digest, or by ID.
fn image_keys(image: &str) -> Vec<String> {
    let id = image.strip_prefix("sha256:").unwrap_or(image);
    if is_image_id(id) {
        return vec![id.to_owned()];
    }

    let Ok(reference) = ImageRef::parse(image) else { return Vec::new() };
    let mut keys = Vec::new();
    if reference.tag.is_some() {
        keys.push(reference.tagged_name());
    }
    // A digest identifies the content in any repository.
    keys.extend(reference.digest);
    keys
}
