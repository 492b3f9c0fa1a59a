//! Probes a network from this node: whether packets reach its other nodes and how large they may be, whether they can be read
//! on the wire, and whether frames from outside are accepted. Every node echoes packets that are sent to its address in a
//! network, if they come from another node.

mod echo;
pub(crate) mod spoof;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4, UdpSocket as StdSocket};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::echo::EchoServer;
use crate::error::{Context, Result};
use crate::kernel::capture::Capture;
use crate::kernel::netns::NetNs;

/// The port of the echo protocol (RFC 862).
pub(crate) const PORT: u16 = 7;
/// How long answers are waited for.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Time after which an unanswered packet is sent again, as it may have been lost.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A forged frame that is accepted has been echoed by then.
const SPOOF_TIMEOUT: Duration = Duration::from_millis(300);
/// Number of packet sizes that are tried at a time where the largest one is not answered.
const SIZES_PER_STEP: u32 = 16;
/// Every host must take packets of this size.
const MIN_PACKET_SIZE: u32 = 576;
/// Bytes of the headers of IPv4 and UDP.
const HEADERS_LEN: usize = 28;
/// Bytes of the mark at the beginning of each packet.
const MARKER_LEN: usize = 16;

/// What a probe has found.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProbeReport {
    /// The paths to the network's other nodes.
    pub paths: Vec<PathReport>,
    /// Number of frames on this host's links in which the packets could be read.
    pub plaintext_packets: u64,
    /// MTU of the network's containers.
    pub mtu: u32,
}

/// The path to one other node.
#[derive(Clone, Debug, PartialEq)]
pub struct PathReport {
    /// Id of the node.
    pub node: String,
    /// How long the first answer took; none if there was no answer.
    pub round_trip: Option<Duration>,
    /// Size of the largest packet that was answered; 0 if there was no answer.
    pub mtu: u32,
    /// Whether the node has accepted a frame that was sent from outside of the network.
    pub accepts_spoofed: bool,
}

/// A probe of one network.
#[derive(Clone, Debug)]
pub(crate) struct Probe {
    /// The network's namespace.
    pub ns: NetNs,
    /// The host's namespace.
    pub host: NetNs,
    pub vni: u32,
    pub mtu: u32,
    /// This node's address in the network.
    pub node_address: Ipv4Addr,
    /// The other nodes.
    pub targets: Vec<Target>,
    /// UDP ports that forged frames are sent to.
    pub ports: [u16; 2],
}

/// Another node of the network.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// Its id.
    pub node: String,
    /// Its data-path address.
    pub underlay: Ipv4Addr,
    /// Its address in the network.
    pub address: Ipv4Addr,
}

impl Probe {
    pub async fn run(self) -> Result<ProbeReport> {
        let (marker, spoof_marker): ([u8; MARKER_LEN], [u8; MARKER_LEN]) =
            (rand::random(), rand::random());
        let operation = || "probe a network".to_owned();
        let capture = self.host.run(move || Capture::start(&marker)).await?.context(operation)?;
        let address = self.node_address;
        let bind = move || bind(address);
        let socket = self.ns.run(bind).await?.and_then(UdpSocket::from_std).context(operation)?;
        let paths = self.targets.iter().map(PathReport::new).collect();
        let mut session = ProbeSession { probe: &self, socket, marker, spoof_marker, paths };
        session.send_spoofed().await?;
        session.exchange().await.context(operation)?;
        session.measure_mtu().await.context(operation)?;
        let paths = session.paths;
        let captured = tokio::task::spawn_blocking(move || capture.finish()).await;
        let plaintext_packets = captured.map_err(io::Error::other).context(operation)?.marked;
        Ok(ProbeReport { paths, plaintext_packets, mtu: self.mtu })
    }
}

fn bind(address: Ipv4Addr) -> io::Result<StdSocket> {
    let socket = StdSocket::bind((address, 0))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

impl PathReport {
    fn new(target: &Target) -> Self {
        Self { node: target.node.clone(), round_trip: None, mtu: 0, accepts_spoofed: false }
    }
}

/// A running probe.
struct ProbeSession<'a> {
    probe: &'a Probe,
    socket: UdpSocket,
    /// Begins packets that are sent in the network.
    marker: [u8; MARKER_LEN],
    /// Begins packets that are sent from outside.
    spoof_marker: [u8; MARKER_LEN],
    /// In the order of the targets.
    paths: Vec<PathReport>,
}

