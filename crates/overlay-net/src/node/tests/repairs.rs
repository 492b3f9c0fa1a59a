//! Tests that repair restores exactly the object that was modified externally, without disrupting
//! unrelated connections.

use std::net::{Ipv4Addr, TcpStream};

use super::harness::*;
use crate::change::{Change, ObjectKind};
use crate::kernel::netns;
use crate::kernel::netns::NetNs;
use crate::naming;
use crate::netlink::link::{Links, Neighbor, Selector};
use crate::node::DueRepairs;
use crate::table::{Ipv6Subnet, NetworkTable, Protocol};

/// Maximum number of passes until no repair is due. A repair causes notifications itself.
const MAX_PASSES: usize = 10;

/// An external modification.
enum Fault {
    Shell(&'static str),
    Unpin(&'static str),
    DeleteNeighbor(Neighbor),
}

/// The namespace in which a fault is injected.
#[derive(Clone, Copy)]
enum Scope {
    Host,
    Network,
    Container,
}

const fn shell(
    scope: Scope,
    command: &'static str,
    repaired: &'static [(ObjectKind, &'static str)],
) -> Case {
    (scope, Fault::Shell(command), repaired)
}

/// A fault, its namespace and the objects that a repair must report.
type Case = (Scope, Fault, &'static [(ObjectKind, &'static str)]);

/// 10.0.1.11 is on the other host and 10.0.1.10 is a local container. The first network's uplink
/// uses 169.254.128.0 and 169.254.128.1.
const CASES: [Case; 24] = [
    shell(Scope::Network, "ip route del 10.0.1.11/32", &[(ObjectKind::Route, "10.0.1.11/32")]),
    shell(Scope::Network, "ip route del 10.0.1.10/32", &[(ObjectKind::Route, "10.0.1.10/32")]),
    shell(
        Scope::Network,
        "ip route del unreachable 10.0.1.0/24",
        &[(ObjectKind::Route, "10.0.1.0/24")],
    ),
    shell(
        Scope::Network,
        "ip route replace unreachable 10.0.1.11",
        &[(ObjectKind::Route, "10.0.1.11/32")],
    ),
    shell(Scope::Network, "ip route add 10.0.1.77 dev lo", &[(ObjectKind::Route, "10.0.1.77/32")]),
    shell(
        Scope::Network,
        "ip neigh del 10.0.1.201 dev vx4097",
        &[(ObjectKind::Neighbor, "10.0.1.201")],
    ),
    shell(
        Scope::Network,
        "ip addr del 10.0.1.200/32 dev lo",
        &[(ObjectKind::Address, "10.0.1.200")],
    ),
    shell(
        Scope::Network,
        "ip -6 route del fd00::a00:10b",
        &[(ObjectKind::Route, "fd00::a00:10b/128")],
    ),
    shell(
        Scope::Network,
        "sysctl -qw net.ipv4.ip_forward=0",
        &[(ObjectKind::Sysctl, "ipv4/ip_forward")],
    ),
    shell(
        Scope::Network,
        "sysctl -qw net.ipv4.conf.vx4097.rp_filter=1",
        &[(ObjectKind::Sysctl, "ipv4/conf/vx4097/rp_filter")],
    ),
    shell(
        Scope::Network,
        "nft delete element ip swarmd vips '{ 10.0.1.5 }'",
        &[(ObjectKind::Nftables, "set vips")],
    ),
    shell(
        Scope::Network,
        "nft flush chain ip swarmd vip-10.0.1.5",
        &[(ObjectKind::Nftables, "rules of chain vip-10.0.1.5")],
    ),
    shell(
        Scope::Network,
        "nft add rule ip swarmd clamp drop",
        &[(ObjectKind::Nftables, "rules of chain clamp")],
    ),
    shell(
        Scope::Network,
        "nft add chain ip6 swarmd foreign",
        &[(ObjectKind::Nftables, "chain foreign for IPv6")],
    ),
    shell(Scope::Network, "nft add table ip another", &[]),
    shell(Scope::Host, "nft add table ip another", &[]),
    shell(
        Scope::Host,
        "nft delete element ip swarmd ports '{ tcp . 8080 }'",
        &[(ObjectKind::Nftables, "set ports")],
    ),
    shell(Scope::Host, "ip route del 169.254.128.1", &[(ObjectKind::Route, "169.254.128.1")]),
    shell(
        Scope::Host,
        "sysctl -qw net.ipv4.ip_forward=0",
        &[(ObjectKind::Sysctl, "ipv4/ip_forward")],
    ),
    shell(Scope::Container, "ip route del default", &[(ObjectKind::Route, "0.0.0.0/0")]),
    shell(
        Scope::Container,
        "ip neigh del 10.0.1.1 dev eth0",
        &[(ObjectKind::Neighbor, "10.0.1.1")],
    ),
    (Scope::Network, Fault::Unpin("network/net1"), &[(ObjectKind::Namespace, "net1")]),
    (Scope::Container, Fault::Unpin("sandbox/c10"), &[(ObjectKind::Namespace, "c10")]),
    (
        Scope::Network,
        Fault::DeleteNeighbor(Neighbor::Fdb {
            mac: [2, 0x53, 10, 0, 1, 201],
            node: Ipv4Addr::new(192, 0, 2, 2),
        }),
        &[(ObjectKind::ForwardingEntry, "02:53:0a:00:01:c9 on 192.0.2.2")],
    ),
];

