//! Rules for a network's namespace. Virtual IPs and published ports are translated to backends, and
//! connections are source-translated to a node address if their replies must return through this
//! node. Ingress-specific rules are in `ingress`.

mod delta;
mod ingress;
mod ipv6;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::Ipv4Net;

use self::delta::{ServiceDelta, SetDelta};
pub(crate) use self::ingress::UPLINK_ZONE;
use super::{ADDRESS_PORT, PROTOCOL_PORT, address_port, protocol_port};
use crate::host_alias;
use crate::map_diff::differences;
use crate::naming::UPLINK_PEER;
use crate::netfilter::batch::{Batch, DataType, Element, ElementData, Hook, IPV4_ADDR, VERDICT};
use crate::netfilter::rule::Rule;
use crate::netlink::link::Mac;
use crate::policy::PolicyRules;
use crate::table::{Balance, BalancePolicy, Ipv6Subnet, Protocol};

/// Verdict map from a virtual IP to its chain.
const VIPS_MAP: &str = "vips";
/// Verdict map from a routing mesh port to its chain.
const INGRESS_MAP: &str = "ingress";
/// Map from a host port to its container.
const HOST_PORTS_MAP: &str = "host";
/// Set of `(backend, backend)` address pairs, used to detect hairpin connections.
const HAIRPIN_SET: &str = "hairpin";

const ADDRESS_PAIR: DataType = IPV4_ADDR.concat(IPV4_ADDR);

const PREROUTING: Hook =
    Hook { kind: "nat", hook_number: libc::NF_INET_PRE_ROUTING, priority: libc::NF_IP_PRI_NAT_DST };
const CLAMP_HOOK: Hook =
    Hook { kind: "filter", hook_number: libc::NF_INET_FORWARD, priority: libc::NF_IP_PRI_MANGLE };
const FORWARD: Hook =
    Hook { kind: "filter", hook_number: libc::NF_INET_FORWARD, priority: libc::NF_IP_PRI_FILTER };
const POSTROUTING: Hook = Hook {
    kind: "nat",
    hook_number: libc::NF_INET_POST_ROUTING,
    priority: libc::NF_IP_PRI_NAT_SRC,
};

/// Inputs to a network's rules. Equal values produce identical rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NetworkRules {
    pub base: BaseConfig,
    /// Backends that receive new connections, keyed by frontend.
    pub services: BTreeMap<Frontend, Backends>,
    /// Host ports that forward to a single container.
    pub host_ports: BTreeMap<(Protocol, u16), (Ipv4Addr, u16)>,
    /// Conntrack zone of each peer, keyed by MAC address. Ingress network only.
    pub zones: BTreeMap<Mac, u16>,
    /// Containers that may reply to external clients but not initiate outbound connections. Ingress
    /// network only.
    pub internal_containers: BTreeSet<Ipv4Addr>,
    pub policy: PolicyRules,
}

/// Settings that require replacing the entire table when they change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BaseConfig {
    pub subnets: Vec<Ipv4Net>,
    pub ipv6: Option<Ipv6Subnet>,
    pub node_address: Ipv4Addr,
    /// Address of the network-side end of the uplink, if any.
    pub uplink: Option<Ipv4Addr>,
    /// Source address of IPv6 egress, if the network has it.
    pub uplink6: Option<Ipv6Addr>,
    /// Whether traffic to the host keeps the container's source address.
    pub is_routed: bool,
    /// Name of the trunk, the link to the other nodes. Set only for the ingress network.
    pub ingress_trunk: Option<String>,
    /// Gateway address and the host address that it is translated to. Node-local networks only.
    pub gateway_dnat: Option<(Ipv4Addr, Ipv4Addr)>,
    /// Source address of connections to the [`host_alias`] and to the gateway.
    pub host_alias_source: Option<Ipv4Addr>,
    /// Addresses that may exchange packets only through the uplink.
    pub isolated_range: Option<Ipv4Net>,
}

