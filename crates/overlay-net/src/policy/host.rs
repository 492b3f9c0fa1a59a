//! The policy rules in the host's namespace.
//!
//! The clients of a published port are checked on the node that they connect to. Only there is the
//! published port known, and the address of a client that uses IPv6 or runs on that node.
//!
//! Connection marks belong to other programs here, so each packet of a restricted port is checked.
//!
//! Each node protects its own services from confined sandboxes, because only its kernel knows all of
//! its addresses and the owners of its ports. The sender's node masquerades their packets, so it
//! marks them with [`CONFINED_TTL`]. Unlike DSCP or a range of source ports, a TTL survives NAT and
//! the internet, and needs no list of senders. The sender also drops the packets to the addresses
//! that the managers have verified, which covers a path that rewrites the TTL.
//!
//! The replies of confined sandboxes have that TTL too; see [`super::network`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use swarm_network_policy::Denial;

use super::matcher::Matcher;
use super::table::NodeServices;
use super::two_way::{TwoWay, add_allow_list};
use super::{FORWARD, INPUT, OUTPUT, PolicyRules, deny};
use crate::kernel::sysctl::Family;
use crate::naming::UPLINK_PREFIX;
use crate::netfilter::objects::Objects;
use crate::netfilter::rule::Rule;
use crate::netfilter::rule::key::{KeyShape, Side, address_bytes};
use crate::port_owner::PortClaim;
use crate::rules::protocol_port;
use crate::table::Protocol;
use crate::uplink;

/// Map from the address and port of a restricted port to the chain of its clients.
const ADDRESS_PORTS_MAP: &str = "policy-address-ports";
/// Like [`ADDRESS_PORTS_MAP`], for the IPv6 ports on all addresses.
const PORTS_MAP: &str = "policy-ports";
/// Set of the other nodes' addresses.
const NODES_SET: &str = "policy-nodes";
/// Set of the ports that confined sandboxes may try on the other nodes.
const REMOTE_PORTS_SET: &str = "policy-remote-ports";
/// Set of the sockets of this node that confined sandboxes may connect to.
const LOCAL_PORTS_SET: &str = "policy-local-ports";

/// The TTL or hop limit with which the packets of confined sandboxes leave their node. Hosts start
/// at 64, 128 or 255, so no other packet arrives with a similar one.
pub(super) const CONFINED_TTL: u8 = 191;
/// The bits of [`CONFINED_TTL`] that 31 routers leave unchanged.
const CONFINED_TTL_MASK: u8 = 0xe0;

/// A published port that receives traffic.
#[derive(Clone, Debug)]
pub(crate) struct ServedPort {
    pub claim: PortClaim,
    /// The address and port on an uplink to which the traffic is forwarded.
    pub target: (Ipv4Addr, u16),
    /// Whether every node serves the port.
    pub is_mesh: bool,
    /// The subnets that may connect, or `None` if all may.
    pub clients: Option<Vec<IpNet>>,
}

/// Everything that the policy rules of the host depend on.
pub(crate) struct HostInputs<'a> {
    pub ports: &'a [ServedPort],
    /// Set if this node is in a cluster.
    pub nodes: Option<&'a NodeServices>,
    /// The TCP ports on which this node's HTTP proxy listens.
    pub proxy_ports: &'a BTreeSet<u16>,
    pub has_confined_sandbox: bool,
    pub has_ipv6_egress: bool,
}

