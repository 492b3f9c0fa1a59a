//! Probes a network from this node for peer reachability, path MTU, plaintext on the wire and
//! acceptance of spoofed frames. Every node echoes packets that its peers send to its node address.

mod echo;
pub(crate) mod spoof;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV4, UdpSocket as StdSocket};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::echo::EchoServer;
use crate::error::{Context, Result};
use crate::fast_path::{Fallback, FastPathStatus, Peers};
use crate::kernel::capture::Capture;
use crate::kernel::netns::NetNs;
use crate::probe_retry::{BATCH_INTERVAL, BATCH_SIZE, Retry};

/// Echo protocol port (RFC 862).
pub(crate) const ECHO_PORT: u16 = 7;
/// Minimum time to wait for the echo of a spoofed frame, and for the responses in each step of path
/// MTU discovery.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);
/// Number of packet sizes tried per step of path MTU discovery.
const SIZES_PER_STEP: u32 = 16;
/// Minimum packet size that every IPv4 host must accept.
const MIN_PACKET_SIZE: u32 = 576;
/// Combined length of the IPv4 and UDP headers, in bytes.
const HEADERS_LEN: usize = 28;
/// Length of the marker at the start of each packet, in bytes.
const MARKER_LEN: usize = 16;
/// Port number that lets the kernel choose one.
const ANY_PORT: u16 = 0;

/// Result of a network probe.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProbeReport {
    /// Results for the path to each peer.
    pub paths: Vec<PathReport>,
    /// Number of frames on this host's links that contained probe packets in plaintext.
    pub plaintext_packets: u64,
    /// Container MTU of the network.
    pub mtu: u32,
}

/// Probe result for the path to one peer.
#[derive(Clone, Debug, PartialEq)]
pub struct PathReport {
    /// Node ID.
    pub node_id: String,
    /// Round-trip time of the first response, or `None` if there was no response.
    pub round_trip: Option<Duration>,
    /// Size of the largest echoed packet in bytes, or 0 if there was no response.
    pub mtu: u32,
    /// Whether the node accepted a spoofed frame from outside the network.
    pub accepts_spoofed: bool,
    pub fast_path: FastPathStatus,
}

/// Parameters of a network probe.
#[derive(Clone, Debug)]
pub(crate) struct Probe {
    /// The network's namespace.
    pub ns: NetNs,
    /// The host's namespace.
    pub host_ns: NetNs,
    pub vni: u32,
    pub mtu: u32,
    /// This node's address in the network.
    pub node_address: Ipv4Addr,
    /// Peers to probe.
    pub targets: Vec<Target>,
    /// The peers of the network's fast path.
    pub shortcut: Result<Arc<Peers>, Fallback>,
    /// Destination UDP ports for spoofed frames.
    pub spoof_ports: [u16; 2],
}

/// A peer to probe.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// Node ID.
    pub node_id: String,
    /// Data-path address.
    pub underlay: IpAddr,
    /// Node address in the network.
    pub node_address: Ipv4Addr,
}

impl Probe {
    pub async fn run(self) -> Result<ProbeReport> {
        let marker: [u8; MARKER_LEN] = rand::random();
        let operation = || "capture packets".to_owned();

        // The capture counts the packets in which the marker is readable on the host's links.
        let capture =
            self.host_ns.run(move || Capture::start(&marker)).await?.context(operation)?;

        let (paths, fast_paths) =
            tokio::join!(self.test_standard_path(marker), self.test_fast_path(&marker));
        let mut paths = paths?;
        for (path, fast_path) in paths.iter_mut().zip(fast_paths) {
            path.fast_path = fast_path;
        }

        let captured = tokio::task::spawn_blocking(move || capture.finish()).await;
        let plaintext_packets =
            captured.map_err(io::Error::other).context(operation)?.frames_with_marker;
        Ok(ProbeReport { paths, plaintext_packets, mtu: self.mtu })
    }

    /// Returns the status of the fast path to each target.
    async fn test_fast_path(&self, marker: &[u8]) -> Vec<FastPathStatus> {
        let mut status = match &self.shortcut {
            Ok(peers) => peers.status(marker).await,
            Err(reason) => return vec![Err(reason.clone()); self.targets.len()],
        };

        let found = self.targets.iter().map(|target| status.remove(&target.node_address));
        found.map(|status| status.unwrap_or(Err(Fallback::UnconfirmedPeer))).collect()
    }

    async fn test_standard_path(&self, marker: [u8; MARKER_LEN]) -> Result<Vec<PathReport>> {
        let operation = || "probe network".to_owned();
        let address = self.node_address;
        let socket = self.ns.run(move || bind(address)).await?;
        let socket = socket.and_then(UdpSocket::from_std).context(operation)?;

        let mut session = ProbeSession {
            probe: self,
            socket,
            marker,
            spoof_marker: rand::random(),
            paths: self.targets.iter().map(PathReport::new).collect(),
            sent_at: vec![None; self.targets.len()],
            retry: Retry::default(),
        };
        session.send_spoofed().await?;
        session.check_reachability().await.context(operation)?;
        session.measure_mtu().await.context(operation)?;
        Ok(session.paths)
    }
}

fn bind(address: Ipv4Addr) -> io::Result<StdSocket> {
    let socket = StdSocket::bind((address, ANY_PORT))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

impl PathReport {
    fn new(target: &Target) -> Self {
        Self {
            node_id: target.node_id.clone(),
            round_trip: None,
            mtu: 0,
            accepts_spoofed: false,
            fast_path: Err(Fallback::Unreachable),
        }
    }
}

/// State of a running probe.
struct ProbeSession<'a> {
    probe: &'a Probe,
    socket: UdpSocket,
    /// Prefix of packets sent inside the network.
    marker: [u8; MARKER_LEN],
    /// Prefix of spoofed packets.
    spoof_marker: [u8; MARKER_LEN],
    /// Results, in the same order as the targets.
    paths: Vec<PathReport>,
    /// Time of the first packet to each target.
    sent_at: Vec<Option<Instant>>,
    retry: Retry,
}

