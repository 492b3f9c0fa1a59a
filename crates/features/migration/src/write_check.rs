//! Keeps users and other controllers from changing the services that a migration is working on.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{MigrationSide, MigrationStep, Service, StackMigration};
use swarm_control::ControlContext;
use swarm_control::write::WriteCheck;
use swarm_docker_source::label;
use swarm_raft_store::{Transaction, View};

use crate::cluster::Presence;
use crate::docker::spec::Form;

/// The author of the controller's writes. No client can have this name.
pub(crate) const AUTHOR: &str = "swarmctl migrate";

pub(crate) struct MigrationRules;

impl WriteCheck for MigrationRules {
    fn validate(&self, context: &ControlContext, tx: &Transaction) -> Result<(), ApiError> {
        if context.client.is_none() && context.user == AUTHOR {
            return Ok(());
        }

        for (old, new) in tx.changes::<Service>() {
            let Some(name) = old.or(new).map(Stored::name) else { continue };
            let has_same_spec = old.map(|old| &old.spec) == new.map(|new| &new.spec);
            if !has_same_spec && is_changing_sides(tx.view(), name) {
                return Err(ApiError::Conflict(format!(
                    "service {name} is moving between Docker and this cluster: try again when \
                     'swarmctl migrate status' shows that it has arrived"
                )));
            }

            // A pipeline that still deploys here after an undo would start a writer on outdated data.
            let is_deployed = new.is_some() && state(new).is_none();
            let was_deployed = old.is_some() && state(old).is_none();
            if let Some(stack) =
                stack_on_docker(tx.view(), name).filter(|_| is_deployed && !was_deployed)
            {
                return Err(ApiError::Conflict(format!(
                    "service {name} runs on Docker, which has its current data: run \
                     'swarmctl migrate apply {stack}', or 'swarmctl migrate finish --abandon {stack}' \
                     to deploy it without that data"
                )));
            }

            // The label would make a user's service count as evidence that a move has succeeded.
            if state(new).is_some() && state(new) != state(old) {
                return Err(ApiError::Invalid(format!(
                    "service {name}: only a migration can set the label {}, and its interim \
                     revisions cannot be restored",
                    label::STATE
                )));
            }
        }
        Ok(())
    }
}

/// Returns the name of the service's stack if a migration knows that Docker has its current data.
fn stack_on_docker<'v>(view: &'v View, name: &str) -> Option<&'v str> {
    let mut on_docker =
        view.all::<StackMigration>().filter(|m| m.volume_side() == MigrationSide::Docker);
    let migration = on_docker.find(|m| m.services.iter().any(|service| service.name == name))?;
    Some(migration.name())
}

fn state(service: Option<&Service>) -> Option<&String> {
    service?.labels()?.get(label::STATE)
}

/// Returns whether a change of the service could start a writer on a copy that is being abandoned. An
/// admin can intervene in a move that has halted.
fn is_changing_sides(view: &View, name: &str) -> bool {
    view.all::<StackMigration>().any(|migration| {
        let is_locked = match migration.step() {
            MigrationStep::Done => false,
            // The move that this one reverses may have begun to stop or start the service.
            MigrationStep::Preparing => {
                matches!(
                    Presence::of(view, name),
                    Presence::Interim(Form::Stopped | Form::Starting)
                )
            }
            _ => true,
        };

        let is_member = migration.services.iter().any(|service| service.name == name);
        is_member && is_locked && migration.changed_service.is_empty()
    })
}

#[cfg(test)]
mod tests;
