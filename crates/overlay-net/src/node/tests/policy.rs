//! Tests of network policies on each path, with real packets.

mod changes;
mod generated;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use swarm_network_policy::{Identity, Policy};

use super::harness::*;
use crate::kernel::netns::NetNs;
use crate::table::{Attachment, HostPort, IngressPort, Ipv6Subnet, NetworkTable, Protocol};
use crate::{
    Member, NetConfig, NetError, NodeNet, NodeServices, PolicyTable, PortClients, PortRange,
    SandboxConfig, ServiceTasks, boot,
};

/// Time after which a connection counts as dropped. A slow machine can only hide a defect.
const DROP_TIMEOUT: Duration = Duration::from_millis(200);
/// Number of the ingress network.
const INGRESS: u8 = 9;
const METADATA: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);

fn identity(service: &str) -> Identity {
    Identity { service: service.to_owned(), stack: "shop".to_owned() }
}

/// Returns a member of `service`, whose name is also its ID.
fn member(service: &str) -> Member {
    Member { service_id: service.to_owned(), identity: identity(service), ..Member::default() }
}

/// Parses rules that are separated by spaces.
fn rules(text: &str) -> Option<Vec<swarm_network_policy::Rule>> {
    Some(text.split_whitespace().map(|rule| rule.parse().unwrap()).collect())
}

fn ingress(text: &str) -> Policy {
    Policy { ingress: rules(text), ..Policy::default() }
}

fn table_of(service: &str, policy: Policy) -> PolicyTable {
    PolicyTable { policies: [(service.to_owned(), Arc::new(policy))].into(), ..Default::default() }
}

