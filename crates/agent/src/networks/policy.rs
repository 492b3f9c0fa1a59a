//! Passes the assigned network policies to the data plane, and delays a new task until the node has
//! the current policy of its service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use swarm_api::id::{Id, IdBuf};
use swarm_api::network::floating_address;
use swarm_api::network::port::host_addresses;
use swarm_api::{EndpointAssignment, NetworkPolicyAssignment, PortConfig, Service, Task, stack};
use swarm_network_policy::{Identity, Policy};
use swarm_overlay_net::{
    Member, NetError, NodeServices, Policies, PolicyTable, PortClaim, PortClients, ServiceTasks,
};
use swarm_sandbox::SandboxError;
use tokio::sync::watch;

use super::refcount::NETWORK_TIMEOUT;
use super::{Networks, plan};
use crate::assignment::Assignments;

/// The assigned policies with their parsed form, so that a change of a task parses no rule.
#[derive(Default)]
pub(super) struct ParsedPolicies(BTreeMap<IdBuf<Service>, Parsed>);

struct Parsed {
    assigned: Arc<NetworkPolicyAssignment>,
    policy: Arc<Policy>,
}

impl ParsedPolicies {
    /// Returns the policies of `assignments`, and parses those that have changed.
    pub(super) fn update(&mut self, assignments: &Assignments) -> Policies {
        let mut previous = std::mem::take(&mut self.0);
        let mut policies = Policies::new();
        for (id, assigned) in &assignments.network_policies {
            let policy = match previous.remove(id) {
                Some(parsed) if Arc::ptr_eq(&parsed.assigned, assigned) => parsed.policy,
                _ => Arc::new(parse(assigned)),
            };
            policies.insert(id.to_string(), policy.clone());
            self.0.insert(id.clone(), Parsed { assigned: assigned.clone(), policy });
        }
        policies
    }
}

/// Parses a policy. The managers have validated it, so an error means that they know a syntax that
/// this node does not. Its tasks then get no connections, instead of all.
pub(crate) fn parse(assigned: &NetworkPolicyAssignment) -> Policy {
    let rules = assigned.policy.as_ref();
    let ingress = rules.and_then(|rules| rules.ingress_rules());
    let egress = rules.and_then(|rules| rules.egress_rules());

    let policy = Policy::parse(ingress, egress).unwrap_or_else(|error| {
        let service = &assigned.service_id;
        tracing::warn!(%service, %error, "invalid network policy; denying all connections");
        Policy { ingress: Some(Vec::new()), egress: Some(Vec::new()), confined: true }
    });
    Policy { confined: policy.confined || assigned.confined, ..policy }
}

impl Networks {
    /// Applies `policies`, which were parsed from `assignments`.
    pub(super) async fn apply_policies(
        &self,
        assignments: &Assignments,
        policies: Policies,
    ) -> Result<(), SandboxError> {
        let result = self.sandboxes().set_policies(policy_table(assignments, policies)).await;

        // Even after a failure, a new sandbox either gets these policies or is not created.
        self.shared.policies.send_replace(assignments.network_policies.clone());
        result
    }

    /// Opens the ports on which the HTTP proxy listens to confined tasks.
    pub(crate) async fn set_proxy_ports(&self, ports: BTreeSet<u16>) -> Result<(), NetError> {
        self.shared.net.set_proxy_ports(ports).await
    }

    /// Waits until the data plane has the latest policy of a service, if one is assigned. Returns
    /// `false` after a timeout.
    pub(crate) async fn wait_for_policy(
        &self,
        service_id: &Id<Service>,
        assignments: &watch::Receiver<Option<Arc<Assignments>>>,
    ) -> bool {
        let assigned = || assignments.borrow().as_ref()?.network_policies.get(service_id).cloned();

        let mut applied = self.shared.policies.subscribe();
        let is_current = applied.wait_for(|applied| {
            assigned().is_none_or(|assigned| applied.get(service_id) == Some(&assigned))
        });
        matches!(tokio::time::timeout(NETWORK_TIMEOUT, is_current).await, Ok(Ok(_)))
    }
}

fn policy_table(assignments: &Assignments, policies: Policies) -> PolicyTable {
    let mut tasks: BTreeMap<String, Vec<ServiceTasks>> = BTreeMap::new();
    if policies.values().any(|policy| policy.ingress.is_some() || policy.egress.is_some()) {
        let ingress_id = assignments.ingress().map(|network| network.id());
        for endpoint in assignments.endpoints.values() {
            // Standalone containers have an endpoint without a name. On the ingress network, tasks
            // do not connect to each other, so the local ones suffice.
            if !endpoint.service_name.is_empty() && Some(endpoint.network_id()) != ingress_id {
                tasks.entry(endpoint.network_id.clone()).or_default().push(service_tasks(endpoint));
            }
        }
    }

    let unrestricted = unrestricted_services(assignments);
    PolicyTable { policies, unrestricted, tasks, nodes: Some(node_services(assignments)) }
}

