//! Checks name resolution and reachability from inside containers. One container per network checks
//! every name, virtual IP and local task in the network, and a sample of the tasks on each other
//! node. The remaining containers only resolve their own service name.
//!
//! The checks take seconds, during which tasks can stop. A failure therefore counts only if the
//! assignments still have its target afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{Backend, EndpointAssignment, Network, NetworkAssignment, Node, Task};
use swarm_dns::stub::RESOLVER_ADDR;
use swarm_overlay_net::{NetError, find_unreachable};
use swarm_problem::{Kind, Object, Report, Severity};

use super::path_monitor::PathMonitor;
use super::paths::PATH_NOT_PROBED;
use super::summary::{MAX_LISTED, abbreviate};
use super::{Doctor, policy};
use crate::assignment::Assignments;
use crate::networks::NetworksError;

/// Timeout for a response from the local resolver.
const TIMEOUT: Duration = Duration::from_secs(1);
/// If a network has more remote tasks than this, a node checks only a sample of about this size.
/// Otherwise the number of probe packets would grow with the square of the cluster's size.
const MAX_REMOTE_TASKS: usize = 128;
/// Maximum number of containers checked concurrently. Each check uses a thread.
const MAX_CONCURRENCY: usize = 16;

pub(super) const DNS_LOOKUP_FAILED: Kind = Kind::new(
    "dns-lookup-failed",
    Severity::Error,
    "The name of a service does not resolve to its addresses in a container.",
);
pub(super) const VIRTUAL_IP_UNREACHABLE: Kind = Kind::new(
    "virtual-ip-unreachable",
    Severity::Error,
    "A container cannot reach the virtual IP of a service.",
);
pub(super) const TASKS_UNREACHABLE: Kind = Kind::new(
    "tasks-unreachable",
    Severity::Error,
    "A container cannot reach other tasks on its network.",
);

/// A DNS name, and the addresses that it must resolve to.
type Record = (String, BTreeSet<Ipv4Addr>);

/// Names and addresses to check from one container.
#[derive(Debug, Default)]
struct PlannedChecks {
    names: Vec<Record>,
    addresses: Vec<Ipv4Addr>,
}

/// Task names by the hostname of their node.
type TasksByNode<'a> = BTreeMap<&'a str, Vec<&'a str>>;

/// Checks that failed in one container.
#[derive(Debug, Default)]
struct Failures {
    /// A description of the answer, by the expected record.
    wrong_answers: BTreeMap<Record, String>,
    /// Names with the error of their lookup. It shows a fault of the resolver, whichever the name.
    failed_lookups: Vec<(String, io::Error)>,
    addresses: BTreeSet<Ipv4Addr>,
}

impl Failures {
    fn is_empty(&self) -> bool {
        self.wrong_answers.is_empty() && self.failed_lookups.is_empty() && self.addresses.is_empty()
    }

    fn is_unreachable(&self, address: &str) -> bool {
        address.parse().is_ok_and(|address: Ipv4Addr| self.addresses.contains(&address))
    }
}

/// Runs the checks in the network namespace of every local task. The node must have applied
/// `assignments`.
pub(super) async fn check(node: &Doctor, mut assignments: Arc<Assignments>) -> Report {
    // Each repetition needs another task to stop, and the probe's timeout ends them.
    let mut excluded = BTreeSet::new();
    let mut skipped = Report::default();
    loop {
        let mut report = Report::default();
        let results = run_checks(node, &assignments, &excluded, &mut report).await;
        assignments = node.current_assignments();
        let current = node.networks.unreachable().for_dns(&assignments);

        let mut is_complete = true;
        for (task, result) in results {
            match result {
                Ok(failures) if should_run(&assignments, &task) => {
                    add_problems(&current, &task, failures, &mut report);
                    continue;
                }
                // A stopping task loses its network at any moment, so its failures prove nothing.
                Ok(_) | Err(NetworksError::Net(NetError::UnknownSandbox(_))) => {}
                Err(error) => {
                    let object = Object::only(&format!("task {}", task.full_name()));
                    let remedy = "check the swarmd log on this node";
                    skipped.add(&PATH_NOT_PROBED, object, error.to_string(), remedy);
                }
            }

            // Another task has to check its networks.
            excluded.insert(task.id().to_owned());
            is_complete = false;
        }

        if is_complete {
            report.merge(skipped);
            return report;
        }
    }
}

fn should_run(assignments: &Assignments, task: &Task) -> bool {
    assignments.tasks.get(task.id()).is_some_and(|current| current.should_run())
}

