//! Host namespace filter rules. Containers cannot reach the host's loopback addresses or other
//! networks, and only cluster nodes may send frames into unencrypted networks. The kernel accepts
//! VXLAN frames from any sender with a valid VNI, so these rules verify the sender.
//!
//! A sender on the same segment as the nodes can still spoof a node address undetected. Encrypted
//! networks do not rely on these rules.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use crate::naming::UPLINK_PREFIX;
use crate::netfilter::batch::{Batch, Element, ElementData, Hook, IPV4_ADDR, VNI};
use crate::netfilter::rule::Rule;
use crate::rules::address_elements;
use crate::{host_alias, uplink};

/// Set of the other nodes' data-path addresses.
const NODES_SET: &str = "nodes";
/// Set of the nodes' addresses that may belong to other machines in this site.
const UNCONFIRMED_SET: &str = "unconfirmed-nodes";
/// Set of the VNIs of this node's unencrypted networks.
const UNENCRYPTED_VNIS_SET: &str = "unencrypted-networks";
/// Chain that checks the VXLAN frames for this node's data-path address.
const INCOMING_FRAMES_CHAIN: &str = "incoming-frames";
/// Chain that checks the packets for 172.17.0.1.
const HOST_ALIAS_CHAIN: &str = "host-alias";

/// Runs before conntrack and after defragmentation, which conntrack registers at priority -400.
const PREROUTING: Hook =
    Hook { kind: "filter", hook_number: libc::NF_INET_PRE_ROUTING, priority: libc::NF_IP_PRI_RAW };
const OUTPUT: Hook =
    Hook { kind: "filter", hook_number: libc::NF_INET_LOCAL_OUT, priority: libc::NF_IP_PRI_RAW };
const FORWARD: Hook =
    Hook { kind: "filter", hook_number: libc::NF_INET_FORWARD, priority: libc::NF_IP_PRI_FILTER };

/// Underlay configuration for traffic between nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DataPath {
    /// This node's data-path address.
    pub address: Ipv4Addr,
    /// The other nodes' data-path addresses.
    pub nodes: BTreeSet<Ipv4Addr>,
    /// Those of the addresses that may belong to other machines in this site.
    pub unconfirmed: BTreeSet<Ipv4Addr>,
    /// UDP port for unencrypted networks.
    pub unencrypted_port: u16,
    /// UDP port for encrypted networks.
    pub encrypted_port: u16,
    /// VNIs of this node's unencrypted networks.
    pub unencrypted_vnis: BTreeSet<u32>,
}

/// Adds the filter chains. If `data_path` is `None`, the node list has not been received yet and
/// there is no overlay network to protect.
pub(super) fn add_filter_chains(batch: &mut Batch, data_path: Option<&DataPath>) {
    batch.add_base_chain("guard", PREROUTING);
    let loopback = Rule::new().iifname_prefix(UPLINK_PREFIX).daddr_in_subnet(uplink::LOOPBACK);
    batch.add_rule("guard", &loopback.drop());
    if let Some(data_path) = data_path {
        data_path.add_sets(batch);
        data_path.add_rules(batch);
    }

    add_forward_chain(batch);
}

/// Keeps other machines from the [`host_alias`]. Linux accepts a packet for any of its addresses on
/// any link, whatever the scope of the address. Must follow [`add_filter_chains`].
pub(super) fn add_host_alias_chain(batch: &mut Batch, lan_bridges: &BTreeSet<String>) {
    batch.add_chain(HOST_ALIAS_CHAIN);
    for bridge in lan_bridges {
        batch.add_rule(HOST_ALIAS_CHAIN, &Rule::new().iifname(bridge).drop());
    }

    let local_senders = [
        Rule::new().iifname_prefix(UPLINK_PREFIX),
        Rule::new().iifname("lo"),
        // The other bridges have only guests, such as Docker's containers.
        Rule::new().iifkind("bridge"),
    ];
    for rule in local_senders {
        batch.add_rule(HOST_ALIAS_CHAIN, &rule.leave_chain());
    }
    batch.add_rule(HOST_ALIAS_CHAIN, &Rule::new().drop());

    let to_alias = Rule::new().daddr_in_subnet(host_alias::ADDRESS.into());
    batch.add_rule("guard", &to_alias.jump(HOST_ALIAS_CHAIN));
}

/// IPv6 equivalent of [`add_filter_chains`]. Unencrypted networks do not use IPv6.
pub(super) fn add_ipv6_filter_chains(batch: &mut Batch, data_path: Option<&DataPath>) {
    add_forward_chain(batch);

    // A container's packets get this node's address, which a relay accepts as proof of a peer.
    if let Some(data_path) = data_path {
        let from_container = Rule::new().iifname_prefix(UPLINK_PREFIX);
        batch.add_rule("forward", &from_container.udp_dport(data_path.encrypted_port).drop());
    }
}

/// Adds the chain that isolates the networks from each other and from other machines.
fn add_forward_chain(batch: &mut Batch) {
    batch.add_base_chain("forward", FORWARD);
    let between_uplinks = Rule::new().iifname_prefix(UPLINK_PREFIX).oifname_prefix(UPLINK_PREFIX);
    batch.add_rule("forward", &between_uplinks.ct_status_not_dnat().drop());

    // The host has routes to containers on node-local networks, but other machines may only reach
    // them through published ports.
    let inbound = Rule::new().oifname_prefix(UPLINK_PREFIX).ct_state_new();
    batch.add_rule("forward", &inbound.ct_status_not_dnat().drop());
}

