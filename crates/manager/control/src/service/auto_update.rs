//! Applies automatic image updates to services, and records their rollbacks.
//!
//! The *declared* image is the one that a user selected. It is remembered across automatic updates,
//! so that deploying the same declaration again does not undo them.

use swarm_access::error::ApiError;
use swarm_api::service::auto_update::{self, set_image};
use swarm_api::time::UnixTime;
use swarm_api::{AutoUpdateStatus, Platform, Service};
use swarm_raft_store::{Transaction, View};
use swarm_reference::ImageRef;

use super::transition::apply_spec;
use super::{admission, image_access};
use crate::context::ControlContext;
use crate::operator::ownership::members;

/// Returns `service` updated to `image`, which must belong to the repository of its current image.
/// Fails if the trust policy rejects it. Must be called within [`ControlContext::write`].
pub fn update_image(
    context: &ControlContext,
    view: &View,
    service: Service,
    image: &str,
    platforms: Vec<Platform>,
    now: UnixTime,
) -> Result<Service, ApiError> {
    let mut spec = service.spec.clone().unwrap_or_default();
    let previous_image = auto_update::image(&spec).to_owned();

    let (declared_image, declared_platforms) = match service.last_auto_update() {
        Some(last) => (last.declared_image.clone(), last.declared_platforms.clone()),
        None => (previous_image.clone(), auto_update::platforms(&spec)),
    };

    set_image(&mut spec, image, platforms);
    context.admission().pin(&mut spec);
    let mut service = apply_spec(view, service, spec, now)?;

    // If an operator selected the image, the limits on where it is fetched from also apply to the
    // new one.
    if let Some(access) = service.image_access.get(&previous_image).copied() {
        service.image_access.insert(image.to_owned(), access);
    }
    // If admission has just pinned a mounted image to a digest, the pinned reference inherits the
    // limits of the original one.
    for (reference, access) in service.image_access.clone() {
        if let Some(pinned) = context.admission().pinned(&reference) {
            service.image_access.insert(pinned, access);
        }
    }
    image_access::remove_unused(&mut service);
    admission::check(context.admission(), view, &mut service)?;

    service.auto_update_status = Some(AutoUpdateStatus {
        declared_image,
        declared_platforms,
        previous_image,
        image: image.to_owned(),
        updated_at: Some(now.into()),
        ..AutoUpdateStatus::default()
    });
    Ok(service)
}

/// Records the images that a stack rollback has replaced since `before`, so that they are not
/// deployed again automatically.
pub fn record_rollback(tx: &mut Transaction, before: &View, stack: &str) -> Result<(), ApiError> {
    for old in members::<Service>(before, stack) {
        let Some(service) = tx.view().get::<Service>(old.id()) else { continue };
        let (Some(replaced), Some(restored)) = (&old.spec, &service.spec) else { continue };
        if service.auto_update().is_none() {
            continue;
        }

        // Later deployments may keep the image that is recorded here. It must be from the same
        // repository as the restored image, or an operator could use a rollback to bring in an
        // image from another one.
        let image = auto_update::image(replaced);
        let restored_image = auto_update::image(restored);
        if image == restored_image || repository(image) != repository(restored_image) {
            continue;
        }

        let status = AutoUpdateStatus {
            declared_image: restored_image.to_owned(),
            declared_platforms: auto_update::platforms(restored),
            previous_image: restored_image.to_owned(),
            image: image.to_owned(),
            ..AutoUpdateStatus::default()
        };
        let service = Service { auto_update_status: Some(status), ..service.clone() };
        tx.update(service)?;
    }
    Ok(())
}

fn repository(image: &str) -> Option<String> {
    ImageRef::parse(image).ok().map(|reference| reference.familiar_name())
}
