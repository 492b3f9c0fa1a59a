//! Tracks the packets that this node routed to a task before removing it from load balancing.
//!
//! The task's node cannot observe a packet that waits in the queue of a TAP device or WireGuard
//! socket, or that was dropped and will be retransmitted. This node can: its conntrack entry shows
//! whether the task has acknowledged the packet. The task is reported as draining until then.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Backend, Network, Task};
use swarm_overlay_net::{InFlightFlow, NodeNet};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::assignment::Endpoints;

/// Interval between checks. Each scans the conntrack table of the whole host.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time allowed for delivery, which covers at least two retransmissions of a SYN. The entry of an
/// established connection remains for minutes after its client has given up.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The former backends to which packets may be in flight.
#[derive(Debug, Default)]
pub struct InFlight {
    /// The endpoints that were last applied, or `None` after the daemon has started.
    endpoints: Option<Endpoints>,
    backends: Vec<FormerBackend>,
}

#[derive(Debug)]
struct FormerBackend {
    task_id: IdBuf<Task>,
    network_id: IdBuf<Network>,
    address: Ipv4Addr,
    removed_at: Instant,
    /// The flows that were in flight at every check, or `None` before the first check. Later checks
    /// only remove flows, so that continuous new traffic cannot keep the task from stopping.
    flows: Option<BTreeSet<InFlightFlow>>,
}

impl InFlight {
    /// Returns the tasks that must not be stopped yet. An ID may be repeated.
    pub fn task_ids(&self) -> impl Iterator<Item = &Id<Task>> {
        self.backends.iter().map(|backend| &*backend.task_id)
    }

    /// Starts to track the backends that `endpoints` has removed from load balancing. Must be
    /// called after the kernel's rules have changed, and before their version is reported.
    pub(super) fn record_applied(&mut self, endpoints: &Endpoints, now: Instant) {
        let previous = self.endpoints.replace(endpoints.clone());

        for (id, endpoint) in endpoints {
            let old = previous.as_ref().and_then(|endpoints| endpoints.get(id));
            if old.is_some_and(|old| Arc::ptr_eq(old, endpoint)) {
                continue;
            }

            let old_backends = old.into_iter().flat_map(|old| &old.backends);
            let selectable: BTreeSet<&Id<Task>> = old_backends
                .filter(|backend| is_selectable(backend))
                .map(Backend::task_id)
                .collect();
            for backend in endpoint.backends.iter().filter(|backend| !is_selectable(backend)) {
                // On the first call, it is unknown what the rules of the previous daemon selected,
                // so assume that they selected every backend.
                let was_selectable = previous.is_none() || selectable.contains(backend.task_id());
                if was_selectable && let Ok(address) = backend.address.parse() {
                    self.backends.push(FormerBackend {
                        task_id: backend.task_id().to_owned(),
                        network_id: endpoint.network_id().to_owned(),
                        address,
                        removed_at: now,
                        flows: None,
                    });
                }
            }
        }
    }

    fn network_ids(&self) -> BTreeSet<IdBuf<Network>> {
        self.backends.iter().map(|backend| backend.network_id.clone()).collect()
    }

    /// Releases the backends whose packets have arrived. The listing of `flows` began at
    /// `listed_at`.
    fn record_flows(
        &mut self,
        network_id: &Id<Network>,
        flows: &[InFlightFlow],
        listed_at: Instant,
    ) {
        for backend in &mut self.backends {
            // A listing that began before the removal may lack the backend's last flows.
            let is_covered = backend.network_id == network_id && backend.removed_at <= listed_at;
            if !is_covered {
                continue;
            }

            let to_backend = flows.iter().filter(|flow| *flow.server.ip() == backend.address);
            let mut current: BTreeSet<InFlightFlow> = to_backend.copied().collect();
            if let Some(previous) = &backend.flows {
                current.retain(|flow| previous.contains(flow));
            }
            backend.flows = Some(current);
        }

        self.backends.retain(|backend| match &backend.flows {
            Some(in_flight) => !in_flight.is_empty(),
            // The backend has not been checked yet.
            None => true,
        });
    }

