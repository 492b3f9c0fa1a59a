//! Compares the managers' view of a network with each node's kernel state: DNS records, routes,
//! VIPs and their backends. Kernel state is read with standard system tools.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::cluster::Cluster;
use crate::wait::eventually;

type Addresses = BTreeSet<String>;

/// Network state as reported by the managers.
struct ExpectedState {
    id: String,
    /// For each service, its VIP and a map from task address to node.
    services: BTreeMap<String, (String, BTreeMap<String, String>)>,
    /// Each node's address on the network.
    node_addresses: BTreeMap<String, String>,
}

/// Waits until every node's kernel state matches the managers' state. Panics with all differences
/// on timeout. Requires `services` and a global service named `client` on the network `net`.
pub fn check_kernel_state(cluster: &Cluster, services: &[String]) {
    eventually("kernel state matches the managers on every node", || {
        let expected = ExpectedState::read(cluster);
        assert!(
            services.iter().all(|name| expected.services.contains_key(name)),
            "all services should be on the network"
        );

        let nodes = cluster.lab().hosts().iter().map(|host| host.name.as_str());
        let mismatches: Vec<String> =
            nodes.flat_map(|node| expected.differences(cluster, node)).collect();
        if mismatches.is_empty() { Ok(()) } else { Err(format!("{mismatches:#?}")) }
    });
}

impl ExpectedState {
    fn read(cluster: &Cluster) -> Self {
        let inspect = cluster.ctl("m1", &["network", "inspect", "-v", "net"]).ok();
        let inspect: Value = serde_json::from_str(&inspect).expect("JSON");
        let network = &inspect[0];

        let mut services = BTreeMap::new();
        for (name, service) in network["Services"].as_object().expect("services") {
            let tasks = field_pairs(&service["Tasks"], "EndpointIP", "Node");
            services.insert(name.clone(), (text_field(service, "VIP"), tasks));
        }

        Self {
            id: text_field(network, "Id"),
            services,
            node_addresses: field_pairs(&network["Peers"], "Name", "Address"),
        }
    }

    fn differences(&self, cluster: &Cluster, node: &str) -> Vec<String> {
        let mut mismatches = Vec::new();
        let mut compare = |label: String, expected: &Addresses, actual: &Addresses| {
            if expected != actual {
                mismatches.push(format!("{node}: {label}: got {actual:?}, expected {expected:?}"));
            }
        };

        let client = cluster.wait_container("client", node);
        let vips = vip_backends(cluster, node, &self.id);
        for (name, (virtual_address, tasks)) in &self.services {
            let vip = Addresses::from([virtual_address.clone()]);
            let tasks: Addresses = tasks.keys().cloned().collect();
            compare(format!("name {name}"), &vip, &client.resolve(name).unwrap_or_default());
            let resolved = client.resolve(&format!("tasks.{name}")).unwrap_or_default();
            compare(format!("name tasks.{name}"), &tasks, &resolved);
            let backends = vips.get(virtual_address).cloned().unwrap_or_default();
            compare(format!("backends of {name}"), &tasks, &backends);
        }

        let virtual_addresses = self.services.values().map(|(address, _)| address.clone());
        let vips: Addresses = vips.into_keys().collect();
        compare("virtual addresses".into(), &virtual_addresses.collect(), &vips);
        compare(
            "routes".into(),
            &self.expected_routes(node),
            &kernel_routes(cluster, node, &self.id),
        );
        mismatches
    }

    /// Returns the expected routes: `ADDRESS via GATEWAY` for remote containers and `ADDRESS` for
    /// local ones.
    fn expected_routes(&self, node: &str) -> Addresses {
        let mut routes = Addresses::new();
        for (address, host) in self.services.values().flat_map(|(_, tasks)| tasks) {
            if host == node {
                routes.insert(address.clone());
            } else {
                routes.insert(format!("{address} via {}", self.node_addresses[host]));
            }
        }

        // The other nodes are the gateways, and are reached directly.
        for (host, address) in &self.node_addresses {
            if host != node {
                routes.insert(address.clone());
            }
        }
        routes
    }
}

fn text_field(object: &Value, key: &str) -> String {
    object[key].as_str().unwrap_or_default().to_owned()
}

/// Maps the field `key` of each object in `list` to its field `value`.
fn field_pairs(list: &Value, key: &str, value: &str) -> BTreeMap<String, String> {
    let objects = list.as_array().into_iter().flatten();
    objects.map(|object| (text_field(object, key), text_field(object, value))).collect()
}

fn run_in_netns(cluster: &Cluster, node: &str, network: &str, line: &str) -> String {
    let netns_path = format!("/run/swarmd/net/net/network/{network}");
    cluster.run_on_host(node, &format!("nsenter --net={netns_path} {line}")).ok()
}

/// Returns the backends of each VIP according to the nftables rules.
fn vip_backends(cluster: &Cluster, node: &str, network: &str) -> BTreeMap<String, Addresses> {
    let rules = run_in_netns(cluster, node, network, "nft list table ip swarmd");
    let mut vips: BTreeMap<String, Addresses> = BTreeMap::new();
    let mut chain = None;

    // Each VIP has a chain `vip-ADDRESS`, whose DNAT rules name the backends.
    for line in rules.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix("chain ") {
            chain = name.strip_prefix("vip-").map(|rest| rest.trim_end_matches(" {").to_owned());
        }
        let Some(address) = &chain else { continue };
        let backends = vips.entry(address.clone()).or_default();
        if let Some((_, to)) = line.split_once("dnat to ") {
            let fields = to.split([' ', ',']).filter(|field| field.split('.').count() == 4);
            backends.extend(fields.map(str::to_owned));
        }
    }
    vips
}

fn kernel_routes(cluster: &Cluster, node: &str, network: &str) -> Addresses {
    let output = run_in_netns(cluster, node, network, "ip -4 route list");

    let mut routes = Addresses::new();
    for line in output.lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let destination = fields[0];
        let is_subnet =
            destination.contains('/') || ["default", "unreachable"].contains(&destination);
        let is_uplink = destination.starts_with("169.254.");
        if is_subnet || is_uplink {
            continue;
        }

        routes.insert(match fields.iter().position(|field| *field == "via") {
            Some(index) => format!("{destination} via {}", fields[index + 1]),
            None => destination.to_owned(),
        });
    }
    routes
}
