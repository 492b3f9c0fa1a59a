//! Host namespace rules. Published ports are forwarded to their network's uplink, and container
//! egress is masqueraded to the host address. The filter rules are in `guard`.

mod guard;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;

pub(crate) use self::guard::DataPath;
use super::{ADDRESS_PORT, PROTOCOL_PORT, address_port, protocol_port};
use crate::kernel::sysctl::Family;
use crate::naming::UPLINK_PREFIX;
use crate::netfilter::batch::{
    Batch, DataType, Element, ElementData, Hook, INET_PROTO, INET_SERVICE, IPV4_ADDR,
};
use crate::netfilter::rule::Rule;
use crate::policy::PolicyRules;
use crate::port_owner::PortClaim;
use crate::table::{MAX_IDLE_SECS, Protocol};
use crate::{host_alias, uplink};

/// Map of ports published on all host addresses.
const PORTS_MAP: &str = "ports";
/// Map of ports published on a specific host address.
const ADDRESS_PORTS_MAP: &str = "address-ports";
/// Set of the addresses and ports that an earlier owner keeps.
const EXEMPT_PORTS_SET: &str = "exempt-ports";
/// Set of the gateway addresses of node-local networks.
const GATEWAYS_SET: &str = "gateways";
/// Timeout policy with the maximum idle timeout, so that the host never expires a connection
/// earlier than the network namespace does.
const MAX_IDLE_POLICY: &str = "max-idle";

const ADDRESS_PROTOCOL_PORT: DataType = IPV4_ADDR.concat(INET_PROTO).concat(INET_SERVICE);

/// Precedes the rules of Docker, so that the receiver of a port that both publish does not depend
/// on which has written its rules last.
const DNAT_PRIORITY: libc::c_int = libc::NF_IP_PRI_NAT_DST - 1;

const PREROUTING: Hook =
    Hook { kind: "nat", hook_number: libc::NF_INET_PRE_ROUTING, priority: DNAT_PRIORITY };
const OUTPUT: Hook =
    Hook { kind: "nat", hook_number: libc::NF_INET_LOCAL_OUT, priority: DNAT_PRIORITY };
const POSTROUTING: Hook = Hook {
    kind: "nat",
    hook_number: libc::NF_INET_POST_ROUTING,
    priority: libc::NF_IP_PRI_NAT_SRC,
};
const INPUT: Hook =
    Hook { kind: "filter", hook_number: libc::NF_INET_LOCAL_IN, priority: libc::NF_IP_PRI_FILTER };
const CLAMP: Hook =
    Hook { kind: "filter", hook_number: libc::NF_INET_FORWARD, priority: libc::NF_IP_PRI_MANGLE };

/// Host addresses, protocol and port number.
pub(crate) type PortKey = (Ipv4Net, Protocol, u16);

/// Inputs to the host rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostRules {
    /// Whether any network exists. If not, and without `policy`, the table is deleted.
    pub has_networks: bool,
    /// Whether any network reaches external networks over IPv6.
    pub has_ipv6_egress: bool,
    /// The families in which the host must not route for its neighbors.
    pub restricted: BTreeSet<Family>,
    /// Names of the bridges that neighbors are connected to.
    pub lan_bridges: BTreeSet<String>,
    /// Maps each published port to an address and port on the network-side end of an uplink.
    pub ports: BTreeMap<PortKey, (Ipv4Addr, u16)>,
    /// Ports on single addresses that are excluded from the wider entries of `ports`.
    pub exempt_ports: BTreeSet<PortKey>,
    /// Published IPv6 ports whose traffic would otherwise reach a later owner.
    pub rejected_ipv6_ports: BTreeSet<PortClaim>,
    /// Maps the gateway of each node-local network to the host address that receives its traffic.
    pub gateways: BTreeMap<Ipv4Addr, Ipv4Addr>,
    /// Whether any uplink has the [`host_alias`].
    pub has_host_alias: bool,
    /// Maps the network-side end of an uplink to the source address of its egress, if that is not
    /// masqueraded.
    pub source_addresses: BTreeMap<Ipv4Addr, Ipv4Addr>,
    /// Underlay configuration, or `None` until the node list is received.
    pub data_path: Option<DataPath>,
    pub policy: PolicyRules,
}

