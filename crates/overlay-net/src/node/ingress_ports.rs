//! The ports of the routing mesh, and their conflicts with the other owners of the node's ports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::ingress_claim::IngressClaim;
use super::listeners::{self, Listener};
use super::port_reservation::{AddressCheck, Reservation, reserve};
use super::{NodeNet, State};
use crate::change::Changes;
use crate::error::{NetError, Result};
use crate::port_owner::{PortClaim, PortHandover, PortHolder, PortOwner, PortOwners};
use crate::record::IngressRecord;
use crate::table::{IngressPort, Protocol};

/// First port of the ephemeral range. Clients do not rely on the numbers of such ports.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;

/// The state of the node's ports.
#[derive(Clone, Debug, Default)]
pub struct PortReport {
    /// The owners that are neither services nor tasks, starting with those in `conflicts`. Other
    /// owners of ephemeral ports are omitted.
    pub owners: Vec<PortOwner>,
    pub conflicts: Vec<PortConflict>,
}

/// A port of the routing mesh that overlaps the claim of another owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortConflict {
    /// Name of the service.
    pub service: String,
    pub claim: PortClaim,
    pub other: PortOwner,
    /// Whether the other owner came first, and therefore receives its traffic.
    pub is_other_earlier: bool,
}

impl NodeNet {
    /// Replaces the set of routing mesh ports. A port rejects connections if its virtual IP has no
    /// backends. It receives no traffic on addresses where it has an earlier owner, which
    /// [`NodeNet::port_report`] lists.
    pub async fn set_ingress(&self, mut ports: Vec<IngressPort>) -> Result<()> {
        ports.sort_unstable();
        ports.dedup();
        let claims = validate(&ports)?;

        let mut state = self.inner.state.lock().await;
        let is_changed = state.ingress_ports != ports;
        state.ingress_ports = ports;

        // The removed ports stay reserved until their rules are removed.
        let mut previous = std::mem::take(&mut state.ingress_claims);
        for (claim, handover) in claims {
            let mut entry = previous.remove(&claim).unwrap_or_else(|| IngressClaim::new(claim));
            entry.set_handover(handover);
            state.ingress_claims.insert(claim, entry);
        }
        // However, a port that has moved to other addresses must not conflict with itself.
        let numbers: BTreeSet<u16> =
            state.ingress_ports.iter().map(|port| port.published).collect();
        previous.retain(|claim, _| !numbers.contains(&claim.port));

        if self.review_claims(&mut state).await? || is_changed {
            self.inner.records.update_ingress(&state.ingress_records()).await?;
        }

        let mut changes = Changes::default();
        if let Some(id) = state.ingress_network_id() {
            state.set_network_rules(&id, &mut changes).await?;
        }
        self.set_host_rules(&mut state, &mut changes).await
    }

    /// Serves and reserves the ports that their other owners have released.
    pub(super) async fn review_ports(&self) -> Result<Changes> {
        let mut state = self.inner.state.lock().await;
        let mut changes = Changes::default();
        if self.review_claims(&mut state).await? {
            self.inner.records.update_ingress(&state.ingress_records()).await?;
            self.set_host_rules(&mut state, &mut changes).await?;
        }
        if self.review_host_ports(&mut state).await? {
            self.set_host_rules(&mut state, &mut changes).await?;
        }
        Ok(changes)
    }

