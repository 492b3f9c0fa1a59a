//! The network policies that nodes enforce.
//!
//! A node never lifts a policy because its assignment disappears, since that also happens when a
//! service is removed while its tasks still run. Each task is therefore sent with
//! [`Task::needs_network_policy`], and only a task without that flag is unrestricted.

use swarm_api::{NetworkPolicyAssignment, Service, Task};
use swarm_raft_store::View;

/// Returns the restrictions of a service, or `None` if it has none.
pub fn assignment(service: &Service) -> Option<NetworkPolicyAssignment> {
    if !has_restrictions(service) {
        return None;
    }

    Some(NetworkPolicyAssignment {
        service_id: service.id.clone(),
        policy: service.spec.as_ref().and_then(|spec| spec.network_policy.clone()),
        confined: is_confined(service),
    })
}

/// Returns the value of [`Task::needs_network_policy`]. The policy of a removed service is unknown,
/// so its tasks keep the one that they have.
pub(crate) fn is_needed_by(view: &View, task: &Task) -> bool {
    view.get::<Service>(task.service_id()).is_none_or(has_restrictions)
}

fn has_restrictions(service: &Service) -> bool {
    is_confined(service) || service.spec.as_ref().is_some_and(|spec| spec.has_network_policy())
}

fn is_confined(service: &Service) -> bool {
    !service.may_reach_node_network()
}
