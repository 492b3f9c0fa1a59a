//! Encodes an edit as an nftables transaction.

use super::plan::{Edit, Goal};
use super::{DOCKER_ISOLATION_CHAIN, FORWARD_CHAIN, OUTBOUND_CHAIN, USER_CHAIN};
use crate::naming::UPLINK_PREFIX;
use crate::netfilter::batch::Batch;
use crate::netfilter::batch::third_party::{Position, ThirdPartyBatch};
use crate::netfilter::rule::Rule;

pub(super) fn batch(family: u8, edit: &Edit) -> Batch {
    let mut batch = ThirdPartyBatch::new(family, &edit.table);
    for (chain, handle, _) in &edit.old_jumps {
        batch.delete_rule(chain, *handle);
    }
    batch.add_chain(OUTBOUND_CHAIN);
    batch.flush_chain(OUTBOUND_CHAIN);

    match &edit.goal {
        Goal::Install { jumps, isolates_docker, .. } => {
            batch.add_chain(USER_CHAIN);
            batch.add_chain(FORWARD_CHAIN);
            batch.flush_chain(FORWARD_CHAIN);
            for rule in forward_rules(edit.is_iptables, *isolates_docker) {
                batch.add_rule(FORWARD_CHAIN, Position::Last, &rule);
            }

            let accept = Rule::new().iifname_prefix(UPLINK_PREFIX).counter().accept();
            batch.add_rule(OUTBOUND_CHAIN, Position::Last, &accept);

            if let Some(jump) = jumps.iter().find(|jump| jump.adds_chain) {
                batch.add_forward_chain(&jump.chain);
            }
            for jump in jumps {
                let position = jump.after.map_or(Position::First, Position::After);
                batch.add_rule(&jump.chain, position, &Rule::new().counter().jump(jump.target));
            }
        }
        Goal::Remove { deletes_user_chain } => {
            batch.flush_chain(FORWARD_CHAIN);
            batch.delete_chain(FORWARD_CHAIN);
            batch.delete_chain(OUTBOUND_CHAIN);
            if *deletes_user_chain {
                batch.delete_chain(USER_CHAIN);
            }
        }
    }

    batch.finish()
}

/// Returns the rules of [`FORWARD_CHAIN`]. `program` has the same rules in `iptables` syntax.
fn forward_rules(is_iptables: bool, isolates_docker: bool) -> Vec<Rule> {
    let outbound = || Rule::new().iifname_prefix(UPLINK_PREFIX);
    let inbound = || Rule::new().oifname_prefix(UPLINK_PREFIX);

    let mut rules =
        vec![outbound().counter().jump(USER_CHAIN), inbound().counter().jump(USER_CHAIN)];
    if isolates_docker {
        rules.push(outbound().counter().jump(DOCKER_ISOLATION_CHAIN));
    }

    // A new connection to the outside is left to the firewall's rules, and then to `OUTBOUND_CHAIN`.
    let new = if is_iptables { outbound().xt_new() } else { outbound().ct_state_new() };
    rules.push(outbound().oifname_prefix(UPLINK_PREFIX).counter().accept());
    rules.push(new.counter().leave_chain());
    rules.push(outbound().counter().accept());

    if is_iptables {
        rules.push(inbound().xt_established_or_dnat().counter().accept());
    } else {
        rules.push(inbound().ct_state_established_or_related().counter().accept());
        rules.push(inbound().ct_status_dnat().counter().accept());
    }
    rules
}
