//! DNS records for a single network.

use std::hash::Hash;
use std::net::IpAddr;

use imbl::HashMap;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// TTL of local records in seconds. A short TTL lets clients discover rescheduled tasks quickly.
pub const TTL_SECONDS: u32 = 5;

/// Pseudo stack name for fallback records, which any container can resolve if none of its networks
/// has another record with that name. Not a valid stack name.
pub const FALLBACK_STACK: &str = "*";

/// Address, PTR and SRV records for a single network. Cloning is cheap because the contents are
/// shared.
///
/// All names are lowercase and have no trailing dot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    network: String,
    names: HashMap<String, Vec<IpAddr>>,
    /// Names of attached standalone containers.
    attached: HashMap<String, Claim>,
    reverse: HashMap<IpAddr, String>,
    servers: HashMap<String, Vec<SrvRecord>>,
    subnets: Vec<IpNet>,
    /// Records that are visible only within a stack, by stack name.
    stacks: HashMap<String, Zone>,
    is_fallback: bool,
}

/// An incremental update to a [`Zone`]. Most updates affect only a few records out of thousands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneChange {
    /// Address records.
    pub names: Entries<String, Vec<IpAddr>>,
    /// Records for attached containers.
    pub attached: Entries<String, Claim>,
    /// PTR records.
    pub reverse: Entries<IpAddr, String>,
    /// SRV records.
    pub servers: Entries<String, Vec<SrvRecord>>,
    /// Updates to stack-scoped records, by stack name.
    pub stacks: Vec<(String, ZoneChange)>,
}

/// Updated entries. A value of `None` removes the entry.
type Entries<K, V> = Vec<(K, Option<V>)>;

/// A name claimed by standalone containers attached to a cluster network. The name is chosen by a
/// node rather than by the managers, so it resolves only if no service or task on any of the
/// client's networks uses it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Priority if the name is claimed on multiple networks. The lowest rank takes precedence.
    pub rank: u64,
    /// IP addresses of the containers.
    pub addresses: Vec<IpAddr>,
}

/// An SRV record for a service port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SrvRecord {
    /// Target host name, within the same zone.
    pub host: String,
    /// Port number.
    pub port: u16,
}

impl Zone {
    /// Creates an empty zone. `network` is the network name, not its ID.
    pub fn new(network: &str) -> Self {
        Self { network: normalize_name(network), ..Self::default() }
    }

    /// Adds an address record for `name`, ignoring duplicates.
    pub fn insert(&mut self, name: &str, address: IpAddr) {
        let addresses = self.names.entry(normalize_name(name)).or_default();
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }

    /// Adds a name with no addresses, so that queries for it are not forwarded. Used for services
    /// with no ready tasks.
    pub fn reserve_name(&mut self, name: &str) {
        self.names.entry(normalize_name(name)).or_default();
    }

    /// Sets the PTR record for `address`. Queries return `<name>.<network>`.
    pub fn insert_reverse(&mut self, address: IpAddr, name: &str) {
        self.reverse.insert(address, normalize_name(name));
    }

    /// Adds an SRV record. `name` has the form `_port._protocol.service`.
    pub fn insert_srv(&mut self, name: &str, host: &str, port: u16) {
        let record = SrvRecord { host: normalize_name(host), port };
        let records = self.servers.entry(normalize_name(name)).or_default();
        if !records.contains(&record) {
            records.push(record);
        }
    }

    /// Adds a subnet. PTR queries for addresses in the subnet are never forwarded.
    pub fn insert_subnet(&mut self, subnet: IpNet) {
        self.subnets.push(subnet);
    }

    /// Applies an incremental update. Names must already be normalized with [`normalize_name`].
    pub fn apply(&mut self, change: ZoneChange) {
        apply_entries(&mut self.names, change.names);
        apply_entries(&mut self.attached, change.attached);
        apply_entries(&mut self.reverse, change.reverse);
        apply_entries(&mut self.servers, change.servers);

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

    /// Returns the stack-scoped zones by stack name. Different stacks on the same network may use
    /// the same names.
    pub fn stacks(&self) -> impl Iterator<Item = (&String, &Zone)> {
        self.stacks.iter()
    }

    /// Returns whether this is the [`FALLBACK_STACK`] zone.
    pub fn is_fallback(&self) -> bool {
        self.is_fallback
    }

    /// Returns the lowercase network name.
    pub fn network(&self) -> &str {
        &self.network
    }

    /// Returns the addresses for a lowercase name, or `None` if the name does not exist.
    pub fn addresses(&self, name: &str) -> Option<&[IpAddr]> {
        self.names.get(name).map(Vec::as_slice)
    }

    /// Returns the attached containers' claim for a lowercase name.
    pub fn attached_claim(&self, name: &str) -> Option<&Claim> {
        self.attached.get(name)
    }

    /// Returns the SRV records for a lowercase `_port._protocol.service` name.
    pub fn srv_records(&self, name: &str) -> Option<&[SrvRecord]> {
        self.servers.get(name).map(Vec::as_slice)
    }

    /// Returns whether `address` is in one of the network's subnets.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.subnets.iter().any(|subnet| subnet.contains(&address))
    }

    /// Returns the name assigned to `address`.
    pub fn reverse_lookup(&self, address: IpAddr) -> Option<&str> {
        self.reverse.get(&address).map(String::as_str)
    }
}

/// Converts a name to lowercase and strips trailing dots.
pub fn normalize_name(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

fn apply_entries<K: Clone + Eq + Hash, V: Clone>(map: &mut HashMap<K, V>, entries: Entries<K, V>) {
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