/// A destination that clients connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Frontend {
    Vip(Ipv4Addr),
    Port(Protocol, u16),
}

/// Backends of a frontend. `port` is set if the destination port is translated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Backends {
    pub addresses: Vec<Ipv4Addr>,
    pub port: Option<u16>,
    pub balance: Balance,
}

impl NetworkRules {
    /// Extends `batch` to replace its entire table.
    pub fn replacement_batch(&self, mut batch: Batch) -> Batch {
        batch.reset_table();

        batch.add_map(VIPS_MAP, IPV4_ADDR, VERDICT);
        batch.add_map(INGRESS_MAP, PROTOCOL_PORT, VERDICT);
        batch.add_map(HOST_PORTS_MAP, PROTOCOL_PORT, ADDRESS_PORT);
        batch.add_set(HAIRPIN_SET, ADDRESS_PAIR);
        if self.base.ingress_trunk.is_some() {
            ingress::add_sets(&mut batch);
        }

        self.base.add_chains(&mut batch);
        ipv6::add_base_table(&mut batch, self);

        // The table now has no services, host ports or peers, so add them as a difference.
        let empty = Self { base: self.base.clone(), ..Self::default() };
        self.add_diff(&empty, &mut batch);
        batch
    }

    /// Returns a batch that transforms the `old` rules into these rules, or `None` if the table must
    /// be replaced.
    pub fn diff_batch(&self, old: &Self) -> Option<Batch> {
        if self.base != old.base {
            return None;
        }

        let mut batch = Batch::new();
        self.add_diff(old, &mut batch);
        Some(batch)
    }

    fn add_diff(&self, old: &Self, batch: &mut Batch) {
        let delta = ServiceDelta::between(&old.services, &self.services);
        update_services(batch, &delta);
        update_host_ports(batch, &old.host_ports, &self.host_ports);
        update_hairpin(batch, &delta.backends);
        ingress::update(batch, old, self);
        self.policy.add_diff(&old.policy, batch);
        if let Some(subnet) = self.base.ipv6 {
            ipv6::update(batch, subnet, &delta);
        }
    }
}

impl Default for BaseConfig {
    fn default() -> Self {
        Self {
            subnets: vec![],
            ipv6: None,
            node_address: Ipv4Addr::UNSPECIFIED,
            uplink: None,
            uplink6: None,
            is_routed: false,
            ingress_trunk: None,
            gateway_dnat: None,
            host_alias_source: None,
            isolated_range: None,
        }
    }
}

impl BaseConfig {
    fn add_chains(&self, batch: &mut Batch) {
        add_mss_clamp_chain(batch);
        if let Some(range) = self.isolated_range {
            add_isolation_chain(batch, range);
        }

        batch.add_base_chain("prerouting", PREROUTING);
        batch.add_base_chain("postrouting", POSTROUTING);
        self.add_dnat_rules(batch);
        self.add_return_path_rules(batch);
    }

    /// Translates published ports, the gateway address and virtual IPs to their destinations.
    fn add_dnat_rules(&self, batch: &mut Batch) {
        if let Some(uplink) = self.uplink {
            // Host traffic addressed directly to a container is not translated, regardless of the
            // port.
            let published = Rule::new()
                .iifname(UPLINK_PEER)
                .daddr_in_subnet(uplink.into())
                .load_protocol_dport();
            batch.add_rule("prerouting", &published.clone().vmap(INGRESS_MAP));
            batch.add_rule("prerouting", &published.dnat_to_map(HOST_PORTS_MAP));
        }

        if let Some((gateway, host)) = self.gateway_dnat {
            let to_gateway = Rule::new().daddr_in_subnet(gateway.into());
            batch.add_rule("prerouting", &to_gateway.dnat_to_address(host));
        }

        batch.add_rule("prerouting", &Rule::new().load_daddr().vmap(VIPS_MAP));
    }

