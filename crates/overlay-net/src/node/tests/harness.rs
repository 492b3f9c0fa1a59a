//! Test harness: simulated hosts in separate namespaces on a shared bridge, each with a data plane,
//! plus client and server helpers.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::path::Path;
use std::time::Duration;

use swarm_wireguard::keyring::Secret;
use swarm_wireguard::protocol::SOCKET_NAME;
use tokio::io::AsyncWriteExt;

use crate::kernel::netns::NetNs;
use crate::netlink::link::{Links, Veth};
use crate::node::{NetConfig, NodeNet, VXLAN_PORT};
use crate::table::{
    Attachment, Balance, HostPort, IngressPort, NetworkTable, Peer, Protocol, RemoteEndpoint,
    Sandbox, Vip,
};
use crate::testbed::TempNamespaces;
use crate::tunnel::{Mesh, MeshPeer};

/// Response timeout.
pub const TIMEOUT: Duration = Duration::from_secs(3);

pub struct TestCluster {
    pub namespaces: TempNamespaces,
    pub hosts: Vec<Host>,
    /// Namespace of the bridge that connects the hosts.
    pub bridge_ns: NetNs,
    /// An external machine at 192.0.2.100 without a data plane.
    pub client: NetNs,
}

pub struct Host {
    pub ns: NetNs,
    pub net: NodeNet,
    pub config: NetConfig,
}

impl TestCluster {
    pub async fn new(host_count: usize) -> Self {
        Self::with_mtus(&vec![1500; host_count]).await
    }

    /// Creates one host for each link MTU in `mtus`.
    pub async fn with_mtus(mtus: &[u32]) -> Self {
        let namespaces = TempNamespaces::new();
        let hub = Links::open(&namespaces.create_ns("hub").await).await.unwrap();
        hub.set_up("lo").await.unwrap();
        let bridge = hub.add_bridge("br0").await.unwrap();
        let client =
            add_machine(&namespaces, &hub, bridge, "client", (underlay_address(99), 1500)).await;
        let mut cluster = Self { namespaces, hosts: vec![], bridge_ns: hub.ns().clone(), client };
        for (number, mtu) in mtus.iter().enumerate() {
            let name = format!("host{number}");
            let ns = add_machine(
                &cluster.namespaces,
                &hub,
                bridge,
                &name,
                (underlay_address(number), *mtu),
            )
            .await;
            let config = NetConfig {
                run_dir: cluster.namespaces.path(&format!("run{number}")),
                state_dir: cluster.namespaces.path(&format!("run{number}")),
                host_state_dir: cluster.namespaces.path(&format!("run{number}")),
                data_path_address: underlay_address(number).into(),
                vxlan_port: VXLAN_PORT,
                tunnel_command: vec![],
                host_netns: Some(cluster.namespaces.path(&name)),
                manage_firewall: true,
                fast_path: true,
                is_cluster_member: false,
                earlier_workload: None,
            };
            let net = NodeNet::open(config.clone()).await.unwrap();
            cluster.hosts.push(Host { ns, net, config });
        }
        cluster.set_nodes(&[]).await;
        cluster
    }

    /// Sets every host's peers to the other hosts plus `extra_nodes`.
    pub async fn set_nodes(&self, extra_nodes: &[Ipv4Addr]) {
        for (host_index, host) in self.hosts.iter().enumerate() {
            let peers = (0..self.hosts.len()).filter(|n| *n != host_index).map(underlay_address);
            let addresses = peers.chain(extra_nodes.iter().copied());
            let peer = |underlay: Ipv4Addr| MeshPeer {
                id: underlay.to_string(),
                endpoints: vec![underlay.into()],
                keys: vec![],
            };
            let mesh = Mesh { peers: addresses.map(peer).collect(), ..Mesh::default() };
            host.net.set_mesh(&mesh).await.unwrap();
        }
    }

    /// Returns the network table for host `host_index`. `endpoints` contains `(host, last octet)`
    /// pairs.
    pub fn table(&self, net: u8, host_index: usize, endpoints: &[(usize, u8)]) -> NetworkTable {
        let peers: Vec<usize> = (0..self.hosts.len()).filter(|n| *n != host_index).collect();
        NetworkTable {
            id: format!("net{net}"),
            name: format!("network-{net}"),
            vni: 4096 + u32::from(net),
            subnet: format!("10.0.{net}.0/24").parse().unwrap(),
            extra_subnets: vec![],
            ipv6: None,
            gateway: address(net, 1),
            node_address: node_address(net, host_index),
            mtu: None,
            internal: false,
            host_reachable: false,
            isolated_range: None,
            uplink: Default::default(),
            ingress: false,
            encrypted: false,
            peers: peers
                .iter()
                .map(|n| Peer {
                    id: format!("host{n}"),
                    underlay: underlay_address(*n).into(),
                    node_address: node_address(net, *n),
                    mtu: None,
                })
                .collect(),
            static_ipv6: Default::default(),
            unreachable: Default::default(),
            endpoints: endpoints
                .iter()
                .filter(|(host, _)| *host != host_index)
                .map(|(host, last)| RemoteEndpoint {
                    address: address(net, *last),
                    node_address: node_address(net, *host),
                })
                .collect(),
            vips: vec![],
        }
    }

