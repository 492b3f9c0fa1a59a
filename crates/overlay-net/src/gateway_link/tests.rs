//! Gateway links between namespaces whose networks have the same subnets and addresses.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use super::*;
use crate::rules::sandbox::redirect_rules;
use crate::testbed::TempNamespaces;

/// The address of both the client and the gateway.
const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 7);
/// The address of both the placeholder and the server.
const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 5);
/// Another address of the server.
const OTHER_TASK: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 6);
const PORT: u16 = 8000;
const TIMEOUT: Duration = Duration::from_secs(20);
/// Time after which a datagram counts as dropped.
const DROP_TIMEOUT: Duration = Duration::from_millis(500);

/// `client ── placeholder ┄┄ gateway ── server`
struct Bed {
    namespaces: TempNamespaces,
    client: NetNs,
    placeholder: NetNs,
    gateway: NetNs,
    server: NetNs,
}

impl Bed {
    async fn new(client_mtu: u32, server_mtu: u32) -> Self {
        let namespaces = TempNamespaces::new();
        let client = namespaces.create_ns("client").await;
        let placeholder = namespaces.create_ns("placeholder").await;
        let gateway = namespaces.create_ns("gateway").await;
        let server = namespaces.create_ns("server").await;

        // Docker's containers inherit this from the host.
        for ns in [&placeholder, &gateway] {
            let strict = ["all", "default"].map(|link| format!("ipv4/conf/{link}/rp_filter"));
            sysctl::write_values(ns, strict.map(|path| (path, "1".into())).into()).await.unwrap();
        }

        connect("eth0", (&client, CLIENT), (&placeholder, SERVICE), client_mtu).await;
        connect("eth0", (&gateway, CLIENT), (&server, SERVICE), server_mtu).await;
        let links = Links::open(&server).await.unwrap();
        links.add_address("eth0", OTHER_TASK.into(), 24).await.unwrap();
        Self { namespaces, client, placeholder, gateway, server }
    }

    /// Joins as a new daemon would, without any state in memory.
    async fn join(&self, target: Ipv4Addr, other_servers: &[Ipv4Addr]) {
        let mut gateway = Gateway::open(&self.gateway).await.unwrap();
        gateway.join("a", &self.placeholder, target, other_servers).await.unwrap();
    }

    /// Opens a connection to the placeholder's `port`, and returns its two ends.
    async fn open_tcp(&self, port: u16) -> (TcpStream, TcpStream) {
        let listen = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).unwrap();
        let listener = self.server.run(listen).await.unwrap();
        let connect = move || TcpStream::connect_timeout(&(SERVICE, port).into(), TIMEOUT).unwrap();
        let client = self.client.run(connect).await.unwrap();
        let (server, _) = listener.accept().unwrap();
        for stream in [&client, &server] {
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        }
        (client, server)
    }
}

async fn connect(name: &str, a: (&NetNs, Ipv4Addr), b: (&NetNs, Ipv4Addr), mtu: u32) {
    let veth = Veth {
        name,
        mac: None,
        bridge: None,
        peer: name,
        peer_mac: None,
        peer_ns: b.0,
        mtu: Some(mtu),
        gso_max_size: None,
    };
    Links::open(a.0).await.unwrap().add_veth(&veth).await.unwrap();
    for (ns, address) in [b, a] {
        let links = Links::open(ns).await.unwrap();
        links.set_up("lo").await.unwrap();
        links.set_up(name).await.unwrap();
        links.add_address(name, address.into(), 24).await.unwrap();
        links.wait_ready(name).await.unwrap();
    }
}

async fn route_all_via(ns: &NetNs, next_hop: Ipv4Addr) {
    let links = Links::open(ns).await.unwrap();
    links.add_route(Ipv4Net::default(), Some(next_hop), None).await.unwrap();
}

async fn bind_udp(ns: &NetNs, address: Ipv4Addr) -> UdpSocket {
    ns.run(move || UdpSocket::bind((address, PORT)).unwrap()).await.unwrap()
}