impl HostRules {
    /// Returns a batch that replaces the entire table.
    pub fn replacement_batch(&self) -> Batch {
        let mut batch = Batch::new();
        if !self.has_networks && self.policy.is_empty() {
            batch.delete_table();
            batch.with_ipv6_table(Batch::delete_table);
            return batch;
        }

        batch.reset_table();
        batch.add_timeout(MAX_IDLE_POLICY, MAX_IDLE_SECS);
        self.add_sets(&mut batch);

        batch.add_base_chain("prerouting", PREROUTING);
        // A machine on the same link can send packets to 127.0.0.1. The kernel drops such packets
        // unless they are translated, so they must skip the rules for published ports.
        batch.add_rule("prerouting", &Rule::new().daddr_in_subnet(uplink::LOOPBACK).accept());
        if self.has_host_alias && self.gateways.contains_key(&host_alias::ADDRESS) {
            // Nor may such a machine reach the ports that are published on the default gateway.
            let to_alias = Rule::new().daddr_in_subnet(host_alias::ADDRESS.into());
            batch.add_rule("prerouting", &to_alias.iifname_prefix_is_not(UPLINK_PREFIX).accept());
        }
        self.add_dnat_rules(&mut batch, "prerouting", Rule::new().iifname_prefix(UPLINK_PREFIX));

        batch.add_base_chain("output", OUTPUT);
        // All packets in this chain come from the host, so they need no further match.
        self.add_dnat_rules(&mut batch, "output", Rule::new());

        self.add_ipv4_filters(&mut batch);
        add_mss_clamp_chain(&mut batch);
        add_masquerade_rules(&mut batch, &self.source_addresses);
        if self.has_host_alias {
            add_host_alias_rules(&mut batch);
        }

        batch.with_ipv6_table(|batch| self.replace_ipv6_table(batch));
        self.policy.add_diff(&PolicyRules::default(), &mut batch);
        batch
    }

    /// Returns a batch that fills the temporary table with the rules that drop packets.
    pub fn filter_batch(&self) -> Batch {
        let mut batch = Batch::for_temporary_table();
        batch.reset_table();
        batch.with_ipv6_table(Batch::reset_table);

        self.add_ipv4_filters(&mut batch);
        if self.has_ipv6_table() {
            batch.with_ipv6_table(|batch| self.add_ipv6_filters(batch));
        }
        self.policy.add_diff(&PolicyRules::default(), &mut batch);
        batch
    }

    fn add_ipv4_filters(&self, batch: &mut Batch) {
        guard::add_filter_chains(batch, self.data_path.as_ref());
        if self.has_host_alias {
            guard::add_host_alias_chain(batch, &self.lan_bridges);
        }
        if self.restricted.contains(&Family::Ipv4) {
            guard::add_transit_chain(batch, &self.lan_bridges);
        }
    }

    fn add_ipv6_filters(&self, batch: &mut Batch) {
        guard::add_ipv6_filter_chains(batch, self.data_path.as_ref());
        if self.restricted.contains(&Family::Ipv6) {
            guard::add_transit_chain(batch, &self.lan_bridges);
        }
        if !self.rejected_ipv6_ports.is_empty() {
            add_rejection_chain(batch, &self.rejected_ipv6_ports);
        }
    }

    fn has_ipv6_table(&self) -> bool {
        let has_filters = !self.rejected_ipv6_ports.is_empty() || !self.policy.ipv6.is_empty();
        self.has_ipv6_egress || self.restricted.contains(&Family::Ipv6) || has_filters
    }

    /// Replaces the IPv6 rules, which mainly serve egress. Published ports are relayed instead of
    /// translated.
    fn replace_ipv6_table(&self, batch: &mut Batch) {
        if !self.has_ipv6_table() {
            batch.delete_table();
            return;
        }

        batch.reset_table();
        self.add_ipv6_filters(batch);
        add_mss_clamp_chain(batch);

        batch.add_base_chain("postrouting", POSTROUTING);
        batch.add_rule("postrouting", &Rule::new().iifname_prefix(UPLINK_PREFIX).masquerade());
    }