    /// Applies a network on all hosts, calling `configure` on each table first.
    pub async fn apply(
        &self,
        net: u8,
        endpoints: &[(usize, u8)],
        configure: impl Fn(&mut NetworkTable),
    ) {
        for (host_index, host) in self.hosts.iter().enumerate() {
            let mut table = self.table(net, host_index, endpoints);
            configure(&mut table);
            host.net.apply(table).await.unwrap();
        }
    }

    /// Starts the tunnel process on each host and distributes the keys.
    pub async fn start_tunnels(&self) {
        let secret = Secret { epoch: 1, secret: [7; 32].into() };
        let mut peers = vec![];
        for (number, host) in self.hosts.iter().enumerate() {
            let without_peers = Mesh { secrets: vec![secret.clone()], ..Mesh::default() };
            let keys = host.net.set_mesh(&without_peers).await.unwrap();
            peers.push(MeshPeer {
                id: format!("host{number}"),
                endpoints: vec![underlay_address(number).into()],
                keys,
            });
        }
        for (number, host) in self.hosts.iter().enumerate() {
            let mut peers = peers.clone();
            peers.remove(number);
            host.net.set_mesh(&Mesh { secrets: vec![secret.clone()], peers }).await.unwrap();
            let socket = host.config.run_dir.join("net/tunnel").join(SOCKET_NAME);
            let resources = swarm_wireguard::process::Resources::open(&socket).unwrap();
            std::thread::spawn(move || swarm_wireguard::process::run(resources).unwrap());
        }
    }

    /// Creates container `c<last_octet>` on one network.
    pub async fn create_container(
        &self,
        host: usize,
        net: u8,
        last_octet: u8,
        ports: Vec<HostPort>,
    ) -> NetNs {
        self.create_container_on(host, &[net], last_octet, ports).await
    }

    /// Creates a container on several networks, attached in the given order.
    pub async fn create_container_on(
        &self,
        host: usize,
        nets: &[u8],
        last_octet: u8,
        ports: Vec<HostPort>,
    ) -> NetNs {
        let attach = |net: &u8| Attachment::new(format!("net{net}"), address(*net, last_octet));
        let id = format!("c{last_octet}");
        let attachments = nets.iter().map(attach).collect();
        let create = self.hosts[host].net.create_sandbox(&id, attachments, ports);
        let Sandbox { netns, .. } = create.await.unwrap();
        NetNs::open(&netns).unwrap()
    }
}

/// Creates a namespace that is connected to the shared bridge.
async fn add_machine(
    scratch: &TempNamespaces,
    hub: &Links,
    bridge: u32,
    name: &str,
    (address, mtu): (Ipv4Addr, u32),
) -> NetNs {
    let ns = scratch.create_ns(name).await;
    let veth = Veth {
        name,
        mac: None,
        bridge: Some(bridge),
        peer: "eth0",
        peer_mac: None,
        peer_ns: &ns,
        mtu: Some(mtu),
        gso_max_size: None,
    };
    hub.add_veth(&veth).await.unwrap();
    let links = Links::open(&ns).await.unwrap();
    links.set_up("lo").await.unwrap();
    links.add_address("eth0", address.into(), 24).await.unwrap();
    links.set_up("eth0").await.unwrap();
    hub.wait_ready(name).await.unwrap();
    ns
}

pub fn underlay_address(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, host as u8 + 1)
}

/// Returns the address `10.0.<net>.<last_octet>`.
pub fn address(net: u8, last_octet: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, net, last_octet)
}

pub fn node_address(net: u8, host: usize) -> Ipv4Addr {
    address(net, 200 + host as u8)
}

pub fn vip(net: u8, last_octet: u8, backends: &[u8]) -> Vip {
    Vip {
        address: address(net, last_octet),
        backends: backends.iter().map(|last| address(net, *last)).collect(),
        balance: Balance::default(),
    }
}

/// Returns a routing mesh port that forwards to VIP 10.0.9.5 on the ingress network.
pub fn ingress_port(protocol: Protocol, published: u16, target: u16) -> IngressPort {
    let vip = address(9, 5);
    IngressPort {
        protocol,
        published,
        target,
        vip,
        host_ip: None,
        local: false,
        service: "web".to_owned(),
        clients: None,
        handover: None,
    }
}

