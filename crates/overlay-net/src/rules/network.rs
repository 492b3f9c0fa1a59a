//! The rules of one network's namespace: virtual addresses and published ports lead to backends, and connections whose replies
//! must come back this way are given an address of this node. What only the ingress network has is in `ingress`.

mod delta;
mod ingress;
mod ipv6;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use self::delta::{Delta, SetDelta};
pub(crate) use self::ingress::UPLINK_ZONE;
use super::{ADDRESS_PORT, PROTOCOL_PORT, address_port, protocol_port};
use crate::map_diff::differences;
use crate::naming::UPLINK_PEER;
use crate::netfilter::batch::{Batch, Data, DataType, Element, Hook, IPV4_ADDR, VERDICT};
use crate::netfilter::rule::Rule;
use crate::netlink::link::Mac;
use crate::table::{Balance, Ipv6Subnet, Policy, Protocol};

/// Leads each virtual address to its chain.
const VIPS: &str = "vips";
/// Leads each port that the cluster publishes to its chain.
const INGRESS: &str = "ingress";
/// Leads each port that the host publishes for one container to that container.
const HOST: &str = "host";
/// The set of backends, each as a pair of the same address twice.
const HAIRPIN: &str = "hairpin";

const ADDRESS_ADDRESS: DataType = IPV4_ADDR.concat(IPV4_ADDR);

const PREROUTING: Hook =
    Hook { kind: "nat", point: libc::NF_INET_PRE_ROUTING, priority: libc::NF_IP_PRI_NAT_DST };
const CLAMP: Hook =
    Hook { kind: "filter", point: libc::NF_INET_FORWARD, priority: libc::NF_IP_PRI_MANGLE };
const POSTROUTING: Hook =
    Hook { kind: "nat", point: libc::NF_INET_POST_ROUTING, priority: libc::NF_IP_PRI_NAT_SRC };

/// What a network's rules depend on. Two equal values mean equal rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NetworkRules {
    pub base: Base,
    /// The backends that new connections are distributed over.
    pub services: BTreeMap<Frontend, Backends>,
    /// Ports that the host sends here for one container.
    pub host: BTreeMap<(Protocol, u16), (Ipv4Addr, u16)>,
    /// Of the ingress network: the zones of connections that other nodes send, by the hardware address of the node.
    pub zones: BTreeMap<Mac, u16>,
    /// Of the ingress network: containers that may reply to the outside, and not begin connections there.
    pub internal: BTreeSet<Ipv4Addr>,
}

/// The part whose change replaces the whole table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Base {
    pub subnets: Vec<Ipv4Net>,
    pub ipv6: Option<Ipv6Subnet>,
    pub node_address: Ipv4Addr,
    /// The network's end of its uplink, when it has one.
    pub uplink: Option<Ipv4Addr>,
    /// Of the ingress network: the link to the other nodes.
    pub ingress: Option<String>,
    /// Of a network of the node's own: the containers' gateway, and the host's address that answers there.
    pub gateway: Option<(Ipv4Addr, Ipv4Addr)>,
}

/// What a client connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Frontend {
    Vip(Ipv4Addr),
    Port(Protocol, u16),
}

/// The containers that answer, on `port` when it differs from what the client asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Backends {
    pub addresses: Vec<Ipv4Addr>,
    pub port: Option<u16>,
    pub balance: Balance,
}

impl NetworkRules {
    /// The whole table, replacing what is there.
    pub fn replace(&self) -> Batch {
        let mut batch = Batch::new();
        batch.reset_table();
        batch.set(VIPS, IPV4_ADDR, Some(VERDICT));
        batch.set(INGRESS, PROTOCOL_PORT, Some(VERDICT));
        batch.set(HOST, PROTOCOL_PORT, Some(ADDRESS_PORT));
        batch.set(HAIRPIN, ADDRESS_ADDRESS, None);
        if self.base.ingress.is_some() {
            ingress::sets(&mut batch);
        }
        self.base.chains(&mut batch);
        ipv6::replace(&mut batch, self);
        let base = self.base.clone();
        self.add_diff(&Self { base, ..Self::default() }, &mut batch);
        batch
    }