/// Sends a datagram of `size` bytes, and returns the source with which it arrives.
fn deliver(from: &UdpSocket, to: SocketAddr, receiver: &UdpSocket, size: usize) -> SocketAddr {
    from.send_to(&vec![7; size], to).unwrap();
    receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
    let (received, source) = receiver.recv_from(&mut vec![0; size + 1]).unwrap();
    assert_eq!(received, size);
    source
}

fn is_delivered(from: &UdpSocket, to: Ipv4Addr, receiver: &UdpSocket) -> bool {
    from.send_to(b"x", (to, PORT)).unwrap();
    receiver.set_read_timeout(Some(DROP_TIMEOUT)).unwrap();
    receiver.recv(&mut [0]).is_ok()
}

/// Sends 4 MiB through a connection, and closes that direction.
fn transfer(mut from: &TcpStream, mut to: &TcpStream) {
    const SIZE: u64 = 4 << 20;
    thread::scope(|scope| {
        scope.spawn(move || {
            io::copy(&mut io::repeat(7).take(SIZE), &mut from).unwrap();
            from.shutdown(Shutdown::Write).unwrap();
        });
        assert_eq!(io::copy(&mut to, &mut io::sink()).unwrap(), SIZE);
    });
}

#[tokio::test]
#[ignore = "needs root"]
async fn carries_tcp_and_udp_between_different_mtus() {
    for (client_mtu, server_mtu, target) in [(1500, 1300, SERVICE), (1300, 9000, OTHER_TASK)] {
        let bed = Bed::new(client_mtu, server_mtu).await;
        assert!(!is_joined(&bed.placeholder).await.unwrap());
        bed.join(target, &[]).await;
        assert!(is_joined(&bed.placeholder).await.unwrap());

        let (client, server) = bed.open_tcp(PORT).await;
        assert_eq!(server.local_addr().unwrap().ip(), IpAddr::V4(target));
        for stream in [&client, &server] {
            let mss = nix::sys::socket::getsockopt(stream, nix::sys::socket::sockopt::TcpMaxSeg);
            assert!(mss.unwrap() <= 1260);
        }
        transfer(&client, &server);
        transfer(&server, &client);

        // Both datagrams are fragmented.
        let client = bind_udp(&bed.client, CLIENT).await;
        let server = bind_udp(&bed.server, target).await;
        let source = deliver(&client, (SERVICE, PORT).into(), &server, 20_000);
        assert_eq!(deliver(&server, source, &client, 20_000), (SERVICE, PORT).into());
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn reports_path_mtu_to_udp_senders() {
    for (client_mtu, server_mtu) in [(1500, 1300), (1300, 1500)] {
        let bed = Bed::new(client_mtu, server_mtu).await;
        bed.join(OTHER_TASK, &[]).await;
        let client = bind_udp(&bed.client, CLIENT).await;
        let server = bind_udp(&bed.server, OTHER_TASK).await;
        let service = (SERVICE, PORT).into();
        let source = deliver(&client, service, &server, 1);

        // The first datagram has the "don't fragment" flag, and only the later ones can arrive.
        let (from, to, receiver) = if client_mtu > server_mtu {
            (&client, service, &server)
        } else {
            (&server, source, &client)
        };
        receiver.set_read_timeout(Some(DROP_TIMEOUT)).unwrap();
        let deadline = Instant::now() + TIMEOUT;
        while from.send_to(&[7; 1400], to).and_then(|_| receiver.recv(&mut [0])).is_err() {
            assert!(Instant::now() < deadline, "the sender did not learn the path MTU");
        }
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn keeps_the_port_that_the_placeholder_redirects_to() {
    const PUBLISHED_PORT: u16 = 30_000;
    let bed = Bed::new(1500, 1500).await;
    let redirect = redirect_rules(std::net::SocketAddrV4::new(SERVICE, PUBLISHED_PORT), PORT);
    commit(&bed.placeholder, redirect).await.unwrap();
    bed.join(OTHER_TASK, &[]).await;

    let (client, server) = bed.open_tcp(PUBLISHED_PORT).await;
    transfer(&server, &client);
}

#[tokio::test]
#[ignore = "needs root"]
async fn forwards_nothing_else() {
    let near = Ipv4Addr::new(10, 0, 2, 1);
    let far = Ipv4Addr::new(10, 0, 2, 2);
    let bed = Bed::new(1500, 1500).await;

    let mut pairs = Vec::new();
    let sides = [
        ("a", &bed.client, CLIENT, &bed.placeholder, SERVICE),
        ("b", &bed.server, SERVICE, &bed.gateway, CLIENT),
    ];
    for (name, sender, sender_address, router, router_address) in sides {
        let neighbor = bed.namespaces.create_ns(name).await;
        connect("eth1", (router, near), (&neighbor, far), 1500).await;
        route_all_via(sender, router_address).await;
        route_all_via(&neighbor, near).await;
        sysctl::enable_forwarding(router, sysctl::Family::Ipv4).await.unwrap();

        let from = bind_udp(sender, sender_address).await;
        let to = bind_udp(&neighbor, far).await;
        assert!(is_delivered(&from, far, &to));
        pairs.push((from, to));
    }

    bed.join(SERVICE, &[]).await;
    for (from, to) in &pairs {
        assert!(!is_delivered(from, far, to));
    }

    // The gateway's networks cannot open a connection to the placeholder's.
    let (client, _) = &pairs[0];
    let (server, _) = &pairs[1];
    let in_placeholder = bind_udp(&bed.placeholder, Ipv4Addr::UNSPECIFIED).await;
    let in_gateway = bind_udp(&bed.gateway, Ipv4Addr::UNSPECIFIED).await;
    assert!(!is_delivered(server, Slot(0).address(), &in_placeholder));
    assert!(!is_delivered(&in_gateway, Slot(0).address(), &in_placeholder));

    // Every address of the placeholder leads to the target.
    deliver(client, (near, PORT).into(), server, 1);
}

#[tokio::test]
#[ignore = "needs root"]
async fn changes_target_and_keeps_connections_to_listed_servers() {
    let bed = Bed::new(1500, 1500).await;
    bed.join(SERVICE, &[]).await;
    let (mut tcp_client, mut tcp_server) = bed.open_tcp(PORT).await;
    let client = bind_udp(&bed.client, CLIENT).await;
    let old = bind_udp(&bed.server, SERVICE).await;
    let new = bind_udp(&bed.server, OTHER_TASK).await;
    let service = (SERVICE, PORT).into();
    deliver(&client, service, &old, 1);

    bed.join(OTHER_TASK, &[SERVICE]).await;
    deliver(&client, service, &old, 1);
    tcp_client.write_all(b"x").unwrap();
    tcp_server.read_exact(&mut [0]).unwrap();

    bed.join(OTHER_TASK, &[]).await;
    deliver(&client, service, &new, 1);
}

#[tokio::test]
#[ignore = "needs root"]
async fn moves_to_another_gateway_and_disappears_with_it() {
    let mut bed = Bed::new(1500, 1500).await;
    bed.join(SERVICE, &[]).await;

    // The placeholder gets another slot in the new gateway.
    let old_gateway = Links::open(&bed.gateway).await.unwrap();
    bed.gateway = bed.namespaces.create_ns("new-gateway").await;
    bed.server = bed.namespaces.create_ns("new-server").await;
    connect("eth0", (&bed.gateway, CLIENT), (&bed.server, OTHER_TASK), 1500).await;
    let other = bed.namespaces.create_ns("other").await;
    let mut gateway = Gateway::open(&bed.gateway).await.unwrap();
    gateway.join("b", &other, SERVICE, &[]).await.unwrap();
    bed.join(OTHER_TASK, &[]).await;

    assert_eq!(gateway.subnets().await.unwrap(), ["10.0.1.0/24".parse::<Ipv4Net>().unwrap()]);
    assert_eq!(old_gateway.find(&Slot(0).link_name()).await.unwrap(), None);
    let (client, server) = bed.open_tcp(PORT).await;
    transfer(&client, &server);

    drop((gateway, bed.gateway));
    crate::kernel::netns::delete(&bed.namespaces.path("new-gateway")).unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while is_joined(&bed.placeholder).await.unwrap() {
        assert!(Instant::now() < deadline, "the link outlived the gateway");
    }
}
