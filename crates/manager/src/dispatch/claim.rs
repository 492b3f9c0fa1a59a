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
const DESCRIPTION_MAX: usize = 64 << 10;
/// A node that is not heard of keeps its addresses for so long: a host that is started again is back by then.
const ABSENCE: Duration = Duration::from_secs(15 * 60);
/// Encoded bytes of a part of it that heartbeats bring: the digests of a few roots, a line about a disk.
const PART_MAX: usize = 4 << 10;
/// Keys of a node for encrypted networks: the present one and one on each side while they are turned.
const KEYS_MAX: usize = 4;
/// Bytes of a key.
const KEY_BYTES: usize = 32;
/// Maximum length of an OS or architecture name, in bytes.
const PLATFORM_MAX: usize = 32;
/// No host has more; sums over all nodes stay far from overflowing.
const NANO_CPUS_MAX: i64 = 1_000_000 * 1_000_000_000;
const MEMORY_MAX: i64 = 1 << 50;
const COUNT_MAX: i64 = 1_000_000_000;

/// Refuses a description that no node has.
pub(super) fn check(description: &NodeDescription) -> Result<(), ApiError> {
    let bytes = description.encoded_len();
    if bytes > DESCRIPTION_MAX {
        return Err(ApiError::Invalid(format!(
            "the node describes itself with {bytes} bytes: at most {DESCRIPTION_MAX} are taken"
        )));
    }
    name::host(&description.hostname).map_err(|e| ApiError::Invalid(e.to_string()))?;
    check_keys(&description.tunnel_keys)?;
    if !description.platform.iter().flat_map(|p| [&p.os, &p.architecture]).all(|w| is_word(w)) {
        return Err(ApiError::Invalid(format!(
            "invalid platform: OS and architecture must each be at most {PLATFORM_MAX} letters, \
             digits or underscores"
        )));
    }
    let addr = &description.data_path_addr;
    if !addr.is_empty() && !addr.parse().is_ok_and(is_of_a_host) {
        let text = format!("data-path address {addr:?} is not a host's: want one of IPv4");
        return Err(ApiError::Invalid(text));
    }
    let addr = &description.listen_addr;
    if !addr.is_empty() && !is_plain(addr) {
        return Err(ApiError::Invalid(format!("advertise address {addr:?} is not ADDRESS:PORT")));
    }
    if description.resources.as_ref().is_none_or(is_possible) {
        Ok(())
    } else {
        Err(ApiError::Invalid("the node says that it has impossible resources".into()))
    }
}

/// Hostname templates can put the platform into DNS names, so it must not contain dots.
fn is_word(text: &str) -> bool {
    text.len() <= PLATFORM_MAX && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
}

/// Tunnels between nodes go over IPv4 only: one node elsewhere would keep the others from setting up the networks that it is in.
fn is_of_a_host(addr: Ipv4Addr) -> bool {
    !addr.is_unspecified() && !addr.is_multicast() && !addr.is_broadcast()
}

/// Whether this is how nodes write an address. Written otherwise, it would not be known as another node's.
fn is_plain(text: &str) -> bool {
    let canonical = |addr: SocketAddr| {
        SocketAddr::new(addr.ip().to_canonical(), addr.port()).to_string() == text
    };
    text.parse().is_ok_and(canonical)
}

fn is_possible(resources: &Resources) -> bool {
    let is_count = |count: i64| (0..=COUNT_MAX).contains(&count);
    (0..=NANO_CPUS_MAX).contains(&resources.nano_cpus)
        && (0..=MEMORY_MAX).contains(&resources.memory_bytes)
        && resources.generic.iter().all(|resource| is_count(resource.count))
}

/// Whether the node has not been silent for so long that others may have its addresses.
fn may_return(node: &Node, now: i64) -> bool {
    let since = node.status.as_ref().and_then(|status| status.since.as_ref());
    let absence = i64::try_from(ABSENCE.as_nanos()).unwrap_or(i64::MAX);
    since.is_some_and(|since| to_nanos(since).saturating_add(absence) > now)
}

/// Whether a part that a heartbeat brings is as short as it can be expected to be.
pub(super) fn is_short(part: &impl Message) -> bool {
    part.encoded_len() <= PART_MAX
}

/// Rejects too many or malformed WireGuard keys. Every other node receives them and keeps state for each.
fn check_keys(keys: &[TunnelKey]) -> Result<(), ApiError> {
    if keys.len() <= KEYS_MAX && keys.iter().all(|key| key.public.len() == KEY_BYTES) {
        return Ok(());
    }
    Err(ApiError::Invalid(format!(
        "invalid WireGuard keys: a node has at most {KEYS_MAX}, of {KEY_BYTES} bytes each"
    )))
}