    fn remove_expired(&mut self, now: Instant) {
        self.backends.retain(|backend| {
            let has_expired = now >= backend.removed_at + DELIVERY_TIMEOUT;
            if has_expired {
                tracing::info!(
                    task = %backend.task_id, flows = ?backend.flows.as_ref().map(BTreeSet::len),
                    "timed out waiting for the task to acknowledge packets in flight"
                );
            }
            !has_expired
        });
    }
}

/// Returns whether load balancing or DNS may direct new connections to the backend.
fn is_selectable(backend: &Backend) -> bool {
    backend.ready || backend.starting
}

/// Polls the conntrack tables whenever `in_flight` has backends. Runs until it is dropped.
pub(super) async fn track(net: &NodeNet, in_flight: &watch::Sender<InFlight>) {
    let mut changes = in_flight.subscribe();
    while changes.wait_for(|state| !state.backends.is_empty()).await.is_ok() {
        let network_ids = in_flight.borrow().network_ids();
        let listed_at = Instant::now();
        for id in network_ids {
            match net.in_flight_flows(&id).await {
                Ok(flows) => {
                    in_flight.send_modify(|state| state.record_flows(&id, &flows, listed_at))
                }
                Err(error) => tracing::debug!(network = %id, %error, "failed to list flows"),
            }
        }

        in_flight.send_modify(|state| state.remove_expired(listed_at));
        // Sleep at least as long as the listing took, so that a large conntrack table cannot keep a
        // CPU busy.
        sleep(POLL_INTERVAL.max(listed_at.elapsed())).await;
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddrV4;

    use swarm_api::EndpointAssignment;

    use super::*;

    fn endpoints(ready: bool) -> Endpoints {
        let backend = Backend {
            task_id: "task".into(),
            address: "10.0.0.2".into(),
            ready,
            ..Backend::default()
        };
        let endpoint = EndpointAssignment {
            network_id: "net".into(),
            backends: vec![backend],
            ..EndpointAssignment::default()
        };
        [("web/net".to_owned(), Arc::new(endpoint))].into()
    }

    fn flow(client_port: u16) -> InFlightFlow {
        let client = SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, 9), client_port);
        InFlightFlow { client, server: "10.0.0.2:80".parse().unwrap() }
    }

    fn removed_at(now: Instant) -> InFlight {
        let mut state = InFlight::default();
        state.record_applied(&endpoints(true), now);
        assert_eq!(state.task_ids().count(), 0);
        state.record_applied(&endpoints(false), now);
        state
    }

    #[test]
    fn holds_task_until_earlier_packets_are_acknowledged() {
        let now = Instant::now();
        let mut state = removed_at(now);
        for flows in [[flow(1), flow(2)], [flow(2), flow(3)]] {
            state.record_flows(Id::new("net"), &flows, now);
            assert_eq!(state.task_ids().count(), 1);
        }

        state.record_flows(Id::new("net"), &[flow(1), flow(3)], now);
        assert_eq!(state.task_ids().count(), 0);

        state.record_applied(&endpoints(false), now);
        assert_eq!(state.task_ids().count(), 0);
    }

    #[test]
    fn holds_task_without_evidence_until_the_deadline() {
        let earlier = Instant::now();
        let now = earlier + POLL_INTERVAL;
        let mut state = removed_at(now);
        state.record_flows(Id::new("net"), &[], earlier);
        state.record_flows(Id::new("other"), &[], now);
        state.remove_expired(now);
        assert_eq!(state.task_ids().count(), 1);

        state.remove_expired(now + DELIVERY_TIMEOUT);
        assert_eq!(state.task_ids().count(), 0);
    }

    #[test]
    fn checks_stopping_tasks_after_a_restart() {
        let mut state = InFlight::default();
        state.record_applied(&endpoints(false), Instant::now());
        assert_eq!(state.task_ids().count(), 1);
    }
}
