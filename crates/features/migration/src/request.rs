//! Queues moves in either direction.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::id::random_id;
use swarm_api::object::Stored;
use swarm_api::time::{UnixTime, to_std_or};
use swarm_api::{MigrationSide, Service, StackMigration, Volume};
use swarm_control::ControlContext;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::migration_finding::Kind;
use swarm_rpc::{
    ApplyMigrationRequest, ApplyMigrationResponse, UndoMigrationRequest, UndoMigrationResponse,
};
use swarm_spec::volume::accept::{self, Danger, EffectName};

use crate::cluster::Presence;
use crate::docker::spec;
use crate::hosts::Source;
use crate::record::{self, NewMove};
use crate::state::SharedState;
use crate::{plan, way_back};

pub(crate) const DEFAULT_READY_TIMEOUT: Duration = Duration::from_secs(5 * 60);

pub(crate) async fn apply(
    context: &ControlContext,
    state: &SharedState,
    request: ApplyMigrationRequest,
) -> Result<ApplyMigrationResponse, ApiError> {
    let ready_timeout = to_std_or(request.ready_timeout.as_ref(), DEFAULT_READY_TIMEOUT);
    if ready_timeout.is_zero() {
        return Err(ApiError::Invalid("invalid timeout: expected a positive duration".into()));
    }

    let _guard = state.finish_lock.read().await;
    let source = Source::connect(context).await?;
    let mut assessment =
        plan::complete(context, &source, &request.choices.unwrap_or_default()).await?;

    let is_requested =
        |name: &str| request.stacks.is_empty() || request.stacks.iter().any(|s| s == name);
    for name in &request.stacks {
        let is_on_docker = assessment.stacks.iter().any(|stack| stack.plan.name == *name);
        if !is_on_docker && away(&context.store.view(), name).is_none() {
            let message =
                format!("Docker has no stack {name}: run 'swarmctl migrate plan' for a list");
            return Err(ApiError::NotFound(message));
        }
    }

    let mut blocked = Vec::new();
    let mut movable = Vec::new();
    assessment.findings.retain(|finding| finding.kind() == Kind::Blocker);
    for mut stack in assessment.stacks.into_iter().filter(|stack| is_requested(&stack.plan.name)) {
        stack.plan.findings.extend(assessment.findings.iter().cloned());
        if stack.is_blocked() {
            blocked.push(stack.plan);
        } else {
            let cluster_id = &source.snapshot.cluster_id;
            let mut migration = record::from_assessment(&stack, cluster_id, ready_timeout);
            migration.remaining_services = source.added_services(&migration);
            movable.push(migration);
        }
    }

    let now = context.clock.now();
    let write = context.write(|tx| {
        let mut stacks = Vec::new();
        for migration in in_order(tx.view(), |migration| is_requested(migration.name())) {
            stacks.push(migration.name().to_owned());
            let destination = MigrationSide::Cluster;
            if let Some(redirected) =
                redirect(tx.view(), &source, migration, destination, request.force, now)?
            {
                tx.update(redirected)?;
            }
        }

        for new in &movable {
            if away(tx.view(), new.name()).is_none() {
                stacks.push(new.name().to_owned());
                enqueue(tx, new.clone(), now)?;
            }
        }
        Ok(stacks)
    });
    Ok(ApplyMigrationResponse { stacks: write.await?, blocked })
}

pub(crate) async fn undo(
    context: &ControlContext,
    state: &SharedState,
    request: UndoMigrationRequest,
) -> Result<UndoMigrationResponse, ApiError> {
    let _guard = state.finish_lock.read().await;
    let is_requested =
        |name: &str| request.stacks.is_empty() || request.stacks.iter().any(|s| s == name);
    let source = Source::connect(context).await?;
    let view = context.view().await?;
    plan::check_same_swarm(&view, &source)?;

    let mut warnings = Vec::new();

    // The controller repeats these checks, but a move that waits would delay all others.
    for mut migration in in_order(&view, |migration| is_requested(migration.name())) {
        let is_returning = !record::is_inbound(&migration) && migration.changed_service.is_empty();
        migration.set_destination(MigrationSide::Docker);
        if record::needs_copy(&migration) && !is_returning {
            let location = format!("stack {} stays here", migration.name());
            let reject = |error| ApiError::from(error).at(&location);

            check_anonymous_volumes(context, &view, &migration)?;

            // A constraint that excludes the new host comes first, because its remedy deletes nothing.
            let mut located = migration.clone();
            way_back::check(&view, &source, &mut located).map_err(reject)?;
            way_back::check_moved_volumes(&view, &source, &migration).await.map_err(reject)?;
            warnings.extend(way_back::placement_warnings(&source, &located, &migration.volumes));
        }
    }

    let now = context.clock.now();
    let write = context.write(|tx| {
        let mut response = UndoMigrationResponse { stacks: Vec::new(), warnings: warnings.clone() };
        for name in &request.stacks {
            match tx.view().by_name::<StackMigration>(name) {
                Some(migration) if record::has_returned(migration) => {
                    response.stacks.push(name.clone())
                }
                Some(_) => {}
                None => {
                    return Err(ApiError::NotFound(format!(
                        "stack {name} has not been moved from Docker, or its migration was finished"
                    )));
                }
            }
        }

        // The last stack to move is the first to return, such as the reverse proxy.
        let migrations = in_order(tx.view(), |migration| is_requested(migration.name()));
        for migration in migrations.into_iter().rev() {
            response.stacks.push(migration.name().to_owned());
            if record::is_inbound(&migration) {
                response.warnings.extend(undo_warnings(tx.view(), &migration));
            }

            let destination = MigrationSide::Docker;
            let redirected =
                redirect(tx.view(), &source, migration, destination, request.force, now)?;
            if let Some(redirected) = redirected {
                tx.update(redirected)?;
            }
        }
        Ok(response)
    });
    write.await
}

