//! Works out the names of a network from the assignments: at first all of them, later what has changed. Pure.
//!
//! Each service contributes records. Several services may contribute the same one, so records are counted, and a name changes
//! only when its last record goes or its first one comes.

mod visibility;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use swarm_api::{Backend, Driver, EndpointAssignment, NetworkAssignment, PortConfig, port};
use swarm_dns::FALLBACK_STACK;
use swarm_dns::{Change, Claim, Server, Zone, normalised};
use swarm_overlay_net::Ipv6Subnet;

use self::visibility::Visibility;
use crate::assignment::Assignments;
use crate::networks::plan;

/// The names of one network as the resolver has them.
#[derive(Debug)]
pub struct NetworkNames {
    network: Arc<NetworkAssignment>,
    six: Option<Ipv6Subnet>,
    /// By id of the endpoint, its assignment and the records that it contributes.
    services: HashMap<String, (Arc<EndpointAssignment>, Records)>,
    /// All records, each with the number of services that contribute it.
    entries: HashMap<Entry, BTreeMap<Value, usize>>,
}

/// What the resolver must be sent.
#[derive(Debug, PartialEq)]
pub enum ZoneUpdate {
    /// All names.
    Full(Zone),
    /// The names that have changed, which may be none.
    Change(Change),
}

type Records = BTreeSet<(Entry, Value)>;
/// Records without the stack that they are for.
type ServiceRecords = BTreeSet<(Key, Value)>;

