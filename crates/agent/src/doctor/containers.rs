//! Tests name resolution and addresses from within containers. One container of each network tests all names, virtual addresses
//! and tasks of the network; the others only test whether their own service's name is resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use swarm_api::{Backend, EndpointAssignment, NetworkAssignment, Task};
use swarm_dns::stub::SERVER;
use swarm_overlay_net::answering;

use super::Findings;
use crate::assignment::Assignments;
use crate::networks::Networks;

/// The resolver on the same machine, and the kernels of containers, answer within this time.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Containers that are tested at the same time. Each takes a thread.
const PARALLEL: usize = 16;

/// What one container should find.
#[derive(Debug, Default)]
struct Expected {
    names: Vec<(String, BTreeSet<Ipv4Addr>)>,
    addresses: Vec<Ipv4Addr>,
}

/// What a container did not find.
#[derive(Debug, Default)]
struct Missed {
    names: Vec<(String, String)>,
    addresses: BTreeSet<Ipv4Addr>,
}

pub(super) async fn look(networks: &Networks, set: &Assignments) -> Findings {
    let here: BTreeSet<String> = networks.sandboxes().await.into_iter().collect();
    let mut covered = BTreeSet::new();
    let tasks = set.tasks.values().filter(|task| here.contains(&task.id));
    let tests: Vec<(Arc<Task>, Expected)> =
        tasks.map(|task| (task.clone(), expected(set, task, &mut covered))).collect();
    let mut found = Findings::default();
    for (_, expected) in &tests {
        expected.names.iter().for_each(|_| found.count("names"));
        expected.addresses.iter().for_each(|_| found.count("addresses"));
    }
    let running = tests.into_iter().map(|(task, expected)| {
        let networks = networks.clone();
        async move {
            let missed = networks.within(&task.id, move || expected.run()).await;
            (task, missed)
        }
    });
    let mut all = futures::stream::iter(running).buffer_unordered(PARALLEL);
    while let Some((task, missed)) = all.next().await {
        match missed {
            Ok(missed) => add_findings(set, &task, missed, &mut found),
            // The container has ended since it was listed.
            Err(error) => {
                tracing::debug!(task = %task.id, %error, "could not test from within a container")
            }
        }
    }
    found
}

/// Everything in a network for its first container, and the name of its own service for each other one.
fn expected(set: &Assignments, task: &Task, covered: &mut BTreeSet<String>) -> Expected {
    let mut expected = Expected::default();
    let networks = task.networks.iter().filter_map(|n| set.networks.get(&n.network_id));
    for network in networks.filter(|n| n.spec.as_ref().is_none_or(|spec| !spec.ingress)) {
        let first = covered.insert(network.id.clone());
        let own = |e: &&EndpointAssignment| first || e.service_id == task.service_id;
        for endpoint in set.endpoints_on(&network.id).filter(own) {
            expected.names.extend(name(network, endpoint));
            if first {
                expected.addresses.extend(addresses(endpoint));
            }
        }
    }
    expected
}

/// The service's name in the network, and the addresses that it should resolve to.
fn name(
    network: &NetworkAssignment,
    endpoint: &EndpointAssignment,
) -> Option<(String, BTreeSet<Ipv4Addr>)> {
    let tasks = || ready(endpoint).filter_map(|backend| backend.address.parse().ok()).collect();
    let meant: BTreeSet<Ipv4Addr> =
        endpoint.virtual_ip.parse().map_or_else(|_| tasks(), |address| [address].into());
    let name = format!("{}.{}", endpoint.service_name, network.name);
    // The probing container may be in another stack.
    let exported = |name: &String| name.eq_ignore_ascii_case(&endpoint.service_name);
    let is_visible = !endpoint.dns_scoped || endpoint.exported_names.iter().any(exported);
    // Another service may have the name of one that was removed.
    (!meant.is_empty() && !endpoint.pending_delete && is_visible).then_some((name, meant))
}

/// The addresses that must answer: those of the tasks, and the virtual address if there is one.
fn addresses(endpoint: &EndpointAssignment) -> Vec<Ipv4Addr> {
    let mut all: Vec<Ipv4Addr> = ready(endpoint).filter_map(|b| b.address.parse().ok()).collect();
    if !all.is_empty() {
        all.extend(endpoint.virtual_ip.parse::<Ipv4Addr>().ok());
    }
    all
}

fn ready(endpoint: &EndpointAssignment) -> impl Iterator<Item = &Backend> {
    endpoint.backends.iter().filter(|backend| backend.ready)
}

impl Expected {
    /// Runs the test, on a thread in the container's network namespace.
    fn run(self) -> Missed {
        let mut missed = Missed::default();
        for (name, meant) in self.names {
            match swarm_dns::resolve(SERVER, &name, TIMEOUT) {
                Ok(found) if found == meant => {}
                Ok(found) => {
                    let why = format!("it is {}, and should be {}", list(&found), list(&meant));
                    missed.names.push((name, why));
                }
                Err(error) => missed.names.push((name, format!("no answer: {error}"))),
            }
        }
        let answered = answering(&self.addresses, TIMEOUT).unwrap_or_default();
        missed.addresses = self.addresses.into_iter().collect();
        missed.addresses.retain(|address| !answered.contains(address));
        missed
    }
}

fn list(addresses: &BTreeSet<Ipv4Addr>) -> String {
    if addresses.is_empty() {
        return "nothing".into();
    }
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn add_findings(set: &Assignments, task: &Task, missed: Missed, found: &mut Findings) {
    let from = format!("from task {}", task.full_name());
    for (name, why) in missed.names {
        let remedy = "if it lasts, restart swarmd on this node: containers go on meanwhile";
        found.add(format!("name {name}"), format!("{from}, {why}"), remedy);
    }
    // By network and node: if packets between two nodes are lost, all tasks on the other node are silent.
    let mut silent: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    for endpoint in set.endpoints.values() {
        let Some(network) = set.networks.get(&endpoint.network_id) else { continue };
        let is_missed = |address: &str| {
            address.parse().is_ok_and(|address: Ipv4Addr| missed.addresses.contains(&address))
        };
        if !task.networks.iter().any(|n| n.network_id == network.id) {
            continue;
        }
        if is_missed(&endpoint.virtual_ip) {
            let (service, address) = (&endpoint.service_name, &endpoint.virtual_ip);
            let subject = format!("virtual address {address} of service {service}");
            let remedy = "see whether its tasks answer: swarmctl service ps";
            found.add(subject, format!("{from}, nobody answers it"), remedy);
        }
        for backend in ready(endpoint).filter(|backend| is_missed(&backend.address)) {
            silent.entry((&network.name, &backend.node_id)).or_default().push(&backend.task_name);
        }
    }
    for ((network, node_id), tasks) in silent {
        let there = set.peers.get(node_id).map_or("this node", |peer| &peer.hostname);
        let (many, first) = (tasks.len(), tasks[0]);
        let subject = format!("network {network}: {many} task(s) on {there}, such as {first}");
        let remedy = "see that the nodes' data-path addresses reach each other over UDP";
        found.add(subject, format!("{from}, they do not answer"), remedy);
    }
}