pub fn host_port(published: u16, target: u16, protocol: Protocol) -> HostPort {
    HostPort { host_ip: None, published, target, protocol }
}

/// Responds to every IPv4 or IPv6 connection with `<tag> <client address>`.
pub async fn serve_tcp(ns: &NetNs, port: u16, tag: &str) {
    let bind = move || {
        let listener = std::net::TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).unwrap();
        listener.set_nonblocking(true).unwrap();
        listener
    };
    let listener = tokio::net::TcpListener::from_std(ns.run(bind).await.unwrap()).unwrap();
    let tag = tag.to_owned();
    tokio::spawn(async move {
        while let Ok((mut stream, from)) = listener.accept().await {
            let from = from.ip().to_canonical();
            let _ = stream.write_all(format!("{tag} {from}").as_bytes()).await;
        }
    });
}

/// Responds to every datagram with `<tag> <client address>`.
pub async fn serve_udp(ns: &NetNs, port: u16, tag: &str) {
    let bind = move || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).unwrap();
        socket.set_nonblocking(true).unwrap();
        socket
    };
    let socket = tokio::net::UdpSocket::from_std(ns.run(bind).await.unwrap()).unwrap();
    let tag = tag.to_owned();
    tokio::spawn(async move {
        let mut buffer = [0; 64];
        while let Ok((_, from)) = socket.recv_from(&mut buffer).await {
            let _ = socket.send_to(format!("{tag} {}", from.ip()).as_bytes(), from).await;
        }
    });
}

/// Connects from `ns` and returns the server's response.
pub async fn request_tcp(ns: &NetNs, to: impl Into<SocketAddr>) -> io::Result<String> {
    let to = to.into();
    ns.run(move || {
        let mut stream = TcpStream::connect_timeout(&to, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    })
    .await
    .unwrap()
}

pub async fn request_udp(ns: &NetNs, to: impl Into<SocketAddr>) -> io::Result<String> {
    let socket = connect_udp(ns, to).await;
    ns.run(move || udp_round_trip(&socket)).await.unwrap()
}

/// Returns a connected UDP socket in `ns`.
pub async fn connect_udp(ns: &NetNs, to: impl Into<SocketAddr>) -> UdpSocket {
    let to = to.into();
    ns.run(move || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        socket.connect(to).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket
    })
    .await
    .unwrap()
}

pub fn udp_round_trip(socket: &UdpSocket) -> io::Result<String> {
    socket.send(b"?")?;
    let mut buffer = [0; 64];
    let length = socket.recv(&mut buffer)?;
    Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

/// Runs a command in `ns`. Arguments are separated by spaces.
pub async fn run_command(ns: &NetNs, command: &str) {
    let args: Vec<String> = command.split(' ').map(str::to_owned).collect();
    let run = move || std::process::Command::new(&args[0]).args(&args[1..]).output().unwrap();
    let output = ns.run(run).await.unwrap();
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Returns the output of `nft list ruleset`, or an empty string if `nft` is not installed.
pub async fn dump_ruleset(ns: &NetNs) -> String {
    ns.run(|| {
        let output = std::process::Command::new("nft").args(["list", "ruleset"]).output();
        output.map(|o| String::from_utf8_lossy(&o.stdout).into_owned()).unwrap_or_default()
    })
    .await
    .unwrap()
}

/// Lists the files under `dir` recursively.
pub fn list_files(dir: &Path) -> Vec<String> {
    let mut paths = vec![];
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            paths.extend(list_files(&entry.path()));
        } else {
            paths.push(entry.path().display().to_string());
        }
    }
    paths
}

/// Writes one byte to an open stream and reads the echo.
pub fn echo_byte(stream: &mut TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"x")?;
    stream.read_exact(&mut [0])
}

/// Runs a TCP echo server.
pub async fn serve_echo(ns: &NetNs, port: u16) {
    let bind = move || {
        let listener = std::net::TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).unwrap();
        listener.set_nonblocking(true).unwrap();
        listener
    };
    let listener = tokio::net::TcpListener::from_std(ns.run(bind).await.unwrap()).unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = stream.split();
                let _ = tokio::io::copy(&mut from, &mut to).await;
            });
        }
    });
}

/// Sends 1 MiB to an echo server and verifies the echoed data.
pub fn echo_megabyte(to: SocketAddr) -> io::Result<()> {
    let sent: Vec<u8> =
        (0..1 << 20).map(|n: u32| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let mut stream = TcpStream::connect_timeout(&to, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut reader = stream.try_clone()?;
    let length = sent.len();
    let received = std::thread::spawn(move || {
        let mut buffer = vec![0; length];
        reader.read_exact(&mut buffer).map(|()| buffer)
    });
    stream.write_all(&sent)?;
    assert!(received.join().unwrap()? == sent, "echoed data should match");
    Ok(())
}
