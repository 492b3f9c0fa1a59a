//! The requests of the daemon and the answers of the process, which are sent as JSON. The process answers with digests of what it
//! has, so that the daemon sends only what differs. Fields keep the names in JSON that earlier versions gave them.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::net::{IpAddr, Ipv4Addr};

use fnv::FnvHasher;
use serde::{Deserialize, Serialize};

use crate::key::{PrivateKey, PublicKey, SharedKey};

/// The version of these messages. A process of another version is replaced.
pub const VERSION: u32 = 2;

/// A request of the daemon.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Asks for the status only.
    Status,
    /// Sets the other nodes and the keys.
    Mesh(Mesh),
    /// Sets one network.
    Network(Network),
    /// Removes a network.
    RemoveNetwork { vni: u32 },
    /// Hands over the TAP device of a network, whose index is `device`. Its file descriptor comes with the request.
    Tap { vni: u32, device: u32 },
    /// Ends the process.
    Stop,
}

/// The answer to every request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// The process's [`VERSION`].
    pub version: u32,
    /// Digest of its [`Mesh`]; 0 if it has none.
    pub mesh: u64,
    /// Networks by VNI.
    pub networks: BTreeMap<u32, NetworkStatus>,
    /// Peers by node id.
    pub peers: BTreeMap<String, PeerStatus>,
    /// Frames dropped since the process began, by reason.
    pub dropped: BTreeMap<String, u64>,
    /// Why the request was refused.
    pub error: Option<String>,
}

/// The state of one network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkStatus {
    /// Digest of its [`Network`]; 0 if the process has none.
    pub digest: u64,
    /// Index of its TAP device; 0 if the process has none.
    pub device: u32,
}

/// The state of the tunnel to another node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// The address and port that the node has sent from last, or is expected to.
    pub endpoint: String,
    /// This node's and the other node's key that are in use; none without a session.
    pub keys: Option<(PublicKey, PublicKey)>,
    /// Seconds since the last handshake.
    pub handshake_age: Option<u64>,
    /// Packets to the node.
    pub sent: TrafficCounters,
    /// Packets from the node.
    pub received: TrafficCounters,
}

/// Packets and bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficCounters {
    /// Number of packets as they are sent, after segmentation.
    pub packets: u64,
    /// Bytes of the frames in the network.
    pub bytes: u64,
}

/// This node and the other nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Mesh {
    /// UDP port to receive on.
    pub port: u16,
    /// This node's data-path address. VXLAN packets inside of tunnels have it as their source.
    pub address: Ipv4Addr,
    /// UDP port of VXLAN inside of tunnels.
    pub vxlan_port: u16,
    /// This node's keys.
    pub keys: Vec<PrivateKey>,
    /// The other nodes.
    pub peers: Vec<Peer>,
}

/// Another node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Peer {
    /// Node id.
    pub id: String,
    /// Its data-path address.
    pub address: Ipv4Addr,
    /// UDP port on which it receives, unless it sends from another one.
    pub port: u16,
    /// The pairs of keys that may be used, the best first.
    #[serde(rename = "links")]
    pub key_pairs: Vec<KeyPair>,
}

/// A key of this node and one of another node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyPair {
    /// This node's key.
    pub local: PublicKey,
    /// The other node's key.
    pub peer: PublicKey,
    /// The key that both nodes derive from the cluster's secret.
    #[serde(rename = "shared")]
    pub shared_key: SharedKey,
}

/// One network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// VXLAN network identifier.
    pub vni: u32,
    /// Addresses of the gateway, which every node has.
    pub gateways: Vec<IpAddr>,
    /// Whether source addresses outside of the network are allowed, which clients of published ports have.
    pub transit: bool,
    /// The other nodes of the network.
    pub members: Vec<Member>,
}

/// Another node in a network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Id of the node.
    pub node: String,
    /// Hardware address of its device.
    pub mac: [u8; 6],
    /// Addresses in the network of the node and of its containers.
    #[serde(rename = "owns")]
    pub addresses: Vec<IpAddr>,
}

/// A digest of a value, the same in every version of the program (FNV-1a of its JSON). It is never 0.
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
    // These values can always be written as JSON, and the writer never fails.
    let _ = serde_json::to_writer(&mut writer, value);
    writer.0.finish().max(1)
}