    /// Compares the unsettled claims with the current owners, and reserves the ports that are free.
    /// Returns whether the earlier owners of any claim have changed.
    async fn review_claims(&self, state: &mut State) -> Result<bool> {
        let unsettled = state.ingress_claims.iter().filter(|(_, entry)| !entry.is_settled());
        let unsettled: Vec<PortClaim> = unsettled.map(|(claim, _)| *claim).collect();
        if unsettled.is_empty() {
            return Ok(false);
        }

        let mut owners = state.sandbox_port_owners();
        let mut listeners = self.foreign_listeners(state).await?;
        listeners.retain(|listener| unsettled.iter().any(|claim| claim.overlaps(&listener.claim)));
        for owner in self.identify(listeners).await? {
            owners.insert(owner);
        }

        // Bind all ports in one step. A claim must not count as reviewed before its bind is known.
        let mut free = unsettled.clone();
        free.retain(|claim| owners.overlapping(*claim).next().is_none());
        let mut binds = self.inner.host.links.ns().run(move || reserve_all(free)).await?;

        let now = Instant::now();
        let mut is_changed = false;
        for claim in unsettled {
            let Some(entry) = state.ingress_claims.get_mut(&claim) else { continue };
            let before: Vec<PortOwner> = entry.earlier_owners().cloned().collect();
            let was_served = entry.is_served();

            let present: Vec<PortOwner> = owners.overlapping(claim).cloned().collect();
            entry.review(&present, now);

            let is_first = entry.earlier_owners().next().is_none();
            match binds.remove(&claim) {
                // The relay binds an IPv6 port again.
                Some(Ok(reservation)) if is_first && !claim.is_ipv6() => {
                    entry.reservation = Some(reservation);
                }
                Some(Err(error)) if is_first && !was_served && error.is_address_in_use() => {
                    entry.yield_to_unlisted_socket();
                }
                // The rules do not depend on a reservation, so other failures are only retried.
                _ => {}
            }
            is_changed |= !entry.earlier_owners().eq(&before);
        }

        if is_changed {
            self.inner.port_owners_changed.notify_one();
        }
        Ok(is_changed)
    }

    /// Returns the current owners and conflicts.
    pub async fn port_report(&self) -> Result<PortReport> {
        let state = self.inner.state.lock().await;
        let mut conflicts = state.earlier_owner_conflicts();
        let containers: Vec<PortOwner> = state.sandbox_owners().collect();
        let services = state.service_port_owners();
        let mut listeners = self.foreign_listeners(&state).await?;
        // The other owner of a port is expected during a handover.
        for port in state.ingress_ports.iter().filter(|port| port.handover.is_some()) {
            listeners.retain(|listener| !listener.claim.overlaps(&port.claim()));
        }
        drop(state);

        listeners.retain(|listener| {
            listener.claim.port < FIRST_EPHEMERAL_PORT
                || services.overlapping(listener.claim).next().is_some()
        });
        let mut owners: Vec<PortOwner> =
            conflicts.iter().map(|known| known.other.clone()).collect();
        let earlier: BTreeSet<PortClaim> = owners.iter().map(|owner| owner.claim).collect();

        // A process can bind a served port while the daemon is down and has no reservation.
        for process in self.identify(listeners).await? {
            if earlier.contains(&process.claim) {
                continue;
            }
            match services.overlapping(process.claim).next() {
                Some(PortOwner { claim, holder: PortHolder::Service(service) }) => {
                    conflicts.push(PortConflict {
                        service: service.clone(),
                        claim: *claim,
                        other: process,
                        is_other_earlier: false,
                    });
                }
                _ => owners.push(process),
            }
        }

        owners.extend(containers.into_iter().filter(|container| {
            container.claim.port < FIRST_EPHEMERAL_PORT && !earlier.contains(&container.claim)
        }));
        owners.retain(|owner| owner.holder.is_node_local());
        Ok(PortReport { owners, conflicts })
    }

    /// Waits until the ports of standalone containers or the conflicts may have changed. Supports
    /// one caller.
    pub async fn port_owners_changed(&self) {
        self.inner.port_owners_changed.notified().await;
    }

    /// Lists the host's listeners, except for this crate's reservations and relays, in order of
    /// their claims. `state` must stay locked, so that those do not change.
    async fn foreign_listeners(&self, state: &State) -> Result<Vec<Listener>> {
        let sandboxes = state.sandboxes.values().flat_map(|sandbox| &sandbox.reservations);
        let ingress = state.ingress_claims.values().flat_map(|entry| &entry.reservation);
        let mut own: BTreeSet<PortClaim> =
            sandboxes.chain(ingress).map(|reservation| reservation.claim).collect();
        own.extend(self.inner.relays.borrow().iter().map(|relay| relay.claim));

        let mut listeners = self.inner.host.links.ns().run(list_listeners).await?;
        listeners.retain(|listener| !own.contains(&listener.claim));
        // A server may have a socket for each of its threads.
        listeners.sort_by_key(|listener| listener.claim);
        listeners.dedup_by_key(|listener| listener.claim);
        Ok(listeners)
    }

