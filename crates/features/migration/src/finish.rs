//! Ends the migration, and with it the way back. This is the only code that deletes a user's service
//! on Docker.

use swarm_access::error::ApiError;
use swarm_api::StackMigration;
use swarm_api::object::Stored;
use swarm_control::ControlContext;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::{FinishMigrationRequest, FinishMigrationResponse};

use crate::docker::spec::{self, Comparison};
use crate::hosts::{self, Source};
use crate::placeholder::GATEWAY_SERVICE;
use crate::provision::SECRET_READER;
use crate::state::SharedState;
use crate::{cluster, links, plan, record};

pub(crate) async fn finish(
    context: &ControlContext,
    state: &SharedState,
    request: FinishMigrationRequest,
) -> Result<FinishMigrationResponse, ApiError> {
    let _guard = state.finish_lock.write().await;
    let view = context.view().await?;
    if !request.abandon.is_empty() {
        return abandon(context, &request.abandon, request.confirm).await;
    }

    if let Some(migration) = view.all::<StackMigration>().find(|m| !record::is_done(m)) {
        let name = migration.name();
        let message = format!(
            "stack {name} is still moving: wait for it, or give up on it with 'swarmctl migrate \
             finish --abandon {name}'"
        );
        return Err(ApiError::Conflict(message));
    }

    let source = original_swarm(context, &view).await?;
    let mut moved: Vec<&StackMigration> =
        view.all::<StackMigration>().filter(|migration| record::is_inbound(migration)).collect();
    moved.sort_by_key(|migration| migration.name());

    check_confirmed(&moved, &request.expected_state)?;

    match &source {
        Some(source) => {
            check_unchanged(source, &moved)?;
            check_unlinked(&view, source, &moved)?;
        }
        None => check_no_placeholders(&view)?,
    }

    let response = describe(source.as_ref(), &moved);
    if !request.confirm {
        return Ok(response);
    }

    // The records go last, so that a repeated call completes an interrupted one.
    if let Some(source) = &source {
        let users = response.docker_services.iter().map(String::as_str);
        for name in users.chain([GATEWAY_SERVICE, SECRET_READER]) {
            source.remove_service(name).await?;
        }
    }
    context.write(remove_traces).await?;
    Ok(response)
}

/// Forgets a stack whose move can end in neither direction, for example because a host is lost.
async fn abandon(
    context: &ControlContext,
    stack: &str,
    is_confirmed: bool,
) -> Result<FinishMigrationResponse, ApiError> {
    let Some(migration) = context.store.view().by_name::<StackMigration>(stack).cloned() else {
        return Err(ApiError::NotFound(format!("stack {stack} has no migration")));
    };

    if is_confirmed {
        let write = context.write(|tx| {
            tx.remove::<StackMigration>(migration.id())?;
            for service in &migration.services {
                cluster::set_handover(tx, &service.name, None)?;
                cluster::release(context, tx, service)?;
            }
            Ok(())
        });
        write.await?;
    }
    Ok(FinishMigrationResponse { stacks: vec![stack.to_owned()], ..Default::default() })
}

/// Returns the Docker Swarm that the records describe, or `None` if the hosts have left it.
async fn original_swarm(context: &ControlContext, view: &View) -> Result<Option<Source>, ApiError> {
    let Some(hosts) = hosts::discover(context).await? else { return Ok(None) };
    let source = Source::read(&hosts).await?;
    Ok(plan::check_same_swarm(view, &source).is_ok().then_some(source))
}

/// Identifies the `moved` stacks and their moves. The count keeps the result from being empty.
fn identify(moved: &[&StackMigration]) -> String {
    let ids: Vec<&str> = moved.iter().map(|migration| migration.move_id.as_str()).collect();
    format!("{}:{}", ids.len(), ids.join(","))
}

/// Fails if a stack has moved in either direction since the list that the admin has confirmed.
fn check_confirmed(moved: &[&StackMigration], expected_state: &str) -> Result<(), ApiError> {
    if expected_state.is_empty() || expected_state == identify(moved) {
        return Ok(());
    }

    let message = "a stack has moved since the confirmation was requested, so nothing was deleted: \
                   run 'swarmctl migrate finish' again";
    Err(ApiError::Conflict(message.into()))
}

