//! Computes a network's DNS records from the assignments, initially as a full zone and then as incremental changes.
//! Performs no I/O.
//!
//! Several services may contribute the same record, so records are reference counted. A name changes only when a record
//! is first added or its last reference is removed.

mod visibility;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use swarm_api::{Backend, EndpointAssignment, NetworkAssignment, PortConfig, port};
use swarm_dns::FALLBACK_STACK;
use swarm_dns::{Claim, SrvRecord, Zone, ZoneChange, normalize_name};
use swarm_overlay_net::Ipv6Subnet;

use self::visibility::Visibility;
use crate::assignment::Assignments;
use crate::networks::plan;

/// DNS records of one network, as last sent to the DNS server.
#[derive(Debug)]
pub struct NetworkRecords {
    network: Arc<NetworkAssignment>,
    ipv6: Option<Ipv6Subnet>,
    /// Assignment and contributed records, by endpoint ID.
    endpoints: HashMap<String, (Arc<EndpointAssignment>, ScopedRecords)>,
    /// All records, each with its reference count.
    entries: HashMap<ScopedKey, BTreeMap<RecordValue, usize>>,
}

/// Update to send to the DNS server.
#[derive(Debug, PartialEq)]
pub enum ZoneUpdate {
    /// The complete zone.
    Full(Zone),
    /// The changed names. May be empty.
    Change(ZoneChange),
}

/// Records, each scoped to the stack that can resolve it.
type ScopedRecords = BTreeSet<(ScopedKey, RecordValue)>;
/// Records that are not yet scoped to a stack.
type UnscopedRecords = BTreeSet<(RecordKey, RecordValue)>;

