//! Reports where each stack runs.

use std::collections::BTreeMap;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{MigrationStep, StackMigration};
use swarm_control::ControlContext;
use swarm_rpc::{GetMigrationStatusRequest, GetMigrationStatusResponse, StackLocation};

use crate::hosts::Source;
use crate::placeholder::ROLE_LABEL;
use crate::record;
use crate::state::SharedState;

pub(crate) async fn get(
    context: &ControlContext,
    state: &SharedState,
    request: GetMigrationStatusRequest,
) -> Result<GetMigrationStatusResponse, ApiError> {
    let mut locations = BTreeMap::new();
    let mut docker_error = String::new();
    if request.include_docker {
        match Source::connect(context).await {
            Ok(source) => locations = stacks_on_docker(&source),
            Err(error) => docker_error = error.to_string(),
        }
    }

    let view = context.view().await?;
    let active_id = record::active(&view).map(|migration| &migration.id);
    for migration in view.all::<StackMigration>() {
        let is_active = active_id == Some(&migration.id);
        let is_halted = !migration.changed_service.is_empty();
        let location = StackLocation {
            name: migration.name().to_owned(),
            destination: migration.destination,
            step: migration.step,
            is_queued: !is_active && !is_halted && !record::is_done(migration),
            progress: if is_active { state.progress(migration) } else { String::new() },
            error: migration.error.clone(),
            changed_service: migration.changed_service.clone(),
        };
        locations.insert(location.name.clone(), location);
    }

    Ok(GetMigrationStatusResponse { stacks: locations.into_values().collect(), docker_error })
}

fn stacks_on_docker(source: &Source) -> BTreeMap<String, StackLocation> {
    let mut locations = BTreeMap::new();
    for service in &source.snapshot.services {
        // Neither a helper nor the remains of an abandoned move run a stack.
        if service.label(ROLE_LABEL).is_some() || source.form(&service.name).is_some() {
            continue;
        }

        let name = service.stack().to_owned();
        let step = MigrationStep::Done.into();
        locations.insert(name.clone(), StackLocation { name, step, ..StackLocation::default() });
    }
    locations
}
