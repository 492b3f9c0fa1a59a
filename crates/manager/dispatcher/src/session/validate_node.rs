//! Validates node descriptions: size, numeric ranges, and conflicts with other nodes' addresses.
//! Two nodes conflict if they have the same address in the same *site*, which is the set of nodes
//! that share a public address, or that have none. Different sites may use the same private range.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use prost::Message;
use swarm_access::error::ApiError;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{Node, NodeDescription, Resources, TunnelKey, name};
use swarm_raft_store::View;

/// Maximum encoded size of a description in bytes, mostly labels and resources. Every manager
/// stores all descriptions.
const MAX_DESCRIPTION_BYTES: usize = 64 << 10;
/// Time for which an unreachable node keeps its addresses. Long enough for a host to reboot.
const ADDRESS_RETENTION: Duration = Duration::from_secs(15 * 60);
/// Maximum encoded size in bytes of a heartbeat field, such as root CA digests or disk status.
const MAX_HEARTBEAT_FIELD_BYTES: usize = 4 << 10;
/// Maximum number of WireGuard keys per node. Covers the current, previous and next keys during
/// rotation.
const MAX_TUNNEL_KEYS: usize = 4;
/// Size of a WireGuard key in bytes.
const TUNNEL_KEY_BYTES: usize = 32;
/// Maximum length of an OS or architecture name, in bytes.
const MAX_PLATFORM_LEN: usize = 32;
/// Upper bound for CPU capacity. This and the following bounds exceed any real host and keep
/// cluster-wide sums from overflowing.
const MAX_NANO_CPUS: i64 = 1_000_000 * 1_000_000_000;
const MAX_MEMORY_BYTES: i64 = 1 << 50;
const MAX_RESOURCE_COUNT: i64 = 1_000_000_000;

/// Rejects a malformed or implausible node description.
pub(crate) fn check(description: &NodeDescription) -> Result<(), ApiError> {
    let bytes = description.encoded_len();
    if bytes > MAX_DESCRIPTION_BYTES {
        return Err(ApiError::Invalid(format!(
            "node description is {bytes} bytes, the limit is {MAX_DESCRIPTION_BYTES}"
        )));
    }

    name::validate_node_hostname(&description.hostname)
        .map_err(|e| ApiError::Invalid(e.to_string()))?;
    check_keys(&description.tunnel_keys)?;

    if let Some(platform) = &description.platform
        && !(is_platform_name(&platform.os) && is_platform_name(&platform.architecture))
    {
        return Err(ApiError::Invalid(format!(
            "invalid platform: OS and architecture must each be at most {MAX_PLATFORM_LEN} \
             letters, digits or underscores"
        )));
    }

    for addr in [&description.data_path_addr, &description.secondary_addr, &description.public_addr]
    {
        if !addr.is_empty() && !is_canonical_unicast(addr) {
            let message = format!("invalid data-path address {addr:?}: expected a unicast address");
            return Err(ApiError::Invalid(message));
        }
    }

    let addr = &description.listen_addr;
    if !addr.is_empty() && !is_canonical_addr(addr) {
        return Err(ApiError::Invalid(format!(
            "invalid advertise address {addr:?}: expected ADDRESS:PORT"
        )));
    }

    if description.resources.as_ref().is_none_or(are_resources_in_range) {
        Ok(())
    } else {
        Err(ApiError::Invalid("node resources are out of range".into()))
    }
}

/// Returns whether `text` is a valid OS or architecture name. Dots are not allowed, because
/// hostname templates can put these names into DNS names.
fn is_platform_name(text: &str) -> bool {
    text.len() <= MAX_PLATFORM_LEN && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
}

