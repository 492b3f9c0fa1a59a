//! Traffic to the nodes that the managers have marked down. Performs no I/O.
//!
//! The tasks of a node whose daemon hangs, or that cannot reach the managers, still work:
//!
//! - Those that are being replaced keep their routes for [`GRACE_PERIOD`], so that their requests can
//!   finish. Removing a route then resets the remaining connections, and their clients find other
//!   tasks.
//! - The others, such as global tasks, have routes whenever packets reach their node. They need them
//!   for the replies to their own requests, and after a partition must not wait for the managers.
//! - If a service has no others, the managers list its task as ready: the *last resort*. It keeps its
//!   route, and gets new connections for as long as packets reach its node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::Backend;
use swarm_api::id::Id;
use swarm_overlay_net::NetworkTable;
use tokio::time::Instant;

use crate::assignment::Assignments;

const GRACE_PERIOD: Duration = Duration::from_secs(3);

/// The IDs of the nodes that are down, each with the end of its grace period while that lasts.
#[derive(Debug, Default)]
pub(super) struct DownNodes(BTreeMap<String, Option<Instant>>);

impl DownNodes {
    /// Starts and ends grace periods. Returns whether one has ended, which affects all networks.
    pub fn update(&mut self, assignments: &Assignments, now: Instant) -> bool {
        let before = std::mem::take(&mut self.0);
        let mut has_ended = false;

        for peer in assignments.peers.values().filter(|peer| !peer.ready) {
            let deadline = before.get(&peer.id).copied().unwrap_or(Some(now + GRACE_PERIOD));
            let remaining = deadline.filter(|deadline| *deadline > now);
            has_ended |= remaining != deadline;
            self.0.insert(peer.id.clone(), remaining);
        }
        has_ended
    }

    /// Returns the time at which the next grace period ends.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.0.values().flatten().min().copied()
    }

    /// Copies the routes to the nodes in their grace period from `previous` to `table`. The clients
    /// of an `unreachable` node would wait in vain, so it gets none.
    pub fn keep_routes(
        &self,
        table: &mut NetworkTable,
        previous: &NetworkTable,
        assignments: &Assignments,
        unreachable: &BTreeSet<String>,
    ) {
        if self.next_deadline().is_none() {
            return;
        }

        for peer in &table.peers {
            let is_in_grace = self.0.get(&peer.id).is_some_and(Option::is_some);
            if !is_in_grace || unreachable.contains(&peer.id) {
                continue;
            }

            // A replacement can have the same static address.
            let taken = task_addresses(assignments, &table.id, |task| task.node_id != peer.id);
            for endpoint in &previous.endpoints {
                if endpoint.node_address == peer.node_address && !taken.contains(&endpoint.address)
                {
                    table.endpoints.push(*endpoint);
                }
            }
        }
        table.endpoints.sort_unstable_by_key(|endpoint| endpoint.address);
        table.endpoints.dedup_by_key(|endpoint| endpoint.address);
    }

    /// Lets the connections that a down node has not answered select another backend. The managers
    /// can know of the failure first, because this node does not probe an idle tunnel.
    ///
    /// If only the daemon has failed, this costs TCP a retransmission, and UDP its first reply.
    pub fn release_unanswered(&self, table: &mut NetworkTable) {
        for peer in table.peers.iter().filter(|peer| self.0.contains_key(&peer.id)) {
            for endpoint in table.endpoints.iter().filter(|e| e.node_address == peer.node_address) {
                let address = endpoint.address;
                let is_last_resort = table.vips.iter().any(|vip| vip.backends.contains(&address));
                if !is_last_resort {
                    table.unreachable.insert(address);
                }
            }
        }
    }

    /// Removes the backends on nodes that are both down and `unreachable`, even the last one, so that
    /// new connections fail instead of timing out.
    pub fn remove_lost_backends(&self, table: &mut NetworkTable, unreachable: &BTreeSet<String>) {
        for peer in table.peers.iter().filter(|peer| self.is_lost(&peer.id, unreachable)) {
            let on_node = table.endpoints.iter().filter(|e| e.node_address == peer.node_address);
            let lost: BTreeSet<Ipv4Addr> = on_node.map(|endpoint| endpoint.address).collect();

            for vip in &mut table.vips {
                vip.backends.retain(|backend| !lost.contains(backend));
            }
        }
    }

    /// Removes the routes to nodes that are both down and `unreachable`, which resets their
    /// connections. The clients of a last resort have no other task to find, so its route remains.
    pub fn remove_lost_routes(
        &self,
        table: &mut NetworkTable,
        assignments: &Assignments,
        unreachable: &BTreeSet<String>,
    ) {
        let lost_peers = table.peers.iter().filter(|peer| self.is_lost(&peer.id, unreachable));
        let lost: BTreeSet<Ipv4Addr> = lost_peers.map(|peer| peer.node_address).collect();
        if lost.is_empty() {
            return;
        }

        let ready = task_addresses(assignments, &table.id, |task| task.ready);
        table.endpoints.retain(|endpoint| {
            !lost.contains(&endpoint.node_address) || ready.contains(&endpoint.address)
        });
    }

    fn is_lost(&self, node_id: &str, unreachable: &BTreeSet<String>) -> bool {
        unreachable.contains(node_id) && self.0.contains_key(node_id)
    }
}