/// Stack that can resolve the record (empty for all containers) and the record key.
type ScopedKey = (String, RecordKey);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum RecordKey {
    /// Name of a service or a task.
    Name(String),
    /// Container hostname. Used only if no service has the same name.
    Host(String),
    /// Name of a removed service or hostname of a stopping container. Used only if the name is otherwise unused.
    Fallback(String),
    /// Name of an attached container. The resolver uses it only if no service or task has the name.
    Attached(String),
    /// IP address, for reverse lookups.
    Reverse(IpAddr),
    /// Name of an SRV record.
    Srv(String),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum RecordValue {
    /// The name exists, so a query returns an empty response if it has no addresses.
    Exists,
    Address(IpAddr),
    Name(String),
    Srv(SrvRecord),
    /// An attached container's claim to a name: its rank, node ID and address. The lowest rank wins, so the best claim
    /// sorts first.
    Claim(u64, String, IpAddr),
}

impl NetworkRecords {
    /// Computes the full zone of `network` on node `local_id`. The returned state is used to compute later changes.
    pub fn new(
        assignments: &Assignments,
        network: &Arc<NetworkAssignment>,
        local_id: &str,
    ) -> (Self, Zone) {
        let mut records = Self {
            network: network.clone(),
            ipv6: plan::ipv6_subnet(network).ok().flatten(),
            endpoints: HashMap::new(),
            entries: HashMap::new(),
        };
        let mut zone = Zone::new(&network.name);
        // The zone is not authoritative for the subnets of a LAN, which contain hosts outside the cluster.
        if !plan::driver(network).is_lan() {
            let subnets = std::iter::once(&network.subnet).chain(&network.extra_subnets);
            let subnets = subnets.chain([&network.subnet6]);
            subnets.filter_map(|s| s.parse().ok()).for_each(|subnet| zone.insert_subnet(subnet));
        }
        zone.apply(records.compute_change(assignments, local_id));
        (records, zone)
    }

    /// Computes the changes since the previous call.
    pub fn update(
        &mut self,
        assignments: &Assignments,
        network: &Arc<NetworkAssignment>,
        local_id: &str,
    ) -> ZoneUpdate {
        if Arc::ptr_eq(&self.network, network) || self.network == *network {
            return ZoneUpdate::Change(self.compute_change(assignments, local_id));
        }
        let (records, zone) = Self::new(assignments, network, local_id);
        *self = records;
        ZoneUpdate::Full(zone)
    }

    fn compute_change(&mut self, assignments: &Assignments, local_id: &str) -> ZoneChange {
        // The ingress network does not provide service discovery.
        if self.network.spec.as_ref().is_some_and(|spec| spec.ingress) {
            return ZoneChange::default();
        }
        let (mut modified, mut endpoint_count) = (BTreeSet::new(), 0);
        for (id, endpoint) in &assignments.endpoints {
            if endpoint.network_id != self.network.id {
                continue;
            }
            endpoint_count += 1;
            let existing = self.endpoints.get(id);
            if existing.is_some_and(|(existing, _)| Arc::ptr_eq(existing, endpoint)) {
                continue;
            }
            let new = self.scoped_records(endpoint, local_id);
            let (_, old) = self.endpoints.remove(id).unwrap_or_default();
            self.replace_records(&old, &new, &mut modified);
            self.endpoints.insert(id.clone(), (endpoint.clone(), new));
        }
        if self.endpoints.len() > endpoint_count {
            let removed =
                self.endpoints.keys().filter(|id| !assignments.endpoints.contains_key(*id));
            for id in removed.cloned().collect::<Vec<_>>() {
                let (_, old) = self.endpoints.remove(&id).unwrap_or_default();
                self.replace_records(&old, &ScopedRecords::new(), &mut modified);
            }
        }
        self.change_for(modified)
    }

    /// Updates the reference counts from `old` to `new` and adds the affected keys to `modified`.
    fn replace_records(
        &mut self,
        old: &ScopedRecords,
        new: &ScopedRecords,
        modified: &mut BTreeSet<ScopedKey>,
    ) {
        for (key, value) in old.difference(new) {
            let Some(values) = self.entries.get_mut(key) else { continue };
            if let Some(count) = values.get_mut(value).filter(|count| **count > 1) {
                *count -= 1;
                continue;
            }
            values.remove(value);
            if values.is_empty() {
                self.entries.remove(key);
            }
            modified.insert(key.clone());
        }
        for (key, value) in new.difference(old) {
            let values = self.entries.entry(key.clone()).or_default();
            *values.entry(value.clone()).or_default() += 1;
            modified.insert(key.clone());
        }
    }

    /// Returns the current records of the modified entries.
    fn change_for(&self, modified: BTreeSet<ScopedKey>) -> ZoneChange {
        let mut changes: BTreeMap<String, ZoneChange> = BTreeMap::new();
        for entry in modified {
            let values = self.entries.get(&entry).map(BTreeMap::keys);
            let (stack, key) = entry;
            let addresses = |name: &String| self.addresses(&stack, name);
            let resolved = match &key {
                RecordKey::Name(name) | RecordKey::Host(name) | RecordKey::Fallback(name) => {
                    addresses(name)
                }
                RecordKey::Attached(_) | RecordKey::Reverse(_) | RecordKey::Srv(_) => None,
            };
            let change = changes.entry(stack).or_default();
            match key {
                RecordKey::Name(name) | RecordKey::Host(name) | RecordKey::Fallback(name) => {
                    change.names.push((name, resolved));
                }
                RecordKey::Attached(name) => {
                    change.attached.push((name, values.and_then(best_claim)))
                }
                RecordKey::Reverse(address) => {
                    let name = values.and_then(|mut names| match names.next() {
                        Some(RecordValue::Name(name)) => Some(name.clone()),
                        _ => None,
                    });
                    change.reverse.push((address, name));
                }
                RecordKey::Srv(name) => {
                    let servers = values.map(|servers| {
                        let servers = servers.filter_map(|value| match value {
                            RecordValue::Srv(server) => Some(server.clone()),
                            _ => None,
                        });
                        servers.collect()
                    });
                    change.servers.push((name, servers));
                }
            }
        }
        let common = changes.remove("").unwrap_or_default();
        ZoneChange { stacks: changes.into_iter().collect(), ..common }
    }

    /// Returns the addresses of a name. Service and task names take precedence over hostnames, and hostnames over
    /// fallback names.
    fn addresses(&self, stack: &str, name: &str) -> Option<Vec<IpAddr>> {
        let lookup = |key: fn(String) -> RecordKey| {
            self.entries.get(&(stack.to_owned(), key(name.to_owned())))
        };
        let values = lookup(RecordKey::Name)
            .or_else(|| lookup(RecordKey::Host))
            .or_else(|| lookup(RecordKey::Fallback))?;
        let addresses = values.keys().filter_map(|value| match value {
            RecordValue::Address(address) => Some(*address),
            _ => None,
        });
        Some(addresses.collect())
    }

    /// Returns the records of a service in each scope: visible to all containers, visible to its own stack, and visible
    /// only as a fallback.
    fn scoped_records(&self, endpoint: &EndpointAssignment, local_id: &str) -> ScopedRecords {
        if endpoint.service_name.is_empty() {
            return self.attached_records(endpoint, local_id);
        }
        let visibility = Visibility::new(endpoint, &self.network);
        let mut records = ScopedRecords::new();
        let mut add = |scope: &str, is_visible: &dyn Fn(&str) -> bool| {
            for (key, value) in self.service_records(endpoint, local_id, is_visible) {
                // Reverse lookups only use the common zone.
                if scope.is_empty() || !matches!(key, RecordKey::Reverse(_)) {
                    records.insert(((scope.to_owned(), key), value));
                }
            }
        };
        add("", &|name| visibility.is_exported(name));
        if !endpoint.stack.is_empty() {
            add(&endpoint.stack, &|_| true);
        }
        if endpoint.dns_scoped {
            add(FALLBACK_STACK, &|name| visibility.is_fallback(name));
        }
        records
    }

    /// Returns the records of one node's attached containers. If several containers claim a name, those on node
    /// `local_id` win, followed by the oldest claim.
    fn attached_records(&self, endpoint: &EndpointAssignment, local_id: &str) -> ScopedRecords {
        let mut records = UnscopedRecords::new();
        for (container, address) in self.running_backends(endpoint, local_id) {
            self.add_reverse(&mut records, address, &container.task_name);
            let is_local = container.node_id == local_id;
            let rank = if is_local { 0 } else { container.claimed_at };
            let local_names = container.local_names.iter().filter(|_| is_local);
            for name in container.names.iter().chain(local_names) {
                let claim = |address| RecordValue::Claim(rank, container.node_id.clone(), address);
                let key = RecordKey::Attached(normalize_name(name));
                records
                    .extend(self.with_ipv6(address).map(|address| (key.clone(), claim(address))));
            }
        }
        records.into_iter().map(|(key, value)| ((String::new(), key), value)).collect()
    }

    /// Returns a service's records. The service name and aliases resolve to the virtual IP or, if there is none, to the
    /// eligible tasks. Each task also has its own name. Tasks are resolvable as soon as they start, because clustered
    /// applications need to discover their peers before becoming ready.
    fn service_records(
        &self,
        endpoint: &EndpointAssignment,
        local_id: &str,
        is_visible: &dyn Fn(&str) -> bool,
    ) -> UnscopedRecords {
        let mut records = UnscopedRecords::new();
        let virtual_ip: Option<IpAddr> = endpoint.virtual_ip.parse().ok();
        let make_key: fn(String) -> RecordKey =
            if endpoint.pending_delete { RecordKey::Fallback } else { RecordKey::Name };
        let running = self.running_backends(endpoint, local_id);
        let (tasks, stopping): (Vec<_>, Vec<_>) =
            running.partition(|(task, _)| task.ready || task.starting);
        let eligible: Vec<IpAddr> = plan::eligible_backends(tasks.iter().map(|(task, _)| *task))
            .filter_map(|task| task.address.parse().ok())
            .collect();
        let names = std::iter::once(&endpoint.service_name).chain(&endpoint.aliases);
        for name in names.filter(|name| is_visible(name)) {
            let tasks_name = format!("tasks.{name}");
            records.extend(
                [name, &tasks_name]
                    .map(|name| (make_key(normalize_name(name)), RecordValue::Exists)),
            );
            if let Some(address) = virtual_ip {
                self.add_name(&mut records, make_key(normalize_name(name)), address);
                add_srv_records(&mut records, endpoint, name, name);
            }
            for (task, address) in &tasks {
                self.add_name(&mut records, make_key(normalize_name(&tasks_name)), *address);
                add_srv_records(&mut records, endpoint, &tasks_name, &task.task_name);
                if virtual_ip.is_none() && eligible.contains(address) {
                    self.add_name(&mut records, make_key(normalize_name(name)), *address);
                    add_srv_records(&mut records, endpoint, name, &task.task_name);
                }
            }
        }
        if let Some(address) = virtual_ip {
            self.add_reverse(&mut records, address, &endpoint.service_name);
        }
        // Another task may already use the hostname of a stopping task.
        let make_host_key: fn(String) -> RecordKey =
            if endpoint.pending_delete { make_key } else { RecordKey::Host };
        let tasks = tasks.into_iter().map(|task| (task, make_host_key));
        let stopping =
            stopping.into_iter().map(|task| (task, RecordKey::Fallback as fn(String) -> RecordKey));
        for ((task, address), make_host_key) in tasks.chain(stopping) {
            if is_visible(&endpoint.service_name) {
                self.add_name(
                    &mut records,
                    RecordKey::Name(normalize_name(&task.task_name)),
                    address,
                );
            }
            self.add_reverse(&mut records, address, &task.task_name);
            for name in task.names.iter().filter(|name| is_visible(name)) {
                self.add_name(&mut records, make_host_key(normalize_name(name)), address);
            }
        }
        self.with_static_ipv6(endpoint, records)
    }

    /// Replaces the derived IPv6 addresses of the service's tasks with their static ones.
    fn with_static_ipv6(
        &self,
        endpoint: &EndpointAssignment,
        records: UnscopedRecords,
    ) -> UnscopedRecords {
        let Some(subnet) = self.ipv6 else { return records };
        let replacements: HashMap<IpAddr, IpAddr> = plan::static_ipv6(endpoint)
            .map(|(ipv4, ipv6)| (subnet.derive_address(ipv4).into(), ipv6.into()))
            .collect();
        if replacements.is_empty() {
            return records;
        }
        let replace = |address: IpAddr| replacements.get(&address).copied().unwrap_or(address);
        let replaced = records.into_iter().map(|record| match record {
            (key, RecordValue::Address(address)) => (key, RecordValue::Address(replace(address))),
            (RecordKey::Reverse(address), value) => (RecordKey::Reverse(replace(address)), value),
            other => other,
        });
        replaced.collect()
    }

    /// Returns the tasks with running containers. If the network does not span nodes, only local tasks are included.
    fn running_backends<'e>(
        &self,
        endpoint: &'e EndpointAssignment,
        local_id: &str,
    ) -> impl Iterator<Item = (&'e Backend, IpAddr)> {
        let is_local = self.network.spec.as_ref().is_some_and(|spec| spec.is_confined_to_node());
        let is_reachable = move |b: &&Backend| !is_local || b.node_id == local_id;
        let has_container = |b: &&Backend| b.ready || b.starting || !b.names.is_empty();
        let running = endpoint.backends.iter().filter(has_container).filter(is_reachable);
        running.filter_map(|b| Some((b, b.address.parse().ok()?)))
    }

    fn add_name(&self, records: &mut UnscopedRecords, key: RecordKey, address: IpAddr) {
        records.extend(
            self.with_ipv6(address).map(|address| (key.clone(), RecordValue::Address(address))),
        );
    }

    fn add_reverse(&self, records: &mut UnscopedRecords, address: IpAddr, name: &str) {
        let value = || RecordValue::Name(normalize_name(name));
        records
            .extend(self.with_ipv6(address).map(|address| (RecordKey::Reverse(address), value())));
    }

    /// Returns the address and, if the network has IPv6 enabled, the corresponding IPv6 address.
    fn with_ipv6(&self, address: IpAddr) -> impl Iterator<Item = IpAddr> + use<> {
        let ipv6 = match (self.ipv6, address) {
            (Some(ipv6), IpAddr::V4(address)) => Some(IpAddr::V6(ipv6.derive_address(address))),
            _ => None,
        };
        std::iter::once(address).chain(ipv6)
    }
}

