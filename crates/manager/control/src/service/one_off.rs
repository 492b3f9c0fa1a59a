//! One-off tasks. Each is a job that is derived from a service, so it passes the same admission,
//! image policy and quotas as any other, and follows the service's managed volumes.

mod expiry;
pub(crate) mod spec;

use swarm_access::error::ApiError;
use swarm_api::image::image_access::repository_of;
use swarm_api::object::Stored;
use swarm_api::{ContainerSpec, id};
use swarm_raft_store::View;
use swarm_reference::ImageRef;
use swarm_rpc::prelude::*;

pub use self::expiry::OneOffExpiry;
use super::{create_one, new_service};
use crate::audit_resource::describe_existing;
use crate::context::ControlContext;
use crate::node_proxy::resolve_task;
use crate::operator::{check_readable, restricted_client};
use crate::task::find;

/// Maximum length of the part of a job's name that is the name of its service.
const MAX_PREFIX_LEN: usize = 40;

/// Creates the job. Fails unless the caller may change the service, as `exec` does.
pub async fn run(
    context: &ControlContext,
    request: RunOneOffRequest,
) -> Result<RunOneOffResponse, ApiError> {
    let view = context.view().await?;
    let (source, mut task) = find::service_or_task(&view, &request.target)?;
    check_readable(context.client.as_ref(), source)?;

    let is_debug = !request.debug_image.is_empty();
    if is_debug && task.is_none() {
        task = Some(resolve_task(&view, &request.target)?);
    }

    let service_id = context.nth_new_id(0);
    let prefix: String = source.name().chars().take(MAX_PREFIX_LEN).collect();
    let name = format!("{prefix}-run-{}", id::short(&service_id));
    let (spec, note) = spec::derive(&view, source, task, &name, &request);

    // The node would refuse to attach the operator, and leave a job that nobody can use.
    if restricted_client(context.client.as_ref()).is_some()
        && let Some(runtime) = spec.task.as_ref().and_then(|task| task.external_runtime())
    {
        return Err(ApiError::Denied(format!(
            "service {} uses runtime {runtime}, in which only admins can run commands: deploy the \
             command as a job of the stack instead",
            source.name()
        )));
    }

    // An admin's credentials must not pull an image that an operator has chosen.
    let has_other_repository = is_debug || changes_repository(source, &request.image);
    let is_foreign_image =
        has_other_repository && restricted_client(context.client.as_ref()).is_some();
    let may_use_auth = !is_foreign_image && has_credentials_for(source, task);
    let registry_auth = if may_use_auth { source.registry_auth.clone() } else { None };
    let creation = CreateServiceRequest { spec: Some(spec), registry_auth, ..Default::default() };
    let job = new_service(service_id.clone(), creation)?;

    let now = context.clock.now();
    context
        .write_idempotent(|tx| {
            create_one(context, tx, job.clone(), now)?;

            let mut created = tx.view().resolve::<Service>(&service_id)?.clone();
            inherit_image_access(source, task, &mut created);
            Ok(tx.update(created)?)
        })
        .await?;
    Ok(RunOneOffResponse { service_id, note })
}

/// Returns whether `image` is set, and is more than another version of the service's image.
fn changes_repository(source: &Service, image: &str) -> bool {
    let repository = |image: &str| ImageRef::parse(image).ok().map(|image| repository_of(&image));
    let current = source.spec.as_ref().and_then(ServiceSpec::container);

    !image.is_empty() && repository(image) != current.and_then(|spec| repository(&spec.image))
}

/// Returns the images of the job's template, which is that of `task` if one was selected. That task
/// may be outdated.
fn template_images<'a>(source: &'a Service, task: Option<&'a Task>) -> Vec<&'a str> {
    let container = match task {
        Some(task) => task.container(),
        None => source.spec.as_ref().and_then(ServiceSpec::container),
    };
    container.into_iter().flat_map(ContainerSpec::images).collect()
}

/// Returns whether the service's credentials may be used for every image of the template that is on
/// their registry.
fn has_credentials_for(source: &Service, task: Option<&Task>) -> bool {
    let Some(auth) = source.limited_registry_auth() else { return false };
    let images = template_images(source, task).into_iter();
    let mut parsed = images.filter_map(|image| ImageRef::parse(image).ok());
    parsed.all(|image| image.registry != auth.registry || auth.applies_to(&image))
}

/// Gives the template's images the same restrictions in the job. The caller did not choose them, so
/// an admin must not lift the restrictions of the operator who did.
fn inherit_image_access(source: &Service, task: Option<&Task>, job: &mut Service) {
    for image in template_images(source, task) {
        let of_task = task.and_then(|task| task.image_access_for(image));
        match of_task.unwrap_or_else(|| source.image_access_for(image)) {
            ImageAccess::Any => job.image_access.remove(image),
            access => job.image_access.insert(image.to_owned(), access.into()),
        };
    }
    super::image_access::remove_unused(job);
}

/// Names the audited object. The command is omitted, because it may contain passwords.
pub(super) fn describe(view: &View, request: &RunOneOffRequest) -> String {
    let service = find::service_or_task(view, &request.target).map(|(service, _)| &service.id);
    describe_existing::<Service>(view, service.unwrap_or(&request.target))
}
