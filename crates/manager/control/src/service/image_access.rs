//! Records whether an operator selected a service's images, so that nodes can restrict where each
//! one is fetched from.
//!
//! There is one record per image reference, and it is kept as long as a rollback could restore that
//! image. An unchanged image keeps its record regardless of which client updates the service. An
//! image without a record is unrestricted.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::image::image_access::{ImagePolicy, repository_of};
use swarm_api::stack::policy::grant_command;
use swarm_api::stack::stack_of;
use swarm_api::{ApiClient, ContainerSpec, ImageAccess, Service, ServiceSpec};
use swarm_raft_store::View;
use swarm_reference::ImageRef;

use crate::context::{ControlContext, stored_cluster};
use crate::operator::ownership::Stacks;
use crate::operator::restricted_client;

/// The origin of the spec that is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SpecSource {
    Request,
    Rollback,
}

/// Updates `service.image_access` for a service that is about to be written. `view` still shows its
/// stored version, if any.
///
/// Fails if an operator selects a repository of the cluster registry that is not allowed.
pub fn update_records(
    context: &ControlContext,
    view: &View,
    service: &mut Service,
    source: SpecSource,
) -> Result<(), ApiError> {
    let stored = view.get::<Service>(service.id());
    let stored_images: Vec<&str> = stored.into_iter().flat_map(current_images).collect();
    let added: Vec<String> = current_images(service)
        .filter(|image| !stored_images.contains(image))
        .map(str::to_owned)
        .collect();

    for spec_image in added {
        // If the client requested a tag, the trust policy may have pinned it to a digest in the
        // spec. The access is decided for the requested reference, and then copied to the one in
        // the spec. Without pinning, the two are equal.
        let requested_image =
            context.admission().unpinned(&spec_image).unwrap_or_else(|| spec_image.clone());

        if !stored_images.contains(&requested_image.as_str()) {
            if let Some(operator) = restricted_client(context.client.as_ref()) {
                record_operator_image(operator, view, stored, service, &requested_image)?;
            } else if source == SpecSource::Request {
                // An admin who selects the image lifts the restrictions of an earlier operator.
                service.image_access.remove(&requested_image);
                service.image_access.remove(&spec_image);
            }
        }

        if let Some(access) = service.image_access.get(&requested_image).copied() {
            service.image_access.insert(spec_image, access);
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

/// Updates `service.auth_repositories`, which the caller must clear if the credentials are new.
///
/// An operator can leave a task or a previous spec behind with an image that it cannot pull. The
/// credentials of a later deployment must not pull it, so they apply only to the images of that
/// deployment and to those that admins have selected.
pub fn limit_credentials(view: &View, service: &mut Service) {
    let has_policy = crate::policy::effective(view, stack_of(service)).is_some();
    if service.registry_auth.is_none() || !has_policy {
        return service.auth_repositories.clear();
    }

    let mut covered: Vec<&str> =
        images(service).filter(|image| !service.image_access.contains_key(*image)).collect();
    if service.auth_repositories.is_empty() {
        covered.extend(current_images(service));
    }

    let parsed = covered.into_iter().filter_map(|image| ImageRef::parse(image).ok());
    let mut repositories: BTreeSet<String> = parsed.map(|image| repository_of(&image)).collect();
    repositories.extend(std::mem::take(&mut service.auth_repositories));
    service.auth_repositories = repositories.into_iter().collect();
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
    let already_uses_repository = stored_images
        .filter_map(|image| ImageRef::parse(image).ok())
        .any(|old| old.registry == parsed.registry && old.repository == parsed.repository);

    if stored.is_some() && !already_uses_repository {
        // The credentials may belong to an admin and grant access beyond the original repository.
        service.registry_auth = None;
    }

    if stored.is_some_and(|stored| images(stored).any(|existing| existing == image)) {
        return Ok(());
    }

    // `ImageAccess::Registry` means that the repository is not among those allowed for the
    // operator. Nodes may still pull from such a repository on an external registry. On the cluster
    // registry, it is denied unless the service already runs an image from it.
    let policy = image_rule(view)?;
    let access = policy.access(operator, &parsed);
    let is_disallowed_cluster_repository =
        access == ImageAccess::Registry && policy.is_in_cluster_registry(&parsed);
    if is_disallowed_cluster_repository && !already_uses_repository {
        return Err(ApiError::Denied(format!(
            "client {} is not allowed to use repository {} of the cluster registry: use a name \
             with the stack's prefix, or have an admin run '{}'",
            operator.name,
            parsed.familiar_name(),
            grant_command(stack_of(service), &[policy.permission_for(&parsed)])
        )));
    }
    service.image_access.insert(image.to_owned(), access.into());
    Ok(())
}

/// Returns the policy that determines the [`ImageAccess`] of an operator to a repository.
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