    /// The transaction that turns the rules of `old` into these.
    pub fn diff(&self, old: &Self) -> Batch {
        if self.base != old.base {
            return self.replace();
        }
        let mut batch = Batch::new();
        self.add_diff(old, &mut batch);
        batch
    }

    fn add_diff(&self, old: &Self, batch: &mut Batch) {
        let delta = Delta::between(&old.services, &self.services);
        update_services(batch, &delta);
        update_host_ports(batch, &old.host, &self.host);
        update_hairpin(batch, &delta.backends);
        ingress::update(batch, old, self);
        if let Some(subnet) = self.base.ipv6 {
            ipv6::update(batch, subnet, &delta);
        }
    }
}

impl Default for Base {
    fn default() -> Self {
        let unspecified = Ipv4Addr::UNSPECIFIED;
        Self {
            subnets: vec![],
            ipv6: None,
            node_address: unspecified,
            uplink: None,
            ingress: None,
            gateway: None,
        }
    }
}

impl Base {
    fn chains(&self, batch: &mut Batch) {
        clamp_mss(batch);
        batch.chain("prerouting", Some(PREROUTING));
        batch.chain("postrouting", Some(POSTROUTING));
        let from_host = || Rule::new().iifname(UPLINK_PEER);
        if let Some(uplink) = self.uplink {
            // What the host sends to a container's own address goes there, whatever port it is for.
            let published = || from_host().daddr_in(uplink.into()).load_protocol_dport();
            batch.rule("prerouting", &published().vmap(INGRESS));
            batch.rule("prerouting", &published().dnat_to_map(HOST));
        }
        if let Some((gateway, host)) = self.gateway {
            batch.rule("prerouting", &Rule::new().daddr_in(gateway.into()).dnat_to(host, None));
        }
        batch.rule("prerouting", &Rule::new().load_daddr().vmap(VIPS));
        if let Some(uplink) = self.uplink {
            batch.rule("postrouting", &Rule::new().oifname(UPLINK_PEER).snat_to(uplink));
        }
        match &self.ingress {
            Some(trunk) => ingress::rules(batch, trunk),
            // A container replies to this node when its own route to the client leads elsewhere.
            None if self.uplink.is_some() => {
                for subnet in &self.subnets {
                    let client = from_host().saddr_in(*subnet);
                    batch.rule("postrouting", &client.snat_to(self.node_address));
                }
            }
            None => {}
        }
        // A container that reaches itself through a virtual address must not see its own address as the client's.
        let hairpin = Rule::new().ct_status_dnat().load_saddr_daddr().in_set(HAIRPIN);
        batch.rule("postrouting", &hairpin.snat_to(self.node_address));
    }
}

impl Frontend {
    fn chain(self) -> String {
        match self {
            Self::Vip(address) => format!("vip-{address}"),
            Self::Port(protocol, port) => format!("port-{protocol}-{port}"),
        }
    }

    fn map(self) -> &'static str {
        match self {
            Self::Vip(_) => VIPS,
            Self::Port(..) => INGRESS,
        }
    }

    fn element(self) -> Element {
        let key = match self {
            Self::Vip(address) => address.octets().to_vec(),
            Self::Port(protocol, port) => protocol_port(protocol, port).to_vec(),
        };
        (key, Data::Jump(self.chain()))
    }
}

