//! The rules at both ends of a gateway link. They have a separate table, and each transaction can
//! be repeated without affecting connections.

use std::net::Ipv4Addr;

use super::{ADDRESS_RANGE, FORWARD_MARK, GATEWAY_LINK_PREFIX, PLACEHOLDER_LINK, Slot};
use crate::netfilter::batch::{Batch, Hook};
use crate::netfilter::rule::Rule;

/// Length of the IPv4 and TCP headers without options, in bytes.
const TCP_HEADERS_LEN: u32 = 40;

const MARK: Hook = hook("filter", libc::NF_INET_PRE_ROUTING, libc::NF_IP_PRI_MANGLE);
const DNAT: Hook = hook("nat", libc::NF_INET_PRE_ROUTING, libc::NF_IP_PRI_NAT_DST);
const INPUT: Hook = hook("filter", libc::NF_INET_LOCAL_IN, libc::NF_IP_PRI_FILTER);
const MANGLE: Hook = hook("filter", libc::NF_INET_FORWARD, libc::NF_IP_PRI_MANGLE);
const FORWARD: Hook = hook("filter", libc::NF_INET_FORWARD, libc::NF_IP_PRI_FILTER);
const SNAT: Hook = hook("nat", libc::NF_INET_POST_ROUTING, libc::NF_IP_PRI_NAT_SRC);

/// Returns the rules of a placeholder.
pub(super) fn placeholder() -> Batch {
    let mut batch = new_batch();
    let from_network = Rule::new().iifname_is_not(PLACEHOLDER_LINK).iifname_is_not("lo");
    let mark = from_network.daddr_is_local().set_mark(FORWARD_MARK.into());
    set_chain(&mut batch, "mark", MARK, &[mark]);

    let masquerade = Rule::new().oifname(PLACEHOLDER_LINK).masquerade();
    set_chain(&mut batch, "masquerade", SNAT, &[masquerade]);
    set_filters(&mut batch, PLACEHOLDER_LINK, Rule::oifname_prefix, Rule::iifname_prefix);
    batch
}

/// Returns the rules that all slots of a gateway share, and those of `slot`. The chain of a slot
/// outlives its link, and is replaced before the slot is used again.
pub(super) fn gateway(slot: Slot, target: Ipv4Addr) -> Batch {
    let mut batch = new_batch();
    let link = slot.link_name();
    let translate = Rule::new().iifname(&link).dnat_to_address(target);
    set_chain(&mut batch, &format!("target-{link}"), DNAT, &[translate]);

    let masquerade = Rule::new().saddr_in_subnet(ADDRESS_RANGE).masquerade();
    set_chain(&mut batch, "masquerade", SNAT, &[masquerade]);
    set_filters(&mut batch, GATEWAY_LINK_PREFIX, Rule::iifname_prefix, Rule::oifname_prefix);
    batch
}

/// Returns the rules that limit the TCP segments on `link` to `mtu`, in both directions.
pub(super) fn clamp_mss(link: &str, mtu: u32) -> Batch {
    let mss = u16::try_from(mtu.saturating_sub(TCP_HEADERS_LEN)).unwrap_or(u16::MAX);
    let rules =
        [Rule::new().iifname(link).clamp_mss_to(mss), Rule::new().oifname(link).clamp_mss_to(mss)];

    let mut batch = new_batch();
    set_chain(&mut batch, &format!("mss-{link}"), MANGLE, &rules);
    batch
}

/// Forwards only the connections that cross the links named `prefix`. `request` and `reply` match
/// the direction in which they do so.
fn set_filters(
    batch: &mut Batch,
    prefix: &str,
    request: fn(Rule, &str) -> Rule,
    reply: fn(Rule, &str) -> Rule,
) {
    // An invalid packet has no direction. NAT skips it, so it must not be forwarded.
    let forward = [
        request(Rule::new(), prefix).ct_direction_original().accept(),
        reply(Rule::new(), prefix).ct_direction_reply().accept(),
        Rule::new().drop(),
    ];
    set_chain(batch, "forward", FORWARD, &forward);
    set_chain(batch, "input", INPUT, &[Rule::new().iifname_prefix(prefix).drop()]);
}

fn new_batch() -> Batch {
    let mut batch = Batch::for_gateway_link_table();
    batch.new_table();
    batch
}

fn set_chain(batch: &mut Batch, name: &str, hook: Hook, rules: &[Rule]) {
    batch.add_base_chain(name, hook);
    batch.flush_chain(name);
    for rule in rules {
        batch.add_rule(name, rule);
    }
}

const fn hook(kind: &'static str, hook_number: libc::c_int, priority: libc::c_int) -> Hook {
    Hook { kind, hook_number, priority }
}