    /// Adds the maps of published ports and the set of gateways.
    fn add_sets(&self, batch: &mut Batch) {
        batch.add_map(PORTS_MAP, PROTOCOL_PORT, ADDRESS_PORT);
        batch.add_map(ADDRESS_PORTS_MAP, ADDRESS_PROTOCOL_PORT, ADDRESS_PORT);
        for subnet in self.subnets() {
            batch.add_map(&map_name(subnet), PROTOCOL_PORT, ADDRESS_PORT);
        }

        let mut maps: BTreeMap<String, Vec<Element>> = BTreeMap::new();
        for (&key, &(address, port)) in &self.ports {
            let target = ElementData::Value(address_port(address, port));
            maps.entry(map_name(key.0)).or_default().push((encode_key(key), target));
        }
        for (name, elements) in maps {
            batch.add_elements(&name, &elements);
        }

        batch.add_set(EXEMPT_PORTS_SET, ADDRESS_PROTOCOL_PORT);
        let exempt = self.exempt_ports.iter().map(|key| (encode_key(*key), ElementData::None));
        batch.add_elements(EXEMPT_PORTS_SET, &exempt.collect::<Vec<_>>());

        batch.add_set(GATEWAYS_SET, IPV4_ADDR);
        let gateways = self.gateways.keys().map(|ip| (ip.octets().to_vec(), ElementData::None));
        batch.add_elements(GATEWAYS_SET, &gateways.collect::<Vec<_>>());
    }

    /// Returns the subnets that ports are published on, narrowest first.
    fn subnets(&self) -> Vec<Ipv4Net> {
        let ranges: BTreeSet<Ipv4Net> = self.ports.keys().map(|(range, ..)| *range).collect();
        let mut subnets: Vec<Ipv4Net> = ranges.into_iter().collect();
        subnets.retain(|range| range.prefix_len() > 0 && !is_single_address(*range));
        subnets.sort_by_key(|subnet| Reverse(subnet.prefix_len()));
        subnets
    }

    /// Adds the rules that forward published ports and gateway addresses. `from_local` matches the
    /// packets in `chain` that come from this host or its containers.
    fn add_dnat_rules(&self, batch: &mut Batch, chain: &str, from_local: Rule) {
        let to_host = Rule::new().daddr_is_local();
        batch.add_rule(chain, &dnat_by_address_and_port(to_host.clone()));
        // Do not intercept traffic to a host resolver such as 127.0.0.53.
        let to_loopback = Rule::new().daddr_in_subnet(uplink::LOOPBACK);
        batch.add_rule(chain, &to_loopback.daddr_is_not(Ipv4Addr::LOCALHOST).accept());
        let exempt = Rule::new().load_daddr_protocol_dport().in_set(EXEMPT_PORTS_SET);
        batch.add_rule(chain, &exempt.accept());
        for subnet in self.subnets() {
            let to_subnet = Rule::new().daddr_in_subnet(subnet).daddr_is_local();
            batch.add_rule(chain, &dnat_by_port(to_subnet, &map_name(subnet)));
        }
        batch.add_rule(chain, &dnat_by_port(to_host, PORTS_MAP));

        // As in Docker, a gateway address stands for the host, although no host interface has it.
        let to_gateway = from_local.clone().load_daddr().in_set(GATEWAYS_SET);
        batch.add_rule(chain, &dnat_by_address_and_port(to_gateway.clone()));
        batch.add_rule(chain, &dnat_by_port(to_gateway, PORTS_MAP));
        for (gateway, host) in &self.gateways {
            // The host does have its alias, and a server may listen only there.
            if self.has_host_alias && *gateway == host_alias::ADDRESS {
                continue;
            }
            let rule = from_local.clone().daddr_in_subnet((*gateway).into());
            batch.add_rule(chain, &rule.dnat_to_address(*host));
        }
    }
}

/// Extends `rule` to forward the ports that are published on a specific host address.
fn dnat_by_address_and_port(rule: Rule) -> Rule {
    rule.load_daddr_protocol_dport()
        .load_from_map(ADDRESS_PORTS_MAP)
        .ct_timeout(MAX_IDLE_POLICY)
        .dnat_to_loaded_with_port()
}

/// Extends `rule` to forward the ports in `map`, regardless of the host address.
fn dnat_by_port(rule: Rule, map: &str) -> Rule {
    rule.load_protocol_dport()
        .load_from_map(map)
        .ct_timeout(MAX_IDLE_POLICY)
        .dnat_to_loaded_with_port()
}