    async fn identify(&self, listeners: Vec<Listener>) -> Result<Vec<PortOwner>> {
        if listeners.is_empty() {
            return Ok(Vec::new());
        }
        let holders = self.inner.socket_holders.clone();
        self.inner.host.links.ns().run(move || holders.identify(&listeners)).await
    }
}

impl State {
    /// Returns whether the port receives traffic on at least some addresses.
    pub(super) fn is_served(&self, port: &IngressPort) -> bool {
        self.ingress_claims.get(&port.claim()).is_some_and(IngressClaim::is_served)
    }

    /// Returns the claims that take precedence over a port of the routing mesh.
    pub(super) fn earlier_claims(&self) -> impl Iterator<Item = PortClaim> {
        let owners = self.ingress_claims.values().flat_map(IngressClaim::earlier_owners);
        owners.map(|owner| owner.claim)
    }

    /// Returns the served ports of the routing mesh.
    pub(super) fn service_port_owners(&self) -> PortOwners {
        let mut owners = PortOwners::default();
        for port in self.ingress_ports.iter().filter(|port| self.is_served(port)) {
            let holder = PortHolder::Service(port.service.clone());
            owners.insert(PortOwner { claim: port.claim(), holder });
        }
        owners
    }

    fn sandbox_port_owners(&self) -> PortOwners {
        let mut owners = PortOwners::default();
        self.sandbox_owners().for_each(|owner| owners.insert(owner));
        owners
    }

    fn sandbox_owners(&self) -> impl Iterator<Item = PortOwner> {
        self.sandboxes.iter().flat_map(|(id, sandbox)| {
            sandbox.record.ports.iter().map(move |bound| PortOwner {
                claim: bound.port.claim(),
                holder: PortHolder::Sandbox(id.clone()),
            })
        })
    }

    fn earlier_owner_conflicts(&self) -> Vec<PortConflict> {
        let mut conflicts = Vec::new();
        for IngressRecord { port, earlier } in self.ingress_records() {
            for other in earlier {
                let service = port.service.clone();
                let claim = port.claim();
                conflicts.push(PortConflict { service, claim, other, is_other_earlier: true });
            }
        }
        conflicts
    }

    fn ingress_records(&self) -> Vec<IngressRecord> {
        let mut records = Vec::new();
        for port in &self.ingress_ports {
            let entry = self.ingress_claims.get(&port.claim());
            let earlier = entry.into_iter().flat_map(IngressClaim::earlier_owners).cloned();
            records.push(IngressRecord { port: port.clone(), earlier: earlier.collect() });
        }
        records
    }
}

/// Returns the claims of `ports`, which must be distinct, with their handovers.
fn validate(ports: &[IngressPort]) -> Result<BTreeMap<PortClaim, Option<PortHandover>>> {
    let mut claims = BTreeMap::new();
    for port in ports {
        if port.published == 0 || port.target == 0 {
            return Err(NetError::Invalid(
                "invalid ingress port: expected a number from 1 to 65535".to_owned(),
            ));
        }
        if claims.insert(port.claim(), port.handover).is_some() {
            let port = format!("{}/{}", port.published, port.protocol);
            return Err(NetError::Invalid(format!(
                "ingress port {port} is published with conflicting targets"
            )));
        }
    }
    Ok(claims)
}

/// Lists the listeners in the calling thread's namespace. A kernel without the `udp_diag` module
/// cannot list UDP sockets, in which case a failed bind still reveals a conflict.
fn list_listeners() -> Vec<Listener> {
    let mut all = Vec::new();
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        match listeners::list(protocol) {
            Ok(listeners) => all.extend(listeners),
            Err(error) => tracing::debug!(%protocol, %error, "failed to list listening sockets"),
        }
    }
    all
}

/// Reserves ports in the calling thread's namespace. A subnet is reserved through its first
/// address, which conflicts with every socket that listens on all addresses.
fn reserve_all(claims: Vec<PortClaim>) -> BTreeMap<PortClaim, Result<Reservation>> {
    let mut binds = BTreeMap::new();
    for claim in claims {
        binds.insert(claim, reserve(claim.socket_addr(), claim.protocol, AddressCheck::None));
    }
    binds
}
