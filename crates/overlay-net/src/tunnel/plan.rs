//! Computes the desired `swarmd-wireguard` configuration from network tables, cluster secrets and
//! node keys. Performs no I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use swarm_wireguard::keyring::{Keyring, KeyringEntry, NodeKey, Secret, shared_key};
use swarm_wireguard::protocol;

use super::{LocalEndpoint, Mesh, MeshPeer, encrypted_port};
use crate::naming;
use crate::table::NetworkTable;

/// Returns the mesh configuration at `now`, in seconds since the Unix epoch.
pub(super) fn desired_mesh(
    local: LocalEndpoint,
    mesh: &Mesh,
    keyring: &Keyring,
    now: u64,
) -> protocol::Mesh {
    let port = encrypted_port(local.vxlan_port);
    // Computed once, because each public key takes a scalar multiplication.
    let local_keys: Vec<NodeKey> = keyring.keys.iter().map(KeyringEntry::node_key).collect();

    let mut peers = Vec::with_capacity(mesh.peers.len());
    for peer in &mesh.peers {
        peers.push(protocol::Peer {
            id: peer.id.clone(),
            endpoints: peer.endpoints.iter().map(|ip| SocketAddr::new(*ip, port)).collect(),
            key_pairs: key_pairs(&mesh.secrets, keyring, &local_keys, peer, now),
        });
    }

    protocol::Mesh {
        port,
        address: local.address,
        vxlan_port: local.vxlan_port,
        keys: keyring.keys.iter().map(|key| key.private.clone()).collect(),
        peers,
    }
}

/// The epochs of the two keys of a pair. In the derived order, a pair is as new as its older key,
/// and the newer key breaks ties.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PairEpochs {
    older: u64,
    newer: u64,
}

/// Returns the key pairs for a peer, newest first. There are several until both nodes have received
/// each other's newest key.
fn key_pairs(
    secrets: &[Secret],
    keyring: &Keyring,
    local_keys: &[NodeKey],
    peer: &MeshPeer,
    now: u64,
) -> Vec<protocol::KeyPair> {
    let mut pairs = Vec::new();
    for local_key in local_keys {
        for peer_key in &peer.keys {
            let Some(shared_key) = shared_key(secrets, *local_key, *peer_key) else { continue };
            let pair =
                protocol::KeyPair { local: local_key.public, peer: peer_key.public, shared_key };
            let epochs = PairEpochs {
                older: local_key.epoch.min(peer_key.epoch),
                newer: local_key.epoch.max(peer_key.epoch),
            };
            pairs.push((epochs, pair));
        }
    }

    pairs.sort_by_key(|(epochs, _)| Reverse(*epochs));

    // The older pairs are obsolete once the peer has a key of our newest epoch and our newest key
    // has had time to reach the peer.
    if let Some((best, _)) = pairs.first()
        && let Some(newest_key) = keyring.keys.first()
        && best.older == newest_key.epoch
        && best.newer == newest_key.epoch
        && keyring.is_distributed(now)
    {
        pairs.truncate(1);
    }

    pairs.into_iter().map(|(_, pair)| pair).collect()
}

/// Converts a network table to its `swarmd-wireguard` representation.
pub(super) fn desired_network(table: &NetworkTable) -> protocol::Network {
    // Container addresses, keyed by node address.
    let mut containers: BTreeMap<Ipv4Addr, Vec<Ipv4Addr>> = BTreeMap::new();
    for endpoint in &table.endpoints {
        containers.entry(endpoint.node_address).or_default().push(endpoint.address);
    }

    let mut members = Vec::with_capacity(table.peers.len());
    for peer in &table.peers {
        let mut addresses: Vec<_> = dual_stack(table, peer.node_address).collect();
        for &container in containers.get(&peer.node_address).into_iter().flatten() {
            addresses.extend(dual_stack(table, container));
        }
        members.push(protocol::Member {
            node: peer.id.clone(),
            mac: naming::node_mac(peer.node_address),
            addresses,
        });
    }

    protocol::Network {
        vni: table.vni,
        gateways: dual_stack(table, table.gateway).collect(),
        transit: table.ingress,
        members,
    }
}

/// Returns `address`, followed by the IPv6 addresses that its owner has in the network.
fn dual_stack(table: &NetworkTable, address: Ipv4Addr) -> impl Iterator<Item = IpAddr> {
    let derived_ipv6 = table.ipv6.map(|ipv6| IpAddr::V6(ipv6.derive_address(address)));
    let static_ipv6 = table.static_ipv6.get(&address).copied().map(IpAddr::V6);
    std::iter::once(IpAddr::V4(address)).chain(derived_ipv6).chain(static_ipv6)
}