/// Rejects the traffic of IPv6 ports, each of which is on one address or on all.
fn add_rejection_chain(batch: &mut Batch, ports: &BTreeSet<PortClaim>) {
    batch.add_base_chain("occupied-ports", INPUT);
    for claim in ports {
        let mut rule = Rule::new().protocol_dport(claim.protocol.number(), claim.port);
        if let IpAddr::V6(address) = claim.addresses.addr()
            && !address.is_unspecified()
        {
            rule = rule.daddr6_is(address);
        }
        batch.add_rule("occupied-ports", &rule.reject6());
    }
}

/// Clamps the TCP MSS to the route of each connection, which may be narrower than the default
/// route. Path MTU discovery fails on networks that drop ICMP.
fn add_mss_clamp_chain(batch: &mut Batch) {
    batch.add_base_chain("clamp", CLAMP);
    batch.add_rule("clamp", &Rule::new().iifname_prefix(UPLINK_PREFIX).clamp_mss());
    batch.add_rule("clamp", &Rule::new().oifname_prefix(UPLINK_PREFIX).clamp_mss());
}

fn add_masquerade_rules(batch: &mut Batch, source_addresses: &BTreeMap<Ipv4Addr, Ipv4Addr>) {
    batch.add_base_chain("postrouting", POSTROUTING);

    // Host connections to a loopback address that were redirected to a container.
    let loopback = Rule::new().saddr_in_subnet(uplink::LOOPBACK).oifname_prefix(UPLINK_PREFIX);
    batch.add_rule("postrouting", &loopback.masquerade());

    // Container connections to a published port. The reply must return through the host.
    let between_uplinks = Rule::new().iifname_prefix(UPLINK_PREFIX).oifname_prefix(UPLINK_PREFIX);
    batch.add_rule("postrouting", &between_uplinks.masquerade());

    for (uplink, source) in source_addresses {
        let egress = Rule::new().saddr_in_subnet((*uplink).into());
        batch
            .add_rule("postrouting", &egress.oifname_prefix_is_not(UPLINK_PREFIX).snat_to(*source));
    }
    for range in [uplink::ADDRESS_RANGE, uplink::CONFINED_RANGE] {
        let egress = Rule::new().saddr_in_subnet(range).oifname_prefix_is_not(UPLINK_PREFIX);
        batch.add_rule("postrouting", &egress.masquerade());
    }
}

/// Completes the NAT chains for the connections from the [`host_alias`] and from its sources.
fn add_host_alias_rules(batch: &mut Batch) {
    let from_container =
        Rule::new().saddr_in_subnet(host_alias::SOURCE_RANGE).iifname_prefix(UPLINK_PREFIX);

    // A node-local network has translated its gateway to the host's end of the uplink.
    let to_gateway = from_container.clone().daddr_in_subnet(uplink::ADDRESS_RANGE);
    batch.add_rule("prerouting", &to_gateway.dnat_to_address(host_alias::ADDRESS));

    // Docker forwards a port to one of its containers, which would look for the source on its bridge.
    batch.add_rule("postrouting", &from_container.masquerade());

    // The host connects from its alias. On the default bridge, the gateway would keep the replies.
    let from_alias = Rule::new().saddr_in_subnet(host_alias::ADDRESS.into());
    batch.add_rule("postrouting", &from_alias.oifname_prefix(UPLINK_PREFIX).masquerade());
}

fn is_single_address(range: Ipv4Net) -> bool {
    range.prefix_len() == range.max_prefix_len()
}

/// Returns the name of the map for the ports on a range of addresses.
fn map_name(range: Ipv4Net) -> String {
    match range.prefix_len() {
        0 => PORTS_MAP.to_owned(),
        _ if is_single_address(range) => ADDRESS_PORTS_MAP.to_owned(),
        length => format!("{PORTS_MAP}-{}-{length}", range.network()),
    }
}

/// Encodes a map key, which includes the address only for a single one.
fn encode_key((range, protocol, port): PortKey) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(12);
    if is_single_address(range) {
        bytes.extend(range.addr().octets());
    }
    bytes.extend(protocol_port(protocol, port));
    bytes
}
