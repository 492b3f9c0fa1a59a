//! Checks what a node says of itself: its size, whether its numbers are possible, and whether its addresses are another node's.
//! Traffic for a node's containers goes to the address that it names, so a wrong one would take another node's traffic.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use prost::Message;
use swarm_api::time::to_nanos;
use swarm_api::{Node, NodeDescription, Resources, TunnelKey, name};
use swarm_raft_store::View;

use crate::error::ApiError;

/// Encoded bytes of a description: every manager keeps that of every node. Labels and resources are most of it.
const MAX_DESCRIPTION_BYTES: usize = 64 << 10;
/// A node that is not heard of keeps its addresses for so long: a host that is started again is back by then.
const ADDRESS_RETENTION: Duration = Duration::from_secs(15 * 60);
/// Encoded bytes of a part of it that heartbeats bring: the digests of a few roots, a line about a disk.
const MAX_FIELD_BYTES: usize = 4 << 10;
/// Keys of a node for encrypted networks: the present one and one on each side while they are turned.
const MAX_KEYS: usize = 4;
/// Bytes of a key.
const KEY_BYTES: usize = 32;
/// Maximum length of an OS or architecture name, in bytes.
const MAX_PLATFORM_LEN: usize = 32;
/// No host has more; sums over all nodes stay far from overflowing.
const MAX_NANO_CPUS: i64 = 1_000_000 * 1_000_000_000;
const MAX_MEMORY_BYTES: i64 = 1 << 50;
const MAX_RESOURCE_COUNT: i64 = 1_000_000_000;

/// Refuses a description that no node has.
pub(super) fn check(description: &NodeDescription) -> Result<(), ApiError> {
    let bytes = description.encoded_len();
    if bytes > MAX_DESCRIPTION_BYTES {
        return Err(ApiError::Invalid(format!(
            "the node describes itself with {bytes} bytes: at most {MAX_DESCRIPTION_BYTES} are taken"
        )));
    }
    name::validate_node_hostname(&description.hostname)
        .map_err(|e| ApiError::Invalid(e.to_string()))?;
    check_keys(&description.tunnel_keys)?;
    if !description
        .platform
        .iter()
        .flat_map(|p| [&p.os, &p.architecture])
        .all(|w| is_platform_name(w))
    {
        return Err(ApiError::Invalid(format!(
            "invalid platform: OS and architecture must each be at most {MAX_PLATFORM_LEN} letters, \
             digits or underscores"
        )));
    }
    let addr = &description.data_path_addr;
    if !addr.is_empty() && !addr.parse().is_ok_and(is_unicast) {
        let message = format!("data-path address {addr:?} is not a host's: want one of IPv4");
        return Err(ApiError::Invalid(message));
    }
    let addr = &description.listen_addr;
    if !addr.is_empty() && !is_canonical(addr) {
        return Err(ApiError::Invalid(format!("advertise address {addr:?} is not ADDRESS:PORT")));
    }
    if description.resources.as_ref().is_none_or(is_plausible) {
        Ok(())
    } else {
        Err(ApiError::Invalid("the node says that it has impossible resources".into()))
    }
}

/// Hostname templates can put the platform into DNS names, so it must not contain dots.
fn is_platform_name(text: &str) -> bool {
    text.len() <= MAX_PLATFORM_LEN && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
}

/// Tunnels between nodes go over IPv4 only: one node elsewhere would keep the others from setting up the networks that it is in.
fn is_unicast(addr: Ipv4Addr) -> bool {
    !addr.is_unspecified() && !addr.is_multicast() && !addr.is_broadcast()
}

/// Whether this is how nodes write an address. Written otherwise, it would not be known as another node's.
fn is_canonical(text: &str) -> bool {
    let canonical = |addr: SocketAddr| {
        SocketAddr::new(addr.ip().to_canonical(), addr.port()).to_string() == text
    };
    text.parse().is_ok_and(canonical)
}

