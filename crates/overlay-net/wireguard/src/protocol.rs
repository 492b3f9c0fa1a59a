//! JSON control protocol between the daemon and the WireGuard process. Responses contain digests of
//! the current configuration, so that the daemon only sends changes.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use fnv::FnvHasher;
use serde::{Deserialize, Serialize};
use swarm_supervisor::Protocol;

use crate::key::{PrivateKey, PublicKey, SharedKey};

/// File name of the control socket.
pub const SOCKET_NAME: &str = "control.sock";
/// Protocol version. The daemon replaces a process that reports a different version.
pub const VERSION: u32 = 7;
/// Time for which the files of a [`Request::Hold`] stay open after the daemon has let go of them.
pub const HOLD_TIME: Duration = Duration::from_secs(6);

/// A control request from the daemon.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Returns the status without changing anything.
    Status,
    /// Responds when the paths differ from the given ones, or after a minute. Only the `paths` of
    /// the response are set.
    WaitForPaths(Paths),
    /// Probes the preferred relays, which thereby learn this node's current public address.
    CheckRelays,
    /// Checks the routes to these nodes, as traffic in the tunnel would. Only `doubted` of the
    /// response is set.
    CheckRoutes(BTreeSet<String>),
    /// Configures the peers and keys. If the port is not [`Status::port`], the sockets from
    /// [`bind_sockets`](crate::bind_sockets) must be attached to the request.
    Mesh(Mesh),
    /// Creates or updates a network. The response omits the peers, paths and other networks.
    Network(Network),
    /// Removes a network.
    RemoveNetwork { vni: u32 },
    /// Passes the TAP device for a network. `device` is the interface index; the file descriptor is
    /// attached to the request.
    Tap { vni: u32, device: u32 },
    /// Keeps the attached files open. The last one is a stream socket, and all are closed
    /// [`HOLD_TIME`] after its other end, for example because the daemon has exited.
    Hold,
    /// Stops the process.
    Stop,
}

impl Protocol for Request {
    type Response = Status;
    const BINARY: &'static str = "swarmd-wireguard";
    const STOP: Self = Self::Stop;
    const PING: Self = Self::Status;

    fn error(status: &Status) -> Option<&str> {
        status.error.as_deref()
    }
}

/// Process status, returned in response to every request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// Protocol [`VERSION`] implemented by the process.
    pub version: u32,
    /// Digest of the current [`Mesh`], or 0 if not configured.
    pub mesh: u64,
    /// Port of the UDP sockets, if the process has them.
    pub port: Option<u16>,
    /// Networks by VNI.
    pub networks: BTreeMap<u32, NetworkStatus>,
    /// Peers by node ID.
    pub peers: BTreeMap<String, PeerStatus>,
    /// The peers without a direct route.
    pub paths: Paths,
    /// The nodes of a [`Request::CheckRoutes`] whose direct route has lost a probe, or is not in use.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub doubted: BTreeSet<String>,
    /// Number of frames dropped since startup, by reason.
    pub dropped: BTreeMap<String, u64>,
    /// Error message, if the request was rejected.
    pub error: Option<String>,
}

impl Status {
    /// Returns whether the process has received a [`Mesh`] since it started.
    pub fn has_mesh(&self) -> bool {
        self.mesh != 0
    }
}

/// The peers that this node does not reach directly, by node ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paths {
    /// Peers that answer no probes on any route.
    pub unreachable: BTreeSet<String>,
    /// The relay of each peer that has one: a node ID, or an address if the node is unknown.
    pub relayed: BTreeMap<String, String>,
}

/// Status of a single network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkStatus {
    /// Digest of the current [`Network`], or 0 if not configured.
    pub digest: u64,
    /// Interface index of the TAP device, or 0 if not attached.
    pub device: u32,
}

/// Status of the tunnel to a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// Address and port to which packets are sent. They belong to the peer or to its relay.
    pub endpoint: String,
    /// Local and remote public keys of the active session, if any.
    pub keys: Option<(PublicKey, PublicKey)>,
    /// Seconds since the last handshake.
    pub handshake_age: Option<u64>,
    /// Traffic sent to the peer.
    pub sent: TrafficCounters,
    /// Traffic received from the peer.
    pub received: TrafficCounters,
}

/// Packet and byte counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficCounters {
    /// Number of packets on the wire, after segmentation.
    pub packets: u64,
    /// Total size of the overlay frames in bytes.
    pub bytes: u64,
}

/// WireGuard configuration for the local node and its peers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Mesh {
    /// UDP listen port.
    pub port: u16,
    /// Local data path address. When it changes, all routes are checked, which also shows the
    /// peers the new address.
    pub address: IpAddr,
    /// UDP port for tunneled VXLAN packets.
    pub vxlan_port: u16,
    /// Private keys of the local node.
    pub keys: Vec<PrivateKey>,
    /// Remote nodes, starting with the best relays.
    pub peers: Vec<Peer>,
}

/// A remote node in the mesh.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Peer {
    /// Node ID.
    pub id: String,
    /// Addresses at which the node may be reachable, best first. They need not be unique or true,
    /// because only the holder of the node's key can answer there.
    pub endpoints: Vec<SocketAddr>,
    /// Allowed key pairs, in order of preference.
    pub key_pairs: Vec<KeyPair>,
}

/// Keys for a session between the local node and a peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyPair {
    /// Local public key.
    pub local: PublicKey,
    /// Remote public key.
    pub peer: PublicKey,
    /// Preshared key, derived from the cluster secret by both nodes.
    pub shared_key: SharedKey,
}

/// Configuration of an overlay network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// VXLAN network identifier.
    pub vni: u32,
    /// Gateway addresses, identical on every node.
    pub gateways: Vec<IpAddr>,
    /// Whether to allow source addresses outside the network, as required for clients of published
    /// ports.
    pub transit: bool,
    /// Remote nodes attached to the network.
    pub members: Vec<Member>,
}

/// A remote node attached to a network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Node ID.
    pub node: String,
    /// MAC address of the node's interface.
    pub mac: [u8; 6],
    /// IP addresses assigned to the node and its containers on this network.
    pub addresses: Vec<IpAddr>,
}

/// Computes the FNV-1a hash of the JSON encoding of `value`. The result is stable across versions
/// and is never 0.
pub fn digest(value: &impl Serialize) -> u64 {
    struct Writer(FnvHasher);

    impl std::io::Write for Writer {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            Hasher::write(&mut self.0, bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    let mut writer = Writer(FnvHasher::default());
    // Serializing these types cannot fail, and the writer is infallible.
    let _ = serde_json::to_writer(&mut writer, value);
    writer.0.finish().max(1)
}
