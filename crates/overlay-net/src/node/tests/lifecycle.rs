//! Restarts, repairs, deletion.

use std::net::IpAddr;

use super::world::*;
use crate::error::NetError;
use crate::kernel::netns::NetNs;
use crate::kernel::rps;
use crate::naming;
use crate::netlink::link::{Links, Route, Veth};
use crate::node::NodeNet;
use crate::table::{Attachment, Protocol};

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_daemon_adopts_what_runs_without_a_break() {
    let mut world = World::new(1).await;
    world.apply(1, &[], |table| table.vips = vec![vip(1, 5, &[10])]).await;
    world
        .apply(9, &[], |table| {
            table.ingress = true;
            table.vips = vec![vip(9, 5, &[12])];
        })
        .await;
    world.hosts[0].net.set_ingress(vec![published(Protocol::Tcp, 9090, 80)]).await.unwrap();
    let a = world.container(0, 1, 10, vec![host_port(8080, 80, Protocol::Tcp)]).await;
    let c = world.container(0, 9, 12, vec![]).await;
    serve_tcp(&a, 80, "a").await;
    serve_tcp(&c, 80, "c").await;
    let config = world.hosts[0].config.clone();
    let again = NodeNet::open(config).await.unwrap();
    world.hosts[0].net = again;
    let net = world.hosts[0].net.clone();
    assert_eq!(net.sandboxes().await, ["c10", "c12"]);
    assert_eq!(net.list().await, ["net1", "net9"]);
    // Everything works before any table is applied.
    assert_eq!(ask_tcp(&world.client, (underlay(0), 8080)).await.unwrap(), "a 192.0.2.100");
    assert_eq!(ask_tcp(&world.client, (underlay(0), 9090)).await.unwrap(), "c 192.0.2.100");
    let mut table = world.table(1, 0, &[]);
    table.vips = vec![vip(1, 5, &[10])];
    // Only the rules are set anew: this daemon does not know who has changed them.
    assert_eq!(net.apply(table.clone()).await.unwrap().changes, 1);
    assert_eq!(net.apply(table).await.unwrap().changes, 0);
    let same = world.container(0, 1, 10, vec![]).await;
    assert_eq!(ask_tcp(&same, (address(1, 5), 80)).await.unwrap(), "a 10.0.1.200");
    assert_eq!(ask_tcp(&world.client, (underlay(0), 9090)).await.unwrap(), "c 192.0.2.100");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_daemon_finishes_a_link_that_was_half_made_and_leaves_a_chosen_route_alone() {
    let mut world = World::new(1).await;
    world.apply(1, &[], |_| {}).await;
    let half = world.container(0, 1, 10, vec![]).await;
    let whole = world.container(0, 1, 11, vec![]).await;
    tool(&half, "ip link set eth0 down").await;
    tool(&half, "ip addr flush dev eth0").await;
    tool(&whole, "ip route replace default dev lo").await;
    world.hosts[0].net = NodeNet::open(world.hosts[0].config.clone()).await.unwrap();
    world.apply(1, &[], |_| {}).await;
    serve_tcp(&whole, 80, "whole").await;
    assert_eq!(ask_tcp(&half, (address(1, 11), 80)).await.unwrap(), "whole 10.0.1.10");
    let routes = Links::open(&whole).await.unwrap().routes().await.unwrap();
    assert_eq!(routes[&Default::default()], Route::Link { link: 1 });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_builds_on_what_somebody_deleted_is_made_all_the_same() {
    let world = World::new(2).await;
    world.apply(1, &[(0, 10)], |_| {}).await;
    let a = world.container(0, 1, 10, vec![]).await;
    let pin = world.hosts[0].config.run_dir.join("net/network/net1");
    let links = Links::open(&NetNs::open(&pin).unwrap()).await.unwrap();
    links.delete("vx4097").await.unwrap();
    let b = world.container(1, 1, 11, vec![]).await;
    serve_tcp(&b, 80, "b").await;
    world.apply(1, &[(0, 10), (1, 11)], |_| {}).await;
    assert_eq!(ask_tcp(&a, (address(1, 11), 80)).await.unwrap(), "b 10.0.1.10");
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_leaves_nothing_and_the_same_id_can_be_made_again_at_once() {
    let world = World::new(1).await;
    let net = &world.hosts[0].net;
    let outside = Links::open(&world.hosts[0].ns).await.unwrap();
    let before = outside.list().await.unwrap().len();
    world.apply(1, &[], |_| {}).await;
    world.apply(2, &[], |_| {}).await;
    let attachments: Vec<_> =
        [1, 2].into_iter().map(|n| Attachment::new(format!("net{n}"), address(n, 10))).collect();
    for _ in 0..3 {
        let ports = vec![host_port(8080, 80, Protocol::Tcp)];
        let made = net.create_sandbox("c10", attachments.clone(), ports).await.unwrap();
        let ns = NetNs::open(&made.netns).unwrap();
        let inner = Links::open(&ns).await.unwrap();
        assert!(inner.find("eth0").await.unwrap().is_some_and(|link| link.up && link.mtu == 1450));
        assert!(inner.find("eth1").await.unwrap().is_some_and(|link| link.up));
        serve_tcp(&ns, 80, "a").await;
        ask_tcp(&world.client, (underlay(0), 8080)).await.unwrap();
        let used = net.remove("net2").await.unwrap_err();
        assert!(matches!(used, NetError::NetworkInUse { .. }), "{used}");
        net.delete_sandbox("c10").await.unwrap();
        assert!(net.sandboxes().await.is_empty());
    }
    net.remove("net1").await.unwrap();
    net.remove("net2").await.unwrap();
    net.remove("net2").await.unwrap();
    assert_eq!(outside.list().await.unwrap().len(), before);
    assert!(net.list().await.is_empty());
    let mut left = files(&world.hosts[0].config.run_dir);
    // The record of the other nodes stays: it belongs to no network.
    left.retain(|file| !file.ends_with("nodes-addresses.json"));
    assert!(left.is_empty(), "{left:?}");
    // The VNI is free again for another network.
    let mut table = world.table(1, 0, &[]);
    table.id = "another".to_owned();
    net.apply(table).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_crash_left_in_the_way_is_replaced() {
    let world = World::new(1).await;
    let outside = Links::open(&world.hosts[0].ns).await.unwrap();
    let elsewhere = world.scratch.ns("elsewhere").await;
    let there = Links::open(&elsewhere).await.unwrap();
    let stray = |name| Veth {
        name,
        mac: None,
        controller: None,
        peer: "left",
        peer_mac: None,
        peer_ns: &elsewhere,
        mtu: None,
        gso_max: None,
    };
    let (uplink, port) = (naming::uplink("net1"), naming::veth("net1", "c10"));
    outside.add_veth(&stray(&uplink)).await.unwrap();
    let run = &world.hosts[0].config.run_dir;
    std::fs::write(run.join("net/network/net1"), "").unwrap();
    std::fs::write(run.join("net/sandbox/c10"), "").unwrap();
    world.apply(1, &[], |_| {}).await;
    assert_eq!(there.find("left").await.unwrap(), None);
    let inner = NetNs::open(&run.join("net/network/net1")).unwrap();
    let links = Links::open(&inner).await.unwrap();
    links.add_veth(&stray(&port)).await.unwrap();
    let a = world.container(0, 1, 10, vec![]).await;
    assert_eq!(there.find("left").await.unwrap(), None);
    links.add_veth(&stray("c123")).await.unwrap();
    serve_tcp(&world.client, 80, "world").await;
    assert!(!world.hosts[0].net.repair().await.is_empty());
    assert_eq!(links.find("c123").await.unwrap(), None);
    assert_eq!(ask_tcp(&a, (underlay(99), 80)).await.unwrap(), "world 192.0.2.1");
    // The next daemon removes a namespace without a record.
    NetNs::create(&run.join("net/sandbox/orphan")).await.unwrap();
    let again = NodeNet::open(world.hosts[0].config.clone()).await.unwrap();
    assert_eq!(again.sandboxes().await, ["c10"]);
    assert!(!run.join("net/sandbox/orphan").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_server_that_is_away_is_silent_and_does_not_refuse() {
    let world = World::new(1).await;
    world.apply(1, &[], |_| {}).await;
    let a = world.container(0, 1, 10, vec![]).await;
    let server = (std::net::Ipv4Addr::new(127, 0, 0, 11), 53);
    let ask = async || {
        let socket = udp(&a, server).await;
        socket.set_read_timeout(Some(std::time::Duration::from_millis(100))).unwrap();
        exchange(&socket)
    };
    let silence = ask().await.unwrap_err();
    assert_eq!(silence.kind(), std::io::ErrorKind::WouldBlock, "{silence}");
    let (socket, _) = world.hosts[0].net.resolver_sockets("c10").await.unwrap();
    socket.set_nonblocking(false).unwrap();
    std::thread::spawn(move || {
        let (_, from) = socket.recv_from(&mut [0; 8]).unwrap();
        socket.send_to(b"here", from).unwrap();
    });
    assert_eq!(ask().await.unwrap(), "here");
}

#[tokio::test(flavor = "multi_thread")]
async fn many_containers_come_and_go_at_once() {
    let world = World::new(1).await;
    world.apply(1, &[], |_| {}).await;
    let net = &world.hosts[0].net;
    let made = (10..40).map(|last| world.container(0, 1, last, vec![]));
    let all = futures::future::join_all(made).await;
    serve_tcp(&all[0], 80, "first").await;
    for (ns, last) in all.iter().zip(10..40).skip(1) {
        let answer = ask_tcp(ns, (address(1, 10), 80)).await.unwrap();
        assert_eq!(answer, format!("first 10.0.1.{last}"));
    }
    let ids = net.sandboxes().await;
    futures::future::join_all(ids.iter().map(|id| net.delete_sandbox(id))).await;
    net.wait_deleted().await;
    let left = files(&world.hosts[0].config.run_dir.join("net/sandbox"));
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_is_refused_with_its_reason() {
    let world = World::new(1).await;
    world.apply(1, &[], |_| {}).await;
    let net = &world.hosts[0].net;
    let attach = |network: &str, address: &str| {
        vec![Attachment::new(network, address.parse::<IpAddr>().unwrap())]
    };
    let _a = world.container(0, 1, 10, vec![]).await;
    for (network, address, reason) in [
        ("net7", "10.0.1.11", "network net7 is not present"),
        ("net1", "10.0.2.11", "not in subnet 10.0.1.0/24"),
        ("net1", "10.0.1.10", "already used by sandbox c10"),
        ("net1", "fd00::1", "IPv6"),
    ] {
        let error = net.create_sandbox("x", attach(network, address), vec![]).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
    let mut rival = world.table(1, 0, &[]);
    rival.id = "rival".to_owned();
    let error = net.apply(rival).await.unwrap_err().to_string();
    assert!(error.contains("rival") && error.contains("net1"), "{error}");
    assert_eq!(net.sandboxes().await, ["c10"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn any_processor_that_serves_interrupts_may_handle_the_packets_of_a_network() {
    let world = World::new(1).await;
    world.apply(1, &[], |_| {}).await;
    let inner = NetNs::open(&world.hosts[0].config.run_dir.join("net/network/net1")).unwrap();
    let read = || std::fs::read_to_string("/proc/sys/net/core/rps_default_mask");
    let Ok(shared_among) = inner.run(read).await.unwrap() else {
        println!("skipped: the kernel cannot (Linux 6.3 can)");
        return;
    };
    let all = std::fs::read_to_string("/proc/irq/default_smp_affinity").unwrap();
    assert_eq!(shared_among, all);
}

#[tokio::test(flavor = "multi_thread")]
async fn packets_of_a_plain_network_follow_the_programs_that_they_are_for() {
    let world = World::new(1).await;
    world.apply(1, &[], |_| {}).await;
    world.container(0, 1, 10, vec![]).await;
    let inner = NetNs::open(&world.hosts[0].config.run_dir.join("net/network/net1")).unwrap();
    for link in [naming::veth("net1", "c10"), naming::vxlan(world.table(1, 0, &[]).vni)] {
        let flows = inner.run(move || rps::followed_here(&link)).await.unwrap();
        assert_eq!(flows.unwrap().trim(), "1024");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_has_send_buffers_for_streams_through_encrypted_networks() {
    let world = World::new(1).await;
    world.apply(1, &[], |_| {}).await;
    let container = world.container(0, 1, 10, vec![]).await;
    let read = || std::fs::read_to_string("/proc/sys/net/ipv4/tcp_wmem");
    let sizes = container.run(read).await.unwrap().unwrap();
    let greatest: u64 = sizes.split_whitespace().last().unwrap().parse().unwrap();
    assert!(greatest >= 8 << 20, "{sizes}");
}
