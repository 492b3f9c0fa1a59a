//! Decides where a forward chain accepts the new connections of containers. That overrides only the
//! firewall's default, so that the administrator's rules apply first. Performs no I/O.

use super::USER_CHAIN;
use super::plan::EXTERNAL_HOST;
use crate::netfilter::filter::verdict::{Connection, Interface, MAX_DEPTH, Packet, Uncertain};
use crate::netfilter::filter::{Condition, Field, Rule, Table, Verdict};
use crate::table::Protocol;

/// Suffix of the chains of `ufw route`. Even a rule without conditions is deliberate there.
const UFW_ROUTE_SUFFIX: &str = "-user-forward";
/// Suffix of the chains in which ufw logs the packets that are left to its default.
const UFW_LOG_SUFFIX: &str = "-after-logging-forward";

/// Returns whether `table` drops the host's own outbound connections by default, as the kill switch
/// of a VPN does. Its default then applies to containers too.
pub(super) fn is_denied(table: &Table) -> bool {
    let mut chains = table.base_chains(libc::NF_INET_LOCAL_OUT);
    chains.any(|chain| table.drops(chain, &sample(Protocol::Tcp), Uncertain::Skip, USER_CHAIN))
}

/// Returns whether `rule`, in a base chain, leaves every new connection of a protocol to the default.
pub(super) fn starts_default(table: &Table, rule: &Rule) -> bool {
    let leaves_chain = matches!(rule.verdict, Some(Verdict::Return | Verdict::Goto(_)));
    (leaves_chain && is_unselective(rule)) || drops_all(table, rule, 0)
}

fn drops_all(table: &Table, rule: &Rule, depth: usize) -> bool {
    if !is_unselective(rule) || depth == MAX_DEPTH {
        return false;
    }

    match &rule.verdict {
        Some(Verdict::Drop) => true,
        Some(Verdict::Jump(chain) | Verdict::Goto(chain)) if !chain.ends_with(UFW_ROUTE_SUFFIX) => {
            chain.ends_with(UFW_LOG_SUFFIX)
                || table.rules(chain).iter().any(|rule| drops_all(table, rule, depth + 1))
        }
        _ => false,
    }
}

/// Returns whether `rule` matches all new TCP or UDP connections, as a final TCP reset does.
fn is_unselective(rule: &Rule) -> bool {
    let is_general = |condition: &Condition| {
        use Field::{ExtensionState, Family, State};
        matches!(condition, Condition::InRanges { operand, .. }
            if matches!(operand.field, Family | Field::Protocol | State | ExtensionState))
    };

    [Protocol::Tcp, Protocol::Udp].map(sample).iter().any(|packet| {
        let mut conditions = rule.conditions.iter();
        conditions.all(|test| is_general(test) && packet.satisfies(test) == Some(true))
    })
}

/// Returns the first packet of a connection through an interface that no rule names.
fn sample(protocol: Protocol) -> Packet {
    Packet {
        input: None,
        output: Some(Interface { name: String::new(), index: 0 }),
        source: None,
        destination: Some(EXTERNAL_HOST),
        protocol,
        port: None,
        connection: Connection::New,
    }
}
