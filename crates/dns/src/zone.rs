//! The names of one network.

use std::hash::Hash;
use std::net::IpAddr;

use imbl::HashMap;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Takes the place of a stack name for names that every container can resolve, but only if none of
/// its networks has the name otherwise. It is not a valid stack name.
pub const FALLBACK_STACK: &str = "*";

/// The names of one network with their addresses, the names of addresses for PTR queries, and the ports of services for SRV
/// queries. Clones are cheap: they share their contents.
///
/// All names are in lower case, without a final dot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    network: String,
    names: HashMap<String, Vec<IpAddr>>,
    attached: HashMap<String, Claim>,
    reverse: HashMap<IpAddr, String>,
    servers: HashMap<String, Vec<SrvRecord>>,
    subnets: Vec<IpNet>,
    stacks: HashMap<String, Zone>,
    is_fallback: bool,
}

/// The difference between two zones of the same network. Most changes concern a few names among thousands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneChange {
    /// Addresses of names.
    pub names: Entries<String, Vec<IpAddr>>,
    /// Names of attached containers.
    pub attached: Entries<String, Claim>,
    /// Names of addresses.
    pub reverse: Entries<IpAddr, String>,
    /// The ports of services.
    pub servers: Entries<String, Vec<SrvRecord>>,
    /// Changes of the names that only containers of one stack have.
    pub stacks: Vec<(String, ZoneChange)>,
}

/// New values; none where the entry was removed.
type Entries<K, V> = Vec<(K, Option<V>)>;

/// A name of standalone containers that are attached to a cluster network. Their node chooses it, so it resolves only if no
/// service or task in any of the client's networks has the name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// If several networks have the name, the lowest rank wins.
    pub rank: u64,
    /// The containers' addresses.
    pub addresses: Vec<IpAddr>,
}

/// A port of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SrvRecord {
    /// The name in the same zone that has the port.
    pub host: String,
    /// The port number.
    pub port: u16,
}

impl Zone {
    /// An empty zone of the network called `network` (its name, not its id).
    pub fn new(network: &str) -> Self {
        Self { network: normalize_name(network), ..Self::default() }
    }

    /// Adds an address to a name, unless it has it.
    pub fn insert(&mut self, name: &str, address: IpAddr) {
        let addresses = self.names.entry(normalize_name(name)).or_default();
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }

    /// Adds a name without an address, so that queries for it are not forwarded. A service has one while none of its tasks is
    /// ready.
    pub fn declare(&mut self, name: &str) {
        self.names.entry(normalize_name(name)).or_default();
    }

    /// Sets the name of an address. PTR queries are answered with `<name>.<network>`.
    pub fn insert_reverse(&mut self, address: IpAddr, name: &str) {
        self.reverse.insert(address, normalize_name(name));
    }

    /// Adds a host and port to `name`, which has the form `_port._protocol.service`.
    pub fn insert_srv(&mut self, name: &str, host: &str, port: u16) {
        let server = SrvRecord { host: normalize_name(host), port };
        let servers = self.servers.entry(normalize_name(name)).or_default();
        if !servers.contains(&server) {
            servers.push(server);
        }
    }

    /// Adds a subnet of the network. PTR queries for its addresses are never forwarded.
    pub fn insert_subnet(&mut self, subnet: IpNet) {
        self.subnets.push(subnet);
    }

    /// Applies a change, whose names must be [`normalised`].
    pub fn apply(&mut self, change: ZoneChange) {
        apply(&mut self.names, change.names);
        apply(&mut self.attached, change.attached);
        apply(&mut self.reverse, change.reverse);
        apply(&mut self.servers, change.servers);
        for (stack, change) in change.stacks {
            let mut scoped = self.stacks.remove(&stack).unwrap_or_default();
            scoped.network.clone_from(&self.network);
            scoped.is_fallback = stack == FALLBACK_STACK;
            scoped.apply(change);
            if !scoped.names.is_empty() || !scoped.servers.is_empty() {
                self.stacks.insert(stack, scoped);
            }
        }
    }

    /// The names that only containers of one stack have, by stack. Several stacks in a network may use the same names.
    pub fn stacks(&self) -> impl Iterator<Item = (&String, &Zone)> {
        self.stacks.iter()
    }

    /// Whether this zone holds the names of [`FALLBACK_STACK`].
    pub fn is_fallback(&self) -> bool {
        self.is_fallback
    }

    /// The network's name in lower case.
    pub fn network(&self) -> &str {
        &self.network
    }

    /// The addresses of a name, which must be in lower case. None if the name does not exist.
    pub fn addresses(&self, name: &str) -> Option<&[IpAddr]> {
        self.names.get(name).map(Vec::as_slice)
    }

    /// Returns the attached containers' claim to a name, which must be in lower case.
    pub fn attached(&self, name: &str) -> Option<&Claim> {
        self.attached.get(name)
    }

    /// The hosts and ports of `_port._protocol.service`, which must be in lower case.
    pub fn srv_records(&self, name: &str) -> Option<&[SrvRecord]> {
        self.servers.get(name).map(Vec::as_slice)
    }

    /// Whether the address is in a subnet of the network.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.subnets.iter().any(|subnet| subnet.contains(&address))
    }

    /// The name of an address.
    pub fn reverse_lookup(&self, address: IpAddr) -> Option<&str> {
        self.reverse.get(&address).map(String::as_str)
    }
}

/// A name in lower case, without a final dot.
pub fn normalize_name(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

fn apply<K: Clone + Eq + Hash, V: Clone>(map: &mut HashMap<K, V>, entries: Entries<K, V>) {
    for (key, value) in entries {
        match value {
            Some(value) => drop(map.insert(key, value)),
            None => drop(map.remove(&key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_does_not_affect_earlier_clone() {
        let [old_addr, new_addr] = [1, 2].map(|n| IpAddr::from([10, 0, 0, n]));
        let mut zone = Zone::new("shop");
        zone.insert("Web.", old_addr);
        zone.insert_reverse(old_addr, "web");
        let snapshot = zone.clone();
        zone.apply(ZoneChange {
            names: vec![("web".into(), Some(vec![new_addr])), ("db".into(), Some(vec![]))],
            reverse: vec![(old_addr, None), (new_addr, Some("web".into()))],
            ..ZoneChange::default()
        });
        assert_eq!(
            (zone.addresses("web"), zone.reverse_lookup(old_addr)),
            (Some([new_addr].as_slice()), None)
        );
        assert_eq!(
            (zone.addresses("db"), zone.reverse_lookup(new_addr)),
            (Some([].as_slice()), Some("web"))
        );
        assert_eq!(
            (snapshot.addresses("web"), snapshot.reverse_lookup(old_addr)),
            (Some([old_addr].as_slice()), Some("web"))
        );
    }
}
