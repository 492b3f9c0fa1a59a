//! Checks name resolution and reachability from inside containers. One container per network checks every name, virtual
//! IP and task in the network. The remaining containers only resolve their own service name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use swarm_api::{Backend, EndpointAssignment, NetworkAssignment, Task};
use swarm_dns::stub::RESOLVER_ADDR;
use swarm_overlay_net::ping_all;

use super::Findings;
use crate::assignment::Assignments;
use crate::networks::Networks;

/// Timeout for a response from the local resolver or from a container's network stack.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of containers checked concurrently. Each check uses a thread.
const MAX_CONCURRENCY: usize = 16;

/// Names and addresses to check from one container.
#[derive(Debug, Default)]
struct PlannedChecks {
    /// DNS names, each with the addresses that it must resolve to.
    names: Vec<(String, BTreeSet<Ipv4Addr>)>,
    addresses: Vec<Ipv4Addr>,
}

/// Checks that failed in one container.
#[derive(Debug, Default)]
struct Failures {
    /// DNS names, each with the reason for the failure.
    names: Vec<(String, String)>,
    addresses: BTreeSet<Ipv4Addr>,
}

pub(super) async fn check(networks: &Networks, assignments: &Assignments) -> Findings {
    let local_tasks: BTreeSet<String> = networks.sandbox_ids().await.into_iter().collect();
    let mut checked_networks = BTreeSet::new();
    let tasks = assignments.tasks.values().filter(|task| local_tasks.contains(&task.id));
    let task_checks: Vec<(Arc<Task>, PlannedChecks)> = tasks
        .map(|task| (task.clone(), plan_checks(assignments, task, &mut checked_networks)))
        .collect();
    let mut findings = Findings::default();
    for (_, checks) in &task_checks {
        checks.names.iter().for_each(|_| findings.count_check("names"));
        checks.addresses.iter().for_each(|_| findings.count_check("addresses"));
    }
    let probes = task_checks.into_iter().map(|(task, checks)| {
        let networks = networks.clone();
        async move {
            let failures = networks.run_in_sandbox(&task.id, move || checks.run()).await;
            (task, failures)
        }
    });
    let mut results = futures::stream::iter(probes).buffer_unordered(MAX_CONCURRENCY);
    while let Some((task, failures)) = results.next().await {
        match failures {
            Ok(failures) => add_findings(assignments, &task, failures, &mut findings),
            // The container exited after it was listed.
            Err(error) => {
                tracing::debug!(task = %task.id, %error, "failed to run checks inside container")
            }
        }
    }
    findings
}

/// Returns the checks for a task. The first container in a network checks all endpoints; later containers check only
/// their own service name.
fn plan_checks(
    assignments: &Assignments,
    task: &Task,
    checked_networks: &mut BTreeSet<String>,
) -> PlannedChecks {
    let mut checks = PlannedChecks::default();
    let networks = task.networks.iter().filter_map(|n| assignments.networks.get(&n.network_id));
    for network in networks.filter(|n| n.spec.as_ref().is_none_or(|spec| !spec.ingress)) {
        let is_first_in_network = checked_networks.insert(network.id.clone());
        let is_relevant =
            |e: &&EndpointAssignment| is_first_in_network || e.service_id == task.service_id;
        for endpoint in assignments.endpoints_on(&network.id).filter(is_relevant) {
            checks.names.extend(expected_record(network, endpoint));
            if is_first_in_network {
                checks.addresses.extend(expected_addresses(endpoint));
            }
        }
    }
    checks
}

/// Returns the service's DNS name in the network and its expected addresses.
fn expected_record(
    network: &NetworkAssignment,
    endpoint: &EndpointAssignment,
) -> Option<(String, BTreeSet<Ipv4Addr>)> {
    let tasks =
        || ready_backends(endpoint).filter_map(|backend| backend.address.parse().ok()).collect();
    let expected: BTreeSet<Ipv4Addr> =
        endpoint.virtual_ip.parse().map_or_else(|_| tasks(), |address| [address].into());
    let name = format!("{}.{}", endpoint.service_name, network.name);
    // Skip names that are visible only within their stack, because the probing container may be in another stack.
    let exported = |name: &String| name.eq_ignore_ascii_case(&endpoint.service_name);
    let is_visible = !endpoint.dns_scoped || endpoint.exported_names.iter().any(exported);
    // The name of a removed service may already belong to another service.
    (!expected.is_empty() && !endpoint.pending_delete && is_visible).then_some((name, expected))
}