    /// Makes replies return through this namespace. Most networks translate the source address for
    /// that. The ingress network preserves the client's address and uses the rules of [`ingress`].
    fn add_return_path_rules(&self, batch: &mut Batch) {
        if let Some(uplink) = self.uplink
            && !self.is_routed
        {
            if let Some(source) = self.host_alias_source {
                let gateway = self.gateway_dnat.map(|(_, host)| host);
                for host in [host_alias::ADDRESS].into_iter().chain(gateway) {
                    let to_host = Rule::new().oifname(UPLINK_PEER).daddr_in_subnet(host.into());
                    batch.add_rule("postrouting", &to_host.snat_to(source));
                }
            }
            batch.add_rule("postrouting", &Rule::new().oifname(UPLINK_PEER).snat_to(uplink));
        }

        if let Some(trunk) = &self.ingress_trunk {
            ingress::add_rules(batch, trunk, self.node_address);
        } else if self.uplink.is_some() {
            // If the client address overlaps the subnet, the container's reply would not return
            // through this node without SNAT.
            for subnet in &self.subnets {
                let client = Rule::new().iifname(UPLINK_PEER).saddr_in_subnet(*subnet);
                batch.add_rule("postrouting", &client.snat_to(self.node_address));
            }
        }

        // A container that reaches itself through a virtual IP must not observe its own address as
        // the source.
        let hairpin = Rule::new().ct_status_dnat().load_saddr_daddr().in_set(HAIRPIN_SET);
        batch.add_rule("postrouting", &hairpin.snat_to(self.node_address));
    }
}

impl Frontend {
    fn chain_name(self) -> String {
        match self {
            Self::Vip(address) => format!("vip-{address}"),
            Self::Port(protocol, port) => format!("port-{protocol}-{port}"),
        }
    }

    fn map_name(self) -> &'static str {
        match self {
            Self::Vip(_) => VIPS_MAP,
            Self::Port(..) => INGRESS_MAP,
        }
    }

    fn map_element(self) -> Element {
        let key = match self {
            Self::Vip(address) => address.octets().to_vec(),
            Self::Port(protocol, port) => protocol_port(protocol, port).to_vec(),
        };
        (key, ElementData::Jump(self.chain_name()))
    }
}

impl Backends {
    fn add_rules(&self, batch: &mut Batch, chain: &str) {
        if self.addresses.is_empty() {
            batch.add_rule(chain, &Rule::new().tcp().reject_with_tcp_reset());
            batch.add_rule(chain, &Rule::new().reject());
            return;
        }

        // A non-SYN packet only reaches this NAT chain if its conntrack entry has expired. Reset
        // that connection.
        batch.add_rule(chain, &Rule::new().tcp_without_syn().reject_with_tcp_reset());
        if let Some(idle) = self.balance.idle_timeout_secs {
            batch.add_rule(chain, &Rule::new().ct_timeout(&timeout_name(idle)));
        }

        if let [backend] = self.addresses.as_slice() {
            batch.add_rule(chain, &Rule::new().dnat_to(*backend, self.port));
            return;
        }

        let map = batch.add_indexed_map(&self.addresses);
        let count = self.addresses.len();
        let selected = match self.balance.policy {
            BalancePolicy::RoundRobin => Rule::new().select_round_robin(count),
            BalancePolicy::Random => Rule::new().select_random(count),
            BalancePolicy::SourceHash => Rule::new().select_by_saddr(count),
        };
        batch.add_rule(chain, &selected.dnat_to_indexed(map, self.port));

        // The map can appear empty while these rules are being replaced. Drop instead of rejecting,
        // so that the client retransmits.
        batch.add_rule(chain, &Rule::new().drop());
    }
}

/// Returns the name of an idle timeout object.
fn timeout_name(seconds: u32) -> String {
    format!("idle-{seconds}")
}

