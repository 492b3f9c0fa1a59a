//! Benchmarks single-stream TCP throughput between two hosts over the bare link, an unencrypted
//! network, an encrypted network, kernel VXLAN with a bridge on each host, and `wireguard-go` if
//! installed. Also computes the upper bound for an encrypted network, assuming no overhead beyond
//! kernel VXLAN and the cipher.
//!
//! Measurements are interleaved because machine performance varies over time. The hosts are network
//! namespaces that share the machine's CPUs. Prints one tab-separated line per metric (name, unit,
//! values) for `cargo xtask bench network/streams`. Requires root.

#[path = "bed/hosts.rs"]
mod bed;

use std::ffi::OsString;
use std::fmt::Write as _;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, SockaddrIn, connect, setsockopt, socket, sockopt,
};
use swarm_overlay_net::kernel::netns::NetNs;
use swarm_overlay_net::netlink::link::{Links, Veth};
use swarm_overlay_net::{Mesh, MeshPeer, TunnelSecret};
use swarm_wireguard::cipher;
use swarm_wireguard::key::PrivateKey;
use swarm_wireguard::protocol::SOCKET_NAME;

use crate::bed::{BenchResult, Testbed, address, create_container, table, underlay};

/// Number of rounds. Many short rounds compensate for varying machine performance.
const ROUNDS: usize = 15;
/// Number of sequential streams per round. A stream's ports determine the CPU that handles its
/// packets, which affects throughput.
const STREAMS: usize = 4;
/// Duration of each stream. Data sent during `WARM_UP`, while the window grows, is excluded.
const STREAM_DURATION: Duration = Duration::from_millis(400);
const WARM_UP: Duration = Duration::from_millis(100);
/// TCP congestion control algorithm, set to the Linux default. With a pacing algorithm, the
/// benchmark would measure the algorithm's bandwidth estimate.
const CONGESTION_CONTROL: &str = "cubic";
const PORT: u16 = 5001;
const CHUNK_SIZE: usize = 128 << 10;
/// Timeout for a device or process to become available.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A path under test between two namespaces. `address` belongs to the destination namespace.
struct TestPath {
    name: &'static str,
    from: NetNs,
    to: NetNs,
    address: Ipv4Addr,
    samples: Vec<f64>,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> BenchResult<()> {
    let testbed = Testbed::new().await?;
    start_tunnels(&testbed).await?;
    let bare = [testbed.hosts[0].ns.clone(), testbed.hosts[1].ns.clone()];
    let mut paths = vec![test_path("bare link", bare, underlay(1))];
    paths.push(test_path(
        "plain network",
        container_pair(&testbed, 1, false).await?,
        address(1, 11),
    ));
    paths.push(test_path(
        "encrypted network",
        container_pair(&testbed, 2, true).await?,
        address(2, 11),
    ));
    paths.push(test_path("kernel VXLAN", kernel_vxlan_pair(&testbed).await?, address(3, 11)));
    let wireguard_go = WireguardGo::start(&testbed).await?;
    match &wireguard_go {
        Some(_) => {
            let namespaces = [testbed.hosts[0].ns.clone(), testbed.hosts[1].ns.clone()];
            paths.push(test_path("wireguard-go", namespaces, WireguardGo::ADDRESSES[1]));
        }
        None => println!("skipped: wireguard-go is not installed"),
    }
    let mut cipher_samples = vec![];
    for _ in 0..ROUNDS {
        for path in &mut paths {
            let throughput = measure(path).await?;
            path.samples.push(throughput);
        }
        cipher_samples.push(cipher_throughput());
    }
    report(&paths, &cipher_samples);
    Ok(())
}

fn test_path(name: &'static str, [from, to]: [NetNs; 2], address: Ipv4Addr) -> TestPath {
    TestPath { name, from, to, address, samples: vec![] }
}

fn report(paths: &[TestPath], cipher_samples: &[f64]) {
    let print_metric = |name: &str, unit: &str, values: &[f64]| {
        let values: Vec<String> = values.iter().map(|v| format!("{v:.3}")).collect();
        println!("{name}\t{unit}\t{}", values.join(","));
    };
    for path in paths {
        print_metric(&format!("one stream, {}", path.name), "Gbit/s", &path.samples);
    }
    for (first, second) in [(1, 0), (1, 3), (2, 3), (2, 4)] {
        let (Some(first), Some(second)) = (paths.get(first), paths.get(second)) else { continue };
        let ratios = first.samples.iter().zip(&second.samples).map(|(a, b)| a / b);
        let name = format!("one stream, {} : {}", first.name, second.name);
        print_metric(&name, "", &ratios.collect::<Vec<_>>());
    }
    print_metric("cipher throughput on all CPUs", "Gbit/s", cipher_samples);
    let [_, _, encrypted, vxlan, ..] = paths else { return };
    // Every bit incurs both the kernel VXLAN cost and the cipher cost.
    let combined = vxlan
        .samples
        .iter()
        .zip(cipher_samples)
        .map(|(vxlan, cipher)| 1.0 / (1.0 + vxlan / cipher));
    let upper_bound: Vec<f64> = combined.collect();
    print_metric("encrypted upper bound : kernel VXLAN", "", &upper_bound);
    let ratios = encrypted.samples.iter().zip(&vxlan.samples).zip(&upper_bound);
    let ratios: Vec<f64> =
        ratios.map(|((measured, vxlan), upper_bound)| measured / vxlan / upper_bound).collect();
    print_metric("one stream, encrypted network : upper bound", "", &ratios);
}

/// Returns the combined encrypt-and-decrypt throughput in Gbit/s when both CPUs shared by the hosts
/// run only the cipher.
fn cipher_throughput() -> f64 {
    let threads = [(); 2].map(|()| thread::spawn(|| cipher::measure_throughput(STREAM_DURATION)));
    threads.into_iter().filter_map(|thread| thread.join().ok()).sum::<f64>() / 1e9
}

/// Returns the mean single-stream throughput in Gbit/s.
async fn measure(path: &TestPath) -> BenchResult<f64> {
    let mut sum = 0.0;
    for _ in 0..STREAMS {
        sum += measure_stream(path).await?;
    }
    Ok(sum / STREAMS as f64)
}

async fn measure_stream(path: &TestPath) -> BenchResult<f64> {
    let target = SocketAddrV4::new(path.address, PORT);
    let listener = path.to.run(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT))).await??;
    let receiver = thread::spawn(move || receive(&listener));
    path.from.run(move || send(target)).await??;
    Ok(receiver.join().map_err(|_| "the receiver panicked")??)
}

