//! Deploys and rolls back stacks. Both plan against the view of their transaction, so concurrent requests are serialized.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_raft_store::{StoreError, View};
use swarm_rpc::prelude::*;

use super::declaration::{Declared, DeclaredStack};
use super::revision::{self, Origin};
use super::rotate::{self, Phase, VersionNames};
use super::sync_status::Transition;
use super::writer::{MANIFEST_ID_INDEX, StackWriter};
use super::{diff, follow, network, query, state};
use crate::context::ControlContext;
use crate::operator::ownership::{members, stack_name};
use crate::service;
use crate::service::declarative::ServiceApplier;
use crate::{operator, sops};

pub async fn apply(
    context: &ControlContext,
    request: ApplyStackRequest,
) -> Result<ApplyStackResponse, ApiError> {
    apply_in_phase(context, request, Phase::Deploy).await
}

/// Like [`apply`], for the copy of the store in a dry run, which precedes the upload of large files.
pub async fn simulate(
    context: &ControlContext,
    request: ApplyStackRequest,
) -> Result<ApplyStackResponse, ApiError> {
    apply_in_phase(context, request, Phase::DryRun).await
}

async fn apply_in_phase(
    context: &ControlContext,
    request: ApplyStackRequest,
    phase: Phase,
) -> Result<ApplyStackResponse, ApiError> {
    let stack = declare(context, request.spec, request.keep_omitted_files).await?;
    let sync = request.sync.as_ref();
    let write = |writer: &mut StackWriter<'_>| {
        if let Some(attempt) = sync {
            follow::check_attempt(context, writer.tx.view(), writer.stack, attempt)?;
        }
        let commit = sync.map(|attempt| attempt.commit.clone()).unwrap_or_default();
        Ok(Origin { commit, ..deploy(writer, &stack, request.prune, phase)? })
    };
    let transition = |revision| sync.map(|attempt| Transition::Applied(attempt, revision));
    let result = commit(context, &stack.name, &request.expected_state, write, transition).await?;
    Ok(ApplyStackResponse { result: Some(result) })
}

/// Creates the missing versions of the secrets and configs that include their data. Changes no existing object.
pub async fn upload(
    context: &ControlContext,
    request: UploadStackFilesRequest,
) -> Result<UploadStackFilesResponse, ApiError> {
    let stack = declare(context, request.spec, false).await?;
    let committed = context.write_idempotent(|tx| {
        let mut writer = StackWriter::new(context, tx, &stack.name);
        rotate::apply(&mut writer, &stack.secrets, Phase::Upload)?;
        rotate::apply(&mut writer, &stack.configs, Phase::Upload).map(drop)
    });
    committed.await.map(|_| UploadStackFilesResponse {})
}

async fn declare(
    context: &ControlContext,
    spec: Option<StackSpec>,
    keep_omitted_files: bool,
) -> Result<DeclaredStack, ApiError> {
    let mut spec = spec.unwrap_or_default();
    operator::check_stack(context.client.as_ref(), &spec.name)?;
    sops::decrypt_stack(context, &mut spec).await?;
    DeclaredStack::new(context.client.as_ref(), spec, keep_omitted_files)
}

pub async fn roll_back(
    context: &ControlContext,
    request: RollbackStackRequest,
) -> Result<RollbackStackResponse, ApiError> {
    operator::check_stack(context.client.as_ref(), &request.stack)?;
    let write = |writer: &mut StackWriter<'_>| restore(writer, request.revision);
    // Otherwise, the next sync would undo the rollback.
    let reason = format!("rolled back by {}", context.user);
    let suspend = |_| Some(Transition::Suspend(reason.as_str()));
    let result = commit(context, &request.stack, &request.expected_state, write, suspend);
    Ok(RollbackStackResponse { result: Some(result.await?) })
}