impl HostInputs<'_> {
    /// Returns the rules, which are empty outside a cluster if nothing is restricted.
    pub fn compile(&self) -> PolicyRules {
        let mut rules = PolicyRules::default();
        self.add_ipv4_ports(&mut rules.ipv4);
        self.add_ipv6_ports(&mut rules.ipv6);

        for (objects, family) in [(&mut rules.ipv4, Family::Ipv4), (&mut rules.ipv6, Family::Ipv6)]
        {
            let has_sender =
                self.has_confined_sandbox && (family == Family::Ipv4 || self.has_ipv6_egress);
            if has_sender {
                self.protect_other_nodes(objects, family);
            }
            // Another node can start a confined build at any time, without telling this one.
            if has_sender || self.nodes.is_some() {
                self.protect_this_node(objects, family);
            }
        }
        rules
    }

    /// Checks IPv4 clients after the translation, which has decided who owns the port.
    fn add_ipv4_ports(&self, objects: &mut Objects) {
        let mut jumps = BTreeMap::new();
        for (port, chain) in self.add_client_chains(objects, Family::Ipv4) {
            let (address, number) = port.target;
            jumps.insert(address_port_key(address.into(), port.claim.protocol, number), chain);
        }
        if jumps.is_empty() {
            return;
        }

        // The relay of an IPv6 port connects to the same target, but without a translation.
        let translated = by_direction().then(Rule::ct_status_dnat);
        let key = (Side::Destination, KeyShape::address_and_port(Family::Ipv4));
        let TwoWay { request, reply } =
            translated.jump_by_key(objects, ADDRESS_PORTS_MAP, key, jumps);

        objects.add_base_chain("policy-ports-output", OUTPUT, vec![request.clone()]);
        objects.add_base_chain("policy-ports-input", INPUT, vec![reply.clone()]);
        objects.add_base_chain("policy-ports-forward", FORWARD, vec![request, reply]);
    }

    /// Checks IPv6 clients before they arrive at the socket of the relay.
    fn add_ipv6_ports(&self, objects: &mut Objects) {
        let mut on_one_address = BTreeMap::new();
        let mut on_all_addresses = BTreeMap::new();
        for (port, chain) in self.add_client_chains(objects, Family::Ipv6) {
            let PortClaim { protocol, port, addresses } = port.claim;
            if addresses.prefix_len() == 0 {
                on_all_addresses.insert(protocol_port(protocol, port).to_vec(), chain);
            } else {
                on_one_address.insert(address_port_key(addresses.addr(), protocol, port), chain);
            }
        }

        let mut requests = Vec::new();
        let mut replies = Vec::new();
        for (map, shape, jumps) in [
            (ADDRESS_PORTS_MAP, KeyShape::address_and_port(Family::Ipv6), on_one_address),
            (PORTS_MAP, KeyShape::port(Family::Ipv6), on_all_addresses),
        ] {
            if !jumps.is_empty() {
                // The socket also receives the packets that conntrack does not track.
                let any = TwoWay { request: Rule::new(), ..by_direction() };
                let check = any.jump_by_key(objects, map, (Side::Destination, shape), jumps);
                requests.push(check.request);
                replies.push(check.reply);
            }
        }
        if !requests.is_empty() {
            objects.add_base_chain("policy-ports-input", INPUT, requests);
            objects.add_base_chain("policy-ports-output", OUTPUT, replies);
        }
    }

    /// Adds one chain for each distinct list of clients, because the ports of a range share theirs.
    /// Returns the restricted ports of `family`, each with the name of its chain.
    fn add_client_chains(
        &self,
        objects: &mut Objects,
        family: Family,
    ) -> Vec<(&ServedPort, String)> {
        let mut chains: BTreeMap<&[IpNet], String> = BTreeMap::new();
        let mut restricted = Vec::new();
        for port in self.ports_of(family) {
            let Some(clients) = port.clients.as_deref() else { continue };
            let next_name = format!("policy-clients-{}", chains.len());
            restricted.push((port, chains.entry(clients).or_insert(next_name).clone()));
        }

        for (clients, chain) in chains {
            let mut matcher = Matcher::new(family);
            for &subnet in clients {
                let all_ports = [];
                matcher.allow(Some(subnet), &all_ports);
            }

            let allowed =
                matcher.into_conditions(objects, &chain, &TwoWay::default(), Side::Source);
            add_allow_list(objects, &chain, allowed, Denial::PublishedPort);
        }
        restricted
    }

    /// Marks the packets of the local confined sandboxes, and drops the ones to the verified
    /// addresses of other nodes unless the port may be public there.
    fn protect_other_nodes(&self, objects: &mut Objects, family: Family) {
        let unknown = NodeServices::default();
        let nodes = self.nodes.unwrap_or(&unknown);

        let addresses = nodes.addresses.iter().filter(|address| Family::of(**address) == family);
        let address = KeyShape::address(family);
        objects.add_set(NODES_SET, address.data_type(), addresses.copied().map(address_bytes));

        let proxy = nodes.proxy_ports.iter().map(|port| (Protocol::Tcp, *port));
        let mesh = self.ports_on_all_addresses(family).filter(|port| port.is_mesh);
        let ports = proxy.chain(mesh.map(|port| (port.claim.protocol, port.claim.port)));
        let to_public_port = match_ports(objects, REMOTE_PORTS_SET, family, ports);

        // A translated connection is for a published port of this node.
        let to_node = Rule::new().ct_status_not_dnat().load_key(Side::Destination, address);
        let rules = vec![
            to_public_port.accept(),
            deny(objects, to_node.in_set(NODES_SET), Denial::NodeService),
        ];
        objects.add_chain("policy-outbound", rules);

        // A packet that cannot be marked must not leave.
        let mark = vec![
            Rule::new().ct_state_related().accept(),
            Rule::new().set_ttl(family, CONFINED_TTL).goto("policy-outbound"),
            Rule::new().drop(),
        ];
        objects.add_chain("policy-mark", mark);

        let entry = vec![from_local_sandbox(family).goto("policy-mark")];
        objects.add_base_chain("policy-other-nodes", FORWARD, entry);
    }

    /// Denies the confined sandboxes of all nodes everything on this node except for the ports that
    /// this daemon serves.
    fn protect_this_node(&self, objects: &mut Objects, family: Family) {
        let mut ports: Vec<_> =
            self.proxy_ports.iter().map(|port| (Protocol::Tcp, *port)).collect();
        if family == Family::Ipv6 {
            // The IPv4 ports are forwarded, and never arrive at the input hook.
            let relayed = self.ports_on_all_addresses(family);
            ports.extend(relayed.map(|port| (port.claim.protocol, port.claim.port)));
        }

        // A server with an unusual TTL must still be able to respond to this node.
        let response = [Rule::new().ct_direction_reply(), Rule::new().ct_state_related()];
        let response = response.map(Rule::accept);

        let mut to_socket = response.to_vec();
        to_socket.push(match_ports(objects, LOCAL_PORTS_SET, family, ports).accept());
        to_socket.push(deny(objects, Rule::new(), Denial::NodeService));

        // Other programs, such as Docker, forward ports of this node too.
        let foreign_port = Rule::new().ct_status_dnat().oifname_prefix_is_not(UPLINK_PREFIX);
        let mut forwarded = response.to_vec();
        forwarded.push(deny(objects, foreign_port, Denial::NodeService));

        let is_marked = Rule::new().ttl_bits_are(family, CONFINED_TTL_MASK, CONFINED_TTL);
        let senders = [from_local_sandbox(family), is_marked];
        for (name, hook, rules) in
            [("policy-sockets", INPUT, to_socket), ("policy-foreign-ports", FORWARD, forwarded)]
        {
            let chain = format!("{name}-check");
            objects.add_base_chain(
                name,
                hook,
                senders.clone().map(|rule| rule.goto(&chain)).into(),
            );
            objects.add_chain(&chain, rules);
        }
    }

    /// A port that is published on some addresses may belong to another program on the others.
    fn ports_on_all_addresses(&self, family: Family) -> impl Iterator<Item = &ServedPort> {
        self.ports_of(family).filter(|port| port.claim.addresses.prefix_len() == 0)
    }

    fn ports_of(&self, family: Family) -> impl Iterator<Item = &ServedPort> {
        self.ports.iter().filter(move |port| Family::of(port.claim.addresses.addr()) == family)
    }
}