/// Returns the tasks in which a check has failed or could not run, and counts the checks in
/// `report`.
async fn run_checks(
    node: &Doctor,
    assignments: &Assignments,
    excluded: &BTreeSet<IdBuf<Task>>,
    report: &mut Report,
) -> Vec<(Arc<Task>, Result<Failures, NetworksError>)> {
    let Doctor { networks, path_monitor: monitor, node_id: local_id, .. } = node;
    let assignments = &*networks.unreachable().for_dns(assignments);
    let mut local_tasks = BTreeSet::from_iter(networks.sandbox_ids().await);
    local_tasks.retain(|id| !excluded.contains(id));

    let mut checked_networks = BTreeSet::new();
    let mut task_checks: Vec<(Arc<Task>, PlannedChecks)> = Vec::new();
    let running = assignments.tasks.values().filter(|task| task.should_run());
    for task in running.filter(|task| local_tasks.contains(task.id())) {
        let checks = plan_checks(assignments, monitor, task, local_id, &mut checked_networks);
        // Each call adds one to the number of checks of that kind, which the report displays.
        for _ in &checks.names {
            report.count("names");
        }
        for _ in &checks.addresses {
            report.count("addresses");
        }
        task_checks.push((task.clone(), checks));
    }

    let probes = task_checks.into_iter().map(|(task, checks)| {
        let networks = networks.clone();
        async move {
            let failures = networks.run_in_sandbox(task.id(), move || checks.run()).await;
            (task, failures)
        }
    });
    let mut results = futures::stream::iter(probes).buffer_unordered(MAX_CONCURRENCY);

    let mut failed = Vec::new();
    while let Some((task, result)) = results.next().await {
        if !result.as_ref().is_ok_and(Failures::is_empty) {
            failed.push((task, result));
        }
    }
    failed
}

/// Returns the checks for a task. The first container in a network checks all endpoints; later
/// containers check only their own service name. `checked_networks` holds the networks that an
/// earlier container checks completely, and receives those that this one does.
fn plan_checks(
    assignments: &Assignments,
    monitor: &PathMonitor,
    task: &Task,
    local_id: &Id<Node>,
    checked_networks: &mut BTreeSet<IdBuf<Network>>,
) -> PlannedChecks {
    let mut checks = PlannedChecks::default();

    for attachment in &task.networks {
        let Some(network) = assignments.networks.get(attachment.network_id()) else { continue };
        if network.spec.as_ref().is_some_and(|spec| spec.ingress) {
            continue;
        }

        let is_covered_by_other_task = checked_networks.contains(network.id());
        if is_covered_by_other_task {
            for endpoint in assignments.endpoints_on(network.id()) {
                if endpoint.service_id() == task.service_id() {
                    checks.names.extend(expected_record(network, endpoint));
                }
            }
            continue;
        }

        checked_networks.insert(network.id().to_owned());
        for endpoint in assignments.endpoints_on(network.id()) {
            checks.names.extend(expected_record(network, endpoint));
        }

        let pingable = policy::pingable(assignments, task, network.id());
        for endpoint in &pingable {
            if ready_backends(endpoint).next().is_some() {
                checks.addresses.extend(endpoint.virtual_ip.parse::<Ipv4Addr>().ok());
            }
        }

        // `paths::check` has already reported the nodes that do not reply, so their tasks are
        // skipped.
        let unreachable = monitor.last_unreachable_peers(network.id());
        let backends = pingable
            .into_iter()
            .flat_map(ready_backends)
            .filter(|backend| !unreachable.contains(backend.node_id()));
        checks.addresses.extend(select_addresses(backends, local_id));
    }

    checks
}

/// Returns the service's DNS name in the network and its expected addresses, or `None` if the
/// answer cannot be predicted.
fn expected_record(network: &NetworkAssignment, endpoint: &EndpointAssignment) -> Option<Record> {
    // The name of a removed service may already belong to another service.
    if endpoint.pending_delete {
        return None;
    }

    // Skip names that are visible only within their stack, because the probing container may be in
    // another stack.
    let is_exported = endpoint
        .exported_names
        .iter()
        .any(|name| name.eq_ignore_ascii_case(&endpoint.service_name));
    if endpoint.dns_scoped && !is_exported {
        return None;
    }

    // A service without a virtual IP resolves to its ready tasks.
    let expected: BTreeSet<Ipv4Addr> = match endpoint.virtual_ip.parse() {
        Ok(virtual_ip) => [virtual_ip].into(),
        Err(_) => {
            ready_backends(endpoint).filter_map(|backend| backend.address.parse().ok()).collect()
        }
    };
    if expected.is_empty() {
        return None;
    }

    Some((format!("{}.{}", endpoint.service_name, network.name), expected))
}

