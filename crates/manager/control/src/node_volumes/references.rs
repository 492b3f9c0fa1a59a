//! Finds the volumes and images that services refer to, so that nodes do not prune them.

use std::collections::BTreeMap;

use swarm_api::object::Stored;
use swarm_api::{Service, name};
use swarm_raft_store::View;
use swarm_reference::{ImageRef, is_image_id};
use swarm_rpc::{FindReferencesRequest, FindReferencesResponse};

use crate::volume::users::VolumeUsers;

/// Returns a referring service for each listed volume and image that has one.
pub(super) fn find(view: &View, request: FindReferencesRequest) -> FindReferencesResponse {
    let users = VolumeUsers::new(view);
    let volumes =
        request.volumes.into_iter().filter(|volume| name::validate_volume(volume).is_ok());
    let volumes = volumes.filter_map(|volume| {
        let service = users.of(&volume).first()?.name().to_owned();
        Some((volume, service))
    });
    let services_by_image = services_by_image(view);
    let images = request.images.into_iter().filter_map(|image| {
        let service = image_keys(&image).iter().find_map(|key| services_by_image.get(key))?;
        Some((image, (*service).to_owned()))
    });
    FindReferencesResponse { volumes: volumes.collect(), images: images.collect() }
}

/// Returns service names by the keys of their images. A rollback needs the image of the previous spec.
fn services_by_image(view: &View) -> BTreeMap<String, &str> {
    let mut services = BTreeMap::new();
    for service in view.all::<Service>() {
        let specs = service.spec.iter().chain(&service.previous_spec);
        let images = specs.filter_map(|spec| spec.container()).flat_map(|c| c.images());
        let keys = images.flat_map(image_keys);
        services.extend(keys.map(|key| (key, service.name())));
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
    let tagged = reference.tag.as_ref().map(|_| reference.tagged_name());
    // A digest identifies the content in any repository.
    tagged.into_iter().chain(reference.digest).collect()
}