/// Returns whether `text` is a unicast address that is valid beyond one link, in canonical form.
fn is_canonical_unicast(text: &str) -> bool {
    let Ok(addr) = text.parse::<IpAddr>() else { return false };
    let is_special = match addr {
        IpAddr::V4(v4) => v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    let is_unicast = !is_special && !addr.is_unspecified() && !addr.is_multicast();
    is_unicast && addr.to_canonical().to_string() == text
}

/// Returns the address from which a node connects, or an empty string if that is a local address.
/// `updated` is the `stored` node with the description that it has just sent.
pub(crate) fn observed_addr(stored: &Node, updated: &Node, remote_ip: Option<IpAddr>) -> String {
    let Some(description) = updated.description.as_ref() else { return String::new() };
    if description.data_path_addr.is_empty() {
        return String::new();
    }

    if let Some(ip) = remote_ip.filter(|ip| !ip.is_loopback()) {
        let text = ip.to_string();
        let is_own = updated.has_address(ip) || text == description.secondary_addr;
        if !is_own || text == description.public_addr {
            return text;
        }
    }

    // A manager in the node's own site sees the local address, which proves nothing about NAT.
    let has_moved = stored
        .description
        .as_ref()
        .is_none_or(|old| old.data_path_addr != description.data_path_addr);
    if has_moved { String::new() } else { stored.observed_addr().to_owned() }
}

/// Returns whether the address is in canonical form, which conflict detection relies on.
fn is_canonical_addr(text: &str) -> bool {
    let Ok(addr) = text.parse::<SocketAddr>() else { return false };
    SocketAddr::new(addr.ip().to_canonical(), addr.port()).to_string() == text
}

fn are_resources_in_range(resources: &Resources) -> bool {
    (0..=MAX_NANO_CPUS).contains(&resources.nano_cpus)
        && (0..=MAX_MEMORY_BYTES).contains(&resources.memory_bytes)
        && resources
            .generic
            .iter()
            .all(|resource| (0..=MAX_RESOURCE_COUNT).contains(&resource.count))
}

/// Returns whether `description` has the addresses with which the node is stored.
pub(crate) fn has_same_addresses(node: &Node, description: &NodeDescription) -> bool {
    node.description.as_ref().is_some_and(|stored| {
        stored.data_path_addr == description.data_path_addr
            && stored.listen_addr == description.listen_addr
            && stored.public_addr == description.public_addr
    })
}

/// Returns whether the node changed state recently enough to keep its addresses reserved.
fn retains_addresses(node: &Node, now: UnixTime) -> bool {
    let since = node.status.as_ref().and_then(|status| status.since.as_ref());
    since.is_some_and(|since| UnixTime::from(since) + ADDRESS_RETENTION > now)
}

/// Returns whether a heartbeat field is within the size limit.
pub(crate) fn is_within_size_limit(field: &impl Message) -> bool {
    field.encoded_len() <= MAX_HEARTBEAT_FIELD_BYTES
}

/// Rejects too many or malformed WireGuard keys. Every other node receives them and keeps state for
/// each.
fn check_keys(keys: &[TunnelKey]) -> Result<(), ApiError> {
    if keys.len() <= MAX_TUNNEL_KEYS
        && keys.iter().all(|key| key.public_key.len() == TUNNEL_KEY_BYTES)
    {
        return Ok(());
    }
    Err(ApiError::Invalid(format!(
        "invalid WireGuard keys: a node has at most {MAX_TUNNEL_KEYS}, of {TUNNEL_KEY_BYTES} \
         bytes each"
    )))
}

/// Rejects keys announced by another node, which would redirect that node's encrypted traffic. A
/// host that rejoins from the same address may reuse its previous keys.
pub(crate) fn check_key_ownership(
    view: &View,
    node: &Node,
    keys: &[TunnelKey],
    remote_ip: Option<IpAddr>,
) -> Result<(), ApiError> {
    check_keys(keys)?;

    // Scan all nodes only if there are new keys.
    let new_keys: Vec<&TunnelKey> = keys.iter().filter(|key| !has_key(node, key)).collect();
    if new_keys.is_empty() {
        return Ok(());
    }

    for other in view.all::<Node>().filter(|other| other.id != node.id) {
        let is_previous_identity =
            !other.is_ready() && remote_ip.is_some_and(|ip| other.has_address(ip));
        if !is_previous_identity && new_keys.iter().any(|key| has_key(other, key)) {
            return Err(ApiError::Conflict(format!(
                "WireGuard key is already used by node {} ({})",
                other.hostname(),
                other.id
            )));
        }
    }
    Ok(())
}

fn has_key(node: &Node, key: &TunnelKey) -> bool {
    let announced = node.description.as_ref().map_or(&[][..], |d| &d.tunnel_keys);
    announced.iter().any(|announced| announced.public_key == key.public_key)
}

/// A conflict between the registering node and another node that already uses one of its addresses.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AddressConflict {
    /// ID of the other node.
    pub(crate) node_id: IdBuf<Node>,
    hostname: String,
    /// Kind of the address, as in the name of its option: `data-path` or `advertise`.
    kind: &'static str,
    /// The address that both nodes claim.
    address: String,
    /// Public address of the site of both nodes, if it has one.
    site: Option<IpAddr>,
    /// Whether the other node is currently not ready.
    pub(crate) is_not_ready: bool,
    /// Whether the registering node appears to connect from the other node's host. In a site, any
    /// node can appear to.
    pub(crate) is_same_host: bool,
    /// The address from which the other node was last accepted.
    last_source: Option<IpAddr>,
}

impl AddressConflict {
    /// Finds a node that already has an address in `description`. `node` is the registering node
    /// and `remote_ip` its source address.
    pub(crate) fn find(
        view: &View,
        node: &Node,
        description: &NodeDescription,
        remote_ip: Option<IpAddr>,
        now: UnixTime,
    ) -> Option<Self> {
        let is_unchanged = has_same_addresses(node, description);
        // Skip addresses that were already validated, because thousands of nodes may reconnect to a
        // new leader simultaneously.
        if node.is_ready() && is_unchanged {
            return None;
        }

        let mut updated = Node { description: Some(description.clone()), ..Node::default() };
        let observed_addr = observed_addr(node, &updated, remote_ip);
        updated.status.get_or_insert_default().observed_addr = observed_addr;

        let site = updated.external_addr();
        let others =
            view.all::<Node>().filter(|other| other.id != node.id && other.external_addr() == site);
        let (ready, not_ready): (Vec<&Node>, Vec<&Node>) = others.partition(|n| n.is_ready());

        // A node that is not ready may only be rebooting, so its addresses stay reserved for a
        // while. The reservation does not apply if the registering node is already stored with the
        // addresses that it reports.
        let mut candidates = ready;
        if !is_unchanged {
            candidates.extend(not_ready.into_iter().filter(|other| retains_addresses(other, now)));
        }
        candidates.into_iter().find_map(|other| Self::with_node(other, description, remote_ip))
    }

