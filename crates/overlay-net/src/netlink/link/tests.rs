//! Tests for links, routes and neighbor entries in temporary namespaces.

use std::net::{TcpListener, TcpStream};

use super::*;
use crate::testbed::TempNamespaces;

#[tokio::test]
#[ignore = "needs root"]
async fn bridge_connects_namespaces_and_setup_is_idempotent() {
    let scratch = TempNamespaces::new();
    let (bridge_ns, a, b) = (
        scratch.create_ns("hub").await,
        scratch.create_ns("a").await,
        scratch.create_ns("b").await,
    );
    let links = Links::open(&bridge_ns).await.unwrap();
    for _ in 0..2 {
        let bridge = links.add_bridge("br0").await.unwrap();
        for (ns, name, address) in [(&a, "pa", "192.0.2.1"), (&b, "pb", "192.0.2.2")] {
            let veth = Veth {
                name,
                mac: None,
                bridge: Some(bridge),
                peer: "eth0",
                peer_mac: Some([2, 0, 0, 0, 0, 7]),
                peer_ns: ns,
                mtu: Some(1400),
                gso_max_size: None,
            };
            links.add_veth(&veth).await.unwrap();
            let inside = Links::open(ns).await.unwrap();
            inside.set_up("lo").await.unwrap();
            inside.set_up("eth0").await.unwrap();
            inside.add_address("eth0", address.parse().unwrap(), 24).await.unwrap();
            let eth0 = inside.find("eth0").await.unwrap().unwrap();
            assert_eq!((eth0.mtu, eth0.mac, eth0.up), (1400, Some([2, 0, 0, 0, 0, 7]), true));
        }
    }
    // MAC addresses must be unique within a segment.
    let inside = Links::open(&b).await.unwrap();
    let message = LinkUnspec::new_with_name("eth0").address(vec![2, 0, 0, 0, 0, 8]).build();
    inside.modify(message, || "set mac".to_owned()).await.unwrap();
    let listener = b.run(|| TcpListener::bind("192.0.2.2:0").unwrap()).await.unwrap();
    let to = listener.local_addr().unwrap();
    a.run(move || TcpStream::connect(to).unwrap()).await.unwrap();
    links.delete("pa").await.unwrap();
    links.delete("pa").await.unwrap();
    assert_eq!(Links::open(&a).await.unwrap().find("eth0").await.unwrap(), None);
}

#[tokio::test]
#[ignore = "needs root"]
async fn routes_and_neighbors_round_trip() {
    let scratch = TempNamespaces::new();
    let (host, network_ns) = (scratch.create_ns("host").await, scratch.create_ns("inner").await);
    let host_links = Links::open(&host).await.unwrap();
    host_links.set_up("lo").await.unwrap();
    let local = "192.0.2.1".parse().unwrap();
    host_links.add_address("lo", IpAddr::V4(local), 32).await.unwrap();
    let vxlan = Vxlan { vni: 77, local: Some(local), port: 4789, learning: false };
    let mac = [2, 1, 1, 1, 1, 1];
    host_links.add_vxlan("vx77", &vxlan, (mac, 1450), &network_ns).await.unwrap();
    let links = Links::open(&network_ns).await.unwrap();
    // Without any local address in the namespace, the kernel treats every gateway as a broadcast
    // address.
    links.set_up("lo").await.unwrap();
    let link = links.find("vx77").await.unwrap().unwrap();
    assert_eq!((link.vxlan, link.mac, link.mtu), (Some(vxlan), Some(mac), 1450));
    let link = link.index;
    let gateway = "10.0.0.2".parse().unwrap();
    let routes = [
        ("10.0.0.0/24".parse().unwrap(), Route::Unreachable),
        ("10.0.0.2/32".parse().unwrap(), Route::Link { link }),
        ("10.0.0.9/32".parse().unwrap(), Route::Via { gateway, link }),
    ];
    for (to, route) in routes {
        links.set_route(to, route).await.unwrap();
        links.set_route(to, route).await.unwrap();
    }
    assert_eq!(links.routes().await.unwrap(), routes.into_iter().collect());
    let address = Neighbor::Address { address: gateway, mac: [2, 2, 2, 2, 2, 2] };
    let node = "192.0.2.2".parse().unwrap();
    let fdb_entry = Neighbor::Fdb { mac: [2, 2, 2, 2, 2, 2], node };
    links.set_neighbor(link, address).await.unwrap();
    links.set_neighbor(link, fdb_entry).await.unwrap();
    assert_eq!(links.neighbors().await.unwrap(), [(link, address)]);
    assert_eq!(links.fdb().await.unwrap(), [(link, fdb_entry)]);
    for entry in [address, fdb_entry, address, fdb_entry] {
        links.delete_neighbor(link, entry).await.unwrap();
    }
    assert!(links.neighbors().await.unwrap().is_empty());
    assert!(links.fdb().await.unwrap().is_empty());
    for (to, _) in routes {
        links.delete_route(to).await.unwrap();
        links.delete_route(to).await.unwrap();
    }
    assert!(links.routes().await.unwrap().is_empty());
}