/// Returns the addresses of all tasks on node `local_id`, and of at least one task on each other
/// node. Each node selects a different sample, which is the same in every run, so that a repeated
/// check finds the same fault.
fn select_addresses<'a>(
    backends: impl Iterator<Item = &'a Backend>,
    local_id: &Id<Node>,
) -> Vec<Ipv4Addr> {
    let mut by_node: BTreeMap<&Id<Node>, Vec<Ipv4Addr>> = BTreeMap::new();
    for backend in backends {
        let address = backend.address.parse::<Ipv4Addr>().ok();
        by_node.entry(backend.node_id()).or_default().extend(address);
    }

    let mut selected = by_node.remove(local_id).unwrap_or_default();
    let is_sampled = by_node.values().map(Vec::len).sum::<usize>() > MAX_REMOTE_TASKS;
    let per_node = if is_sampled { MAX_REMOTE_TASKS.div_ceil(by_node.len()) } else { usize::MAX };

    for mut addresses in by_node.into_values() {
        // Shuffle the addresses in an order that depends only on this node's ID.
        addresses.sort_by_cached_key(|address| {
            let mut hasher = DefaultHasher::new();
            (local_id, address).hash(&mut hasher);
            hasher.finish()
        });
        selected.extend(addresses.into_iter().take(per_node));
    }

    selected
}

fn ready_backends(endpoint: &EndpointAssignment) -> impl Iterator<Item = &Backend> {
    endpoint.backends.iter().filter(|backend| backend.ready)
}

impl PlannedChecks {
    /// Runs the checks. Must be called on a thread in the container's network namespace.
    fn run(self) -> Failures {
        let mut failures = Failures::default();
        for (name, expected) in self.names {
            let start = Instant::now();
            match swarm_dns::resolve(RESOLVER_ADDR, &name, TIMEOUT) {
                Ok(actual) if actual == expected => {}
                Ok(actual) => {
                    let reason = format!(
                        "resolves to {}, expected {}",
                        format_addresses(&actual),
                        format_addresses(&expected)
                    );
                    failures.wrong_answers.insert((name, expected), reason);
                }
                Err(error) => {
                    failures.failed_lookups.push((name, error));
                    // With a timeout for each name, the probe would not finish to report any.
                    if start.elapsed() >= TIMEOUT {
                        break;
                    }
                }
            }
        }

        failures.addresses = match find_unreachable(&self.addresses) {
            Ok(unreachable) => unreachable,
            // If the probing itself fails, all addresses count as unreachable.
            Err(_) => self.addresses.iter().copied().collect(),
        };
        failures
    }
}