/// Refuses keys that another node has announced: what is encrypted for that one would go to this one. A host that joined again
/// may have kept its own: it speaks from where its former self was.
pub(super) fn refuse_foreign_keys(
    view: &View,
    node: &Node,
    keys: &[TunnelKey],
    remote: Option<IpAddr>,
) -> Result<(), ApiError> {
    check_keys(keys)?;
    let has = |one: &Node, key: &TunnelKey| {
        let known = one.description.as_ref().map_or(&[][..], |d| &d.tunnel_keys);
        known.iter().any(|known| known.public == key.public)
    };
    // All nodes are looked at for what is new only.
    let new: Vec<&TunnelKey> = keys.iter().filter(|key| !has(node, key)).collect();
    if new.is_empty() {
        return Ok(());
    }
    let is_former = |other: &Node| !other.is_ready() && remote.is_some_and(|ip| other.is_at(ip));
    let mut others = view.all::<Node>().filter(|other| other.id != node.id && !is_former(other));
    match others.find(|other| new.iter().any(|key| has(other, key))) {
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
    what: (&'static str, String),
    /// It is not heard of now.
    is_absent: bool,
    /// The node speaks from the other node's host.
    pub(super) is_followed: bool,
}

impl AddressConflict {
    /// Who has an address that `node`, which speaks from `remote`, describes itself with, if that is news.
    pub(super) fn find(
        view: &View,
        node: &Node,
        described: &NodeDescription,
        remote: Option<IpAddr>,
        now: i64,
    ) -> Option<Self> {
        let addrs = |d: &NodeDescription| [d.data_path_addr.clone(), d.listen_addr.clone()];
        let has_had_them = node.description.as_ref().map(addrs) == Some(addrs(described));
        // What was found to be right is not looked at again: thousands of nodes come to a new leader at once.
        if node.is_ready() && has_had_them {
            return None;
        }
        let others = view.all::<Node>().filter(|other| other.id != node.id);
        let (present, absent): (Vec<&Node>, Vec<&Node>) = others.partition(|n| n.is_ready());
        let mut absent = absent.into_iter().filter(|n| !has_had_them && may_return(n, now));
        let conflict = |other: &Node| Self::of(other, described, remote);
        present.into_iter().find_map(conflict).or_else(|| absent.find_map(conflict))
    }

    fn of(other: &Node, described: &NodeDescription, remote: Option<IpAddr>) -> Option<Self> {
        let theirs = other.description.as_ref()?;
        let same = |a: &str, b: &str| !a.is_empty() && a == b;
        let what = if same(&theirs.data_path_addr, &described.data_path_addr) {
            ("data-path", described.data_path_addr.clone())
        } else if same(&theirs.listen_addr, &described.listen_addr) {
            ("advertise", described.listen_addr.clone())
        } else {
            return None;
        };
        Some(Self {
            node_id: other.id.clone(),
            hostname: other.hostname().to_owned(),
            what,
            is_absent: !other.is_ready(),
            is_followed: remote.is_some_and(|ip| other.is_at(ip)),
        })
    }

    /// Whether the address is that from which `remote` speaks.
    pub(super) fn is_address_of(&self, remote: Option<IpAddr>) -> bool {
        let (_, addr) = &self.what;
        let ip = addr.parse().ok().or_else(|| addr.rsplit_once(':')?.0.parse().ok());
        ip.is_some() && ip == remote
    }

    /// Why the other one of the two is refused: `hostname` and `id` have the address.
    fn words(&self, hostname: &str, id: &str) -> String {
        let (kind, addr) = &self.what;
        format!(
            "its {kind} address {addr} is that of node {hostname} ({id}): give each node its own \
             with --{kind}-addr"
        )
    }

    /// Why the node is refused.
    pub(super) fn refusal(&self) -> String {
        let words = self.words(&self.hostname, &self.node_id);
        if self.is_absent {
            format!("{words}, or remove that node if it does not come back")
        } else {
            words
        }
    }

    /// Why the other node is refused instead.
    pub(super) fn eviction(&self, by: &Node) -> String {
        self.words(by.hostname(), &by.id)
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::GenericResource;

    use super::*;

    #[test]
    fn a_node_cannot_be_more_than_a_host() {
        let sound = NodeDescription { hostname: "w1".into(), ..NodeDescription::default() };
        check(&sound).unwrap();
        let refused = |change: fn(&mut NodeDescription)| {
            let mut description = sound.clone();
            change(&mut description);
            check(&description).unwrap_err().to_string()
        };
        let hostname = refused(|d| d.hostname = "w".repeat(20_000));
        assert!(hostname.contains("at most 253") && hostname.len() < 300, "{hostname}");
        assert!(refused(|d| d.hostname = "w1\x1b[2J".into()).contains("w1\\u{1b}[2J"));
        assert!(refused(|d| d.hostname = "w".repeat(200_000)).contains("at most 65536 are taken"));
        assert!(refused(|d| d.data_path_addr = "0.0.0.0".into()).contains("is not a host's"));
        assert!(refused(|d| d.data_path_addr = "there".into()).contains("is not a host's"));
        assert!(refused(|d| d.data_path_addr = "fe80::1".into()).contains("want one of IPv4"));
        for other in ["w1:2377", "10.0.0.1:02377", "[::ffff:10.0.0.1]:2377"] {
            let told = NodeDescription { listen_addr: other.into(), ..sound.clone() };
            assert!(check(&told).unwrap_err().to_string().ends_with("is not ADDRESS:PORT"));
        }
        for wrong in [
            Resources { nano_cpus: i64::MAX, ..Resources::default() },
            Resources { memory_bytes: -1, ..Resources::default() },
            Resources {
                generic: vec![GenericResource { count: i64::MAX, ..GenericResource::default() }],
                ..Resources::default()
            },
        ] {
            assert!(!is_possible(&wrong), "{wrong:?}");
        }
    }

    #[test]
    fn keys_are_few_and_of_their_length() {
        let key = |length| TunnelKey { public: vec![0; length], epoch: 1 };
        assert!(check_keys(&[key(32), key(32)]).is_ok());
        assert!(check_keys(&[key(31)]).is_err() && check_keys(&vec![key(32); 100]).is_err());
    }
}
