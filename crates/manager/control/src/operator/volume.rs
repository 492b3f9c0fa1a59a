//! Authorizes operator requests on the data of volumes, such as moves and backups.

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::service::constraint::Constraint;
use swarm_api::*;
use swarm_spec::volume::claim;

use super::ownership::stack_name;
use super::{OperatorAuthorizer, admin_only, check_access, out_of_scope};
use crate::in_use::bound_tasks;
use crate::policy;
use crate::policy::volumes::VolumeOwnership;

impl OperatorAuthorizer<'_> {
    /// Rejects access to the data of a volume, unless one of the operator's stacks owns it and no
    /// other stack uses it.
    pub(super) fn check_volume_access(&self, name: &str) -> Result<(), ApiError> {
        let volume = self.view.by_name::<Volume>(name);
        let stack = self.owning_stack(name, volume);
        if stack.is_empty() {
            return Err(admin_only(self.client, &format!("volume {name} belongs to no stack")));
        }
        if !self.client.may_change(stack) {
            let reason = format!("volume {name} belongs to stack {stack}");
            return Err(out_of_scope(self.client, &reason));
        }
        self.check_trust_level(stack)?;

        let is_anonymous = volume.is_some_and(|volume| volume.anonymous.is_some());
        if !is_anonymous && !VolumeOwnership::new(self.view, stack).owns(name) {
            let reason = format!("volume {name} does not belong to stack {stack}");
            return Err(out_of_scope(self.client, &reason));
        }

        // A service of another stack may mount this volume as `{{.Service.Name}}`, which has no
        // literal prefix to compare.
        for service in self.view.all::<Service>() {
            if (claim::find_mount(service, name).is_some()
                || volume.is_some_and(|volume| claim::uses(service, volume)))
                && check_access(self.client, service).is_err()
            {
                let reason = format!("volume {name} is used by service {}", service.name());
                return Err(admin_only(self.client, &reason));
            }
        }

        // A task can outlive its service, or the spec that mounted the volume. Given the same task
        // as both states, `check_task` checks only its stack.
        for task in volume.into_iter().flat_map(|volume| bound_tasks(self.view, volume)) {
            self.check_task(Some(task), task)?;
        }
        Ok(())
    }

    /// Denies a new move or restore to a node that the stack's policy excludes. The constraints of
    /// services do not prevent this for a volume that none of them mounts.
    pub(super) fn check_volume_destination(
        &self,
        before: Option<&Volume>,
        volume: &Volume,
    ) -> Result<(), ApiError> {
        let Some(operation) = &volume.operation else { return Ok(()) };
        let old_operation = before.and_then(|before| before.operation.as_ref());
        let is_new = old_operation.is_none_or(|old| old.id != operation.id);
        let stays = before.is_some_and(|before| before.node_id == operation.node_id);
        if !is_new || stays {
            return Ok(());
        }

        let stack = self.owning_stack(volume.name(), Some(volume));
        let policy = policy::effective(self.view, stack);
        let Some(node) = self.view.get::<Node>(Id::new(&operation.node_id)) else { return Ok(()) };
        for constraint in policy.into_iter().flat_map(|policy| &policy.constraints) {
            if !Constraint::parse(constraint).is_ok_and(|constraint| constraint.matches(node)) {
                return Err(ApiError::Denied(format!(
                    "the policy of stack {stack} does not allow node {}: select another node, or \
                     have an admin run 'swarmctl stack policy set --constraint-rm {constraint} \
                     {stack}'",
                    node.trusted_name()
                )));
            }
        }
        Ok(())
    }

    /// Returns the longest stack name that is a prefix of the volume's name, or an empty string. An
    /// anonymous volume belongs to the stack of its replica.
    fn owning_stack<'s>(&'s self, name: &str, volume: Option<&'s Volume>) -> &'s str {
        if let Some(anonymous) = volume.and_then(|volume| volume.anonymous.as_ref()) {
            return &anonymous.stack;
        }

        let mut stacks: Vec<&str> = self.stacks().names().collect();
        // A removed stack is known only from the labels of its volumes.
        stacks.extend(volume.map(stack_name));

        stacks.retain(|stack| stack::strip_prefix(name, stack).is_some());
        stacks.into_iter().max_by_key(|stack| stack.len()).unwrap_or_default()
    }
}