/// Runs `write` and records a revision in one transaction. If the stack is followed, `transition` maps the latest revision to
/// the change of its status.
async fn commit<'t>(
    context: &ControlContext,
    stack: &str,
    expected_state: &str,
    write: impl Fn(&mut StackWriter<'_>) -> Result<Origin, ApiError> + Sync,
    transition: impl Fn(u64) -> Option<Transition<'t>> + Sync,
) -> Result<StackResult, ApiError> {
    let committed = context.write_idempotent(|tx| {
        let before = tx.view().clone();
        let base_state = state::check(&before, stack, expected_state)?;
        let mut writer = StackWriter::new(context, tx, stack);
        let origin = write(&mut writer)?;
        let revision = revision::record(&mut writer, &before, origin)?;
        let StackWriter { services, mut warnings, .. } = writer;
        warnings.extend(follow::record_change(context, tx, stack, transition(revision))?);
        let result = StackResult { revision, changes: Vec::new(), services, warnings, base_state };
        Ok((result, before, tx.view().clone()))
    });
    match committed.await {
        Ok(Some((mut result, before, after))) => {
            result.changes = diff::between_views(context.client.as_ref(), stack, &before, &after);
            let written = result.services.iter().filter(|service| service.action.is_some());
            let written = written.filter_map(|service| after.get::<Service>(&service.id));
            for stored in written {
                result.warnings.extend(service::warnings::for_service(context, &after, stored));
                result.warnings.extend(service::warnings::update_downtime(&before, stored));
                result.warnings.extend(service::canary::warning(&before, stored));
                result
                    .warnings
                    .extend(service::volume_warnings::for_change(context, &before, stored));
            }
            Ok(result)
        }
        Ok(None) => Ok(earlier_result(context, stack)),
        Err(ApiError::Store(error @ StoreError::TooLarge { .. })) => {
            Err(ApiError::Invalid(format!(
                "stack {stack}: {error}; it contains the revision, new secrets and configs, and \
                 the changed services with their histories: change fewer services at once"
            )))
        }
        Err(error) => Err(error),
    }
}

fn deploy(
    writer: &mut StackWriter<'_>,
    stack: &DeclaredStack,
    prune: bool,
    phase: Phase,
) -> Result<Origin, ApiError> {
    stack.check_names(writer.tx.view())?;
    for declared in stack.networks.iter().filter(|declared| !declared.external) {
        network::apply(writer, declared.object.spec.clone().unwrap_or_default())
            .map_err(|error| error.at(&declared.location))?;
    }
    let secrets = rotate::apply(writer, &stack.secrets, phase)?;
    let configs = rotate::apply(writer, &stack.configs, phase)?;
    let services = stack.services.iter().map(|Declared { object, location, .. }| {
        (with_versions(object.clone(), &secrets, &configs), location.as_str())
    });
    write_services(writer, services.collect(), prune)?;
    let client = writer.context.client.as_ref();
    Ok(Origin {
        action: "deploy".into(),
        restored: 0,
        sources: stack.sources.clone(),
        profiles: stack.profiles.clone(),
        source_client_id: client.map(|client| client.id.clone()).unwrap_or_default(),
        commit: String::new(),
    })
}

/// Restores revision `number`, or the previous revision if it is 0.
fn restore(writer: &mut StackWriter<'_>, number: u64) -> Result<Origin, ApiError> {
    let (view, stack) = (writer.tx.view().clone(), writer.stack);
    query::require_stack(&view, stack)?;
    let number = if number == 0 { revision::previous_number(&view, stack) } else { number };
    let manifest = revision::find(&view, stack, number)?;
    let mut existing = manifest.services.iter().filter_map(|s| view.by_name::<Service>(s.name()));
    if let Some(foreign) = existing.find(|service| stack_name(*service) != stack) {
        let name = foreign.name();
        return Err(ApiError::Conflict(format!(
            "service {name} no longer belongs to stack {stack}"
        )));
    }
    manifest.networks.iter().try_for_each(|spec| network::restore(writer, spec.clone()))?;
    rotate::restore(writer, &manifest.secrets)?;
    rotate::restore(writer, &manifest.configs)?;
    rotate::check_references(&view, &manifest.services)?;
    // Routes refer to secrets by name, and an update of the data renames the replaced version.
    let rename = |old: &Secret| {
        Some((old.name().to_owned(), view.get::<Secret>(&old.id)?.name().to_owned()))
    };
    let names: VersionNames = manifest.secrets.iter().filter_map(rename).collect();
    let services = manifest.services.iter().map(|s| (with_route_secrets(s.clone(), &names), ""));
    write_services(writer, services.collect(), true)?;
    let mut revisions = view.by_name::<Stack>(stack).into_iter().flat_map(|s| &s.revisions);
    let restored = revisions.find(|revision| revision.number == number);
    service::canary::skip_for_rollback(writer.tx, &view, stack)?;
    service::auto_update::record_rollback(writer.tx, &view, stack)?;
    Ok(Origin {
        commit: restored.map(|revision| revision.commit.clone()).unwrap_or_default(),
        action: format!("rollback to {number}"),
        restored: number,
        sources: manifest.sources.clone(),
        profiles: manifest.profiles.clone(),
        source_client_id: manifest.source_client_id.clone(),
    })
}

