//! Tests that encrypted networks are transparent to containers and expose no plaintext on the wire.

use std::net::IpAddr;
use std::process::Command;

use swarm_wireguard::keyring::Secret;

use super::harness::*;
use crate::kernel::capture::Capture;
use crate::netlink::link::Links;
use crate::node::NodeNet;
use crate::table::{Ipv6Subnet, NetworkTable};
use crate::tunnel::Mesh;

const MARKER: &str = "plaintext marker string";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn encrypted_network_hides_payload_on_wire() {
    let cluster = TestCluster::new(2).await;
    cluster.start_tunnels().await;
    let ipv6 =
        Ipv6Subnet { subnet: "fd00::/64".parse().unwrap(), gateway: "fd00::1".parse().unwrap() };
    for (net, encrypted, mtu) in [(1, true, 1390), (2, false, 1450)] {
        let configure = |table: &mut NetworkTable| {
            table.encrypted = encrypted;
            table.ipv6 = Some(ipv6);
            table.vips = vec![vip(net, 5, &[20 + net])];
        };
        cluster.apply(net, &[(0, 10 + net), (1, 20 + net)], configure).await;
        let a = cluster.create_container(0, net, 10 + net, vec![]).await;
        let b = cluster.create_container(1, net, 20 + net, vec![]).await;
        let link = Links::open(&a).await.unwrap().find("eth0").await.unwrap().unwrap();
        assert_eq!(link.mtu, mtu);
        serve_tcp(&b, 80, MARKER).await;
        serve_echo(&b, 81).await;
        let capture =
            cluster.bridge_ns.run(|| Capture::start(MARKER.as_bytes())).await.unwrap().unwrap();
        let remote = address(net, 20 + net);
        for to in [
            IpAddr::V4(remote),
            IpAddr::V4(address(net, 5)),
            IpAddr::V6(ipv6.derive_address(remote)),
        ] {
            let response = request_tcp(&a, (to, 80)).await.unwrap();
            assert!(response.starts_with(MARKER), "{response}");
            a.run(move || echo_megabyte((to, 81).into())).await.unwrap().unwrap();
        }
        let captured = capture.finish();
        assert_eq!(captured.frames_with_marker > 0, !encrypted, "{captured:?}");
        assert!(captured.frames > 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn probe_reports_mtu_plaintext_and_spoofing() {
    let cluster = TestCluster::new(3).await;
    cluster.start_tunnels().await;
    // The third host silently drops large packets.
    let rule = "table ip narrow { chain in { type filter hook prerouting priority -300; \
                ip length > 1300 drop; }; }";
    let limit_mtu = move || Command::new("nft").arg(rule).status().unwrap().success();
    assert!(cluster.hosts[2].ns.run(limit_mtu).await.unwrap());
    for (net, encrypted, overhead) in [(1, true, 110), (2, false, 50)] {
        cluster.apply(net, &[], |table| table.encrypted = encrypted).await;
        let report = cluster.hosts[0].net.probe(&format!("net{net}")).await.unwrap();
        assert_eq!(
            (report.mtu, report.plaintext_packets > 0),
            (1500 - overhead, !encrypted),
            "{report:?}"
        );
        let [healthy, limited] = &report.paths[..] else { panic!("{report:?}") };
        assert!(healthy.round_trip.is_some() && healthy.mtu == report.mtu, "{report:?}");
        assert!(!healthy.accepts_spoofed && !limited.accepts_spoofed, "{report:?}");
        assert_eq!(limited.mtu, 1300 - overhead, "{report:?}");
    }
    cluster.hosts[1].net.remove_network("net1").await.unwrap();
    let report = cluster.hosts[0].net.probe("net1").await.unwrap();
    assert_eq!((report.paths[0].round_trip, report.paths[0].mtu), (None, 0), "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn rejoining_node_gets_new_keys() {
    let cluster = TestCluster::new(1).await;
    let host = &cluster.hosts[0];
    let secrets = vec![Secret { epoch: 1, secret: [7; 32].into() }];
    let mesh = Mesh { secrets, ..Mesh::default() };
    let before = host.net.set_mesh(&mesh).await.unwrap();
    let restarted = NodeNet::open(host.config.clone()).await.unwrap();
    assert_eq!(restarted.set_mesh(&mesh).await.unwrap(), before);
    restarted.delete_keys().await.unwrap();
    let rejoined = NodeNet::open(host.config.clone()).await.unwrap();
    for net in [restarted, rejoined] {
        assert_ne!(net.set_mesh(&mesh).await.unwrap(), before);
    }
}
