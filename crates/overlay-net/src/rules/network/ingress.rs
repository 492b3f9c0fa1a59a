//! Ingress network rules. Replies leave through the node that received the request, so containers
//! observe the real client address.
//!
//! Each connection is assigned a conntrack zone for its original direction: that of the uplink, or
//! that of the node that sent the first frame, identified by MAC address. This distinguishes
//! otherwise identical connections, such as one client port connecting through two nodes. Replies
//! are marked with the zone and routed by that mark (see `crate::network::policy_route`).

use std::net::Ipv4Addr;

use super::delta::SetDelta;
use super::{FORWARD, NetworkRules};
use crate::map_diff::differences;
use crate::naming::UPLINK_PEER;
use crate::netfilter::batch::{Batch, CT_ZONE, ETHER_ADDR, Element, ElementData, Hook, IPV4_ADDR};
use crate::netfilter::rule::Rule;
use crate::netlink::link::Mac;
use crate::rules::address_elements;

/// Zone for connections from the host. Node zones are derived from their addresses and are always
/// lower.
pub(crate) const UPLINK_ZONE: u16 = u16::MAX;

/// Map from a peer's MAC address to its conntrack zone.
const ZONES_MAP: &str = "zones";
/// Set of the containers that may not open outbound connections.
const INTERNAL_SET: &str = "internal";

/// Runs before conntrack.
const ZONE_HOOK: Hook =
    Hook { kind: "filter", hook_number: libc::NF_INET_PRE_ROUTING, priority: libc::NF_IP_PRI_RAW };
/// Runs after conntrack and before routing.
const MARK_HOOK: Hook = Hook {
    kind: "filter",
    hook_number: libc::NF_INET_PRE_ROUTING,
    priority: libc::NF_IP_PRI_MANGLE,
};
/// Runs last, because the mark is meaningless in other namespaces.
const UNMARK_HOOK: Hook = Hook {
    kind: "filter",
    hook_number: libc::NF_INET_POST_ROUTING,
    priority: libc::NF_IP_PRI_CONNTRACK_HELPER,
};

const OUTPUT_HOOK: Hook =
    Hook { kind: "filter", hook_number: libc::NF_INET_LOCAL_OUT, priority: libc::NF_IP_PRI_FILTER };

pub(super) fn add_sets(batch: &mut Batch) {
    batch.add_map(ZONES_MAP, ETHER_ADDR, CT_ZONE);
    batch.add_set(INTERNAL_SET, IPV4_ADDR);
}

/// Adds the ingress chains. `trunk` is the link to the other nodes.
pub(super) fn add_rules(batch: &mut Batch, trunk: &str, node_address: Ipv4Addr) {
    batch.add_base_chain("zone", ZONE_HOOK);
    batch.add_rule("zone", &Rule::new().iifname(UPLINK_PEER).set_ct_zone(UPLINK_ZONE));
    batch.add_rule("zone", &Rule::new().iifname(trunk).set_ct_zone_by_ether_saddr(ZONES_MAP));

    batch.add_base_chain("mark", MARK_HOOK);
    batch.add_rule("mark", &Rule::new().ct_direction_reply().mark_with_ct_zone());
    batch.add_base_chain("unmark", UNMARK_HOOK);
    batch.add_rule("unmark", &Rule::new().clear_mark());

    // Reset mid-stream packets of connections that the entry node no longer tracks.
    let untracked = Rule::new().iifname(trunk).tcp_without_syn();
    batch.add_rule("prerouting", &untracked.reject_with_tcp_reset());

    batch.add_base_chain("forward", FORWARD);
    let internal =
        Rule::new().ct_state_new().oifname(UPLINK_PEER).load_saddr().in_set(INTERNAL_SET);
    batch.add_rule("forward", &internal.reject());

    // The ingress network serves external clients only. Reject container-to-container connections.
    let from_container =
        Rule::new().ct_state_new().iifname_is_not(UPLINK_PEER).iifname_is_not(trunk);
    batch.add_rule("forward", &from_container.oifname_is_not(UPLINK_PEER).reject());

    add_proxy_rules(batch, node_address);
}

/// Adds the rules for the HTTP proxy, which runs in this namespace. It may connect to tasks, but
/// not to the host or beyond.
fn add_proxy_rules(batch: &mut Batch, node_address: Ipv4Addr) {
    batch.add_base_chain("output", OUTPUT_HOOK);
    batch.add_rule("output", &Rule::new().ct_state_new().oifname(UPLINK_PEER).reject());
    // The kernel gives the proxy's connections the gateway address as their source. Every node has
    // that address, so a task on another node would reply to its own node. Use this node's address.
    batch.add_rule("postrouting", &Rule::new().tcp().sent_by_process().snat_to(node_address));
}

pub(super) fn update(batch: &mut Batch, old: &NetworkRules, new: &NetworkRules) {
    if new.base.ingress_trunk.is_none() {
        return;
    }

    let mut removed = Vec::new();
    let mut added = Vec::new();
    for (mac, previous, current) in differences(&old.zones, &new.zones) {
        if let Some(zone) = previous {
            removed.push(zone_element(mac, *zone));
        }
        if let Some(zone) = current {
            added.push(zone_element(mac, *zone));
        }
    }
    batch.delete_elements(ZONES_MAP, &removed);
    batch.add_elements(ZONES_MAP, &added);

    let internal = SetDelta::between(&old.internal_containers, &new.internal_containers);
    batch.delete_elements(INTERNAL_SET, &address_elements(&internal.removed));
    batch.add_elements(INTERNAL_SET, &address_elements(&internal.added));
}

fn zone_element(mac: &Mac, zone: u16) -> Element {
    (mac.to_vec(), ElementData::Value(zone.to_ne_bytes().to_vec()))
}