fn send(target: SocketAddrV4) -> io::Result<()> {
    let socket = socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    setsockopt(&socket, sockopt::TcpCongestion, &OsString::from(CONGESTION_CONTROL))?;
    connect(socket.as_raw_fd(), &SockaddrIn::from(target))?;
    let (mut stream, buffer, start) =
        (TcpStream::from(socket), vec![7; CHUNK_SIZE], Instant::now());
    while start.elapsed() < STREAM_DURATION {
        stream.write_all(&buffer)?;
    }
    Ok(())
}

fn receive(listener: &TcpListener) -> io::Result<f64> {
    let (mut stream, _) = listener.accept()?;
    let (mut buffer, start, mut bytes) = (vec![0; CHUNK_SIZE], Instant::now(), 0);
    while start.elapsed() < STREAM_DURATION {
        let length = stream.read(&mut buffer)?;
        if start.elapsed() > WARM_UP {
            bytes += length;
        }
    }
    // Drain the remaining data so that it does not affect the next stream.
    while stream.read(&mut buffer)? > 0 {}
    Ok(bytes as f64 * 8.0 / (STREAM_DURATION - WARM_UP).as_secs_f64() / 1e9)
}

/// Creates a client container on the first host and a server container on the second.
async fn container_pair(
    testbed: &Testbed,
    network: u8,
    encrypted: bool,
) -> BenchResult<[NetNs; 2]> {
    for (number, remote) in [11, 10].into_iter().enumerate() {
        let mut table = table(network, number as u8, &[remote]);
        table.encrypted = encrypted;
        testbed.hosts[number].net.apply(table).await?;
    }
    let client = create_container(&testbed.hosts[0], network, 10).await?;
    Ok([client, create_container(&testbed.hosts[1], network, 11).await?])
}

/// Creates a namespace on each host, connected through a bridge and a kernel VXLAN device.
async fn kernel_vxlan_pair(testbed: &Testbed) -> BenchResult<[NetNs; 2]> {
    let mut namespaces = vec![];
    for (number, host) in testbed.hosts.iter().enumerate() {
        let links = Links::open(&host.ns).await?;
        let bridge = links.add_bridge("bridged").await?;
        let [local, remote] = [number, 1 - number].map(|number| underlay(number as u8));
        let endpoint_args = format!("local {local} remote {remote}");
        let device = "link add tunnel up master bridged type vxlan id 1 dstport 8472";
        let mut command = Command::new("ip");
        command.args(device.split(' ')).args(endpoint_args.split(' '));
        if !host.ns.run(move || command.status()).await??.success() {
            return Err("failed to set up kernel VXLAN device".into());
        }
        let ns = NetNs::create(&host.run_dir.join("bridged")).await?;
        let veth = Veth {
            name: "end",
            mac: None,
            bridge: Some(bridge),
            peer: "eth0",
            peer_mac: None,
            peer_ns: &ns,
            mtu: Some(1450),
            gso_max_size: None,
        };
        links.add_veth(&veth).await?;
        let inside = Links::open(&ns).await?;
        inside.add_address("eth0", address(3, 10 + number as u8).into(), 24).await?;
        inside.set_up("eth0").await?;
        links.wait_ready("end").await?;
        namespaces.push(ns);
    }
    Ok([namespaces[0].clone(), namespaces[1].clone()])
}