/// Returns `assignments` without readiness for the tasks on nodes that are down. A probe that fails
/// to reach them shows no further problem.
pub(crate) fn without_last_resort(mut assignments: Arc<Assignments>) -> Arc<Assignments> {
    let down = assignments.peers.values().filter(|peer| !peer.ready);
    let down: BTreeSet<String> = down.map(|peer| peer.id.clone()).collect();
    if down.is_empty() {
        return assignments;
    }

    let is_last_resort = |backend: &Backend| backend.ready && down.contains(&backend.node_id);
    let Assignments { endpoints, http, .. } = Arc::make_mut(&mut assignments);
    for endpoint in endpoints.values_mut() {
        if !endpoint.backends.iter().any(is_last_resort) {
            continue;
        }

        // A service that uses its last resort has no other ready task.
        for backend in &mut Arc::make_mut(endpoint).backends {
            backend.ready = false;
        }
        if let Some(routed) = http.services.get_mut(&endpoint.service_id) {
            Arc::make_mut(routed).backends.clear();
        }
    }
    assignments
}

fn task_addresses(
    assignments: &Assignments,
    network_id: &str,
    is_selected: impl Fn(&Backend) -> bool,
) -> BTreeSet<Ipv4Addr> {
    let endpoints = assignments.endpoints_on(Id::new(network_id));
    let backends = endpoints.flat_map(|endpoint| &endpoint.backends);
    let selected = backends.filter(|backend| is_selected(backend));
    selected.filter_map(|backend| backend.address.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::networks::plan::network_table;
    use crate::networks::plan::tests::fixture;

    /// Returns the assignments after n2 was marked down and its tasks were given up.
    fn after_failure() -> Assignments {
        let (mut assignments, _) = fixture();
        for peer in assignments.peers.values_mut() {
            Arc::make_mut(peer).ready = false;
        }
        for endpoint in assignments.endpoints.values_mut() {
            Arc::make_mut(endpoint).backends.retain(|backend| backend.node_id != "n2");
        }
        assignments
    }

    /// Returns the addresses to which n1 has routes.
    fn routes(down: &DownNodes, assignments: &Assignments, unreachable: &[&str]) -> Vec<String> {
        let (healthy, network) = fixture();
        let previous = network_table(&healthy, &network, Id::new("n1")).unwrap();
        let mut table = network_table(assignments, &network, Id::new("n1")).unwrap();
        let unreachable = unreachable.iter().map(|id| (*id).to_owned()).collect();

        down.keep_routes(&mut table, &previous, assignments, &unreachable);
        down.remove_lost_routes(&mut table, assignments, &unreachable);
        table.endpoints.iter().map(|endpoint| endpoint.address.to_string()).collect()
    }

    #[test]
    fn down_node_keeps_its_routes_for_one_grace_period() {
        let assignments = after_failure();
        let mut down = DownNodes::default();
        let start = Instant::now();
        let end = start + GRACE_PERIOD;

        assert!(!down.update(&assignments, start));
        assert!(!down.update(&assignments, start + GRACE_PERIOD / 2));
        assert_eq!(down.next_deadline(), Some(end));
        assert_eq!(routes(&down, &assignments, &[]), ["10.0.1.6", "10.0.1.7"]);

        assert!(down.update(&assignments, end));
        assert!(!down.update(&assignments, end));
        assert_eq!(down.next_deadline(), None);
        assert!(routes(&down, &assignments, &[]).is_empty());

        down.update(&fixture().0, end);
        down.update(&assignments, end);
        assert_eq!(down.next_deadline(), Some(end + GRACE_PERIOD), "a second failure");
    }

    #[test]
    fn unanswered_connections_leave_a_down_node_unless_it_has_the_last_resort() {
        let (healthy, network) = fixture();
        let failed = after_failure();
        let backend = Ipv4Addr::new(10, 0, 1, 6);
        let mut down = DownNodes::default();
        down.update(&failed, Instant::now());

        let mut last_resort = network_table(&healthy, &network, Id::new("n1")).unwrap();
        down.release_unanswered(&mut last_resort);
        assert!(!last_resort.unreachable.contains(&backend));

        let mut replaced = network_table(&failed, &network, Id::new("n1")).unwrap();
        down.keep_routes(&mut replaced, &last_resort, &failed, &BTreeSet::new());
        down.release_unanswered(&mut replaced);
        assert!(replaced.unreachable.contains(&backend));
    }

    #[test]
    fn task_that_is_not_replaced_has_a_route_while_its_node_is_reachable() {
        let (mut assignments, _) = fixture();
        let mut down = DownNodes::default();
        assert_eq!(routes(&down, &assignments, &["n2"]), ["10.0.1.6", "10.0.1.7"]);

        assignments.peers = after_failure().peers;
        let start = Instant::now();
        down.update(&assignments, start);
        down.update(&assignments, start + GRACE_PERIOD);

        assert_eq!(routes(&down, &assignments, &[]), ["10.0.1.6", "10.0.1.7"]);
        assert_eq!(routes(&down, &assignments, &["n2"]), ["10.0.1.6"], "only the last resort");
    }

    #[test]
    fn last_resort_is_selected_until_its_node_is_unreachable() {
        let (mut assignments, network) = fixture();
        assignments.peers = after_failure().peers;
        for endpoint in assignments.endpoints.values_mut() {
            Arc::make_mut(endpoint).backends.retain(|backend| backend.task_id == "t2");
        }
        let mut down = DownNodes::default();
        down.update(&assignments, Instant::now());

        let mut table = network_table(&assignments, &network, Id::new("n1")).unwrap();
        down.remove_lost_backends(&mut table, &BTreeSet::new());
        assert_eq!((table.vips[0].backends.len(), table.endpoints.len()), (1, 1));

        down.remove_lost_backends(&mut table, &BTreeSet::from(["n2".to_owned()]));
        assert_eq!((table.vips[0].backends.len(), table.endpoints.len()), (0, 1));

        let probed = without_last_resort(Arc::new(assignments));
        assert!(probed.endpoints.values().all(|endpoint| !endpoint.backends[0].ready));
    }

    #[test]
    fn unreachable_nodes_and_reassigned_addresses_lose_their_routes_at_once() {
        let mut assignments = after_failure();
        let mut down = DownNodes::default();
        down.update(&assignments, Instant::now());
        assert!(routes(&down, &assignments, &["n2"]).is_empty());

        for endpoint in assignments.endpoints.values_mut() {
            Arc::make_mut(endpoint).backends[0].address = "10.0.1.6".into();
        }
        assert_eq!(routes(&down, &assignments, &[]), ["10.0.1.7"]);
    }
}
