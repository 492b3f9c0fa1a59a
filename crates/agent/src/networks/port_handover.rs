//! Passes the assigned port handovers to the data plane, and reports those that the kernel has. See
//! "Ports" in `docs/design/migration.md`.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_api::PortHandover;
use swarm_overlay_net::{NetError, PortHandover as NetHandover};
use tokio::sync::watch;
use tokio::time::timeout;

use super::Networks;
use super::refcount::NETWORK_TIMEOUT;
use crate::assignment::Assignments;

impl Networks {
    /// Returns the handovers that the kernel has for all current ports of their service, by service
    /// name.
    pub fn applied_port_handovers(&self) -> BTreeMap<String, PortHandover> {
        self.shared.applied_handovers.lock().clone()
    }

    /// Applies the handovers to the ports in host mode, and stops reporting the outdated ones.
    pub(super) async fn apply_host_port_handovers(
        &self,
        assignments: &Assignments,
    ) -> Result<(), NetError> {
        let handovers = assigned(assignments);
        let is_current =
            |service: &String, state: &mut PortHandover| handovers.get(service) == Some(&*state);
        self.shared.applied_handovers.lock().retain(is_current);

        let states = handovers.iter().map(|(service, state)| (service.clone(), to_net(*state)));
        let result = self.shared.net.set_host_port_handovers(states.collect()).await;

        // Even after a failure, new host ports get these handovers.
        self.shared.host_port_handovers.send_replace(handovers);
        result
    }

    /// Reports the handovers of `assignments`, whose host rules have been committed.
    pub(super) fn report_port_handovers(&self, assignments: &Assignments) {
        let mut handovers = assigned(assignments);

        // Without the ingress network, the ports of the routing mesh have no rules.
        if !handovers.is_empty() && self.ingress_namespace(assignments).is_none() {
            for endpoint in assignments.endpoints.values() {
                let service = &endpoint.service_name;
                let is_overriding = handovers.get(service) == Some(&PortHandover::Overriding);
                if is_overriding && !endpoint.ports.is_empty() {
                    handovers.remove(service);
                }
            }
        }
        *self.shared.applied_handovers.lock() = handovers;
    }

    /// Waits until the data plane has the latest handover of a service, if one is assigned. Returns
    /// `false` after a timeout.
    pub(crate) async fn wait_for_port_handover(
        &self,
        service: &str,
        assignments: &watch::Receiver<Option<Arc<Assignments>>>,
    ) -> bool {
        let latest = || assignments.borrow().as_ref()?.port_handover(service);

        let mut applied = self.shared.host_port_handovers.subscribe();
        let is_current = applied
            .wait_for(|applied| latest().is_none_or(|state| applied.get(service) == Some(&state)));
        matches!(timeout(NETWORK_TIMEOUT, is_current).await, Ok(Ok(_)))
    }
}

fn assigned(assignments: &Assignments) -> BTreeMap<String, PortHandover> {
    let mut handovers = BTreeMap::new();
    for service in assignments.port_handovers.handovers.keys() {
        handovers.extend(assignments.port_handover(service).map(|state| (service.clone(), state)));
    }
    handovers
}

pub(super) fn to_net(handover: PortHandover) -> NetHandover {
    match handover {
        PortHandover::Withheld => NetHandover::Withheld,
        PortHandover::Overriding => NetHandover::Overriding,
    }
}
