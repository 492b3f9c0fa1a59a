//! Computes the policy routes of the ingress network. Replies are marked with their connection's
//! conntrack zone and routed back to the node or host that forwarded the request, regardless of the
//! client address. The zones are assigned by the rules in `crate::rules::network::ingress`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::interfaces::Interfaces;
use crate::naming;
use crate::netlink::link::{Mac, PolicyRoutes, Route, Selector};
use crate::rules::network::UPLINK_ZONE;
use crate::table::NetworkTable;

/// Returns the conntrack zone of a node: the offset of its address within the network's
/// concatenated subnets. The zone does not change when a subnet is added.
fn node_zone(table: &NetworkTable, node: Ipv4Addr) -> u16 {
    let mut offset = 0;
    for subnet in table.subnets() {
        if subnet.contains(&node) {
            offset += node.to_bits() - subnet.network().to_bits();
            break;
        }
        offset += subnet.broadcast().to_bits() - subnet.network().to_bits() + 1;
    }
    // Table validation limits the ingress network to 65,536 addresses.
    offset as u16
}

/// Returns the zones of the other nodes, keyed by MAC address. Empty except for the ingress
/// network.
pub(crate) fn conntrack_zones(table: &NetworkTable) -> BTreeMap<Mac, u16> {
    if !table.ingress {
        return BTreeMap::new();
    }

    let nodes = table.peers.iter().map(|peer| peer.node_address);
    nodes.map(|node| (naming::node_mac(node), node_zone(table, node))).collect()
}

/// Returns the desired policy routes for `table`. Empty except for the ingress network.
pub(crate) fn policy_routes(table: &NetworkTable, interfaces: &Interfaces) -> PolicyRoutes {
    let mut routes = PolicyRoutes::new();
    if !table.ingress {
        return routes;
    }

    // Unmarked packets need only the rule, which selects the main table.
    routes.insert(Selector::Unmarked, None);
    if let Some(uplink) = interfaces.uplink {
        let route = Route::Via { gateway: uplink.gateway, link: uplink.index };
        routes.insert(Selector::Mark(UPLINK_ZONE), Some(route));
    }
    if let Some(link) = interfaces.vxlan {
        for peer in &table.peers {
            let gateway = peer.node_address;
            let selector = Selector::Mark(node_zone(table, gateway));
            routes.insert(selector, Some(Route::Via { gateway, link }));
        }
    }

    routes
}

#[cfg(test)]
mod tests {
    use super::super::interfaces::Uplink;
    use super::*;
    use crate::testbed::sample_table;

    #[test]
    fn ingress_replies_route_to_every_node_and_host() {
        let gateway = Ipv4Addr::new(169, 254, 128, 0);
        let interfaces = Interfaces {
            vxlan: Some(3),
            uplink: Some(Uplink { index: 4, gateway, has_ipv6: false }),
            ..Interfaces::default()
        };
        assert!(policy_routes(&sample_table(), &interfaces).is_empty());
        let ingress = NetworkTable { ingress: true, ..sample_table() };
        let routes = policy_routes(&ingress, &interfaces);
        assert_eq!(routes[&Selector::Mark(u16::MAX)], Some(Route::Via { gateway, link: 4 }));
        let gateway = "10.0.1.3".parse().unwrap();
        assert_eq!(routes[&Selector::Mark(3)], Some(Route::Via { gateway, link: 3 }));
        assert_eq!(conntrack_zones(&ingress)[&naming::node_mac(gateway)], 3);
        let oversized = NetworkTable { subnet: "10.0.0.0/15".parse().unwrap(), ..ingress };
        assert!(oversized.validate().unwrap_err().to_string().contains("maximum is 65536"));
    }
}