/// Fails if someone has redeployed a moved service on Docker. One that is missing needs no deletion.
fn check_unchanged(source: &Source, moved: &[&StackMigration]) -> Result<(), ApiError> {
    for migration in moved {
        if let Some(name) = source.added_services(migration).first() {
            return Err(ApiError::Conflict(format!(
                "service {name} was added to stack {} on Docker after its move: deploy it here, and \
                 remove it there",
                migration.name()
            )));
        }

        for service in &migration.services {
            let Some(current) = source.service(&service.name) else { continue };
            if spec::compare(service, Some(current), &migration.move_id) != Comparison::Expected {
                let name = &service.name;
                let stack = migration.name();
                return Err(ApiError::Conflict(format!(
                    "service {name} was changed on Docker after its move: make sure that its tasks \
                     have written nothing that you need, and run 'swarmctl migrate apply --force \
                     {stack}'"
                )));
            }
        }
    }
    Ok(())
}

/// Fails if a stack on Docker shares a network with one that has moved, and could no longer reach it.
fn check_unlinked(view: &View, source: &Source, moved: &[&StackMigration]) -> Result<(), ApiError> {
    let has_moved = |stack: &str| moved.iter().any(|migration| migration.name() == stack);

    for network in plan::assess(view, source, &Default::default()).shared_networks {
        let here = network.stacks.iter().find(|stack| has_moved(stack));
        let there = network.stacks.iter().find(|stack| !has_moved(stack));
        if let (Some(here), Some(there)) = (here, there) {
            return Err(ApiError::Conflict(format!(
                "stack {there} is still on Docker, and shares a network with stack {here}: move it, \
                 disconnect it from that network, or remove it with 'docker stack rm'"
            )));
        }
    }
    Ok(())
}

/// Without Docker, a placeholder may stand for a stack that is only down for the moment.
fn check_no_placeholders(view: &View) -> Result<(), ApiError> {
    let Some(service) = links::placeholders(view).next() else { return Ok(()) };
    let name = service.name();
    Err(ApiError::Conflict(format!(
        "service {name} is a placeholder for a service of the Docker Swarm, which is not running: \
         start Docker, or run 'swarmctl service rm {name}'"
    )))
}

fn describe(source: Option<&Source>, moved: &[&StackMigration]) -> FinishMigrationResponse {
    let mut response = FinishMigrationResponse { state: identify(moved), ..Default::default() };
    for migration in moved {
        response.stacks.push(migration.name().to_owned());
        let Some(source) = source else { continue };

        for service in migration.services.iter().filter(|s| source.service(&s.name).is_some()) {
            response.docker_services.push(service.name.clone());
        }
        for volume in &migration.volumes {
            let node = source.node_name(&volume.docker_node_id);
            response.docker_volumes.push(format!("{}@{node}", volume.name));
        }
    }
    response
}

fn remove_traces(tx: &mut Transaction) -> Result<(), ApiError> {
    let view = tx.view().clone();
    for service in links::placeholders(&view) {
        cluster::remove(tx, service.name())?;
    }
    cluster::remove(tx, GATEWAY_SERVICE)?;

    for migration in view.all::<StackMigration>() {
        tx.remove::<StackMigration>(migration.id())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmation_covers_only_the_listed_moves() {
        let [web, db, db_again] = ["1", "2", "3"]
            .map(|id| StackMigration { move_id: id.into(), ..StackMigration::default() });
        let covers = |listed: &[&StackMigration], moved: &[&StackMigration]| {
            check_confirmed(moved, &describe(None, listed).state).is_ok()
        };

        assert!(covers(&[&web, &db], &[&web, &db]));
        assert!(!covers(&[], &[&db]));
        assert!(!covers(&[&web], &[&web, &db]));
        assert!(!covers(&[&web, &db], &[&web, &db_again]));
    }
}