/// The stack whose containers see the record, or an empty text for all containers; and the key.
type Entry = (String, Key);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Key {
    /// Name of a service or a task.
    Name(String),
    /// Hostname of a container. It counts if no service has the name.
    Host(String),
    /// Name of a removed service, or hostname of a container that is about to stop. It counts if nobody else has the name.
    Former(String),
    /// Name of an attached container. The resolver uses it only if no service or task has the name.
    Attached(String),
    /// An address, for reverse lookups.
    Owner(IpAddr),
    /// Name of an SRV record.
    Server(String),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Value {
    /// The name exists. Without any address, the answer is empty.
    Known,
    Address(IpAddr),
    Name(String),
    Server(Server),
    /// Rank, node ID and address of an attached container. The best claim sorts first.
    Claim(u64, String, IpAddr),
}

impl NetworkNames {
    /// Works out all names of `network` on node `own`. Later changes are worked out from the returned state.
    pub fn new(set: &Assignments, network: &Arc<NetworkAssignment>, own: &str) -> (Self, Zone) {
        let mut names = Self {
            network: network.clone(),
            six: plan::six(network).ok().flatten(),
            services: HashMap::new(),
            entries: HashMap::new(),
        };
        let mut zone = Zone::new(&network.name);
        // A macvlan network has hosts that the cluster does not know, so the zone does not answer for its subnets.
        if plan::driver(network) != Driver::Macvlan {
            let subnets = std::iter::once(&network.subnet).chain(&network.more_subnets);
            let subnets = subnets.chain([&network.subnet6]);
            subnets.filter_map(|s| s.parse().ok()).for_each(|subnet| zone.insert_subnet(subnet));
        }
        zone.apply(names.change(set, own));
        (names, zone)
    }

    /// Works out what has changed since the last call.
    pub fn update(
        &mut self,
        set: &Assignments,
        network: &Arc<NetworkAssignment>,
        own: &str,
    ) -> ZoneUpdate {
        if Arc::ptr_eq(&self.network, network) || self.network == *network {
            return ZoneUpdate::Change(self.change(set, own));
        }
        let (names, zone) = Self::new(set, network, own);
        *self = names;
        ZoneUpdate::Full(zone)
    }

    fn change(&mut self, set: &Assignments, own: &str) -> Change {
        // Services that share only the ingress network do not know each other.
        if self.network.spec.as_ref().is_some_and(|spec| spec.ingress) {
            return Change::default();
        }
        let (mut touched, mut count) = (BTreeSet::new(), 0);
        for (id, endpoint) in &set.endpoints {
            if endpoint.network_id != self.network.id {
                continue;
            }
            count += 1;
            let known = self.services.get(id);
            if known.is_some_and(|(known, _)| Arc::ptr_eq(known, endpoint)) {
                continue;
            }
            let new = self.records(endpoint, own);
            let (_, old) = self.services.remove(id).unwrap_or_default();
            self.replace(&old, &new, &mut touched);
            self.services.insert(id.clone(), (endpoint.clone(), new));
        }
        if self.services.len() > count {
            let gone = self.services.keys().filter(|id| !set.endpoints.contains_key(*id));
            for id in gone.cloned().collect::<Vec<_>>() {
                let (_, old) = self.services.remove(&id).unwrap_or_default();
                self.replace(&old, &Records::new(), &mut touched);
            }
        }
        self.current(touched)
    }

    fn replace(&mut self, old: &Records, new: &Records, touched: &mut BTreeSet<Entry>) {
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
            touched.insert(key.clone());
        }
        for (key, value) in new.difference(old) {
            let values = self.entries.entry(key.clone()).or_default();
            *values.entry(value.clone()).or_default() += 1;
            touched.insert(key.clone());
        }
    }

    /// The present records of the entries that were touched.
    fn current(&self, touched: BTreeSet<Entry>) -> Change {
        let mut changes: BTreeMap<String, Change> = BTreeMap::new();
        for entry in touched {
            let values = self.entries.get(&entry).map(BTreeMap::keys);
            let (stack, key) = entry;
            let addresses = |name: &String| self.addresses(&stack, name);
            let named = match &key {
                Key::Name(name) | Key::Host(name) | Key::Former(name) => addresses(name),
                Key::Attached(_) | Key::Owner(_) | Key::Server(_) => None,
            };
            let change = changes.entry(stack).or_default();
            match key {
                Key::Name(name) | Key::Host(name) | Key::Former(name) => {
                    change.names.push((name, named));
                }
                Key::Attached(name) => change.attached.push((name, values.and_then(best_claim))),
                Key::Owner(address) => {
                    let name = values.and_then(|mut names| match names.next() {
                        Some(Value::Name(name)) => Some(name.clone()),
                        _ => None,
                    });
                    change.reverse.push((address, name));
                }
                Key::Server(name) => {
                    let servers = values.map(|servers| {
                        let servers = servers.filter_map(|value| match value {
                            Value::Server(server) => Some(server.clone()),
                            _ => None,
                        });
                        servers.collect()
                    });
                    change.servers.push((name, servers));
                }
            }
        }
        let common = changes.remove("").unwrap_or_default();
        Change { stacks: changes.into_iter().collect(), ..common }
    }

    fn addresses(&self, stack: &str, name: &str) -> Option<Vec<IpAddr>> {
        let of =
            |key: fn(String) -> Key| self.entries.get(&(stack.to_owned(), key(name.to_owned())));
        let known = of(Key::Name).or_else(|| of(Key::Host)).or_else(|| of(Key::Former))?;
        let addresses = known.keys().filter_map(|value| match value {
            Value::Address(address) => Some(*address),
            _ => None,
        });
        Some(addresses.collect())
    }

    /// Returns the records of a service for each audience: its own stack, all containers, and as a fallback.
    fn records(&self, endpoint: &EndpointAssignment, own: &str) -> Records {
        if endpoint.service_name.is_empty() {
            return self.attached_records(endpoint, own);
        }
        let visibility = Visibility::of(endpoint, &self.network);
        let mut records = Records::new();
        let mut add = |audience: &str, is_visible: &dyn Fn(&str) -> bool| {
            for (key, value) in self.service_records(endpoint, own, is_visible) {
                // Reverse lookups are answered from the common zone only.
                if audience.is_empty() || !matches!(key, Key::Owner(_)) {
                    records.insert(((audience.to_owned(), key), value));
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

    /// Returns the records of one node's attached containers. Those of node `own` rank first, the others by age of the claim.
    fn attached_records(&self, endpoint: &EndpointAssignment, own: &str) -> Records {
        let mut records = ServiceRecords::new();
        for (container, address) in self.running(endpoint, own) {
            self.add_owner(&mut records, address, &container.task_name);
            let is_local = container.node_id == own;
            let rank = if is_local { 0 } else { container.claimed_at };
            let local_names = container.local_names.iter().filter(|_| is_local);
            for name in container.names.iter().chain(local_names) {
                let claim = |address| Value::Claim(rank, container.node_id.clone(), address);
                let key = Key::Attached(normalised(name));
                records.extend(self.both(address).map(|address| (key.clone(), claim(address))));
            }
        }
        records.into_iter().map(|(key, value)| ((String::new(), key), value)).collect()
    }

    /// The name and the aliases of a service lead to its virtual address, or without one to the tasks that take requests. Each
    /// task has a name of its own too. A task is found as soon as it has started, before it is ready: programs that form a
    /// cluster wait for each other.
    fn service_records(
        &self,
        endpoint: &EndpointAssignment,
        own: &str,
        is_visible: &dyn Fn(&str) -> bool,
    ) -> ServiceRecords {
        let mut records = ServiceRecords::new();
        let virtual_ip: Option<IpAddr> = endpoint.virtual_ip.parse().ok();
        let named: fn(String) -> Key =
            if endpoint.pending_delete { Key::Former } else { Key::Name };
        let running = self.running(endpoint, own);
        let (tasks, stopping): (Vec<_>, Vec<_>) =
            running.partition(|(task, _)| task.ready || task.starting);
        let takers: Vec<IpAddr> = plan::takers(tasks.iter().map(|(task, _)| *task))
            .filter_map(|task| task.address.parse().ok())
            .collect();
        let names = std::iter::once(&endpoint.service_name).chain(&endpoint.aliases);
        for name in names.filter(|name| is_visible(name)) {
            let of_tasks = format!("tasks.{name}");
            records.extend([name, &of_tasks].map(|name| (named(normalised(name)), Value::Known)));
            if let Some(address) = virtual_ip {
                self.add_name(&mut records, named(normalised(name)), address);
                add_ports(&mut records, endpoint, name, name);
            }
            for (task, address) in &tasks {
                self.add_name(&mut records, named(normalised(&of_tasks)), *address);
                add_ports(&mut records, endpoint, &of_tasks, &task.task_name);
                if virtual_ip.is_none() && takers.contains(address) {
                    self.add_name(&mut records, named(normalised(name)), *address);
                    add_ports(&mut records, endpoint, name, &task.task_name);
                }
            }
        }
        if let Some(address) = virtual_ip {
            self.add_owner(&mut records, address, &endpoint.service_name);
        }
        // Another task may already have the hostname of one that is about to stop.
        let host: fn(String) -> Key = if endpoint.pending_delete { named } else { Key::Host };
        let tasks = tasks.into_iter().map(|task| (task, host));
        let stopping = stopping.into_iter().map(|task| (task, Key::Former as fn(String) -> Key));
        for ((task, address), host) in tasks.chain(stopping) {
            if is_visible(&endpoint.service_name) {
                self.add_name(&mut records, Key::Name(normalised(&task.task_name)), address);
            }
            self.add_owner(&mut records, address, &task.task_name);
            for name in task.names.iter().filter(|name| is_visible(name)) {
                self.add_name(&mut records, host(normalised(name)), address);
            }
        }
        records
    }

    /// Tasks whose containers run. On a bridge, only those of this node can be reached.
    fn running<'e>(
        &self,
        endpoint: &'e EndpointAssignment,
        own: &str,
    ) -> impl Iterator<Item = (&'e Backend, IpAddr)> {
        let is_bridge = plan::driver(&self.network) == Driver::Bridge;
        let is_reached = move |b: &&Backend| !is_bridge || b.node_id == own;
        let has_container = |b: &&Backend| b.ready || b.starting || !b.names.is_empty();
        let running = endpoint.backends.iter().filter(has_container).filter(is_reached);
        running.filter_map(|b| Some((b, b.address.parse().ok()?)))
    }

    fn add_name(&self, records: &mut ServiceRecords, key: Key, address: IpAddr) {
        records.extend(self.both(address).map(|address| (key.clone(), Value::Address(address))));
    }

    fn add_owner(&self, records: &mut ServiceRecords, address: IpAddr, name: &str) {
        let value = || Value::Name(normalised(name));
        records.extend(self.both(address).map(|address| (Key::Owner(address), value())));
    }

    /// The address, and the IPv6 address that belongs to it if the network has IPv6.
    fn both(&self, address: IpAddr) -> impl Iterator<Item = IpAddr> + use<> {
        let six = match (self.six, address) {
            (Some(six), IpAddr::V4(address)) => Some(IpAddr::V6(six.address_of(address))),
            _ => None,
        };
        std::iter::once(address).chain(six)
    }
}

/// Returns the addresses of the node with the best claim among sorted `values`. Other nodes get no share of the traffic.
fn best_claim<'v>(values: impl Iterator<Item = &'v Value>) -> Option<Claim> {
    let mut claims = values
        .filter_map(|value| match value {
            Value::Claim(rank, node, address) => Some((*rank, node, *address)),
            _ => None,
        })
        .peekable();
    let (rank, owner, _) = *claims.peek()?;
    let addresses = claims.filter(|(_, node, _)| *node == owner).map(|(.., address)| address);
    Some(Claim { rank, addresses: addresses.collect() })
}

/// Each port that the service is known to have answers at `host`: by its name if it has one, and always by its number.
fn add_ports(records: &mut ServiceRecords, endpoint: &EndpointAssignment, name: &str, host: &str) {
    for known in &endpoint.known_ports {
        let PortConfig { name: label, target, .. } = known;
        let Ok(port) = u16::try_from(*target) else { continue };
        let protocol = port::protocol_name(known.protocol());
        let labels = [target.to_string(), label.clone()];
        for label in labels.iter().filter(|label| !label.is_empty()) {
            let key = Key::Server(normalised(&format!("_{label}._{protocol}.{name}")));
            records.insert((key, Value::Server(Server { host: normalised(host), port })));
        }
    }
}

#[cfg(test)]
mod tests;