impl ProbeSession<'_> {
    /// Sends each peer an unencrypted frame that impersonates this node, once as a host process and
    /// once as a container with external access.
    async fn send_spoofed(&self) -> Result<()> {
        let source = SocketAddrV4::new(
            self.probe.node_address,
            self.socket.local_addr().map_or(0, |address| address.port()),
        );
        let vni = self.probe.vni;
        let spoof_marker = self.spoof_marker;
        let targets = self.probe.targets.clone();
        let ports = self.probe.spoof_ports;

        let send = move || -> io::Result<()> {
            let ipv4 = StdSocket::bind((Ipv4Addr::UNSPECIFIED, ANY_PORT))?;
            let ipv6 = StdSocket::bind((Ipv6Addr::UNSPECIFIED, ANY_PORT)).ok();
            for Target { underlay, node_address, .. } in &targets {
                let socket = ipv6.as_ref().filter(|_| underlay.is_ipv6()).unwrap_or(&ipv4);
                let destination = SocketAddrV4::new(*node_address, ECHO_PORT);
                let frame = spoof::frame(vni, source, destination, &spoof_marker);
                for port in ports {
                    // An error means that the frame was rejected, which is the expected result.
                    let _ = socket.send_to(&frame, (*underlay, port));
                }
            }
            Ok(())
        };

        for ns in [&self.probe.host_ns, &self.probe.ns] {
            ns.run(send.clone()).await?.context(|| "send spoofed frames".to_owned())?;
        }
        Ok(())
    }

    /// Sends each peer a minimum-size and an MTU-size packet until all peers have echoed both or no
    /// attempt is left.
    async fn check_reachability(&mut self) -> io::Result<()> {
        let start = Instant::now();
        let sizes = [MIN_PACKET_SIZE, self.probe.mtu];

        loop {
            let pending = self.targets_where(|path| path.mtu < self.probe.mtu);
            if pending.is_empty() || !self.retry.next_attempt() {
                // The echo of a spoofed frame may still be on its way.
                return self.receive(RESPONSE_TIMEOUT.saturating_sub(start.elapsed())).await;
            }

            // Each target gets one packet per size, so a batch has that many times fewer targets.
            for batch in pending.chunks(BATCH_SIZE / sizes.len()) {
                for target in batch {
                    for size in sizes {
                        self.send(*target, size).await;
                    }
                }
                self.receive(BATCH_INTERVAL).await?;
            }
            self.receive(self.retry.timeout()).await?;
        }
    }

    /// Discovers the path MTU to peers that did not echo an MTU-size packet. Each step tries evenly
    /// spaced sizes above the largest confirmed size, and the next step searches the remaining gap.
    async fn measure_mtu(&mut self) -> io::Result<()> {
        let limited =
            self.targets_where(|path| path.round_trip.is_some() && path.mtu < self.probe.mtu);

        // The path MTU is less than `search_range` bytes above the largest size that was echoed.
        let mut search_range = self.probe.mtu - MIN_PACKET_SIZE;
        while search_range > 1 && !limited.is_empty() {
            let step = search_range.div_ceil(SIZES_PER_STEP);
            for target in &limited {
                let confirmed = self.paths[*target].mtu;
                for size in (confirmed + step..confirmed + search_range).step_by(step as usize) {
                    self.send(*target, size).await;
                }
                self.receive(BATCH_INTERVAL).await?;
            }
            self.receive(self.retry.timeout().max(RESPONSE_TIMEOUT)).await?;
            search_range = step;
        }
        Ok(())
    }

    /// Returns the indexes of the targets whose results so far satisfy `predicate`.
    fn targets_where(&self, predicate: impl Fn(&PathReport) -> bool) -> Vec<usize> {
        (0..self.paths.len()).filter(|target| predicate(&self.paths[*target])).collect()
    }

    /// Sends a packet of `size` bytes to a target.
    async fn send(&mut self, target: usize, size: u32) {
        self.sent_at[target].get_or_insert_with(Instant::now);
        let mut packet = vec![0; (size as usize).saturating_sub(HEADERS_LEN).max(MARKER_LEN)];
        packet[..MARKER_LEN].copy_from_slice(&self.marker);
        let address = self.probe.targets[target].node_address;
        // A send error is equivalent to a lost packet.
        let _ = self.socket.send_to(&packet, (address, ECHO_PORT)).await;
    }

    /// Receives responses for `duration`.
    async fn receive(&mut self, duration: Duration) -> io::Result<()> {
        let deadline = Instant::now() + duration;
        let mut response = vec![0; usize::from(u16::MAX)];
        while let Ok(received) = timeout_at(deadline, self.socket.recv_from(&mut response)).await {
            let (length, from) = received?;
            let sender = self
                .probe
                .targets
                .iter()
                .position(|target| IpAddr::V4(target.node_address) == from.ip());
            let Some(target) = sender else { continue };

            let path = &mut self.paths[target];
            let size = (length + HEADERS_LEN) as u32;
            if response[..length].starts_with(&self.spoof_marker) {
                path.accepts_spoofed = true;
            } else if response[..length].starts_with(&self.marker)
                && size > path.mtu
                && let Some(sent_at) = self.sent_at[target]
            {
                let round_trip = *path.round_trip.get_or_insert(sent_at.elapsed());
                self.retry.record_response(round_trip);
                path.mtu = size;
            }
        }
        Ok(())
    }
}