fn service_tasks(endpoint: &EndpointAssignment) -> ServiceTasks {
    let service = match endpoint.source_service.as_str() {
        "" => endpoint.service_name.clone(),
        source => source.to_owned(),
    };
    let texts =
        endpoint.backends.iter().flat_map(|backend| [&backend.address, &backend.static_ipv6]);

    ServiceTasks {
        service_id: endpoint.service_id.clone(),
        identity: Identity { service, stack: endpoint.stack.clone() },
        addresses: texts.filter_map(|text| text.parse().ok()).collect(),
    }
}

/// Returns the IDs of the services for which all local tasks state that they need no policy.
fn unrestricted_services(assignments: &Assignments) -> BTreeSet<String> {
    let mut is_needed: BTreeMap<&str, bool> = BTreeMap::new();
    for task in assignments.tasks.values() {
        *is_needed.entry(&task.service_id).or_default() |= task.needs_network_policy;
    }
    is_needed.into_iter().filter(|(_, is_needed)| !is_needed).map(|(id, _)| id.to_owned()).collect()
}

fn node_services(assignments: &Assignments) -> NodeServices {
    let mut addresses: BTreeSet<IpAddr> = BTreeSet::new();
    for peer in assignments.peers.values() {
        addresses.extend(peer.verified_addrs.iter().filter_map(|text| text.parse::<IpAddr>().ok()));
    }

    // Another node may hold them.
    let floating = assignments.floating.iter().flat_map(|floating| &floating.addresses);
    addresses.extend(floating.filter_map(|text| floating_address::parse(text).ok()));

    NodeServices {
        addresses,
        proxy_ports: assignments.proxy_ports().into_iter().flatten().collect(),
    }
}

/// Returns the service of a task, with the clients of its host-mode ports.
pub(crate) fn member(task: &Task) -> Member {
    let ports = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let stack = stack::namespace(task.service_annotations.as_ref()).to_owned();

    Member {
        service_id: task.service_id.clone(),
        identity: Identity { service: task.service_name().to_owned(), stack },
        needs_policy: task.needs_network_policy,
        ports: ports.filter(|port| !port.is_ingress()).filter_map(port_clients).collect(),
    }
}

/// Returns `None` for an invalid port, which is not published either.
fn port_clients(port: &PortConfig) -> Option<PortClients> {
    let claim = PortClaim {
        protocol: plan::to_net_protocol(port.protocol()),
        port: port.published.try_into().ok()?,
        addresses: host_addresses(&port.host_ip)?,
    };
    Some(PortClients { claim, target: port.target.try_into().ok()?, allow: allow_list(port) })
}

/// Returns the `allow` list of a port. An invalid one is replaced with an address that no client
/// has, because an empty list allows all.
pub(super) fn allow_list(port: &PortConfig) -> Vec<IpNet> {
    let nobody = IpAddr::from([0, 0, 0, 0]);
    port.allowed_clients().unwrap_or_else(|_| vec![nobody.into()])
}

#[cfg(test)]
mod tests {
    use swarm_api::{NetworkPolicy, NetworkRules};

    use super::*;

    fn table_with(rule: &str, edit: impl FnOnce(&mut Assignments)) -> PolicyTable {
        let (mut assignments, _) = plan::tests::fixture();
        let ingress = Some(NetworkRules { rules: vec![rule.to_owned()] });
        let policy = Some(NetworkPolicy { ingress, egress: None });
        let assigned = NetworkPolicyAssignment { service_id: "s1".into(), policy, confined: false };
        assignments.network_policies.insert(IdBuf::new("s1"), assigned.into());
        edit(&mut assignments);

        policy_table(&assignments, ParsedPolicies::default().update(&assignments))
    }

    #[test]
    fn lists_tasks_that_are_not_ready_and_only_if_there_are_rules() {
        let table = table_with("any", |_| {});
        assert_eq!(table.tasks["net1"][0].addresses.len(), 3);

        let table = table_with("any", |assignments| assignments.network_policies.clear());
        assert!(table.tasks.is_empty());
    }

    #[test]
    fn blocks_only_the_verified_addresses_of_peers() {
        let table = table_with("any", |assignments| {
            for peer in assignments.peers.values_mut() {
                let peer = Arc::make_mut(peer);
                peer.endpoints = vec!["203.0.113.1".into()];
                peer.verified_addrs = vec!["192.0.2.9".into()];
            }
        });
        assert_eq!(table.nodes.unwrap().addresses, BTreeSet::from([IpAddr::from([192, 0, 2, 9])]));
    }

    #[test]
    fn unknown_syntax_denies_everything() {
        let table = table_with("label=a", |_| {});
        let closed = Policy { ingress: Some(vec![]), egress: Some(vec![]), confined: true };
        assert_eq!(*table.policies["s1"], closed);
    }

    #[test]
    fn service_is_unrestricted_only_if_all_of_its_tasks_say_so() {
        let table = table_with("any", |assignments| {
            for (id, service, needs_network_policy) in
                [("t1", "open", false), ("t2", "removed", false), ("t3", "removed", true)]
            {
                let task =
                    Task { service_id: service.into(), needs_network_policy, ..Task::default() };
                assignments.tasks.insert(IdBuf::new(id), task.into());
            }
        });
        assert_eq!(table.unrestricted, BTreeSet::from(["open".to_owned()]));
    }
}