/// Replaces the declared names in a service's secret and config references with the names of the selected versions.
fn with_versions(mut service: Service, secrets: &VersionNames, configs: &VersionNames) -> Service {
    let rename = |name: &mut String, versions: &VersionNames| {
        if let Some(version) = versions.get(name) {
            name.clone_from(version);
        }
    };
    if let Some(container) = service.spec.as_mut().and_then(|s| s.task.as_mut()?.container.as_mut())
    {
        container.secrets.iter_mut().for_each(|secret| rename(&mut secret.secret_name, secrets));
        container.configs.iter_mut().for_each(|config| rename(&mut config.config_name, configs));
    }
    with_route_secrets(service, secrets)
}

/// Replaces the names of the secrets that a service's routes use.
fn with_route_secrets(mut service: Service, names: &VersionNames) -> Service {
    let routes = service.spec.iter_mut().flat_map(|spec| &mut spec.routes);
    for name in routes.flat_map(HttpRoute::secret_names_mut) {
        if let Some(version) = names.get(name.as_str()) {
            name.clone_from(version);
        }
    }
    service
}

/// Creates or updates `services`, each with its source position. If `prune` is set, removes the stack's other services.
fn write_services(
    writer: &mut StackWriter<'_>,
    services: Vec<(Service, &str)>,
    prune: bool,
) -> Result<(), ApiError> {
    let before = writer.tx.view().clone();
    let names: BTreeSet<&str> = services.iter().map(|(service, _)| service.name()).collect();
    for service in members::<Service>(&before, writer.stack) {
        if prune && !names.contains(service.name()) {
            writer.tx.remove::<Service>(&service.id)?;
        }
    }
    let mut applier = ServiceApplier::new(writer.context);
    let mut locations: Vec<&str> = Vec::new();
    for (service, location) in services {
        let service = Service { id: writer.new_id(), ..service };
        writer.services.push(applier.apply(writer.tx, service).map_err(|e| e.at(location))?);
        locations.push(location);
    }
    let locate = |id: &str| {
        let position = writer.services.iter().position(|service| service.id == id);
        position.and_then(|index| locations.get(index)).map_or("", |text| *text).to_owned()
    };
    writer.context.complete_writes(writer.tx, &locate)?;
    // Ports and addresses are checked last, so that two services can swap them.
    let mut applied = writer.services.iter().zip(locations).filter(|(s, _)| s.action.is_some());
    applied.try_for_each(|(service, location)| {
        service::ports::check_conflicts(&before, writer.tx.view(), &service.id)
            .and_then(|()| service::addresses::check(&before, writer.tx.view(), &service.id))
            .map_err(|error| error.at(location))
    })
}

/// Rebuilds the response to a request that an earlier attempt has committed.
fn earlier_result(context: &ControlContext, stack: &str) -> StackResult {
    let view = context.store.view();
    let stored = view.by_name::<Stack>(stack).cloned().unwrap_or_default();
    let manifest_id = context.nth_new_id(MANIFEST_ID_INDEX);
    let recorded = stored.revisions.iter().find(|revision| revision.manifest_id == manifest_id);
    let changes = recorded.map(|r| revision_changes(context, &view, stack, r.number));
    let changes = changes.unwrap_or_default();
    let to_applied = |service: &Service| {
        let change = changes.iter().find(|c| c.kind() == Kind::Service && c.name == service.name());
        let (id, name) = (service.id.clone(), service.name().to_owned());
        AppliedService { id, name, action: change.map(|change| change.action) }
    };
    let services = members(&view, stack).map(to_applied).collect();
    let revision = recorded.map_or(stored.latest_revision(), |revision| revision.number);
    StackResult { revision, changes, services, ..StackResult::default() }
}

/// Returns the differences between revision `number` and its predecessor.
fn revision_changes(
    context: &ControlContext,
    view: &View,
    stack: &str,
    number: u64,
) -> Vec<ObjectChange> {
    let empty = StackManifest::default();
    let manifests = [number - 1, number].map(|n| revision::find(view, stack, n).unwrap_or(&empty));
    diff::between_manifests(context.client.as_ref(), stack, manifests)
}