fn format_addresses(addresses: &BTreeSet<Ipv4Addr>) -> String {
    if addresses.is_empty() {
        return "no address".into();
    }
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Reports the failures of `task` whose targets are in `assignments`.
fn add_problems(assignments: &Assignments, task: &Task, failures: Failures, report: &mut Report) {
    let from = format!("from task {}", task.full_name());
    for (name, error) in &failures.failed_lookups {
        add_dns_problem(name, format!("{from}, no response: {error}"), report);
    }

    // Group by network and node, because packet loss between two nodes affects every task on the
    // remote node.
    let mut unreachable: BTreeMap<&str, TasksByNode<'_>> = BTreeMap::new();
    for endpoint in assignments.endpoints.values() {
        let Some(network) = assignments.networks.get(endpoint.network_id()) else { continue };
        if !task.networks.iter().any(|attachment| attachment.network_id() == network.id()) {
            continue;
        }

        if let Some(record) = expected_record(network, endpoint)
            && let Some(answer) = failures.wrong_answers.get(&record)
        {
            add_dns_problem(&record.0, format!("{from}, {answer}"), report);
        }

        let has_ready_task = ready_backends(endpoint).next().is_some();
        if has_ready_task && failures.is_unreachable(&endpoint.virtual_ip) {
            let name = format!("{} of service {}", endpoint.virtual_ip, endpoint.service_name);
            let object = Object::named("virtual IP", name);
            let remedy = "check that the service's tasks are running: swarmctl service ps";
            report.add(
                &VIRTUAL_IP_UNREACHABLE,
                object,
                format!("{from}, the address is unreachable"),
                remedy,
            );
        }

        for backend in ready_backends(endpoint) {
            if !failures.is_unreachable(&backend.address) {
                continue;
            }
            let peer = assignments.peers.get(backend.node_id());
            let hostname = peer.map_or("this node", |peer| &peer.hostname);
            let nodes = unreachable.entry(&network.name).or_default();
            nodes.entry(hostname).or_default().push(&backend.task_name);
        }
    }

    for (network, nodes) in unreachable {
        add_unreachable_tasks(network, nodes, &from, report);
    }
}

fn add_dns_problem(name: &str, cause: String, report: &mut Report) {
    let remedy = "if the problem persists, restart swarmd on this node; containers keep running";
    report.add(&DNS_LOOKUP_FAILED, Object::named("DNS name", name), cause, remedy);
}

/// Reports the tasks on `network` that a local container cannot reach. `from` names that container.
fn add_unreachable_tasks(network: &str, nodes: TasksByNode<'_>, from: &str, report: &mut Report) {
    // If many nodes are unreachable, the fault is probably in this container or on this node.
    if nodes.len() > MAX_LISTED {
        let hostnames = abbreviate(nodes.into_keys().collect());
        let object = Object::named("network", format!("{network}: tasks on {hostnames}"));
        let remedy = "check the firewall rules and routes in that task and on this node";
        report.add(
            &TASKS_UNREACHABLE,
            object,
            format!("{from}, the tasks are unreachable"),
            remedy,
        );
        return;
    }

    // The fault is probably on the other node. These messages do not name the local container, so
    // that all nodes that observe the fault report the same problem.
    for (hostname, tasks) in nodes {
        let count = tasks.len();
        let first = tasks[0];
        let name = format!("{network}: {count} task(s) on {hostname}, such as {first}");
        let remedy =
            "check the firewall rules and routes in the tasks, and run 'swarmctl network verify'";
        report.add(
            &TASKS_UNREACHABLE,
            Object::named("network", name),
            "the tasks are unreachable from other containers",
            remedy,
        );
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::NetworkAttachment;

    use super::*;

    fn backends(nodes: u8, tasks_per_node: u8) -> Vec<Backend> {
        let backend = |node: u8, task: u8| Backend {
            node_id: format!("n{node}"),
            address: format!("10.0.{node}.{task}"),
            ..Backend::default()
        };
        (0..nodes)
            .flat_map(|node| (0..tasks_per_node).map(move |task| backend(node, task)))
            .collect()
    }

    /// Returns the codes of a client's failures, if `db` has a task at `backend_address` afterwards.
    fn codes(failures: Failures, backend_address: Option<&str>) -> Vec<String> {
        let client = Task {
            id: "client".into(),
            networks: vec![NetworkAttachment { network_id: "n".into(), ..Default::default() }],
            ..Task::default()
        };
        let backend =
            |address: &str| Backend { address: address.into(), ready: true, ..Backend::default() };
        let endpoint = EndpointAssignment {
            service_name: "db".into(),
            network_id: "n".into(),
            backends: backend_address.map(backend).into_iter().collect(),
            ..EndpointAssignment::default()
        };
        let network = NetworkAssignment {
            id: "n".into(),
            name: "net".into(),
            ..NetworkAssignment::default()
        };
        let assignments = Assignments {
            networks: [(network.id().to_owned(), Arc::new(network))].into(),
            endpoints: [("e".into(), Arc::new(endpoint))].into(),
            ..Assignments::default()
        };

        let mut report = Report::default();
        add_problems(&assignments, &client, failures, &mut report);
        report.problems.into_iter().map(|problem| problem.code).collect()
    }

    #[test]
    fn ignores_a_target_that_has_stopped_during_the_checks() {
        let failures = || {
            let addresses = BTreeSet::from([Ipv4Addr::new(10, 0, 0, 2)]);
            let record = ("db.net".to_owned(), addresses.clone());
            let wrong_answers = [(record, "resolves to no address".to_owned())].into();
            Failures { wrong_answers, addresses, ..Failures::default() }
        };

        assert_eq!(codes(failures(), Some("10.0.0.2")), ["dns-lookup-failed", "tasks-unreachable"]);
        assert!(codes(failures(), None).is_empty(), "stopped");
        assert!(codes(failures(), Some("10.0.0.3")).is_empty(), "replaced");
    }

    #[test]
    fn reports_a_silent_resolver_even_if_the_name_is_gone() {
        let failed_lookups = vec![("db.net".to_owned(), io::ErrorKind::TimedOut.into())];
        let failures = Failures { failed_lookups, ..Failures::default() };
        assert_eq!(codes(failures, None), ["dns-lookup-failed"]);
    }

    #[test]
    fn checks_every_task_of_a_small_network() {
        assert_eq!(select_addresses(backends(5, 20).iter(), Id::new("n0")).len(), 100);
    }

    #[test]
    fn samples_of_all_nodes_cover_a_large_network() {
        let (backends, mut checked_remotely) = (backends(50, 10), BTreeSet::new());
        for node in 0..50 {
            let selected = select_addresses(backends.iter(), Id::new(&format!("n{node}")));
            let (local, remote): (Vec<Ipv4Addr>, Vec<Ipv4Addr>) =
                selected.into_iter().partition(|address| address.octets()[2] == node);
            assert_eq!((local.len(), remote.len()), (10, 49 * 3));
            checked_remotely.extend(remote);
        }
        assert_eq!(checked_remotely.len(), 500);
    }
}
