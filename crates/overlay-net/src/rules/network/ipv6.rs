//! IPv6 rules for a network. Virtual IPs use the same backends as for IPv4, through their derived
//! IPv6 addresses. The rules are in a separate `ip6` table that is updated in the same transaction.

use std::net::Ipv4Addr;

use super::delta::ServiceDelta;
use super::{
    Backends, FORWARD, Frontend, HAIRPIN_SET, NetworkRules, POSTROUTING, PREROUTING, VIPS_MAP,
    add_mss_clamp_chain, timeout_name,
};
use crate::naming::{UPLINK_PEER, VETH_PREFIX};
use crate::netfilter::batch::{Batch, DataType, Element, ElementData, Hook, IPV6_ADDR, VERDICT};
use crate::netfilter::rule::Rule;
use crate::table::{BalancePolicy, Ipv6Subnet};

const ADDRESS_PAIR: DataType = IPV6_ADDR.concat(IPV6_ADDR);

/// Runs before conntrack.
const GUARD_HOOK: Hook =
    Hook { kind: "filter", hook_number: libc::NF_INET_PRE_ROUTING, priority: libc::NF_IP_PRI_RAW };

/// Adds the entire table except for the services.
pub(super) fn add_base_table(batch: &mut Batch, new: &NetworkRules) {
    let Some(subnet) = new.base.ipv6 else { return };
    let node_address = new.base.node_address;

    batch.with_ipv6_table(|batch| {
        batch.reset_table();
        batch.add_map(VIPS_MAP, IPV6_ADDR, VERDICT);
        batch.add_set(HAIRPIN_SET, ADDRESS_PAIR);
        add_mss_clamp_chain(batch);

        if new.base.isolated_range.is_some() {
            batch.add_base_chain("isolate", FORWARD);
            let between_containers =
                Rule::new().iifname_is_not(UPLINK_PEER).oifname_is_not(UPLINK_PEER);
            batch.add_rule("isolate", &between_containers.reject6());
        }

        batch.add_base_chain("guard", GUARD_HOOK);
        let container = Rule::new().iifname_prefix(VETH_PREFIX);
        batch.add_rule("guard", &container.saddr_has_no_reverse_path().drop());

        batch.add_base_chain("prerouting", PREROUTING);
        batch.add_rule("prerouting", &Rule::new().load_daddr6().vmap(VIPS_MAP));

        batch.add_base_chain("postrouting", POSTROUTING);
        if let Some(source) = new.base.uplink6 {
            batch.add_rule("postrouting", &Rule::new().oifname(UPLINK_PEER).snat6_to(source));
        }
        let hairpin = Rule::new().ct_status_dnat().load_saddr6_daddr6().in_set(HAIRPIN_SET);
        batch.add_rule("postrouting", &hairpin.snat6_to(subnet.derive_address(node_address)));
    });
}

/// Adds the service changes in `delta`.
pub(super) fn update(batch: &mut Batch, subnet: Ipv6Subnet, delta: &ServiceDelta<'_>) {
    batch.with_ipv6_table(|batch| {
        update_services(batch, subnet, delta);
        batch.delete_elements(HAIRPIN_SET, &hairpin_elements(subnet, &delta.backends.removed));
        batch.add_elements(HAIRPIN_SET, &hairpin_elements(subnet, &delta.backends.added));
    });
}

/// IPv6 equivalent of [`super::hairpin_elements`].
fn hairpin_elements(subnet: Ipv6Subnet, backends: &[Ipv4Addr]) -> Vec<Element> {
    backends
        .iter()
        .map(|backend| (subnet.derive_address(*backend).octets().repeat(2), ElementData::None))
        .collect()
}

/// IPv6 equivalent of [`super::update_services`]. Published ports arrive over IPv4, so only
/// virtual IPs have chains.
fn update_services(batch: &mut Batch, subnet: Ipv6Subnet, delta: &ServiceDelta<'_>) {
    for &idle in &delta.timeouts.added {
        batch.add_timeout(&timeout_name(idle), idle);
    }

    let removed = delta.removed_frontends();
    batch.delete_elements(VIPS_MAP, &vip_elements(subnet, &removed));
    for frontend in &removed {
        if let Frontend::Vip(_) = frontend {
            batch.flush_chain(&frontend.chain_name());
            batch.delete_chain(&frontend.chain_name());
        }
    }

    for (frontend, previous, current) in &delta.services {
        let (Frontend::Vip(_), Some(backends)) = (frontend, current) else { continue };
        let chain = frontend.chain_name();
        match previous {
            Some(_) => batch.flush_chain(&chain),
            None => batch.add_chain(&chain),
        }
        add_rules(backends, subnet, batch, &chain);
    }
    batch.add_elements(VIPS_MAP, &vip_elements(subnet, &delta.added_frontends()));

    for &idle in &delta.timeouts.removed {
        batch.delete_timeout(&timeout_name(idle));
    }
}

/// Returns the map elements of those `frontends` that are virtual IPs.
fn vip_elements(subnet: Ipv6Subnet, frontends: &[Frontend]) -> Vec<Element> {
    let mut elements = Vec::new();
    for frontend in frontends {
        if let Frontend::Vip(address) = frontend {
            let key = subnet.derive_address(*address).octets().to_vec();
            elements.push((key, ElementData::Jump(frontend.chain_name())));
        }
    }
    elements
}

/// IPv6 equivalent of [`Backends::add_rules`].
fn add_rules(backends: &Backends, subnet: Ipv6Subnet, batch: &mut Batch, chain: &str) {
    let addresses = &backends.addresses;
    if addresses.is_empty() {
        batch.add_rule(chain, &Rule::new().tcp().reject6_with_tcp_reset());
        batch.add_rule(chain, &Rule::new().reject6());
        return;
    }

    // A non-SYN packet only reaches this NAT chain if its conntrack entry has expired.
    batch.add_rule(chain, &Rule::new().tcp_without_syn().reject6_with_tcp_reset());
    if let Some(idle) = backends.balance.idle_timeout_secs {
        batch.add_rule(chain, &Rule::new().ct_timeout(&timeout_name(idle)));
    }

    if let [backend] = addresses.as_slice() {
        batch.add_rule(chain, &Rule::new().dnat6_to(subnet.derive_address(*backend)));
        return;
    }

    let ipv6_addresses: Vec<_> =
        addresses.iter().map(|address| subnet.derive_address(*address).octets().to_vec()).collect();
    let map = batch.add_indexed_map_with_type(IPV6_ADDR, &ipv6_addresses);
    let selected = match backends.balance.policy {
        BalancePolicy::RoundRobin => Rule::new().select_round_robin(addresses.len()),
        BalancePolicy::Random => Rule::new().select_random(addresses.len()),
        BalancePolicy::SourceHash => Rule::new().select_by_saddr6(addresses.len()),
    };
    batch.add_rule(chain, &selected.dnat6_to_indexed(map));
    // The map can appear empty while these rules are being replaced. The client then retransmits.
    batch.add_rule(chain, &Rule::new().drop());
}