/// Two hosts with one container each, plus a connection on a second network that no fault should
/// affect.
struct Fixture {
    cluster: TestCluster,
    network: NetNs,
    container: NetNs,
    unrelated_stream: TcpStream,
}

impl Fixture {
    async fn new() -> Self {
        let cluster = TestCluster::new(2).await;
        cluster.apply(1, &[(0, 10), (1, 11)], dual_stack).await;
        cluster.apply(2, &[], |table| table.vips = vec![vip(2, 5, &[21])]).await;
        let container =
            cluster.create_container(0, 1, 10, vec![host_port(8080, 80, Protocol::Tcp)]).await;
        let server = cluster.create_container(1, 1, 11, vec![]).await;
        serve_tcp(&server, 80, "there").await;
        serve_tcp(&container, 80, "here").await;
        let local = [
            cluster.create_container(0, 2, 20, vec![]).await,
            cluster.create_container(0, 2, 21, vec![]).await,
        ];
        serve_echo(&local[1], 80).await;
        let to = (address(2, 5), 80);
        let unrelated_stream = local[0].run(move || TcpStream::connect(to).unwrap()).await.unwrap();
        let pin = cluster.hosts[0].config.run_dir.join("net/network/net1");
        Self { network: NetNs::open(&pin).unwrap(), cluster, container, unrelated_stream }
    }

    async fn inject(&self, scope: Scope, fault: &Fault) {
        let host = &self.cluster.hosts[0];
        let ns = match scope {
            Scope::Host => &host.ns,
            Scope::Network => &self.network,
            Scope::Container => &self.container,
        };
        match fault {
            Fault::Shell(command) => sh(ns, command).await,
            Fault::Unpin(pin) => netns::delete(&host.config.run_dir.join("net").join(pin)).unwrap(),
            Fault::DeleteNeighbor(entry) => {
                let links = Links::open(ns).await.unwrap();
                let link = links.index("vx4097").await.unwrap();
                links.delete_neighbor(link, *entry).await.unwrap();
            }
        }
    }

    /// Runs one periodic repair pass on the first host and returns the changes.
    async fn repair(&self) -> Vec<Change> {
        let net = &self.cluster.hosts[0].net;
        let due = net.due_repairs().await;
        let mut repairs = net.repair_due_networks(&due).await;
        for id in &due.sandboxes {
            repairs.extend(net.repair_sandbox(id).await);
        }
        repairs.into_iter().flat_map(|repair| repair.outcome.unwrap()).collect()
    }