/// Returns the conditions that a packet is from the client, and that it is from the server.
fn by_direction() -> TwoWay {
    TwoWay { request: Rule::new().ct_direction_original(), reply: Rule::new().ct_direction_reply() }
}

/// Matches the packets of this node's confined sandboxes, by the source that their network gives them.
fn from_local_sandbox(family: Family) -> Rule {
    let from_container = Rule::new().iifname_prefix(UPLINK_PREFIX);
    from_container.address_in(Side::Source, uplink::confined_range(family))
}

/// Adds a set of ports, and returns the condition that a packet is addressed to one of them.
fn match_ports(
    objects: &mut Objects,
    set: &str,
    family: Family,
    ports: impl IntoIterator<Item = (Protocol, u16)>,
) -> Rule {
    let shape = KeyShape::port(family);
    let keys = ports.into_iter().map(|(protocol, port)| protocol_port(protocol, port).to_vec());
    objects.add_set(set, shape.data_type(), keys);
    Rule::new().load_key(Side::Destination, shape).in_set(set)
}

/// Encodes a key of the shape [`KeyShape::address_and_port`].
fn address_port_key(address: IpAddr, protocol: Protocol, port: u16) -> Vec<u8> {
    let mut key = address_bytes(address);
    key.extend(protocol_port(protocol, port));
    key
}
