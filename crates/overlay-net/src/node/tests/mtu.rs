//! Tests for underlays with nonstandard or changing MTUs.

use std::io;
use std::net::{Ipv6Addr, TcpStream, UdpSocket};
use std::process::Command;

use nix::sys::socket::{getsockopt, setsockopt, sockopt};

use super::harness::*;
use crate::kernel::netns::NetNs;
use crate::naming;
use crate::netlink::link::Links;
use crate::table::{Ipv6Subnet, NetworkTable};

async fn link_mtu(ns: &NetNs, link: &str) -> u32 {
    Links::open(ns).await.unwrap().find(link).await.unwrap().unwrap().mtu
}

/// Sets each peer's MTU from `mtus`, as the managers would report it.
fn with_peer_mtus(mtus: &'static [u32]) -> impl Fn(&mut NetworkTable) {
    move |table| {
        for peer in &mut table.peers {
            let host = (0..mtus.len()).find(|n| peer.underlay == underlay_address(*n));
            peer.mtu = host.map(|n| mtus[n]);
        }
    }
}

/// Sends a datagram with fragmentation disabled and returns whether it was received.
async fn send_datagram(from: &NetNs, to: &NetNs, address: Ipv6Addr, size: usize) -> bool {
    // A fixed port may still be bound by the previous call's socket, if another test has spawned a
    // process that has not called `exec` yet.
    let bind = || UdpSocket::bind("[::]:0").unwrap();
    let receiver = to.run(bind).await.unwrap();
    let port = receiver.local_addr().unwrap().port();
    receiver.set_read_timeout(Some(std::time::Duration::from_millis(500))).unwrap();
    let sent: io::Result<()> = from
        .run(move || {
            let socket = UdpSocket::bind("[::]:0")?;
            setsockopt(&socket, sockopt::Ipv6DontFrag, &true)?;
            socket.send_to(&vec![7; size], (address, port)).map(drop)
        })
        .await
        .unwrap();
    sent.is_ok() && receiver.recv(&mut vec![0; size]).is_ok_and(|length| length == size)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn container_mtu_matches_jumbo_and_small_underlays() {
    let plain = [
        (&[9000, 9000], 8950),
        (&[1450, 1450], 1400),
        (&[9000, 1450], 1400),
        (&[1500, 9000], 1450),
    ];
    let encrypted = plain.map(|(hosts, expected)| (hosts, true, expected - 60));
    let plain = plain.map(|(hosts, expected)| (hosts, false, expected));
    for (hosts, encrypted, expected) in plain.into_iter().chain(encrypted) {
        let cluster = TestCluster::with_mtus(hosts).await;
        cluster.start_tunnels().await;
        let ipv6 = Ipv6Subnet {
            subnet: "fd00::/64".parse().unwrap(),
            gateway: "fd00::1".parse().unwrap(),
        };
        let configure = |table: &mut NetworkTable| {
            with_peer_mtus(hosts)(table);
            table.ipv6 = Some(ipv6);
            table.encrypted = encrypted;
        };
        cluster.apply(1, &[(0, 10), (1, 11)], configure).await;
        let a = cluster.create_container(0, 1, 10, vec![]).await;
        let b = cluster.create_container(1, 1, 11, vec![]).await;
        assert_eq!((link_mtu(&a, "eth0").await, link_mtu(&b, "eth0").await), (expected, expected));
        serve_echo(&b, 80).await;
        let to = (address(1, 11), 80).into();
        a.run(move || echo_megabyte(to)).await.unwrap().unwrap();
        // With 48 bytes of headers, the packet is exactly the MTU.
        let (size, address) = (expected as usize - 48, ipv6.derive_address(address(1, 11)));
        assert!(send_datagram(&a, &b, address, size).await, "{hosts:?}");
        assert!(!send_datagram(&a, &b, address, size + 1).await, "{hosts:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn route_mtu_limits_container_mtu() {
    let cluster = TestCluster::with_mtus(&[1500, 1500]).await;
    cluster.hosts[0]
        .ns
        .run(|| {
            let args = ["route", "add", "192.0.2.2/32", "dev", "eth0", "mtu", "1300"];
            assert!(Command::new("ip").args(args).status().unwrap().success());
        })
        .await
        .unwrap();
    let applied = cluster.hosts[0].net.apply(cluster.table(1, 0, &[])).await.unwrap();
    assert_eq!(applied.mtu, 1250);
    let other = cluster.hosts[1].net.apply(cluster.table(1, 1, &[])).await.unwrap();
    assert_eq!(other.mtu, 1450, "the other host should use its link MTU");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn requested_mtu_is_used_if_it_fits() {
    let cluster = TestCluster::with_mtus(&[1500, 1450]).await;
    let table_with_mtu = |host_index: usize, mtu: u32| {
        let mut table = cluster.table(1, host_index, &[]);
        with_peer_mtus(&[1500, 1450])(&mut table);
        table.mtu = Some(mtu);
        table
    };
    let err = cluster.hosts[0].net.apply(table_with_mtu(0, 1450)).await.unwrap_err().to_string();
    assert_eq!(
        err,
        "invalid mtu 1450 for network network-1: the underlay MTU to 192.0.2.2 is 1450 bytes \
         and VXLAN uses 50, so the maximum is 1400"
    );
    assert!(cluster.hosts[0].net.network_ids().await.is_empty());
    assert_eq!(cluster.hosts[0].net.apply(table_with_mtu(0, 1200)).await.unwrap().mtu, 1200);
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    assert_eq!(link_mtu(&a, "eth0").await, 1200);
    // An existing network keeps its MTU even if it no longer fits.
    assert_eq!(cluster.hosts[0].net.apply(table_with_mtu(0, 1450)).await.unwrap().mtu, 1450);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn running_containers_follow_underlay_mtu_changes() {
    let cluster = TestCluster::with_mtus(&[1500, 1500]).await;
    cluster.apply(1, &[(0, 10), (1, 11)], |_| {}).await;
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    let b = cluster.create_container(1, 1, 11, vec![]).await;
    serve_echo(&b, 80).await;
    let to = (address(1, 11), 80);
    let mut stream = a.run(move || TcpStream::connect(to).unwrap()).await.unwrap();
    echo_byte(&mut stream).unwrap();
    for (underlay, expected) in [(1400, 1350), (1500, 1450)] {
        for host in &cluster.hosts {
            Links::open(&host.ns).await.unwrap().set_mtu("eth0", underlay).await.unwrap();
        }
        cluster.apply(1, &[(0, 10), (1, 11)], |_| {}).await;
        assert_eq!((link_mtu(&a, "eth0").await, link_mtu(&b, "eth0").await), (expected, expected));
        echo_byte(&mut stream).unwrap();
        a.run(move || echo_megabyte(to.into())).await.unwrap().unwrap();
        let reapplied = cluster.hosts[0].net.apply(cluster.table(1, 0, &[(1, 11)])).await.unwrap();
        assert_eq!(reapplied.change_count, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn mss_is_clamped_to_route_mtu() {
    let cluster = TestCluster::with_mtus(&[1500, 1500]).await;
    cluster.apply(1, &[(0, 10), (1, 11)], |_| {}).await;
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    let b = cluster.create_container(1, 1, 11, vec![]).await;
    for (host, last, ns) in [(0, 10, &a), (1, 11, &b)] {
        let pin = cluster.hosts[host].config.run_dir.join("net/network/net1");
        let router = Links::open(&NetNs::open(&pin).unwrap()).await.unwrap();
        router.set_mtu(&naming::veth("net1", &format!("c{last}")), 9000).await.unwrap();
        Links::open(ns).await.unwrap().set_mtu("eth0", 9000).await.unwrap();
    }
    serve_echo(&b, 80).await;
    let to = (address(1, 11), 80);
    let stream = a.run(move || TcpStream::connect(to).unwrap()).await.unwrap();
    // The 1450-byte MTU minus the IP header, TCP header and timestamp option.
    let segment = getsockopt(&stream, sockopt::TcpMaxSeg).unwrap();
    assert!((1390..=1410).contains(&segment), "{segment}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn running_containers_follow_egress_route() {
    let cluster = TestCluster::new(1).await;
    let host = &cluster.hosts[0];
    cluster.apply(1, &[(0, 10)], |_| {}).await;
    let container = cluster.create_container(0, 1, 10, vec![]).await;
    run_command(&host.ns, "ip link add vpn mtu 1280 type bridge").await;
    run_command(&host.ns, "ip link set vpn up").await;
    run_command(&host.ns, "ip route add default dev vpn table 51820").await;
    for (command, expected) in [
        ("ip route add default via 192.0.2.100 mtu 1400", 1400),
        ("ip rule add not fwmark 51820 table 51820", 1280),
        ("ip rule del not fwmark 51820 table 51820", 1400),
        ("ip route del default", 1450),
    ] {
        run_command(&host.ns, command).await;
        host.net.repair().await;
        assert_eq!(link_mtu(&container, "eth0").await, expected, "{command}");
    }
    // A narrow route to a single destination limits only the connections that use it.
    run_command(&host.ns, "ip route add 192.0.2.100 dev eth0 mtu 1000 advmss 1460").await;
    serve_echo(&cluster.client, 80).await;
    let to = (underlay_address(99), 80);
    let stream = container.run(move || TcpStream::connect(to).unwrap()).await.unwrap();
    let segment = getsockopt(&stream, sockopt::TcpMaxSeg).unwrap();
    assert!(segment <= 960, "{segment}");
}