impl ProbeSession<'_> {
    /// Sends every node an unencrypted frame that claims to come from this node: once like a program of the host, and once like a
    /// container that reaches the outside.
    async fn send_spoofed(&self) -> Result<()> {
        let source = SocketAddrV4::new(
            self.probe.node_address,
            self.socket.local_addr().map_or(0, |address| address.port()),
        );
        let (vni, spoof_marker) = (self.probe.vni, self.spoof_marker);
        let (targets, ports) = (self.probe.targets.clone(), self.probe.ports);
        let send = move || -> io::Result<()> {
            let socket = StdSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            for Target { underlay, address, .. } in &targets {
                let frame =
                    spoof::frame(vni, source, SocketAddrV4::new(*address, PORT), &spoof_marker);
                for port in ports {
                    // An error means that the frame was rejected on its way, which is as it should be.
                    let _ = socket.send_to(&frame, (*underlay, port));
                }
            }
            Ok(())
        };
        for ns in [&self.probe.host, &self.probe.ns] {
            ns.run(send.clone()).await?.context(|| "send frames from outside".to_owned())?;
        }
        Ok(())
    }

    /// Sends every node a small packet and the largest one, until all have answered both or the time is over.
    async fn exchange(&mut self) -> io::Result<()> {
        let (start, sizes) = (Instant::now(), [MIN_PACKET_SIZE, self.probe.mtu]);
        let mut deadline = start;
        while start.elapsed() < TIMEOUT {
            let is_pending = |path: &PathReport| path.mtu < self.probe.mtu;
            let pending: Vec<usize> =
                (0..self.paths.len()).filter(|n| is_pending(&self.paths[*n])).collect();
            if pending.is_empty() && start.elapsed() >= SPOOF_TIMEOUT {
                break;
            }
            for target in pending {
                for size in sizes {
                    self.send(target, size).await;
                }
            }
            deadline += RETRY_INTERVAL;
            self.receive(start, deadline).await?;
        }
        Ok(())
    }

    /// Finds the size of the largest packet that passes, where the network's largest packet does not. Each step tries some sizes
    /// above the largest one that is known to pass, and the next step tries those in between.
    async fn measure_mtu(&mut self) -> io::Result<()> {
        let is_limited = |path: &PathReport| path.round_trip.is_some() && path.mtu < self.probe.mtu;
        let limited: Vec<usize> =
            (0..self.paths.len()).filter(|n| is_limited(&self.paths[*n])).collect();
        let mut range = self.probe.mtu - MIN_PACKET_SIZE;
        while range > 1 && !limited.is_empty() {
            let (start, step) = (Instant::now(), range.div_ceil(SIZES_PER_STEP));
            for target in &limited {
                let confirmed = self.paths[*target].mtu;
                for size in (confirmed + step..confirmed + range).step_by(step as usize) {
                    self.send(*target, size).await;
                }
            }
            self.receive(start, start + SPOOF_TIMEOUT).await?;
            range = step;
        }
        Ok(())
    }

    /// Sends a packet of `size` bytes to one of the targets.
    async fn send(&self, target: usize, size: u32) {
        let mut packet = vec![0; (size as usize).saturating_sub(HEADERS_LEN).max(MARKER_LEN)];
        packet[..MARKER_LEN].copy_from_slice(&self.marker);
        let address = self.probe.targets[target].address;
        // A packet that cannot be sent is not answered.
        let _ = self.socket.send_to(&packet, (address, PORT)).await;
    }

    /// Receives answers until `until`.
    async fn receive(&mut self, start: Instant, deadline: Instant) -> io::Result<()> {
        let mut response = vec![0; usize::from(u16::MAX)];
        while let Ok(received) = timeout_at(deadline, self.socket.recv_from(&mut response)).await {
            let (length, from) = received?;
            let is_sender = |target: &Target| IpAddr::V4(target.address) == from.ip();
            let Some(target) = self.probe.targets.iter().position(is_sender) else { continue };
            let path = &mut self.paths[target];
            if response[..length].starts_with(&self.spoof_marker) {
                path.accepts_spoofed = true;
            } else if response[..length].starts_with(&self.marker) {
                path.round_trip.get_or_insert(start.elapsed());
                path.mtu = path.mtu.max((length + HEADERS_LEN) as u32);
            }
        }
        Ok(())
    }
}