    /// Returns the conflict with `other`, if it uses an address in `description`.
    fn with_node(
        other: &Node,
        description: &NodeDescription,
        remote_ip: Option<IpAddr>,
    ) -> Option<Self> {
        let existing = other.description.as_ref()?;
        let data_path_addr = &description.data_path_addr;
        let listen_addr = &description.listen_addr;
        let (kind, address) =
            if !data_path_addr.is_empty() && *data_path_addr == existing.data_path_addr {
                ("data-path", data_path_addr.clone())
            } else if !listen_addr.is_empty() && *listen_addr == existing.listen_addr {
                ("advertise", listen_addr.clone())
            } else {
                return None;
            };

        Some(Self {
            node_id: other.id().to_owned(),
            hostname: other.hostname().to_owned(),
            kind,
            address,
            site: other.external_addr().and_then(|addr| addr.parse().ok()),
            is_not_ready: !other.is_ready(),
            is_same_host: remote_ip.is_some_and(|ip| other.is_on_host(ip, data_path_addr)),
            last_source: other.status.as_ref().and_then(|status| status.addr.parse().ok()),
        })
    }

    /// Returns whether `remote_ip` is the public address of the site, or without one, the
    /// conflicting address.
    pub(crate) fn matches_source_ip(&self, remote_ip: Option<IpAddr>) -> bool {
        remote_ip.is_some() && remote_ip == self.site.or(self.ip())
    }

    /// Returns whether the other node has shown that it is in the site. A connection from the
    /// site's public address then says nothing about who has the local one.
    pub(crate) fn is_other_in_site(&self) -> bool {
        let is_site_or_local = [self.site, self.ip()].contains(&self.last_source);
        self.site.is_some() && self.last_source.is_some() && is_site_or_local
    }

    fn ip(&self) -> Option<IpAddr> {
        // An advertise address has a port, and a data-path address has none.
        let addr = &self.address;
        addr.parse().ok().or_else(|| Some(addr.parse::<SocketAddr>().ok()?.ip()))
    }

    /// Formats the conflict message. `hostname` and `id` identify the owner of the address.
    fn describe(&self, hostname: &str, id: &Id<Node>) -> String {
        let kind = self.kind;
        let addr = &self.address;
        format!(
            "{kind} address {addr} is already used by node {hostname} ({id}): specify a unique \
             address with --{kind}-addr"
        )
    }

    /// Returns the reason for rejecting the registering node.
    pub(crate) fn rejection_message(&self) -> String {
        let message = self.describe(&self.hostname, &self.node_id);
        if self.is_not_ready {
            format!("{message}, or remove that node if it is permanently down")
        } else {
            message
        }
    }

    /// Returns the reason for evicting the other node.
    pub(crate) fn eviction_message(&self, owner: &Node) -> String {
        self.describe(owner.hostname(), owner.id())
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
        assert!(error_for(|d| d.hostname = "w".repeat(200_000)).contains("the limit is 65536"));
        assert!(
            error_for(|d| d.data_path_addr = "0.0.0.0".into())
                .contains("invalid data-path address")
        );
        assert!(
            error_for(|d| d.data_path_addr = "there".into()).contains("invalid data-path address")
        );
        assert!(
            error_for(|d| d.data_path_addr = "fe80::1".into())
                .contains("expected a unicast address")
        );
        for other in ["w1:2377", "10.0.0.1:02377", "[::ffff:10.0.0.1]:2377"] {
            let description = NodeDescription { listen_addr: other.into(), ..valid.clone() };
            assert!(
                check(&description).unwrap_err().to_string().ends_with("expected ADDRESS:PORT")
            );
        }
        for resources in [
            Resources { nano_cpus: i64::MAX, ..Resources::default() },
            Resources { memory_bytes: -1, ..Resources::default() },
            Resources {
                generic: vec![GenericResource { count: i64::MAX, ..GenericResource::default() }],
                ..Resources::default()
            },
        ] {
            assert!(!are_resources_in_range(&resources), "{resources:?}");
        }
    }

    #[test]
    fn limits_key_count_and_length() {
        let key = |length| TunnelKey { public_key: vec![0; length], epoch: 1 };
        assert!(check_keys(&[key(32), key(32)]).is_ok());
        assert!(check_keys(&[key(31)]).is_err() && check_keys(&vec![key(32); 100]).is_err());
    }
}