/// Adds the chain that keeps the host from routing between its other interfaces.
pub(super) fn add_transit_chain(batch: &mut Batch, lan_bridges: &BTreeSet<String>) {
    batch.add_base_chain("transit", FORWARD);
    let allowed = [
        Rule::new().ct_state_established_or_related(),
        Rule::new().iifname_prefix(UPLINK_PREFIX),
        Rule::new().oifname_prefix(UPLINK_PREFIX),
        // Docker and libvirt may start after this daemon, and cannot override its drop rule. Their
        // guests receive through translated ports.
        Rule::new().ct_status_dnat(),
    ];
    for rule in allowed {
        batch.add_rule("transit", &rule.accept());
    }

    // With `br_netfilter`, this chain also sees the frames that stay within a bridge.
    for bridge in lan_bridges {
        batch.add_rule("transit", &Rule::new().iifname(bridge).oifname_is_not(bridge).drop());
    }
    // The other bridges have only guests.
    batch.add_rule("transit", &Rule::new().iifkind("bridge").accept());
    batch.add_rule("transit", &Rule::new().drop());
}

/// Adds the chain that verifies the sender of a VXLAN frame.
fn add_incoming_frames_chain(batch: &mut Batch) {
    let spoofed = [
        Rule::new().load_saddr().not_in_set(NODES_SET),
        Rule::new().load_saddr().in_set(UNCONFIRMED_SET),
        // Reverse path check: a frame with a node's address must arrive on the link that routes to
        // that node.
        Rule::new().saddr_has_no_reverse_path(),
    ];

    batch.add_chain(INCOMING_FRAMES_CHAIN);
    for rule in spoofed {
        batch.add_rule(INCOMING_FRAMES_CHAIN, &rule.drop());
    }
}

impl DataPath {
    fn add_sets(&self, batch: &mut Batch) {
        batch.add_set(NODES_SET, IPV4_ADDR);
        batch.add_set(UNENCRYPTED_VNIS_SET, VNI);
        batch.add_elements(NODES_SET, &address_elements(&self.nodes));
        batch.add_set(UNCONFIRMED_SET, IPV4_ADDR);
        batch.add_elements(UNCONFIRMED_SET, &address_elements(&self.unconfirmed));

        // The VNI occupies the upper 24 bits of a word in the VXLAN header.
        let vnis: Vec<Element> = self
            .unencrypted_vnis
            .iter()
            .map(|vni| ((vni << 8).to_be_bytes().to_vec(), ElementData::None))
            .collect();
        batch.add_elements(UNENCRYPTED_VNIS_SET, &vnis);
    }

    fn add_rules(&self, batch: &mut Batch) {
        // Every packet of an unencrypted network passes here, so it skips the remaining rules and
        // their route lookup. None of them matches a VXLAN frame from a node to this address.
        add_incoming_frames_chain(batch);
        let to_data_path = self.own_frame().daddr_in_subnet(self.address.into());
        batch.add_rule("guard", &to_data_path.goto(INCOMING_FRAMES_CHAIN));

        // A container on a peer could send a frame to another address of this host. Its source
        // would be masqueraded to its node's address, and pass the checks of the sender.
        batch.add_rule("guard", &self.own_frame().daddr_is_not_unicast().drop());

        // Frames that this host would forward to a node originate from containers or virtual
        // machines.
        batch.add_rule("guard", &self.frame_to_node().load_saddr().not_in_set(NODES_SET).drop());

        // Encrypted networks authenticate their senders, but containers have no reason to reach
        // that port.
        let from_container =
            Rule::new().iifname_prefix(UPLINK_PREFIX).udp_dport(self.encrypted_port);
        batch.add_rule("guard", &from_container.clone().daddr_is_not_unicast().drop());
        batch.add_rule("guard", &from_container.load_daddr().in_set(NODES_SET).drop());

        batch.add_base_chain("output-guard", OUTPUT);

        // The kernel generates all legitimate VXLAN frames, so any frame from a user-space socket
        // is spoofed. Both rules start with the conditions that a legitimate frame fails.
        let frame = Rule::new().udp_dport(self.unencrypted_port);
        let from_process = frame.clone().sent_by_process();
        batch.add_rule("output-guard", &from_process.load_daddr().in_set(NODES_SET).drop());

        let to_unconfirmed = frame.load_daddr().in_set(UNCONFIRMED_SET);
        let own_frame = to_unconfirmed.load_vni().in_set(UNENCRYPTED_VNIS_SET);
        batch.add_rule("output-guard", &own_frame.load_daddr().in_set(NODES_SET).drop());
    }

    /// Matches VXLAN frames of this node's unencrypted networks. Other applications may share the
    /// VXLAN port, so frames with other VNIs do not match.
    fn own_frame(&self) -> Rule {
        Rule::new().udp_dport(self.unencrypted_port).load_vni().in_set(UNENCRYPTED_VNIS_SET)
    }

    /// Matches unencrypted VXLAN frames that are addressed to another node.
    fn frame_to_node(&self) -> Rule {
        Rule::new().udp_dport(self.unencrypted_port).load_daddr().in_set(NODES_SET)
    }
}
