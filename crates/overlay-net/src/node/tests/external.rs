//! Tests for external connectivity: egress, published ports, host ports and DNS sockets.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr};

use super::harness::*;
use crate::error::NetError;
use crate::table::{HostPort, Protocol};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn egress_is_masqueraded_unless_network_is_internal() {
    let cluster = TestCluster::new(1).await;
    serve_tcp(&cluster.client, 80, "world").await;
    serve_tcp(&cluster.hosts[0].ns, 81, "host").await;
    cluster.apply(1, &[], |_| {}).await;
    cluster.apply(2, &[], |table| table.internal = true).await;
    cluster.apply(3, &[], |_| {}).await;
    let external = cluster.create_container(0, 1, 10, vec![]).await;
    let internal = cluster.create_container(0, 2, 20, vec![]).await;
    let other = cluster.create_container(0, 3, 30, vec![]).await;
    serve_tcp(&other, 80, "other").await;
    assert_eq!(
        request_tcp(&external, (underlay_address(99), 80)).await.unwrap(),
        "world 192.0.2.1"
    );
    assert!(
        request_tcp(&external, (underlay_address(0), 81))
            .await
            .unwrap()
            .starts_with("host 169.254.")
    );
    assert!(request_tcp(&internal, (underlay_address(99), 80)).await.is_err());
    assert!(request_tcp(&external, (address(3, 30), 80)).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn published_port_is_reachable_on_every_node() {
    let cluster = TestCluster::new(3).await;
    let endpoints = [(0, 11), (1, 12)];
    let ports = vec![ingress_port(Protocol::Tcp, 8080, 80), ingress_port(Protocol::Udp, 5353, 53)];
    cluster
        .apply(9, &endpoints, |table| {
            table.ingress = true;
            table.vips = vec![vip(9, 5, &[11, 12])];
        })
        .await;
    cluster.apply(1, &[], |_| {}).await;
    for host in &cluster.hosts {
        host.net.set_ingress(ports.clone()).await.unwrap();
    }
    for (host, last) in [(0, 11), (1, 12)] {
        let ns = cluster.create_container(host, 9, last, vec![]).await;
        serve_tcp(&ns, 80, "web").await;
        serve_udp(&ns, 53, "dns").await;
    }
    let container = cluster.create_container(2, 1, 30, vec![]).await;
    for host_index in 0..3 {
        let host = &cluster.hosts[host_index];
        let loopback = Ipv4Addr::LOCALHOST;
        // A container's connection is masqueraded to the address of one of its node's links.
        let container_source = if host_index == 2 { "169.254.128." } else { "192.0.2.3" };
        for _ in 0..2 {
            for (from, to, expected_source) in [
                (&cluster.client, underlay_address(host_index), "192.0.2.100"),
                (&host.ns, underlay_address(host_index), &underlay_address(host_index).to_string()),
                (&host.ns, loopback, "169.254.128."),
                (&container, underlay_address(host_index), container_source),
            ] {
                let tcp = request_tcp(from, (to, 8080)).await;
                let rules = dump_ruleset(&host.ns).await;
                let tcp = tcp.unwrap();
                assert!(tcp.starts_with(&format!("web {expected_source}")), "{tcp} {to} {rules}");
                let udp = request_udp(from, (to, 5353)).await.unwrap();
                assert!(udp.starts_with(&format!("dns {expected_source}")), "{udp} {to}");
            }
        }
    }
    cluster.hosts[2].net.set_ingress(vec![]).await.unwrap();
    let err = request_tcp(&cluster.client, (underlay_address(2), 8080)).await.unwrap_err();
    assert_eq!(err.kind(), ErrorKind::ConnectionRefused, "{err}");
    request_tcp(&cluster.client, (underlay_address(1), 8080)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn bulk_transfer_is_intact_on_every_path() {
    let cluster = TestCluster::new(2).await;
    let configure = |table: &mut crate::NetworkTable| {
        table.ingress = table.id == "net9";
        let net = table.id.strip_prefix("net").unwrap().parse().unwrap();
        table.vips = vec![vip(net, 5, &[11])];
    };
    cluster.apply(9, &[(1, 11)], configure).await;
    cluster.apply(1, &[(0, 10), (1, 12)], |_| {}).await;
    let net = &cluster.hosts[0].net;
    net.set_ingress(vec![ingress_port(Protocol::Tcp, 8080, 80)]).await.unwrap();
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    for (net, last) in [(9, 11), (1, 12)] {
        serve_echo(&cluster.create_container(1, net, last, vec![]).await, 80).await;
    }
    let paths = [(&a, address(1, 12), 80), (&cluster.client, underlay_address(0), 8080)];
    for (from, to, port) in paths {
        from.run(move || echo_megabyte((to, port).into())).await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn node_local_network_needs_no_vxlan() {
    let cluster = TestCluster::new(1).await;
    serve_tcp(&cluster.client, 80, "world").await;
    let mut table = cluster.table(1, 0, &[]);
    (table.vni, table.node_address) = (0, table.gateway);
    let net = &cluster.hosts[0].net;
    assert_eq!(net.apply(table.clone()).await.unwrap().mtu, 1500);
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    let b = cluster.create_container(0, 1, 11, vec![host_port(8080, 80, Protocol::Tcp)]).await;
    serve_tcp(&b, 80, "b").await;
    assert_eq!(request_tcp(&a, (address(1, 11), 80)).await.unwrap(), "b 10.0.1.10");
    assert_eq!(request_tcp(&a, (underlay_address(99), 80)).await.unwrap(), "world 192.0.2.1");
    assert_eq!(
        request_tcp(&cluster.client, (underlay_address(0), 8080)).await.unwrap(),
        "b 192.0.2.100"
    );
    assert_eq!(net.apply(table).await.unwrap().change_count, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn port_without_backends_rejects_then_recovers() {
    let cluster = TestCluster::new(1).await;
    let early_socket = connect_udp(&cluster.client, (underlay_address(0), 5353)).await;
    assert!(udp_round_trip(&early_socket).is_err());
    let apply = |backends: &'static [u8]| {
        cluster.apply(9, &[], move |table| {
            table.ingress = true;
            table.vips = vec![vip(9, 5, backends)];
        })
    };
    apply(&[]).await;
    let net = &cluster.hosts[0].net;
    let ports = vec![ingress_port(Protocol::Tcp, 8080, 80), ingress_port(Protocol::Udp, 5353, 53)];
    net.set_ingress(ports).await.unwrap();
    let err = request_tcp(&cluster.client, (underlay_address(0), 8080)).await.unwrap_err();
    assert_eq!(err.kind(), ErrorKind::ConnectionRefused, "{err}");
    let ns = cluster.create_container(0, 9, 11, vec![]).await;
    serve_udp(&ns, 53, "dns").await;
    apply(&[11]).await;
    assert_eq!(udp_round_trip(&early_socket).unwrap(), "dns 192.0.2.100");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn host_ports_preserve_source_and_honor_host_ip() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], |_| {}).await;
    let port_on = |ip: IpAddr, published| HostPort {
        host_ip: Some(ip),
        ..host_port(published, 80, Protocol::Tcp)
    };
    let wildcard_ports =
        vec![host_port(8080, 80, Protocol::Tcp), host_port(5353, 53, Protocol::Udp)];
    let a = cluster.create_container(0, 1, 10, wildcard_ports).await;
    let b =
        cluster.create_container(0, 1, 11, vec![port_on(Ipv4Addr::LOCALHOST.into(), 8081)]).await;
    let c =
        cluster.create_container(0, 1, 12, vec![port_on(underlay_address(0).into(), 8081)]).await;
    for (ns, tag) in [(&a, "a"), (&b, "b"), (&c, "c")] {
        serve_tcp(ns, 80, tag).await;
    }
    serve_udp(&a, 53, "a").await;
    let (host, client) = (&cluster.hosts[0].ns, &cluster.client);
    assert_eq!(request_tcp(client, (underlay_address(0), 8080)).await.unwrap(), "a 192.0.2.100");
    assert_eq!(request_udp(client, (underlay_address(0), 5353)).await.unwrap(), "a 192.0.2.100");
    assert_eq!(request_tcp(host, (underlay_address(0), 8080)).await.unwrap(), "a 192.0.2.1");
    assert!(
        request_tcp(host, (Ipv4Addr::LOCALHOST, 8080)).await.unwrap().starts_with("a 169.254.")
    );
    assert!(request_tcp(&b, (underlay_address(0), 8080)).await.unwrap().starts_with("a 169.254."));
    assert!(request_tcp(&a, (underlay_address(0), 8080)).await.unwrap().starts_with("a 169.254."));
    assert!(request_tcp(host, (Ipv4Addr::LOCALHOST, 8081)).await.unwrap().starts_with("b "));
    assert_eq!(request_tcp(client, (underlay_address(0), 8081)).await.unwrap(), "c 192.0.2.100");
    // Deleting the container releases the port.
    cluster.hosts[0].net.delete_sandbox("c10").await.unwrap();
    let err = request_tcp(client, (underlay_address(0), 8080)).await.unwrap_err();
    assert_eq!(err.kind(), ErrorKind::ConnectionRefused, "{err}");
    // A neighbor cannot reach a loopback port by routing 127.0.0.1 through the host.
    run_command(client, "ip address flush dev lo").await;
    run_command(client, "sysctl -qw net.ipv4.conf.all.route_localnet=1").await;
    run_command(client, "ip route add 127.0.0.1 via 192.0.2.1").await;
    let err = request_tcp(client, (Ipv4Addr::LOCALHOST, 8081)).await.unwrap_err();
    assert_eq!(err.kind(), ErrorKind::TimedOut, "{err}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn reports_port_conflicts_and_ephemeral_ports() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], |_| {}).await;
    let net = &cluster.hosts[0].net;
    serve_tcp(&cluster.hosts[0].ns, 7000, "process").await;
    let _a = cluster.create_container(0, 1, 10, vec![host_port(8080, 80, Protocol::Tcp)]).await;
    for (published, holder) in [(8080, "by task c10"), (7000, " process")] {
        let attachment = crate::Attachment::new("net1", address(1, 11));
        let ports = vec![host_port(published, 80, Protocol::Tcp)];
        let error = net.create_sandbox("c11", vec![attachment], ports).await.unwrap_err();
        assert!(matches!(error, NetError::PortInUse { .. }), "{error}");
        let message = error.to_string();
        assert!(message.contains(holder), "{message}");
    }
    let attachment = crate::Attachment::new("net1", address(1, 11));
    let ports = vec![host_port(0, 80, Protocol::Tcp)];
    let sandbox = net.create_sandbox("c11", vec![attachment], ports).await.unwrap();
    let ephemeral = sandbox.host_ports[0].published;
    let ns = crate::kernel::netns::NetNs::open(&sandbox.netns).unwrap();
    serve_tcp(&ns, 80, "late").await;
    let response = request_tcp(&cluster.client, (underlay_address(0), ephemeral)).await.unwrap();
    assert_eq!(response, "late 192.0.2.100");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn daemon_sockets_serve_dns_inside_sandbox() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], |_| {}).await;
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    let (socket, listener) = cluster.hosts[0].net.open_resolver_sockets("c10").await.unwrap();
    let addr = std::net::SocketAddr::from(([127, 0, 0, 11], 53));
    // Port 53 remains available to a server in the container.
    let bound = a.run(|| std::net::UdpSocket::bind("0.0.0.0:53")).await.unwrap();
    assert!(bound.is_ok(), "{bound:?}");
    let (socket, listener) = (
        tokio::net::UdpSocket::from_std(socket).unwrap(),
        tokio::net::TcpListener::from_std(listener).unwrap(),
    );
    let server = tokio::spawn(async move {
        let (_, from) = socket.recv_from(&mut [0; 16]).await.unwrap();
        socket.send_to(b"10.0.1.5", from).await.unwrap();
    });
    assert_eq!(request_udp(&a, addr).await.unwrap(), "10.0.1.5");
    server.await.unwrap();
    let server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        tokio::io::AsyncWriteExt::write_all(&mut stream, b"by TCP").await.unwrap();
    });
    assert_eq!(request_tcp(&a, (Ipv4Addr::new(127, 0, 0, 11), 53)).await.unwrap(), "by TCP");
    server.await.unwrap();
    let err = cluster.hosts[0].net.open_resolver_sockets("c99").await.unwrap_err();
    assert!(matches!(err, NetError::UnknownSandbox(_)), "{err}");
}
