//! Policy routes of the ingress network: replies that are marked with the zone of their connection return to the node, or to the
//! host, that the request came from, whatever the client's address is. Pure. The rules that give the zones are in
//! `crate::rules::network::ingress`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::interfaces::Interfaces;
use crate::naming;
use crate::netlink::link::{Mac, PolicyRoutes, Route, Selector};
use crate::rules::network::UPLINK_ZONE;
use crate::table::NetworkTable;

/// The zone of a node: the position of its address in all subnets of the network, one after the other. It stays the same when the
/// network is given another subnet.
fn zone(table: &NetworkTable, node: Ipv4Addr) -> u16 {
    let mut offset = 0;
    for subnet in table.subnets() {
        if subnet.contains(&node) {
            offset += node.to_bits() - subnet.network().to_bits();
            break;
        }
        offset += subnet.broadcast().to_bits() - subnet.network().to_bits() + 1;
    }
    // The ingress network has no more addresses than 16 bits count, which its table's check ensures.
    offset as u16
}

/// The zones of the other nodes, by their hardware addresses. Empty for any network but the ingress network.
pub(crate) fn zones(table: &NetworkTable) -> BTreeMap<Mac, u16> {
    if !table.ingress {
        return BTreeMap::new();
    }
    let entry = |node| (naming::node_mac(node), zone(table, node));
    table.peers.iter().map(|peer| entry(peer.node_address)).collect()
}

/// The policy routes that the table asks for. Empty for any network but the ingress network.
pub(crate) fn policy_routes(table: &NetworkTable, interfaces: &Interfaces) -> PolicyRoutes {
    let mut routes = PolicyRoutes::new();
    if !table.ingress {
        return routes;
    }
    routes.insert(Selector::Unmarked, None);
    if let Some(uplink) = interfaces.uplink {
        let route = Route::Via { gateway: uplink.gateway, link: uplink.index };
        routes.insert(Selector::Mark(UPLINK_ZONE), Some(route));
    }
    if let Some(link) = interfaces.vxlan {
        for peer in &table.peers {
            let gateway = peer.node_address;
            let selector = Selector::Mark(zone(table, gateway));
            routes.insert(selector, Some(Route::Via { gateway, link }));
        }
    }
    routes
}

#[cfg(test)]
mod tests {
    use super::super::interfaces::Uplink;
    use super::*;
    use crate::testbed::table;

    #[test]
    fn ingress_replies_route_to_every_node_and_host() {
        let gateway = Ipv4Addr::new(169, 254, 128, 0);
        let interfaces = Interfaces {
            vxlan: Some(3),
            uplink: Some(Uplink { index: 4, gateway }),
            ..Interfaces::default()
        };
        assert!(policy_routes(&table(), &interfaces).is_empty());
        let ingress = NetworkTable { ingress: true, ..table() };
        let routes = policy_routes(&ingress, &interfaces);
        assert_eq!(routes[&Selector::Mark(u16::MAX)], Some(Route::Via { gateway, link: 4 }));
        let gateway = "10.0.1.3".parse().unwrap();
        assert_eq!(routes[&Selector::Mark(3)], Some(Route::Via { gateway, link: 3 }));
        assert_eq!(zones(&ingress)[&naming::node_mac(gateway)], 3);
        let wide = NetworkTable { subnet: "10.0.0.0/15".parse().unwrap(), ..ingress };
        assert!(wide.validate().unwrap_err().to_string().contains("65536 are the most"));
    }
}