/// Runs the WireGuard tunnel of each host in a thread of this process.
async fn start_tunnels(testbed: &Testbed) -> BenchResult<()> {
    let secret = TunnelSecret { epoch: 1, secret: [7; 32].into() };
    let mesh = |peers| Mesh { secrets: vec![secret.clone()], peers };
    let mut peers = vec![];
    for (number, host) in testbed.hosts.iter().enumerate() {
        let keys = host.net.set_mesh(&mesh(vec![])).await?;
        let endpoints = vec![underlay(number as u8).into()];
        peers.push(MeshPeer { id: number.to_string(), endpoints, keys });
    }
    for (host, peer) in testbed.hosts.iter().zip(peers.into_iter().rev()) {
        host.net.set_mesh(&mesh(vec![peer])).await?;
        let socket = host.run_dir.join("net/tunnel").join(SOCKET_NAME);
        let resources = swarm_wireguard::process::Resources::open(&socket)?;
        thread::spawn(move || swarm_wireguard::process::run(resources));
    }
    Ok(())
}

/// Userspace WireGuard processes, killed on drop.
struct WireguardGo(Vec<Child>);

impl WireguardGo {
    const ADDRESSES: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 9, 0, 1), Ipv4Addr::new(10, 9, 0, 2)];
    const PORT: u16 = 51820;
    /// The place at which `cargo xtask bench` installs the program.
    const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/clients/wireguard-go");

    /// Starts the processes. Returns `None` if `wireguard-go` is not installed.
    async fn start(testbed: &Testbed) -> BenchResult<Option<Self>> {
        let mut processes = Self(vec![]);
        let keys: [[u8; 32]; 2] = [rand::random(), rand::random()];
        for (number, host) in testbed.hosts.iter().enumerate() {
            let link = format!("wgbench{number}");
            let mut command = Command::new(Self::PROGRAM);
            command.args(["-f", &link]).stdout(Stdio::null()).stderr(Stdio::null());
            match host.ns.run(move || command.spawn()).await? {
                Ok(child) => processes.0.push(child),
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                Err(error) => return Err(error.into()),
            }
            let other = 1 - number;
            configure_wireguard(&link, &keys[number], &keys[other], other)?;
            let links = Links::open(&host.ns).await?;
            links.add_address(&link, Self::ADDRESSES[number].into(), 24).await?;
            links.set_up(&link).await?;
        }
        Ok(Some(processes))
    }
}

impl Drop for WireguardGo {
    fn drop(&mut self) {
        for child in &mut self.0 {
            // Fails if the process has already exited.
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

/// Configures a link through the WireGuard userspace API.
fn configure_wireguard(
    link: &str,
    private_key: &[u8; 32],
    peer_key: &[u8; 32],
    peer_index: usize,
) -> BenchResult<()> {
    let hex = |bytes: &[u8]| {
        bytes.iter().fold(String::new(), |mut text, byte| {
            // Writing to a `String` cannot fail.
            let _ = write!(text, "{byte:02x}");
            text
        })
    };
    let public = PrivateKey::new(*peer_key).public();
    let (port, allowed_ip) = (WireguardGo::PORT, WireguardGo::ADDRESSES[peer_index]);
    let text = format!(
        "set=1\nprivate_key={}\nlisten_port={port}\npublic_key={}\nendpoint={}:{port}\n\
         allowed_ip={allowed_ip}/32\n\n",
        hex(private_key),
        hex(public.bytes()),
        underlay(peer_index as u8),
    );
    let path = Path::new("/var/run/wireguard").join(format!("{link}.sock"));
    let start = Instant::now();
    let mut socket = loop {
        match UnixStream::connect(&path) {
            Ok(socket) => break socket,
            Err(error) if start.elapsed() > TIMEOUT => return Err(error.into()),
            Err(_) => thread::sleep(Duration::from_millis(10)),
        }
    };
    socket.write_all(text.as_bytes())?;
    let mut response = [0; 64];
    let length = socket.read(&mut response)?;
    if !response[..length].starts_with(b"errno=0") {
        let response = String::from_utf8_lossy(&response[..length]);
        return Err(format!("wireguard-go rejected the configuration: {response}").into());
    }
    Ok(())
}
