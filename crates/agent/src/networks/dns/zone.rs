//! Computes a network's DNS records from the assignments, initially as a full zone and then as
//! incremental changes. Performs no I/O.
//!
//! Several services or tasks may contribute the same record, so records are reference counted. A
//! name changes only when a record is first added or its last reference is removed.
//!
//! An *endpoint* is a service on one network, and its *backends* are its tasks. Its records are
//! computed in *parts*, one for the service and one for each backend. The *scope* of a record is
//! the set of containers that can resolve it: those of one stack, or all.

mod part;
mod visibility;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use swarm_api::id::{Id, IdBuf};
use swarm_api::network::port;
use swarm_api::{Backend, EndpointAssignment, NetworkAssignment, Node, PortConfig};
use swarm_dns::FALLBACK_STACK;
use swarm_dns::{Claim, SrvRecord, Zone, ZoneChange, normalize_name};
use swarm_overlay_net::Ipv6Subnet;

use self::part::Part;
use self::visibility::Visibility;
use crate::assignment::Assignments;
use crate::networks::plan;

/// Scope of the records that every container on the network can resolve.
const ALL_STACKS: Option<&str> = None;
/// Rank of the claims of local containers, which win over all others.
const BEST_RANK: u64 = 0;

/// DNS records of one network, as last sent to the DNS server.
#[derive(Debug)]
pub struct NetworkRecords {
    network: Arc<NetworkAssignment>,
    ipv6: Option<Ipv6Subnet>,
    /// Assignments from which the records were computed, by endpoint ID.
    endpoints: HashMap<String, Arc<EndpointAssignment>>,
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

/// Stack that can resolve the record (`None` for all containers) and the record key.
type ScopedKey = (Option<String>, RecordKey);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum RecordKey {
    /// Name of a service or a task.
    Name(String),
    /// Container hostname. Used only if no service has the same name.
    Host(String),
    /// Name of a removed service or hostname of a stopping container. Used only if the name is
    /// otherwise unused.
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
    /// An attached container's claim to a name: its rank, node ID and address. The lowest rank
    /// wins, so the best claim sorts first.
    Claim(u64, IdBuf<Node>, IpAddr),
}

impl NetworkRecords {
    /// Computes the full zone of `network` on node `local_id`. The returned state is used to
    /// compute later changes.
    pub fn new(
        assignments: &Assignments,
        network: &Arc<NetworkAssignment>,
        local_id: &Id<Node>,
    ) -> (Self, Zone) {
        let mut records = Self {
            network: network.clone(),
            ipv6: plan::ipv6_subnet(network).ok().flatten(),
            endpoints: HashMap::new(),
            entries: HashMap::new(),
        };

        let mut zone = Zone::new(&network.name);
        // The zone is not authoritative for the subnets of a LAN, which contain hosts outside the
        // cluster.
        if !plan::driver(network).is_lan() {
            let subnets = std::iter::once(&network.subnet)
                .chain(&network.extra_subnets)
                .chain([&network.subnet6]);
            for subnet in subnets.filter_map(|subnet| subnet.parse().ok()) {
                zone.insert_subnet(subnet);
            }
        }

        zone.apply(records.compute_change(assignments, local_id));
        (records, zone)
    }

    /// Computes the changes since the previous call.
    pub fn update(
        &mut self,
        assignments: &Assignments,
        network: &Arc<NetworkAssignment>,
        local_id: &Id<Node>,
    ) -> ZoneUpdate {
        if Arc::ptr_eq(&self.network, network) || self.network == *network {
            return ZoneUpdate::Change(self.compute_change(assignments, local_id));
        }

        let (records, zone) = Self::new(assignments, network, local_id);
        *self = records;
        ZoneUpdate::Full(zone)
    }