/// Returns the addresses that must be reachable: the task addresses and the virtual IP, if any.
fn expected_addresses(endpoint: &EndpointAssignment) -> Vec<Ipv4Addr> {
    let mut addresses: Vec<Ipv4Addr> =
        ready_backends(endpoint).filter_map(|b| b.address.parse().ok()).collect();
    if !addresses.is_empty() {
        addresses.extend(endpoint.virtual_ip.parse::<Ipv4Addr>().ok());
    }
    addresses
}

fn ready_backends(endpoint: &EndpointAssignment) -> impl Iterator<Item = &Backend> {
    endpoint.backends.iter().filter(|backend| backend.ready)
}

impl PlannedChecks {
    /// Runs the checks. Must be called on a thread in the container's network namespace.
    fn run(self) -> Failures {
        let mut failures = Failures::default();
        for (name, expected) in self.names {
            match swarm_dns::resolve(RESOLVER_ADDR, &name, TIMEOUT) {
                Ok(actual) if actual == expected => {}
                Ok(actual) => {
                    let reason = format!(
                        "resolves to {}, expected {}",
                        format_addresses(&actual),
                        format_addresses(&expected)
                    );
                    failures.names.push((name, reason));
                }
                Err(error) => failures.names.push((name, format!("no response: {error}"))),
            }
        }
        let reachable = ping_all(&self.addresses, TIMEOUT).unwrap_or_default();
        failures.addresses = self.addresses.into_iter().collect();
        failures.addresses.retain(|address| !reachable.contains(address));
        failures
    }
}

fn format_addresses(addresses: &BTreeSet<Ipv4Addr>) -> String {
    if addresses.is_empty() {
        return "no address".into();
    }
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn add_findings(
    assignments: &Assignments,
    task: &Task,
    failures: Failures,
    findings: &mut Findings,
) {
    let from = format!("from task {}", task.full_name());
    for (name, reason) in failures.names {
        let remedy =
            "if the problem persists, restart swarmd on this node; containers keep running";
        findings.add(format!("DNS name {name}"), format!("{from}, {reason}"), remedy);
    }
    // Group by network and node, because packet loss between two nodes affects every task on the remote node.
    let mut unreachable: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    for endpoint in assignments.endpoints.values() {
        let Some(network) = assignments.networks.get(&endpoint.network_id) else { continue };
        let has_failed = |address: &str| {
            address.parse().is_ok_and(|address: Ipv4Addr| failures.addresses.contains(&address))
        };
        if !task.networks.iter().any(|n| n.network_id == network.id) {
            continue;
        }
        if has_failed(&endpoint.virtual_ip) {
            let (service, address) = (&endpoint.service_name, &endpoint.virtual_ip);
            let subject = format!("virtual IP {address} of service {service}");
            let remedy = "check that the service's tasks are running: swarmctl service ps";
            findings.add(subject, format!("{from}, the address is unreachable"), remedy);
        }
        for backend in ready_backends(endpoint).filter(|backend| has_failed(&backend.address)) {
            unreachable
                .entry((&network.name, &backend.node_id))
                .or_default()
                .push(&backend.task_name);
        }
    }
    for ((network, node_id), tasks) in unreachable {
        let hostname = assignments.peers.get(node_id).map_or("this node", |peer| &peer.hostname);
        let (count, first) = (tasks.len(), tasks[0]);
        let subject = format!("network {network}: {count} task(s) on {hostname}, such as {first}");
        let remedy = "check that the nodes' data path addresses can reach each other over UDP";
        findings.add(subject, format!("{from}, the tasks are unreachable"), remedy);
    }
}
