//! Benchmarks data plane updates on a network with 1,000 services: adding an endpoint and adding a
//! container. Also detects stalls when a client opens many short-lived connections to a virtual IP.
//!
//! Prints one tab-separated line per metric (name, unit, values) for
//! `cargo xtask bench network/changes`. Requires root.

use std::error::Error;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Instant;

use swarm_overlay_net::kernel::netns::{self, NetNs};
use swarm_overlay_net::netlink::link::{Links, Veth};
use swarm_overlay_net::{
    Attachment, Balance, NetConfig, NetworkTable, NodeNet, Peer, RemoteEndpoint, VXLAN_PORT, Vip,
};

type BenchResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

const SERVICES: u32 = 1000;
const BACKENDS_PER_SERVICE: u32 = 3;
const CHANGES: u32 = 30;
/// Number of short-lived connections. Exceeds the number of ephemeral ports to force port reuse.
const CONNECTIONS: usize = 100_000;
const PORT: u16 = 80;
const LOCAL_UNDERLAY: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const PEER_UNDERLAY: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
/// Overlay address of the peer node.
const PEER_OVERLAY: Ipv4Addr = Ipv4Addr::new(10, 9, 255, 3);

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> BenchResult<()> {
    let dir = tempfile::tempdir()?;
    let pins = ["host", "wire"].map(|name| dir.path().join(name));
    let result = measure(dir.path(), &pins).await;
    for pin in &pins {
        netns::delete(pin)?;
    }
    result
}

async fn measure(dir: &std::path::Path, pins: &[std::path::PathBuf; 2]) -> BenchResult<()> {
    let (host, wire) = (NetNs::create(&pins[0]).await?, NetNs::create(&pins[1]).await?);
    let links = Links::open(&host).await?;
    let veth = Veth {
        name: "eth0",
        mac: None,
        bridge: None,
        peer: "eth0",
        peer_mac: None,
        peer_ns: &wire,
        mtu: None,
        gso_max_size: None,
    };
    links.add_veth(&veth).await?;
    links.add_address("eth0", LOCAL_UNDERLAY.into(), 24).await?;
    let node = NodeNet::open(NetConfig {
        run_dir: dir.join("run"),
        state_dir: dir.join("run"),
        host_state_dir: dir.join("run"),
        data_path_address: LOCAL_UNDERLAY.into(),
        vxlan_port: VXLAN_PORT,
        tunnel_command: vec![],
        host_netns: Some(pins[0].clone()),
        manage_firewall: true,
        fast_path: true,
        is_cluster_member: false,
        earlier_workload: None,
    })
    .await?;
    let mut table = table();
    node.apply(table.clone()).await?;
    let mut changes = vec![];
    for number in 0..CHANGES {
        let address = address(SERVICES * (BACKENDS_PER_SERVICE + 1) + number);
        table.endpoints.push(RemoteEndpoint { address, node_address: PEER_OVERLAY });
        table.vips[7].backends.push(address);
        changes.push(timed(node.apply(table.clone())).await?);
    }
    print_metric("add endpoint with 1000 services", "ms", &changes);
    let mut changes = vec![];
    for _ in 0..CHANGES {
        table.endpoints.pop();
        table.vips[7].backends.pop();
        changes.push(timed(node.apply(table.clone())).await?);
    }
    print_metric("remove endpoint with 1000 services", "ms", &changes);
    let mut setup_times = vec![];
    for number in 0..CHANGES {
        setup_times.push(timed(create_container(&node, number)).await?);
    }
    print_metric("container network setup", "ms", &setup_times);
    let server =
        node.run_in_sandbox("c0", || TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT))).await??;
    std::thread::spawn(move || serve(&server));
    let target = SocketAddr::from((address(0), PORT));
    table.vips[0].backends = vec![container_address(0)];
    node.apply(table).await?;
    let times = node.run_in_sandbox("c1", move || time_connections(target)).await??;
    let longest = times.iter().copied().fold(0.0, f64::max);
    let stalls = times.iter().filter(|time| **time > 50.0).count();
    print_metric("slowest of 100,000 short connections", "ms", &[longest]);
    print_metric("connections slower than 50 ms", "", &[stalls as f64]);
    for number in 0..CHANGES {
        node.delete_sandbox(&format!("c{number}")).await?;
    }
    node.wait_for_deletions().await;
    Ok(node.remove_network("bench").await?)
}

fn print_metric(name: &str, unit: &str, values: &[f64]) {
    let values: Vec<String> = values.iter().map(|value| format!("{value:.3}")).collect();
    println!("{name}\t{unit}\t{}", values.join(","));
}

/// Returns the time taken by `future`, in milliseconds.
async fn timed<T, E>(future: impl Future<Output = Result<T, E>>) -> Result<f64, E> {
    let start = Instant::now();
    future.await?;
    Ok(start.elapsed().as_secs_f64() * 1000.0)
}

async fn create_container(node: &NodeNet, number: u32) -> BenchResult<()> {
    let address = container_address(number);
    let attachment = Attachment::new("bench", address);
    node.create_sandbox(&format!("c{number}"), vec![attachment], vec![]).await?;
    Ok(())
}

/// Returns the duration of each connection in milliseconds, from connect until the server closes
/// it.
fn time_connections(target: SocketAddr) -> io::Result<Vec<f64>> {
    let mut times = Vec::with_capacity(CONNECTIONS);
    for _ in 0..CONNECTIONS {
        let start = Instant::now();
        let mut stream = TcpStream::connect(target)?;
        stream.read_to_end(&mut Vec::new())?;
        times.push(start.elapsed().as_secs_f64() * 1000.0);
    }
    Ok(times)
}

fn serve(listener: &TcpListener) {
    for mut stream in listener.incoming().flatten() {
        // The client may have closed the connection already.
        let _ = stream.write_all(b"x");
    }
}

fn table() -> NetworkTable {
    let backend =
        |service: u32, number: u32| address(SERVICES + service * BACKENDS_PER_SERVICE + number);
    let backends = |service| (0..BACKENDS_PER_SERVICE).map(move |number| backend(service, number));
    let remote = |address| RemoteEndpoint { address, node_address: PEER_OVERLAY };
    let vip = |service| Vip {
        address: address(service),
        backends: backends(service).collect(),
        balance: Balance::default(),
    };
    NetworkTable {
        id: "bench".into(),
        name: "bench".into(),
        vni: 4096,
        subnet: ipnet::Ipv4Net::new_assert(Ipv4Addr::new(10, 9, 0, 0), 16),
        extra_subnets: vec![],
        ipv6: None,
        gateway: Ipv4Addr::new(10, 9, 255, 1),
        node_address: Ipv4Addr::new(10, 9, 255, 2),
        mtu: None,
        internal: false,
        host_reachable: false,
        isolated_range: None,
        uplink: Default::default(),
        ingress: false,
        encrypted: false,
        peers: vec![Peer {
            id: "other".into(),
            underlay: PEER_UNDERLAY.into(),
            node_address: PEER_OVERLAY,
            mtu: None,
        }],
        static_ipv6: Default::default(),
        unreachable: Default::default(),
        endpoints: (0..SERVICES).flat_map(backends).map(remote).collect(),
        vips: (0..SERVICES).map(vip).collect(),
    }
}

fn address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 9, 1, 0).to_bits() + number)
}

fn container_address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 9, 200, 0).to_bits() + number)
}