    /// Updates the records from the endpoints that changed, and returns the names that this
    /// affects.
    fn compute_change(&mut self, assignments: &Assignments, local_id: &Id<Node>) -> ZoneChange {
        // The ingress network does not provide service discovery.
        if self.network.spec.as_ref().is_some_and(|spec| spec.ingress) {
            return ZoneChange::default();
        }

        let mut modified = BTreeSet::new();
        let mut endpoint_count = 0;
        for (id, endpoint) in &assignments.endpoints {
            if endpoint.network_id() != self.network.id() {
                continue;
            }
            endpoint_count += 1;

            let existing = self.endpoints.get(id);
            if existing.is_some_and(|existing| Arc::ptr_eq(existing, endpoint)) {
                continue;
            }

            let old = self.endpoints.insert(id.clone(), endpoint.clone());
            let new = self.service_part(endpoint, local_id);
            let (removed, added) = match &old {
                Some(old) => self.service_part(old, local_id).diff(new),
                None => (Vec::new(), new.all()),
            };
            // Add before removing, so that the count of a record that both versions have never
            // drops to zero, which would mark it as modified.
            self.add_records(added, local_id, &mut modified);
            self.remove_records(removed, local_id, &mut modified);
        }

        // Every assigned endpoint is in `self.endpoints` now. If it has more entries than that,
        // some endpoints were removed from the assignments.
        if self.endpoints.len() > endpoint_count {
            let removed: Vec<String> = self
                .endpoints
                .keys()
                .filter(|id| !assignments.endpoints.contains_key(*id))
                .cloned()
                .collect();
            for id in removed {
                let Some(old) = self.endpoints.remove(&id) else { continue };
                let parts = self.service_part(&old, local_id).all();
                self.remove_records(parts, local_id, &mut modified);
            }
        }

        self.change_for(modified)
    }