/// Returns the addresses of the node with the best claim among sorted `values`. Other nodes get no share of the traffic.
fn best_claim<'v>(values: impl Iterator<Item = &'v RecordValue>) -> Option<Claim> {
    let mut claims = values
        .filter_map(|value| match value {
            RecordValue::Claim(rank, node, address) => Some((*rank, node, *address)),
            _ => None,
        })
        .peekable();
    let (rank, owner, _) = *claims.peek()?;
    let addresses = claims.filter(|(_, node, _)| *node == owner).map(|(.., address)| address);
    Some(Claim { rank, addresses: addresses.collect() })
}

/// Adds SRV records that point to `host` for each declared port, by port number and, if set, by port name.
fn add_srv_records(
    records: &mut UnscopedRecords,
    endpoint: &EndpointAssignment,
    name: &str,
    host: &str,
) {
    for declared in &endpoint.declared_ports {
        let PortConfig { name: label, target, .. } = declared;
        let Ok(port) = u16::try_from(*target) else { continue };
        let protocol = port::protocol_name(declared.protocol());
        let labels = [target.to_string(), label.clone()];
        for label in labels.iter().filter(|label| !label.is_empty()) {
            let key = RecordKey::Srv(normalize_name(&format!("_{label}._{protocol}.{name}")));
            records.insert((key, RecordValue::Srv(SrvRecord { host: normalize_name(host), port })));
        }
    }
}

#[cfg(test)]
mod tests;