fn is_plausible(resources: &Resources) -> bool {
    let is_count = |count: i64| (0..=MAX_RESOURCE_COUNT).contains(&count);
    (0..=MAX_NANO_CPUS).contains(&resources.nano_cpus)
        && (0..=MAX_MEMORY_BYTES).contains(&resources.memory_bytes)
        && resources.generic.iter().all(|resource| is_count(resource.count))
}

/// Whether the node has not been silent for so long that others may have its addresses.
fn retains_addresses(node: &Node, now: i64) -> bool {
    let since = node.status.as_ref().and_then(|status| status.since.as_ref());
    let absence = i64::try_from(ADDRESS_RETENTION.as_nanos()).unwrap_or(i64::MAX);
    since.is_some_and(|since| to_nanos(since).saturating_add(absence) > now)
}

/// Whether a part that a heartbeat brings is as short as it can be expected to be.
pub(super) fn is_within_limit(field: &impl Message) -> bool {
    field.encoded_len() <= MAX_FIELD_BYTES
}

/// Rejects too many or malformed WireGuard keys. Every other node receives them and keeps state for each.
fn check_keys(keys: &[TunnelKey]) -> Result<(), ApiError> {
    if keys.len() <= MAX_KEYS && keys.iter().all(|key| key.public_key.len() == KEY_BYTES) {
        return Ok(());
    }
    Err(ApiError::Invalid(format!(
        "invalid WireGuard keys: a node has at most {MAX_KEYS}, of {KEY_BYTES} bytes each"
    )))
}

/// Refuses keys that another node has announced: what is encrypted for that one would go to this one. A host that joined again
/// may have kept its own: it speaks from where its former self was.
pub(super) fn check_key_ownership(
    view: &View,
    node: &Node,
    keys: &[TunnelKey],
    remote: Option<IpAddr>,
) -> Result<(), ApiError> {
    check_keys(keys)?;
    let has_key = |owner: &Node, key: &TunnelKey| {
        let announced = owner.description.as_ref().map_or(&[][..], |d| &d.tunnel_keys);
        announced.iter().any(|announced| announced.public_key == key.public_key)
    };
    // All nodes are looked at for what is new only.
    let new: Vec<&TunnelKey> = keys.iter().filter(|key| !has_key(node, key)).collect();
    if new.is_empty() {
        return Ok(());
    }
    let is_former =
        |other: &Node| !other.is_ready() && remote.is_some_and(|ip| other.has_address(ip));
    let mut candidates =
        view.all::<Node>().filter(|other| other.id != node.id && !is_former(other));
    match candidates.find(|other| new.iter().any(|key| has_key(other, key))) {
        None => Ok(()),
        Some(other) => Err(ApiError::Conflict(format!(
            "its key for encrypted networks is that of node {} ({})",
            other.hostname(),
            other.id
        ))),
    }
}

/// Another node that has an address that a node names.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AddressConflict {
    pub(super) node_id: String,
    hostname: String,
    /// Which address it is, and the address.
    address: (&'static str, String),
    /// It is not heard of now.
    is_absent: bool,
    /// The node speaks from the other node's host.
    pub(super) is_same_host: bool,
}

impl AddressConflict {
    /// Who has an address that `node`, which speaks from `remote`, describes itself with, if that is news.
    pub(super) fn find(
        view: &View,
        node: &Node,
        description: &NodeDescription,
        remote: Option<IpAddr>,
        now: i64,
    ) -> Option<Self> {
        let addrs = |d: &NodeDescription| [d.data_path_addr.clone(), d.listen_addr.clone()];
        let is_unchanged = node.description.as_ref().map(addrs) == Some(addrs(description));
        // What was found to be right is not looked at again: thousands of nodes come to a new leader at once.
        if node.is_ready() && is_unchanged {
            return None;
        }
        let candidates = view.all::<Node>().filter(|other| other.id != node.id);
        let (ready, absent): (Vec<&Node>, Vec<&Node>) = candidates.partition(|n| n.is_ready());
        let mut absent = absent.into_iter().filter(|n| !is_unchanged && retains_addresses(n, now));
        let conflict = |other: &Node| Self::with_node(other, description, remote);
        ready.into_iter().find_map(conflict).or_else(|| absent.find_map(conflict))
    }