/// Returns the record of a stack that is here or on its way in either direction.
fn away<'v>(view: &'v View, name: &str) -> Option<&'v StackMigration> {
    view.by_name::<StackMigration>(name).filter(|migration| !record::has_returned(migration))
}

/// Returns the selected stacks that are not simply on Docker, in the order of their moves.
fn in_order(view: &View, is_selected: impl Fn(&StackMigration) -> bool) -> Vec<StackMigration> {
    let all = view.all::<StackMigration>();
    let mut migrations: Vec<StackMigration> =
        all.filter(|m| !record::has_returned(m) && is_selected(m)).cloned().collect();

    migrations.sort_by_key(|migration| migration.position);
    migrations
}

/// Stores a new move to this cluster, in place of the record of an earlier one.
fn enqueue(tx: &mut Transaction, mut new: StackMigration, now: UnixTime) -> Result<(), ApiError> {
    new.position = record::last_position(tx.view());
    record::start(&mut new, MigrationSide::Cluster, NewMove::after(tx.view(), now));

    // The ID is kept, because the volumes of the earlier move are labeled with it.
    match tx.view().by_name::<StackMigration>(new.name()) {
        Some(old) => Ok(tx.update(StackMigration { id: old.id.clone(), meta: old.meta, ..new })?),
        None => Ok(tx.create(StackMigration { id: random_id(), ..new })?),
    }
}

/// Returns the record for a move to `destination`, or `None` if the stack is there or on its way.
fn redirect(
    view: &View,
    source: &Source,
    mut migration: StackMigration,
    destination: MigrationSide,
    force: bool,
    now: UnixTime,
) -> Result<Option<StackMigration>, ApiError> {
    let is_halted = !migration.changed_service.is_empty();
    if is_halted && !force {
        let stack = migration.name();
        let service = &migration.changed_service;
        return Err(ApiError::Conflict(format!(
            "the migration of stack {stack} has stopped, because service {service} was changed on \
             Docker: make sure that its tasks have written nothing that you need, and repeat the \
             command with --force to overwrite the change"
        )));
    }
    if !is_halted && migration.destination() == destination {
        return Ok(None);
    }

    // A move in progress keeps its turn, because it may have stopped a database.
    if is_halted || record::is_done(&migration) {
        migration.position = record::last_position(view);
    }
    if is_halted {
        migration.changed_service.clear();
        migration.is_forced = true;
        migration.remaining_services.extend(source.added_services(&migration));
        migration.services.iter_mut().for_each(spec::force);
    }

    record::start(&mut migration, destination, NewMove::after(view, now));
    Ok(Some(migration))
}

/// Rejects an undo after which a service would start without the data in its anonymous volumes, which
/// Docker cannot give to a task.
fn check_anonymous_volumes(
    context: &ControlContext,
    view: &View,
    migration: &StackMigration,
) -> Result<(), ApiError> {
    let volumes = view.all::<Volume>().filter_map(|volume| volume.anonymous.as_ref());
    let returning = volumes.filter(|volume| {
        migration.services.iter().any(|service| service.name == volume.service_name)
    });

    let mut names: BTreeSet<EffectName> =
        returning.map(|volume| EffectName::new(Danger::LeftBehind, volume.target())).collect();
    names.retain(|name| !context.acceptance.names.contains(name));
    if names.is_empty() {
        return Ok(());
    }

    let (stack, names) = (migration.name(), accept::format_list(&names));
    let message = format!(
        "stack {stack} stays here: it has data in anonymous volumes, which cannot return to Docker. \
         Copy that data to a named volume of the stack, or add --accept {names}"
    );
    Err(ApiError::UnacceptedEffects(message, names))
}

/// Returns warnings about the changes that Docker will not get.
fn undo_warnings(view: &View, migration: &StackMigration) -> Vec<String> {
    let mut warnings = Vec::new();
    let moved_at = migration.version();

    for migrated in &migration.services {
        let Some(service) = view.by_name::<Service>(&migrated.name) else { continue };
        if Presence::of(view, &migrated.name) != Presence::Final || spec::is_untouched(migrated) {
            continue;
        }

        if service.spec_version > moved_at {
            warnings.push(format!(
                "service {} was updated after its move, and Docker gets its earlier spec",
                migrated.name
            ));
        }
    }

    for service in view.by_stack::<Service>(migration.name()) {
        let is_new = migration.services.iter().all(|migrated| migrated.name != service.name());
        if is_new && Presence::of(view, service.name()) == Presence::Final {
            warnings.push(format!(
                "service {} did not come from Docker, and stays here",
                service.name()
            ));
        }
    }
    warnings
}