impl Backends {
    fn rules(&self, batch: &mut Batch, chain: &str) {
        if self.addresses.is_empty() {
            batch.rule(chain, &Rule::new().tcp().reject_with_tcp_reset());
            batch.rule(chain, &Rule::new().reject());
            return;
        }
        // Both ends learn that their connection is not tracked any more.
        batch.rule(chain, &Rule::new().tcp_without_syn().reject_with_tcp_reset());
        if let Some(idle) = self.balance.idle {
            batch.rule(chain, &Rule::new().ct_timeout(&timeout_name(idle)));
        }
        if let [backend] = self.addresses.as_slice() {
            return batch.rule(chain, &Rule::new().dnat_to(*backend, self.port));
        }
        let (map, count) = (batch.indexed_map(&self.addresses), self.addresses.len());
        let selected = match self.balance.policy {
            Policy::RoundRobin => Rule::new().select_round_robin(count),
            Policy::Random => Rule::new().select_random(count),
            Policy::SourceHash => Rule::new().select_by_saddr(count),
        };
        batch.rule(chain, &selected.dnat_to_indexed(map, self.port));
        // At the moment when these rules are replaced, the kernel may find the map empty. A client whose packet is dropped
        // repeats it; a rejected one would give up.
        batch.rule(chain, &Rule::new().drop());
    }
}

/// The name of a timeout of silent connections.
fn timeout_name(seconds: u32) -> String {
    format!("idle-{seconds}")
}

/// Lets connections fit the route also when one of their ends does not know how little it carries.
fn clamp_mss(batch: &mut Batch) {
    batch.chain("clamp", Some(CLAMP));
    batch.rule("clamp", &Rule::new().clamp_mss());
}

type Services = BTreeMap<Frontend, Backends>;

fn update_services(batch: &mut Batch, delta: &Delta<'_>) {
    let (removed, added) = (delta.removed(), delta.added());
    delta.timeouts.added.iter().for_each(|idle| batch.timeout(&timeout_name(*idle), *idle));
    for map in [VIPS, INGRESS] {
        batch.delete_elements(map, &elements(&removed, map));
    }
    for frontend in &removed {
        batch.flush_chain(&frontend.chain());
        batch.delete_chain(&frontend.chain());
    }
    for (frontend, previous, current) in &delta.services {
        let Some(backends) = current else { continue };
        let chain = frontend.chain();
        match previous {
            Some(_) => batch.flush_chain(&chain),
            None => batch.chain(&chain, None),
        }
        backends.rules(batch, &chain);
    }
    for map in [VIPS, INGRESS] {
        batch.add_elements(map, &elements(&added, map));
    }
    delta.timeouts.removed.iter().for_each(|idle| batch.delete_timeout(&timeout_name(*idle)));
}

fn elements(frontends: &[Frontend], map: &str) -> Vec<Element> {
    let matching = frontends.iter().filter(|frontend| frontend.map() == map);
    matching.map(|frontend| frontend.element()).collect()
}

fn update_host_ports(
    batch: &mut Batch,
    old: &BTreeMap<(Protocol, u16), (Ipv4Addr, u16)>,
    new: &BTreeMap<(Protocol, u16), (Ipv4Addr, u16)>,
) {
    let element = |key: &(Protocol, u16), to: &(Ipv4Addr, u16)| -> Element {
        (protocol_port(key.0, key.1).to_vec(), Data::Value(address_port(to.0, to.1)))
    };
    let changed = || differences(old, new);
    let removed: Vec<_> =
        changed().filter_map(|(key, previous, _)| Some(element(key, previous?))).collect();
    let added: Vec<_> =
        changed().filter_map(|(key, _, current)| Some(element(key, current?))).collect();
    batch.delete_elements(HOST, &removed);
    batch.add_elements(HOST, &added);
}

fn update_hairpin(batch: &mut Batch, backends: &SetDelta<Ipv4Addr>) {
    let pair = |address: &Ipv4Addr| -> Element {
        let octets = address.octets();
        ([octets, octets].concat(), Data::None)
    };
    batch.delete_elements(HAIRPIN, &backends.removed.iter().map(pair).collect::<Vec<_>>());
    batch.add_elements(HAIRPIN, &backends.added.iter().map(pair).collect::<Vec<_>>());
}