    fn with_node(
        other: &Node,
        description: &NodeDescription,
        remote: Option<IpAddr>,
    ) -> Option<Self> {
        let existing = other.description.as_ref()?;
        let same = |a: &str, b: &str| !a.is_empty() && a == b;
        let address = if same(&existing.data_path_addr, &description.data_path_addr) {
            ("data-path", description.data_path_addr.clone())
        } else if same(&existing.listen_addr, &description.listen_addr) {
            ("advertise", description.listen_addr.clone())
        } else {
            return None;
        };
        Some(Self {
            node_id: other.id.clone(),
            hostname: other.hostname().to_owned(),
            address,
            is_absent: !other.is_ready(),
            is_same_host: remote.is_some_and(|ip| other.has_address(ip)),
        })
    }

    /// Whether the address is that from which `remote` speaks.
    pub(super) fn is_address_of(&self, remote: Option<IpAddr>) -> bool {
        let (_, addr) = &self.address;
        let ip = addr.parse().ok().or_else(|| addr.rsplit_once(':')?.0.parse().ok());
        ip.is_some() && ip == remote
    }

    /// Why the other one of the two is refused: `hostname` and `id` have the address.
    fn describe(&self, hostname: &str, id: &str) -> String {
        let (kind, addr) = &self.address;
        format!(
            "its {kind} address {addr} is that of node {hostname} ({id}): give each node its own \
             with --{kind}-addr"
        )
    }

    /// Why the node is refused.
    pub(super) fn rejection_message(&self) -> String {
        let message = self.describe(&self.hostname, &self.node_id);
        if self.is_absent {
            format!("{message}, or remove that node if it does not come back")
        } else {
            message
        }
    }

    /// Why the other node is refused instead.
    pub(super) fn eviction_message(&self, owner: &Node) -> String {
        self.describe(owner.hostname(), &owner.id)
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::GenericResource;

    use super::*;

    #[test]
    fn rejects_invalid_node_descriptions() {
        let valid = NodeDescription { hostname: "w1".into(), ..NodeDescription::default() };
        check(&valid).unwrap();
        let error_for = |change: fn(&mut NodeDescription)| {
            let mut description = valid.clone();
            change(&mut description);
            check(&description).unwrap_err().to_string()
        };
        let hostname = error_for(|d| d.hostname = "w".repeat(20_000));
        assert!(hostname.contains("at most 253") && hostname.len() < 300, "{hostname}");
        assert!(error_for(|d| d.hostname = "w1\x1b[2J".into()).contains("w1\\u{1b}[2J"));
        assert!(
            error_for(|d| d.hostname = "w".repeat(200_000)).contains("at most 65536 are taken")
        );
        assert!(error_for(|d| d.data_path_addr = "0.0.0.0".into()).contains("is not a host's"));
        assert!(error_for(|d| d.data_path_addr = "there".into()).contains("is not a host's"));
        assert!(error_for(|d| d.data_path_addr = "fe80::1".into()).contains("want one of IPv4"));
        for other in ["w1:2377", "10.0.0.1:02377", "[::ffff:10.0.0.1]:2377"] {
            let description = NodeDescription { listen_addr: other.into(), ..valid.clone() };
            assert!(check(&description).unwrap_err().to_string().ends_with("is not ADDRESS:PORT"));
        }
        for resources in [
            Resources { nano_cpus: i64::MAX, ..Resources::default() },
            Resources { memory_bytes: -1, ..Resources::default() },
            Resources {
                generic: vec![GenericResource { count: i64::MAX, ..GenericResource::default() }],
                ..Resources::default()
            },
        ] {
            assert!(!is_plausible(&resources), "{resources:?}");
        }
    }

    #[test]
    fn limits_key_count_and_length() {
        let key = |length| TunnelKey { public_key: vec![0; length], epoch: 1 };
        assert!(check_keys(&[key(32), key(32)]).is_ok());
        assert!(check_keys(&[key(31)]).is_err() && check_keys(&vec![key(32); 100]).is_err());
    }
}