fn ipv6_subnet() -> Ipv6Subnet {
    Ipv6Subnet { subnet: "fd00:1::/64".parse().unwrap(), gateway: "fd00:1::1".parse().unwrap() }
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn config(net: u8, last_octet: u8, member: Member) -> SandboxConfig {
    let attachments = vec![Attachment::new(format!("net{net}"), address(net, last_octet))];
    SandboxConfig { attachments, member: Some(member), ..SandboxConfig::default() }
}

async fn create(net: &NodeNet, id: &str, config: SandboxConfig) -> NetNs {
    NetNs::open(&net.ensure_sandbox(id, config).await.unwrap().netns).unwrap()
}

async fn set_everywhere(cluster: &TestCluster, table: &PolicyTable) {
    for host in &cluster.hosts {
        host.net.set_policies(table.clone()).await.unwrap();
    }
}

/// Gives the first host the address 2001:db8::1, and the external client 2001:db8::100.
async fn add_ipv6_underlay(cluster: &TestCluster) {
    run_command(&cluster.hosts[0].ns, "ip addr add 2001:db8::1/64 dev eth0 nodad").await;
    run_command(&cluster.client, "ip addr add 2001:db8::100/64 dev eth0 nodad").await;
}

async fn assert_allowed(from: &NetNs, to: impl Into<SocketAddr>) {
    let to = to.into();
    request_tcp(from, to).await.unwrap_or_else(|error| panic!("{to} should be allowed: {error}"));
}

/// Asserts that a connection times out. A closed port would refuse it instead.
async fn assert_dropped(from: &NetNs, to: impl Into<SocketAddr>) {
    let to = to.into();
    let result = from.run(move || TcpStream::connect_timeout(&to, DROP_TIMEOUT)).await.unwrap();
    assert_eq!(result.err().map(|error| error.kind()), Some(ErrorKind::TimedOut), "{to}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn routing_mesh_and_proxy_need_their_own_rules() {
    let cluster = TestCluster::new(2).await;
    let as_ingress = |table: &mut NetworkTable| {
        table.ingress = true;
        table.vips = vec![vip(INGRESS, 5, &[10])];
    };
    cluster.apply(INGRESS, &[(1, 10)], as_ingress).await;
    let web = create(&cluster.hosts[1].net, "web", config(INGRESS, 10, member("web"))).await;
    serve_tcp(&web, 80, "web").await;

    let proxies = [0, 1].map(|host| cluster.hosts[host].net.network_namespace("net9").unwrap());
    let task = (address(INGRESS, 10), 80);
    let published = (underlay_address(0), 8080);
    let entry = &cluster.hosts[0];
    entry.net.set_ingress(vec![ingress_port(Protocol::Tcp, 8080, 80)]).await.unwrap();

    // The entry node has not heard of the policy, so the task's node must enforce it.
    let task_node = &cluster.hosts[1].net;
    task_node.set_policies(table_of("web", ingress("proxy,port=80"))).await.unwrap();
    assert_dropped(&cluster.client, published).await;
    for proxy in &proxies {
        assert_allowed(proxy, task).await;
    }

    task_node.set_policies(table_of("web", ingress("cidr=0.0.0.0/0,port=80"))).await.unwrap();
    assert_eq!(request_tcp(&cluster.client, published).await.unwrap(), "web 192.0.2.100");
    for proxy in &proxies {
        assert_dropped(proxy, task).await;
    }

    // Only the entry node sees the address of a local client.
    let loopback = (Ipv4Addr::LOCALHOST, 8080);
    for (subnet, is_local) in [("192.0.2.64/26", false), ("127.0.0.0/8", true)] {
        let clients = Some(vec![subnet.parse().unwrap()]);
        let port = IngressPort { clients, ..ingress_port(Protocol::Tcp, 8080, 80) };
        entry.net.set_ingress(vec![port]).await.unwrap();

        if is_local {
            assert_allowed(&entry.ns, loopback).await;
            assert_dropped(&cluster.client, published).await;
        } else {
            assert_allowed(&cluster.client, published).await;
            assert_dropped(&entry.ns, loopback).await;
        }
    }

    // The ingress network is also the default route of its tasks.
    serve_tcp(&cluster.client, 443, "outside").await;
    assert_allowed(&web, (underlay_address(99), 443)).await;
    let closed = Policy { egress: rules(""), ..Policy::default() };
    task_node.set_policies(table_of("web", closed)).await.unwrap();
    assert_dropped(&web, (underlay_address(99), 443)).await;
    assert!(task_node.is_egress_denied("web"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn host_ports_check_external_local_and_ipv6_clients() {
    let cluster = TestCluster::new(1).await;
    add_ipv6_underlay(&cluster).await;
    cluster.apply(1, &[], |_| {}).await;
    let host = &cluster.hosts[0];

    let ipv4 = host_port(8080, 80, Protocol::Tcp);
    let ipv6 = HostPort { host_ip: Some(ip("::")), ..host_port(8086, 80, Protocol::Tcp) };
    let allow = vec!["192.0.2.100/32".parse().unwrap(), "2001:db8::100/128".parse().unwrap()];
    let clients =
        |port: HostPort| PortClients { claim: port.claim(), target: 80, allow: allow.clone() };
    let owner = Member { ports: vec![clients(ipv4), clients(ipv6)], ..member("web") };
    let ports = vec![PortRange::from(ipv4), PortRange::from(ipv6)];

    let web = create(&host.net, "web", SandboxConfig { ports, ..config(1, 10, owner) }).await;
    let neighbor = cluster.create_container(0, 1, 11, vec![]).await;
    serve_tcp(&web, 80, "web").await;
    // This server takes the place of the relay.
    serve_tcp(&host.ns, 8086, "relay").await;

    let (published, published6) = ((underlay_address(0), 8080), (ip("2001:db8::1"), 8086));
    assert_allowed(&cluster.client, published).await;
    assert_allowed(&cluster.client, published6).await;
    assert_dropped(&host.ns, published).await;
    assert_dropped(&host.ns, published6).await;
    assert_dropped(&neighbor, published).await;

    // The ingress rules apply as well. Those for tasks do not cover a detour through the host.
    let policy = ingress("cidr=2001:db8::/32 stack=shop");
    host.net.set_policies(table_of("web", policy)).await.unwrap();
    assert_dropped(&cluster.client, published).await;
    assert_allowed(&cluster.client, published6).await;
    let relay_target = host.net.relayed_ports().borrow().first().unwrap().target;
    assert_allowed(&host.ns, relay_target).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn confined_sandbox_reaches_neither_metadata_nor_the_nodes() {
    let cluster = TestCluster::new(2).await;
    let host = &cluster.hosts[0];
    add_ipv6_underlay(&cluster).await;
    for (ns, command) in [
        (&cluster.client, "ip addr add 169.254.169.254/32 dev eth0"),
        (&cluster.client, "ip addr add fd00:ec2::254/128 dev eth0 nodad"),
        (&host.ns, "ip route add 169.254.169.254/32 via 192.0.2.100"),
        (&host.ns, "ip route add fd00:ec2::254/128 via 2001:db8::100"),
    ] {
        run_command(ns, command).await;
    }
    cluster.apply(1, &[], |table| table.ipv6 = Some(ipv6_subnet())).await;

    let mut table = table_of("web", Policy { confined: true, ..Policy::default() });
    let addresses = [underlay_address(1).into()].into();
    table.nodes = Some(NodeServices { addresses, proxy_ports: vec![443] });
    host.net.set_policies(table).await.unwrap();
    host.net.set_proxy_ports([443].into()).await.unwrap();

    let web = create(&host.net, "web", config(1, 10, member("web"))).await;
    let build = SandboxConfig { member: None, confined: true, ..config(1, 11, member("")) };
    let build = create(&host.net, "build", build).await;
    let admin = cluster.create_container(0, 1, 12, vec![host_port(8080, 80, Protocol::Tcp)]).await;
    serve_tcp(&admin, 80, "published").await;
    serve_tcp(&cluster.client, 80, "outside").await;
    for node in &cluster.hosts {
        serve_tcp(&node.ns, 22, "ssh").await;
        serve_tcp(&node.ns, 443, "proxy").await;
    }

    // The host gets this address after the rules were written.
    run_command(&host.ns, "ip addr add 198.51.100.1/32 dev lo").await;
    let reported = host.net.interface_addresses().await.unwrap();
    assert_eq!(reported, ["192.0.2.1", "198.51.100.1", "2001:db8::1"].map(ip));
    for to in [
        (METADATA.into(), 80),
        (ip("fd00:ec2::254"), 80),
        (ip("192.0.2.1"), 22),
        (ip("192.0.2.2"), 22),
        (ip("198.51.100.1"), 22),
        (ip("169.254.128.0"), 22),
        (ip("2001:db8::1"), 22),
    ] {
        assert_allowed(&admin, to).await;
        tokio::join!(assert_dropped(&web, to), assert_dropped(&build, to));
    }

    for to in [
        (ip("192.0.2.100"), 80),
        (ip("2001:db8::100"), 80),
        (ip("192.0.2.1"), 8080),
        (ip("192.0.2.1"), 443),
        (ip("192.0.2.2"), 443),
    ] {
        assert_allowed(&web, to).await;
    }
}

/// Sends a datagram from `from`, and returns whether a response arrives in [`DROP_TIMEOUT`].
async fn gets_quick_response(from: &NetNs, to: (Ipv4Addr, u16)) -> bool {
    let socket = connect_udp(from, to).await;
    socket.set_read_timeout(Some(DROP_TIMEOUT)).unwrap();
    from.run(move || udp_round_trip(&socket).is_ok()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn confined_sandbox_cannot_reach_a_node_with_a_reply() {
    let cluster = TestCluster::new(2).await;
    let as_ingress = |table: &mut NetworkTable| {
        table.ingress = true;
        table.vips = vec![vip(INGRESS, 5, &[10])];
    };
    cluster.apply(INGRESS, &[(1, 10)], as_ingress).await;
    let web = create(&cluster.hosts[1].net, "web", config(INGRESS, 10, member("web"))).await;
    serve_udp(&web, 53, "web").await;

    // An untracked request leaves the host without a conntrack entry, as if the entry had expired.
    let uplink = (crate::uplink::network_end(0), 8053);
    for host in &cluster.hosts {
        host.net.set_ingress(vec![ingress_port(Protocol::Udp, 8053, 53)]).await.unwrap();
        for command in [
            "nft add table ip other",
            "nft add chain ip other out { type filter hook output priority -300 ; }",
            "nft add rule ip other out ip daddr 169.254.128.1 notrack",
        ] {
            run_command(&host.ns, command).await;
        }
        request_udp(&host.ns, uplink).await.unwrap();
    }

    let confined = table_of("web", Policy { confined: true, ..Policy::default() });
    set_everywhere(&cluster, &PolicyTable { nodes: Some(NodeServices::default()), ..confined })
        .await;

    // The first host is reached through the routing mesh, and the second one runs the task.
    for (index, host) in cluster.hosts.iter().enumerate() {
        assert!(!gets_quick_response(&host.ns, uplink).await, "host {index}");

        let published = (underlay_address(index), 8053);
        request_udp(&host.ns, published).await.unwrap();
        request_udp(&cluster.client, published).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn node_protects_addresses_and_ports_that_the_sender_does_not_know() {
    let cluster = TestCluster::new(2).await;
    let (sender, receiver) = (&cluster.hosts[0], &cluster.hosts[1]);
    add_ipv6_underlay(&cluster).await;

    // The receiver has no network and no policy, and the sender believes that it runs the proxy.
    let nodes = NodeServices { proxy_ports: vec![443], ..NodeServices::default() };
    let in_cluster = PolicyTable { nodes: Some(nodes), ..PolicyTable::default() };
    set_everywhere(&cluster, &in_cluster).await;
    let table = NetworkTable { ipv6: Some(ipv6_subnet()), ..cluster.table(1, 0, &[]) };
    sender.net.apply(table).await.unwrap();
    let build = SandboxConfig { member: None, confined: true, ..config(1, 11, member("")) };
    let build = create(&sender.net, "build", build).await;
    let admin = cluster.create_container(0, 1, 12, vec![]).await;

    // The address 198.51.100.2 is behind a router that masquerades with random ports.
    for (ns, command) in [
        (&receiver.ns, "ip addr add 2001:db8::2/64 dev eth0 nodad"),
        (&receiver.ns, "ip addr add 198.51.100.2/32 dev lo"),
        (&sender.ns, "ip route add 198.51.100.2/32 via 192.0.2.100"),
        (&cluster.client, "ip route add 198.51.100.2/32 via 192.0.2.2"),
        (&cluster.client, "nft add table ip nat"),
        (&cluster.client, "nft add chain ip nat out { type nat hook postrouting priority 100 ; }"),
        (&cluster.client, "nft add rule ip nat out masquerade random"),
    ] {
        run_command(ns, command).await;
    }
    let route = || {
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
        std::fs::write("/proc/sys/net/ipv4/conf/all/send_redirects", "0")?;
        std::fs::write("/proc/sys/net/ipv4/conf/eth0/send_redirects", "0")
    };
    cluster.client.run(route).await.unwrap().unwrap();
    serve_tcp(&receiver.ns, 22, "ssh").await;
    serve_tcp(&receiver.ns, 443, "host").await;

    let addresses = ["192.0.2.2", "198.51.100.2", "2001:db8::2"].map(ip);
    for address in addresses {
        assert_allowed(&sender.ns, (address, 22)).await;
        assert_allowed(&admin, (address, 22)).await;
        tokio::join!(assert_dropped(&build, (address, 22)), assert_dropped(&build, (address, 443)));
    }

    receiver.net.set_proxy_ports([443].into()).await.unwrap();
    let _restarted = NodeNet::open(receiver.config.clone()).await.unwrap();
    for address in addresses {
        assert_allowed(&build, (address, 443)).await;
    }
    assert_dropped(&build, (addresses[0], 22)).await;

    // Another program forwards a port of the node, as Docker does.
    serve_tcp(&cluster.client, 80, "guest").await;
    for command in [
        "nft add table ip other",
        "nft add chain ip other in { type nat hook prerouting priority -100 ; }",
        "nft add chain ip other out { type nat hook postrouting priority 100 ; }",
        "nft add rule ip other in tcp dport 8080 dnat to 192.0.2.100:80",
        "nft add rule ip other out masquerade",
    ] {
        run_command(&receiver.ns, command).await;
    }
    receiver.ns.run(route).await.unwrap().unwrap();
    assert_allowed(&admin, (addresses[0], 8080)).await;
    assert_dropped(&build, (addresses[0], 8080)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn node_is_protected_from_its_boot_until_it_has_policies() {
    let cluster = TestCluster::new(2).await;
    let (sender, booted) = (&cluster.hosts[0], &cluster.hosts[1]);
    add_ipv6_underlay(&cluster).await;
    run_command(&booted.ns, "ip addr add 2001:db8::2/64 dev eth0 nodad").await;
    serve_tcp(&booted.ns, 22, "ssh").await;

    let table = NetworkTable { ipv6: Some(ipv6_subnet()), ..cluster.table(1, 0, &[]) };
    sender.net.apply(table).await.unwrap();
    let build = SandboxConfig { member: None, confined: true, ..config(1, 11, member("")) };
    let build = create(&sender.net, "build", build).await;
    let admin = cluster.create_container(0, 1, 12, vec![]).await;

    // The sender knows neither address, so only the other node can drop the packets.
    let targets = ["192.0.2.2", "2001:db8::2"].map(|address| (ip(address), 22));
    for to in targets {
        assert_allowed(&build, to).await;
    }

    booted.ns.run(boot::add_rules).await.unwrap().unwrap();
    for to in targets {
        assert_allowed(&admin, to).await;
        assert_dropped(&build, to).await;
    }

    // The daemon takes over, although it has no record and has not heard from the managers.
    let config = NetConfig { is_cluster_member: true, ..booted.config.clone() };
    let daemon = NodeNet::open(config).await.unwrap();
    booted.ns.run(boot::remove_rules).await.unwrap().unwrap();
    tokio::join!(assert_dropped(&build, targets[0]), assert_dropped(&build, targets[1]));

    // The init system also runs the command before a restart of the daemon.
    daemon.set_proxy_ports([22].into()).await.unwrap();
    booted.ns.run(boot::add_rules).await.unwrap().unwrap();
    for to in targets {
        assert_allowed(&build, to).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn dynamic_ports_with_one_target_have_their_own_clients() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], |_| {}).await;
    let host = &cluster.hosts[0];

    let dynamic = host_port(0, 80, Protocol::Tcp);
    let clients = |subnet: &str| PortClients {
        claim: dynamic.claim(),
        target: 80,
        allow: vec![subnet.parse().unwrap()],
    };
    let ports = vec![clients("192.0.2.100/32"), clients("192.0.2.1/32")];
    let owner = config(1, 10, Member { ports, ..member("web") });
    let web = create(&host.net, "web", owner).await;
    serve_tcp(&web, 80, "web").await;

    let bound = host.net.publish_ports("web", &[dynamic, dynamic]).await.unwrap().host_ports;
    let [for_client, for_host] = [0, 1].map(|n| (underlay_address(0), bound[n].published));
    assert_allowed(&cluster.client, for_client).await;
    assert_allowed(&host.ns, for_host).await;
    tokio::join!(assert_dropped(&cluster.client, for_host), assert_dropped(&host.ns, for_client));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn policy_outlives_the_daemon_and_its_service() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], |_| {}).await;
    let host = &cluster.hosts[0];
    let db_config = config(1, 10, Member { needs_policy: true, ..member("db") });

    let error = host.net.ensure_sandbox("db", db_config.clone()).await.unwrap_err();
    assert!(matches!(error, NetError::MissingPolicy(_)), "{error}");

    host.net.set_policies(table_of("db", ingress("service=web"))).await.unwrap();
    let db = create(&host.net, "db", db_config).await;
    let web = create(&host.net, "web", config(1, 11, member("web"))).await;
    let other = create(&host.net, "other", config(1, 12, member("other"))).await;
    serve_tcp(&db, 80, "db").await;
    let to_db = (address(1, 10), 80);
    assert_dropped(&other, to_db).await;

    // The new daemon replaces all rules, and then learns that the service no longer exists.
    let restarted = NodeNet::open(host.config.clone()).await.unwrap();
    restarted.apply(cluster.table(1, 0, &[])).await.unwrap();
    assert_dropped(&other, to_db).await;
    restarted.set_policies(PolicyTable::default()).await.unwrap();
    assert_dropped(&other, to_db).await;
    assert_allowed(&web, to_db).await;

    // A container inherits no rights with the address of a task.
    restarted.delete_sandbox("web").await.unwrap();
    let successor = SandboxConfig { member: None, ..config(1, 11, member("")) };
    assert_dropped(&create(&restarted, "successor", successor).await, to_db).await;

    let unrestricted = ["db".to_owned()].into();
    restarted.set_policies(PolicyTable { unrestricted, ..Default::default() }).await.unwrap();
    assert_allowed(&other, to_db).await;
    for ns in [&host.ns, &restarted.network_namespace("net1").unwrap()] {
        let ruleset = dump_ruleset(ns).await;
        assert!(!ruleset.contains("chain policy") && !ruleset.contains("set policy"), "{ruleset}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn forged_or_reused_address_grants_nothing() {
    let cluster = TestCluster::new(2).await;
    let dual_stack = |table: &mut NetworkTable| table.ipv6 = Some(ipv6_subnet());
    cluster.apply(1, &[(0, 10), (1, 11), (1, 12)], dual_stack).await;

    let tasks = |service: &str, last_octet| ServiceTasks {
        service_id: service.to_owned(),
        identity: identity(service),
        addresses: vec![address(1, last_octet).into()],
    };
    let mut table = table_of("db", ingress("service=web"));
    table.tasks.insert("net1".to_owned(), vec![tasks("db", 10), tasks("web", 11)]);
    set_everywhere(&cluster, &table).await;

    let client_node = &cluster.hosts[1].net;
    let db = create(&cluster.hosts[0].net, "db", config(1, 10, member("db"))).await;
    let web = create(client_node, "web", config(1, 11, member("web"))).await;
    let attacker = create(client_node, "attacker", config(1, 12, member("attacker"))).await;
    let listener = db.run(|| UdpSocket::bind("[::]:53").unwrap()).await.unwrap();
    listener.set_read_timeout(Some(Duration::from_secs(10))).unwrap();

    let ipv4 = |last_octet| IpAddr::from(address(1, last_octet));
    let ipv6 = |last_octet| IpAddr::from(ipv6_subnet().derive_address(address(1, last_octet)));
    for (from, to) in [(ipv4(11), ipv4(10)), (ipv6(11), ipv6(10))] {
        let flags = if from.is_ipv6() { " nodad" } else { "" };
        run_command(&attacker, &format!("ip addr add {from} dev eth0{flags}")).await;

        // Both take the same path, so the forged datagram would arrive first.
        for (sender, text) in [(&attacker, "forged"), (&web, "genuine")] {
            let send = move || UdpSocket::bind((from, 0))?.send_to(text.as_bytes(), (to, 53));
            sender.run(send).await.unwrap().unwrap();
        }
        let mut buffer = [0; 16];
        let length = listener.recv(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"genuine");
    }

    // The server's node still takes the address for that of `web`.
    serve_tcp(&db, 80, "db").await;
    client_node.delete_sandbox("web").await.unwrap();
    let successor = create(client_node, "successor", config(1, 11, member("attacker"))).await;
    assert_dropped(&successor, (address(1, 10), 80)).await;
}
