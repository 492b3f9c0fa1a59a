//! Authorizes operator writes to services and tasks.

use swarm_access::error::ApiError;
use swarm_api::*;
use swarm_orchestrator::port_conflict::AddedPorts;

use super::{OperatorAuthorizer, admin_only, out_of_scope};
use crate::policy;
use crate::policy::spec::keeps_definition;

impl OperatorAuthorizer<'_> {
    /// Checks the creation, update or removal of a service.
    pub(super) fn check_service(
        &self,
        before: Option<&Service>,
        after: Option<&Service>,
    ) -> Result<(), ApiError> {
        if let (Some(before), Some(after)) = (before, after) {
            if is_derived_change(before, after) {
                return Ok(());
            }

            // Scaling and restarting are allowed even if the stack has host access.
            let annotations = before.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
            if self.client.may_restart_object(annotations) && is_scale_or_restart(before, after) {
                return Ok(());
            }
        }

        self.check_ownership(before, after)?;
        after.map_or(Ok(()), |after| self.check_ports(before, after))
    }

    /// Denies a new port on which a host process is listening, because the service would
    /// receive that process's connections once it restarts.
    fn check_ports(&self, before: Option<&Service>, after: &Service) -> Result<(), ApiError> {
        // A repository with host access may publish 10.0.0.1:53 next to a resolver on 127.0.0.53.
        let policy = policy::effective(self.view, stack::stack_of(after));
        if policy.is_some_and(StackPolicy::has_host_access) {
            return Ok(());
        }

        let Some(added) = AddedPorts::new(before, after) else { return Ok(()) };

        match added.find_process(self.view.all::<Node>()) {
            Some(conflict) => Err(admin_only(self.client, &conflict)),
            None => Ok(()),
        }
    }

    /// Checks that a running task may be connected to or disconnected from a network.
    pub(super) fn check_task(&self, before: Option<&Task>, task: &Task) -> Result<(), ApiError> {
        let stack = stack::namespace(task.service_annotations.as_ref());
        if !self.client.may_change_object(task.service_annotations.as_ref()) {
            let reason = format!("task {} is out of scope", task.slot_name());
            return Err(out_of_scope(self.client, &reason));
        }
        self.check_trust_level(stack)?;

        let old_attachments = before.map_or(&[][..], |task| &task.networks);
        for attachment in &task.networks {
            if !old_attachments.iter().any(|old| old.network_id == attachment.network_id)
                && let Some(network) = self.view.get::<Network>(attachment.network_id())
            {
                policy::check_network_use(self.view, stack, network)?;
            }
        }
        Ok(())
    }
}

/// Returns whether a write scales or restarts a service, as opposed to one that leaves the spec
/// unchanged and promotes a canary release, for example.
fn is_scale_or_restart(before: &Service, after: &Service) -> bool {
    let keeps_rollout = before.spec != after.spec || before.canary == after.canary;
    keeps_definition(before, after) && keeps_rollout
}

/// Returns whether the managers have changed only what they derive from the routes and labels of
/// other services, which can include replacing the tasks to pass their ports to the ingress.
fn is_derived_change(before: &Service, after: &Service) -> bool {
    if before.label_routes == after.label_routes && before.auth_target == after.auth_target {
        return false;
    }

    let with_derived_fields = Service {
        meta: after.meta,
        label_routes: after.label_routes.clone(),
        auth_target: after.auth_target,
        spec_version: after.spec_version,
        dependents_restarted_version: after.dependents_restarted_version,
        dependency_restart_version: after.dependency_restart_version,
        ..before.clone()
    };
    with_derived_fields == *after
}
