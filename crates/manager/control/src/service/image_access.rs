//! Records whether an operator selected a service's images, so that nodes can restrict where each
//! one is fetched from.
//!
//! There is one record per image reference, and it is kept as long as a rollback could restore that
//! image. An unchanged image keeps its record regardless of which client updates the service.

use swarm_access::error::ApiError;
use swarm_api::image_access::ImagePolicy;
use swarm_api::{ApiClient, ContainerSpec, ImageAccess, Service, ServiceSpec};
use swarm_raft_store::View;
use swarm_reference::ImageRef;

use crate::context::{ControlContext, stored_cluster};
use crate::operator::ownership::Stacks;
use crate::operator::restricted_client;

/// Updates `service.image_access` for a service that is about to be written. `view` still shows its
/// stored version, if any.
///
/// Fails if an operator selects a repository of the cluster registry that is not allowed.
pub fn update_records(
    context: &ControlContext,
    view: &View,
    service: &mut Service,
    is_rollback: bool,
) -> Result<(), ApiError> {
    let stored = view.get::<Service>(service.id());
    let stored_images: Vec<&str> = stored.into_iter().flat_map(current_images).collect();
    let added: Vec<String> = current_images(service)
        .filter(|image| !stored_images.contains(image))
        .map(str::to_owned)
        .collect();

    for image in added {
        // The trust policy may have replaced the tag that the client selected with a digest, so
        // `image` can differ from `selected`. The access is decided for `selected`, and then copied
        // to `image`.
        let selected = context.admission().unpinned(&image).unwrap_or_else(|| image.clone());

        if !stored_images.contains(&selected.as_str()) {
            if let Some(operator) = restricted_client(context.client.as_ref()) {
                record_operator_image(operator, view, stored, service, &selected)?;
            } else if !is_rollback {
                // An admin who selects the image lifts the restrictions of an earlier operator.
                service.image_access.retain(|name, _| *name != selected && *name != image);
            }
        }

        if let Some(access) = service.image_access.get(&selected).copied() {
            service.image_access.insert(image, access);
        }
    }

    remove_unused(service);
    Ok(())
}

/// Removes the records of images that no spec of the service uses.
pub fn remove_unused(service: &mut Service) {
    let mut access = std::mem::take(&mut service.image_access);
    access.retain(|image, _| images(service).any(|existing| existing == image));
    service.image_access = access;
}

/// Records the access that `operator` has to `image`. An image that the service has used before
/// keeps its existing record.
fn record_operator_image(
    operator: &ApiClient,
    view: &View,
    stored: Option<&Service>,
    service: &mut Service,
    image: &str,
) -> Result<(), ApiError> {
    let parsed = ImageRef::parse(image).map_err(|error| ApiError::Invalid(error.to_string()))?;
    let stored_images = stored.into_iter().flat_map(current_images);
    let is_same_repository = stored_images
        .filter_map(|image| ImageRef::parse(image).ok())
        .any(|old| old.registry == parsed.registry && old.repository == parsed.repository);

    if stored.is_some() && !is_same_repository {
        // The credentials may belong to an admin and grant access beyond the original repository.
        service.registry_auth = None;
    }

    if stored.is_some_and(|stored| images(stored).any(|existing| existing == image)) {
        return Ok(());
    }

    // An operator may use a repository of the cluster registry that is not allowed for it only if
    // the service already runs an image from there.
    let rule = image_rule(view)?;
    let access = rule.access(operator, &parsed);
    let is_foreign = access == ImageAccess::Registry && rule.is_in_cluster_registry(&parsed);
    if is_foreign && !is_same_repository {
        return Err(ApiError::Denied(format!(
            "client {} is not allowed to use repository {} of the cluster registry: use a name \
             with the stack's prefix, or have an admin allow it with 'client create --image'",
            operator.name,
            parsed.familiar_name()
        )));
    }
    service.image_access.insert(image.to_owned(), access.into());
    Ok(())
}

/// Returns the rules for the access of operators to repositories.
pub fn image_rule(view: &View) -> Result<ImagePolicy<'_>, ApiError> {
    let cluster = stored_cluster(view)?;
    Ok(ImagePolicy {
        registry_hosts: cluster.registry.as_ref().map_or(&[], |registry| &registry.hosts),
        stacks: Stacks::from_view(view).names().collect(),
    })
}

/// Returns the images of the service's current spec, including those of image mounts.
fn current_images(service: &Service) -> impl Iterator<Item = &str> {
    service.spec.iter().filter_map(ServiceSpec::container).flat_map(ContainerSpec::images)
}

/// Returns the images of all specs of a service.
pub fn images(service: &Service) -> impl Iterator<Item = &str> {
    let history = service.history.iter().filter_map(|revision| revision.spec.as_ref());
    let specs = service.spec.iter().chain(&service.previous_spec).chain(history);
    specs.filter_map(ServiceSpec::container).flat_map(ContainerSpec::images)
}