    /// Returns the part of an endpoint that stands for the service itself.
    fn service_part<'e>(&self, endpoint: &'e EndpointAssignment, local_id: &Id<Node>) -> Part<'e> {
        let has_ready = endpoint
            .backends
            .iter()
            .any(|backend| backend.ready && self.running_address(backend, local_id).is_some());
        Part { endpoint, backend: None, has_ready }
    }

    /// Increments the reference counts of the records of `parts`, and adds the keys of new records
    /// to `modified`.
    fn add_records(
        &mut self,
        parts: Vec<Part<'_>>,
        local_id: &Id<Node>,
        modified: &mut BTreeSet<ScopedKey>,
    ) {
        for part in parts {
            for (key, value) in self.scoped_records(part, local_id) {
                let count = self.entries.entry(key.clone()).or_default().entry(value).or_default();
                *count += 1;
                if *count == 1 {
                    modified.insert(key);
                }
            }
        }
    }

    /// Decrements the reference counts of the records of `parts`, and adds the keys of removed
    /// records to `modified`.
    fn remove_records(
        &mut self,
        parts: Vec<Part<'_>>,
        local_id: &Id<Node>,
        modified: &mut BTreeSet<ScopedKey>,
    ) {
        for part in parts {
            for (key, value) in self.scoped_records(part, local_id) {
                let Some(values) = self.entries.get_mut(&key) else { continue };
                if let Some(count) = values.get_mut(&value)
                    && *count > 1
                {
                    *count -= 1;
                    continue;
                }

                values.remove(&value);
                if values.is_empty() {
                    self.entries.remove(&key);
                }
                modified.insert(key);
            }
        }
    }

    /// Returns the current records of the modified entries.
    fn change_for(&self, modified: BTreeSet<ScopedKey>) -> ZoneChange {
        let mut common = ZoneChange::default();
        let mut by_stack: BTreeMap<String, ZoneChange> = BTreeMap::new();
        for entry in modified {
            let values = self.entries.get(&entry).map(BTreeMap::keys);
            let (stack, key) = entry;
            let change = match &stack {
                Some(stack) => by_stack.entry(stack.clone()).or_default(),
                None => &mut common,
            };

            // `None` removes the name from the zone.
            match key {
                RecordKey::Name(name) | RecordKey::Host(name) | RecordKey::Fallback(name) => {
                    let addresses = self.addresses(stack.as_deref(), &name);
                    change.names.push((name, addresses));
                }
                RecordKey::Attached(name) => {
                    change.attached.push((name, values.and_then(best_claim)))
                }
                RecordKey::Reverse(address) => {
                    change.reverse.push((address, values.and_then(first_name)))
                }
                RecordKey::Srv(name) => change.servers.push((name, values.map(srv_records))),
            }
        }

        ZoneChange { stacks: by_stack.into_iter().collect(), ..common }
    }

    /// Returns the addresses of a name. Service and task names take precedence over hostnames, and
    /// hostnames over fallback names.
    fn addresses(&self, stack: Option<&str>, name: &str) -> Option<Vec<IpAddr>> {
        let stack = stack.map(str::to_owned);
        let by_precedence = [RecordKey::Name, RecordKey::Host, RecordKey::Fallback];
        let values = by_precedence.into_iter().find_map(|to_key| {
            let key: ScopedKey = (stack.clone(), to_key(name.to_owned()));
            self.entries.get(&key)
        })?;

        let addresses = values.keys().filter_map(|value| match value {
            RecordValue::Address(address) => Some(*address),
            _ => None,
        });
        Some(addresses.collect())
    }

    /// Returns the records of a part in each scope: visible to all containers, visible to its own
    /// stack, and visible only as a fallback.
    fn scoped_records(&self, part: Part<'_>, local_id: &Id<Node>) -> ScopedRecords {
        let endpoint = part.endpoint;
        let task = match part.backend {
            Some(backend) => match self.running_address(backend, local_id) {
                Some(address) => Some((backend, address)),
                None => return ScopedRecords::new(),
            },
            None => None,
        };

        // An endpoint without a service holds attached containers.
        if endpoint.service_name.is_empty() {
            return match task {
                Some((container, address)) => self.attached_records(container, address, local_id),
                None => ScopedRecords::new(),
            };
        }

        let visibility = Visibility::new(endpoint, &self.network);
        let exported = self.visible_records(part, task, &|name| visibility.is_exported(name));
        let mut records: ScopedRecords = in_scope(ALL_STACKS, exported).collect();

        if !endpoint.stack.is_empty() {
            // The service's own stack can resolve all of its names.
            let all = self.visible_records(part, task, &|_name| true);
            records.extend(in_scope(Some(&endpoint.stack), all));
        }
        if endpoint.dns_scoped {
            let fallback = self.visible_records(part, task, &|name| visibility.is_fallback(name));
            records.extend(in_scope(Some(FALLBACK_STACK), fallback));
        }
        records
    }

    /// Returns the records of `task` at its address, or those of the service if there is no task.
    fn visible_records(
        &self,
        part: Part<'_>,
        task: Option<(&Backend, IpAddr)>,
        is_visible: &dyn Fn(&str) -> bool,
    ) -> UnscopedRecords {
        match task {
            Some((task, address)) => self.task_records(part, task, address, is_visible),
            None => self.service_records(part.endpoint, is_visible),
        }
    }

    /// Returns the records of an attached container. If several containers claim a name, those on
    /// node `local_id` win, followed by the oldest claim.
    fn attached_records(
        &self,
        container: &Backend,
        address: IpAddr,
        local_id: &Id<Node>,
    ) -> ScopedRecords {
        let mut records = UnscopedRecords::new();
        self.add_reverse(&mut records, address, &container.task_name);

        let is_local = container.node_id() == local_id;
        let rank = if is_local { BEST_RANK } else { container.claimed_at };
        let local_names: &[String] = if is_local { &container.local_names } else { &[] };
        for name in container.names.iter().chain(local_names) {
            let key = RecordKey::Attached(normalize_name(name));
            for address in self.with_ipv6(address) {
                let claim = RecordValue::Claim(rank, container.node_id().to_owned(), address);
                records.insert((key.clone(), claim));
            }
        }

        in_scope(ALL_STACKS, records).collect()
    }

    /// Returns the records that a service has regardless of its tasks. Its name and aliases resolve
    /// to the virtual IP.
    fn service_records(
        &self,
        endpoint: &EndpointAssignment,
        is_visible: &dyn Fn(&str) -> bool,
    ) -> UnscopedRecords {
        let mut records = UnscopedRecords::new();
        let virtual_ip: Option<IpAddr> = endpoint.virtual_ip.parse().ok();

        for name in service_names(endpoint).filter(|name| is_visible(name)) {
            records.insert((service_key(endpoint, name), RecordValue::Exists));
            records.insert((service_key(endpoint, &format!("tasks.{name}")), RecordValue::Exists));
            if let Some(address) = virtual_ip {
                self.add_name(&mut records, service_key(endpoint, name), address);
                add_srv_records(&mut records, endpoint, name, name);
            }
        }

        if let Some(address) = virtual_ip {
            self.add_reverse(&mut records, address, &endpoint.service_name);
        }
        records
    }

    /// Returns a task's records. Without a virtual IP, the service's names resolve to the eligible
    /// tasks. Tasks are resolvable as soon as they start, because clustered applications need to
    /// discover their peers before becoming ready.
    fn task_records(
        &self,
        Part { endpoint, has_ready, .. }: Part<'_>,
        task: &Backend,
        address: IpAddr,
        is_visible: &dyn Fn(&str) -> bool,
    ) -> UnscopedRecords {
        let mut records = UnscopedRecords::new();
        let is_stopping = !task.ready && !task.starting;
        let has_virtual_ip = endpoint.virtual_ip.parse::<IpAddr>().is_ok();
        let serves_service_name = !has_virtual_ip && plan::is_eligible(task, has_ready);

        if !is_stopping {
            for name in service_names(endpoint).filter(|name| is_visible(name)) {
                let tasks_name = format!("tasks.{name}");
                self.add_name(&mut records, service_key(endpoint, &tasks_name), address);
                add_srv_records(&mut records, endpoint, &tasks_name, &task.task_name);

                if serves_service_name {
                    self.add_name(&mut records, service_key(endpoint, name), address);
                    add_srv_records(&mut records, endpoint, name, &task.task_name);
                }
            }
        }

        if is_visible(&endpoint.service_name) {
            self.add_name(&mut records, RecordKey::Name(normalize_name(&task.task_name)), address);
        }
        self.add_reverse(&mut records, address, &task.task_name);

        // Another task may already use the hostname of a stopping task.
        let is_fallback = is_stopping || endpoint.pending_delete;
        let host_key = if is_fallback { RecordKey::Fallback } else { RecordKey::Host };
        for name in task.names.iter().filter(|name| is_visible(name)) {
            self.add_name(&mut records, host_key(normalize_name(name)), address);
        }

        self.with_static_ipv6(task, records)
    }

    /// Replaces the derived IPv6 address of a task with its static one.
    fn with_static_ipv6(&self, task: &Backend, records: UnscopedRecords) -> UnscopedRecords {
        let (Some(subnet), Some((ipv4, ipv6))) = (self.ipv6, plan::static_ipv6(task)) else {
            return records;
        };

        let derived = IpAddr::V6(subnet.derive_address(ipv4));
        let replaced = records.into_iter().map(|record| match record {
            (key, RecordValue::Address(address)) if address == derived => {
                (key, RecordValue::Address(ipv6.into()))
            }
            (RecordKey::Reverse(address), value) if address == derived => {
                (RecordKey::Reverse(ipv6.into()), value)
            }
            other => other,
        });
        replaced.collect()
    }

    /// Returns the address of a task with a running container. If the network does not span nodes,
    /// the task must be local.
    fn running_address(&self, task: &Backend, local_id: &Id<Node>) -> Option<IpAddr> {
        // A stopping task is neither ready nor starting, but still has its hostnames.
        let has_container = task.ready || task.starting || !task.names.is_empty();
        let is_confined = self.network.spec.as_ref().is_some_and(|spec| spec.is_confined_to_node());
        if !has_container || (is_confined && task.node_id() != local_id) {
            return None;
        }
        task.address.parse().ok()
    }

    fn add_name(&self, records: &mut UnscopedRecords, key: RecordKey, address: IpAddr) {
        for address in self.with_ipv6(address) {
            records.insert((key.clone(), RecordValue::Address(address)));
        }
    }

    fn add_reverse(&self, records: &mut UnscopedRecords, address: IpAddr, name: &str) {
        for address in self.with_ipv6(address) {
            records.insert((RecordKey::Reverse(address), RecordValue::Name(normalize_name(name))));
        }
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

/// Returns the name and the aliases of a service.
fn service_names(endpoint: &EndpointAssignment) -> impl Iterator<Item = &String> {
    std::iter::once(&endpoint.service_name).chain(&endpoint.aliases)
}

/// Returns the key of one of a service's names.
fn service_key(endpoint: &EndpointAssignment, name: &str) -> RecordKey {
    let name = normalize_name(name);
    if endpoint.pending_delete { RecordKey::Fallback(name) } else { RecordKey::Name(name) }
}

/// Returns the addresses of the node with the best claim among sorted `values`. Other nodes get no
/// share of the traffic.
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

fn first_name<'v>(mut values: impl Iterator<Item = &'v RecordValue>) -> Option<String> {
    match values.next()? {
        RecordValue::Name(name) => Some(name.clone()),
        _ => None,
    }
}

fn srv_records<'v>(values: impl Iterator<Item = &'v RecordValue>) -> Vec<SrvRecord> {
    let mut records = Vec::new();
    for value in values {
        if let RecordValue::Srv(record) = value {
            records.push(record.clone());
        }
    }
    records
}

/// Restricts `records` to the containers of `stack`, or to no particular stack if it is `None`.
fn in_scope(
    stack: Option<&str>,
    records: UnscopedRecords,
) -> impl Iterator<Item = (ScopedKey, RecordValue)> {
    records
        .into_iter()
        // Reverse lookups only use the common zone.
        .filter(move |(key, _)| stack.is_none() || !matches!(key, RecordKey::Reverse(_)))
        .map(move |(key, value)| ((stack.map(str::to_owned), key), value))
}

/// Adds SRV records that point to `host` for each declared port, by port number and, if set, by
/// port name.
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
