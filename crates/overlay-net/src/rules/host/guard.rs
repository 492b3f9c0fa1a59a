//! What the host's namespace drops. Containers reach neither the host's loopback addresses nor each other's networks. And only
//! nodes may send frames into networks that are not encrypted: the kernel takes VXLAN from anybody who knows the identifier of a
//! network, so these rules check the sender.
//!
//! A sender on the nodes' own wire that forges the address of a node is not detected. Encrypted networks do not depend on any of
//! this.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use crate::naming::UPLINK_PREFIX;
use crate::netfilter::batch::{Batch, Data, Element, Hook, IPV4_ADDR, VNI};
use crate::netfilter::rule::Rule;
use crate::uplink;

/// The set of the other nodes' data-path addresses.
const NODES: &str = "nodes";
/// The set of this node's networks that are not encrypted.
const PLAIN: &str = "plain-networks";

/// Before connection tracking, and after fragments were put together (at -400, which tracking brings along).
const PREROUTING: Hook =
    Hook { kind: "filter", point: libc::NF_INET_PRE_ROUTING, priority: libc::NF_IP_PRI_RAW };
const OUTPUT: Hook =
    Hook { kind: "filter", point: libc::NF_INET_LOCAL_OUT, priority: libc::NF_IP_PRI_RAW };
const FORWARD: Hook =
    Hook { kind: "filter", point: libc::NF_INET_FORWARD, priority: libc::NF_IP_PRI_FILTER };

/// How networks are carried between the nodes, as this node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DataPath {
    /// This node's data-path address.
    pub address: Ipv4Addr,
    /// The other nodes' data-path addresses.
    pub nodes: BTreeSet<Ipv4Addr>,
    /// UDP port of networks that are not encrypted.
    pub plain_port: u16,
    /// UDP port of encrypted networks.
    pub encrypted_port: u16,
    /// Identifiers of this node's networks that are not encrypted.
    pub plain: BTreeSet<u32>,
}

/// Adds the chains. Without a data path the other nodes are not known yet: then there is no network to guard.
pub(super) fn guard(batch: &mut Batch, path: Option<&DataPath>) {
    batch.chain("guard", Some(PREROUTING));
    let loopback = Rule::new().iifname_prefix(UPLINK_PREFIX).daddr_in(uplink::LOOPBACK);
    batch.rule("guard", &loopback.drop());
    if let Some(path) = path {
        path.sets(batch);
        path.rules(batch);
    }
    batch.chain("forward", Some(FORWARD));
    let between_uplinks = Rule::new().iifname_prefix(UPLINK_PREFIX).oifname_prefix(UPLINK_PREFIX);
    batch.rule("forward", &between_uplinks.ct_status_not_dnat().drop());
    // The host has routes to containers of its own networks. From other machines, only published ports lead there.
    let inbound = Rule::new().oifname_prefix(UPLINK_PREFIX).ct_state_new();
    batch.rule("forward", &inbound.ct_status_not_dnat().drop());
}

impl DataPath {
    fn sets(&self, batch: &mut Batch) {
        batch.set(NODES, IPV4_ADDR, None);
        batch.set(PLAIN, VNI, None);
        let node = |address: &Ipv4Addr| -> Element { (address.octets().to_vec(), Data::None) };
        batch.add_elements(NODES, &self.nodes.iter().map(node).collect::<Vec<_>>());
        let network = |vni: &u32| -> Element { ((vni << 8).to_be_bytes().to_vec(), Data::None) };
        batch.add_elements(PLAIN, &self.plain.iter().map(network).collect::<Vec<_>>());
    }

    fn rules(&self, batch: &mut Batch) {
        // Frames for a network of this node. Other programs' networks may share the port, and are left to them.
        let incoming = || Rule::new().udp_dport(self.plain_port).daddr_is_not_unicast();
        let local_vni = || incoming().load_vni().in_set(PLAIN);
        batch.rule("guard", &local_vni().load_saddr().not_in_set(NODES).drop());
        // Whoever forges the address of a node must send from where that node is.
        batch.rule("guard", &local_vni().saddr_has_no_reverse_path().drop());
        // What a container sends leaves its node with that node's address, even if it is for another address of this host.
        batch.rule("guard", &local_vni().daddr_is_not(self.address).drop());
        // Frames that this host forwards to a node come from containers, whoever made them, or from virtual machines.
        let forwarded = Rule::new().udp_dport(self.plain_port).load_daddr().in_set(NODES);
        batch.rule("guard", &forwarded.load_saddr().not_in_set(NODES).drop());
        // Encrypted networks authenticate their senders. Containers have no reason to talk to that port all the same.
        let from_container =
            || Rule::new().iifname_prefix(UPLINK_PREFIX).udp_dport(self.encrypted_port);
        batch.rule("guard", &from_container().daddr_is_not_unicast().drop());
        batch.rule("guard", &from_container().load_daddr().in_set(NODES).drop());
        // The kernel makes the frames of networks itself: a program that sends some forges them.
        batch.chain("output-guard", Some(OUTPUT));
        let spoofed = Rule::new().udp_dport(self.plain_port).load_daddr().in_set(NODES);
        batch.rule("output-guard", &spoofed.sent_by_process().drop());
    }
}