/// Clamps the TCP MSS to the route MTU, in case an endpoint overestimates the path MTU.
fn add_mss_clamp_chain(batch: &mut Batch) {
    batch.add_base_chain("clamp", CLAMP_HOOK);
    batch.add_rule("clamp", &Rule::new().clamp_mss());
}

/// Rejects packets between containers if either address is in `range`. Reverse path filtering on
/// the container links prevents source address spoofing.
fn add_isolation_chain(batch: &mut Batch, range: Ipv4Net) {
    batch.add_base_chain("isolate", FORWARD);
    let between_containers = Rule::new().iifname_is_not(UPLINK_PEER).oifname_is_not(UPLINK_PEER);
    batch.add_rule("isolate", &between_containers.clone().saddr_in_subnet(range).reject());
    batch.add_rule("isolate", &between_containers.daddr_in_subnet(range).reject());
}

type Services = BTreeMap<Frontend, Backends>;

/// Adds the service changes in `delta`. Map elements refer to chains, and chains refer to timeout
/// objects, so each object is created before its users and deleted after them.
fn update_services(batch: &mut Batch, delta: &ServiceDelta<'_>) {
    for &idle in &delta.timeouts.added {
        batch.add_timeout(&timeout_name(idle), idle);
    }

    let removed = delta.removed_frontends();
    for map in [VIPS_MAP, INGRESS_MAP] {
        batch.delete_elements(map, &elements(&removed, map));
    }
    for frontend in &removed {
        batch.flush_chain(&frontend.chain_name());
        batch.delete_chain(&frontend.chain_name());
    }

    for (frontend, previous, current) in &delta.services {
        let Some(backends) = current else { continue };
        let chain = frontend.chain_name();
        match previous {
            Some(_) => batch.flush_chain(&chain),
            None => batch.add_chain(&chain),
        }
        backends.add_rules(batch, &chain);
    }

    let added = delta.added_frontends();
    for map in [VIPS_MAP, INGRESS_MAP] {
        batch.add_elements(map, &elements(&added, map));
    }

    for &idle in &delta.timeouts.removed {
        batch.delete_timeout(&timeout_name(idle));
    }
}

/// Returns the elements of those `frontends` that belong in `map`.
fn elements(frontends: &[Frontend], map: &str) -> Vec<Element> {
    frontends
        .iter()
        .filter(|frontend| frontend.map_name() == map)
        .map(|frontend| frontend.map_element())
        .collect()
}

fn update_host_ports(
    batch: &mut Batch,
    old: &BTreeMap<(Protocol, u16), (Ipv4Addr, u16)>,
    new: &BTreeMap<(Protocol, u16), (Ipv4Addr, u16)>,
) {
    let mut removed = Vec::new();
    let mut added = Vec::new();
    for (port, previous, current) in differences(old, new) {
        if let Some(target) = previous {
            removed.push(host_port_element(*port, *target));
        }
        if let Some(target) = current {
            added.push(host_port_element(*port, *target));
        }
    }

    batch.delete_elements(HOST_PORTS_MAP, &removed);
    batch.add_elements(HOST_PORTS_MAP, &added);
}

fn host_port_element(
    (protocol, published): (Protocol, u16),
    (address, target): (Ipv4Addr, u16),
) -> Element {
    let key = protocol_port(protocol, published).to_vec();
    (key, ElementData::Value(address_port(address, target)))
}

fn update_hairpin(batch: &mut Batch, backends: &SetDelta<Ipv4Addr>) {
    batch.delete_elements(HAIRPIN_SET, &hairpin_elements(&backends.removed));
    batch.add_elements(HAIRPIN_SET, &hairpin_elements(&backends.added));
}

/// Returns the elements that match packets from each backend to itself.
fn hairpin_elements(backends: &[Ipv4Addr]) -> Vec<Element> {
    backends.iter().map(|backend| (backend.octets().repeat(2), ElementData::None)).collect()
}