    /// Repairs until no repair is due, so that the next one depends on a notification.
    async fn settle(&self) {
        for _ in 0..MAX_PASSES {
            if self.cluster.hosts[0].net.due_repairs().await == DueRepairs::default() {
                return;
            }
            assert_eq!(self.repair().await, []);
        }
        panic!("unchanged namespaces should not be read again");
    }

    async fn assert_connectivity(&mut self, context: &str) {
        echo_byte(&mut self.unrelated_stream)
            .unwrap_or_else(|error| panic!("{context}: unrelated connection failed: {error}"));
        let response = request_tcp(&self.container, (address(1, 5), 80)).await;
        assert_eq!(response.unwrap(), "there 10.0.1.10", "{context}");
        let published = request_tcp(&self.cluster.client, (underlay_address(0), 8080)).await;
        assert_eq!(published.unwrap(), "here 192.0.2.100", "{context}");
    }
}

fn dual_stack(table: &mut NetworkTable) {
    table.vips = vec![vip(1, 5, &[11])];
    let gateway = "fd00::a00:101".parse().unwrap();
    table.ipv6 = Some(Ipv6Subnet { subnet: "fd00::/64".parse().unwrap(), gateway });
}

async fn sh(ns: &NetNs, command: &'static str) {
    let output =
        ns.run(move || std::process::Command::new("sh").args(["-c", command]).output()).await;
    let output = output.unwrap().unwrap();
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn repairs_only_modified_object() {
    let mut fixture = Fixture::new().await;
    assert_eq!(fixture.repair().await, [], "initial state should need no repair");
    fixture.assert_connectivity("initial state").await;
    for (scope, fault, repaired) in &CASES {
        let context = match fault {
            Fault::Shell(command) => (*command).to_owned(),
            Fault::Unpin(pin) => format!("umount {pin}"),
            Fault::DeleteNeighbor(entry) => format!("delete {entry}"),
        };
        fixture.settle().await;
        fixture.inject(*scope, fault).await;
        let changes = fixture.repair().await;
        let changes: Vec<_> = changes.iter().map(|c| (c.kind, c.name.as_str())).collect();
        assert_eq!(changes, *repaired, "{context}");
        fixture.assert_connectivity(&context).await;
        assert_eq!(fixture.repair().await, [], "second repair after {context}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn repairs_lost_link_and_dependent_state() {
    let mut fixture = Fixture::new().await;
    fixture.repair().await;
    let veth_name = naming::veth("net1", "c10");
    let uplink = naming::uplink("net1");
    let commands: [(Scope, String); 8] = [
        (Scope::Network, "ip link set lo down".into()),
        (Scope::Container, "ip link set lo down".into()),
        (Scope::Network, "ip link del vx4097".into()),
        (Scope::Network, format!("ip link del {veth_name}")),
        (Scope::Network, "ip link set vx4097 down".into()),
        (Scope::Host, format!("ip link del {uplink}")),
        (Scope::Container, "ip link set eth0 down".into()),
        (Scope::Network, format!("ip link set {veth_name} down")),
    ];
    for (scope, command) in commands {
        fixture.settle().await;
        fixture.inject(scope, &Fault::Shell(command.clone().leak())).await;
        let changes = fixture.repair().await;
        assert!(
            changes.iter().any(|change| change.kind == ObjectKind::Link),
            "{command}: {changes:?}"
        );
        fixture.assert_connectivity(&command).await;
        assert_eq!(fixture.repair().await, [], "second repair after {command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn preserves_custom_container_routes() {
    let fixture = Fixture::new().await;
    fixture.repair().await;
    sh(&fixture.container, "ip route replace default dev lo; ip addr add 10.9.9.9/32 dev lo").await;
    assert_eq!(fixture.repair().await, []);
    let state = Links::read_namespace(&fixture.container).await.unwrap();
    assert!(!state.policy_routes.contains(&Selector::Unmarked));
    assert!(state.addresses.iter().any(|(_, a)| a.to_string() == "10.9.9.9"));
}
