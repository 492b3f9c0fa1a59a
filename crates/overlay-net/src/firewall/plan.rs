//! Decides which changes a third-party table needs. Performs no I/O.

use std::net::Ipv4Addr;

use super::{
    DOCKER_ISOLATION_CHAIN, FIREWALLD_TABLE, FIREWALLD_ZONE, FORWARD_CHAIN, OUTBOUND_CHAIN,
    USER_CHAIN, outbound,
};
use crate::naming;
use crate::netfilter::filter::verdict::{Connection, Interface, Packet, Uncertain};
use crate::netfilter::filter::{Backend, Rule, Table, Verdict};
use crate::table::Protocol;
use crate::uplink;

/// Stands for any host outside the local networks (RFC 5737).
pub(super) const EXTERNAL_HOST: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);
/// Name prefix of Docker's chains.
const DOCKER_CHAIN_PREFIX: &str = "DOCKER";
/// Number of jumps to [`USER_CHAIN`] in a complete [`FORWARD_CHAIN`], one per direction.
const USER_JUMPS: usize = 2;

/// The traffic that the host forwards for containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Forwarding {
    /// Whether the node has any network.
    pub is_needed: bool,
    /// Whether any network reaches external networks over IPv6.
    pub has_ipv6_egress: bool,
    /// The interface that leads to external networks, if there is one.
    pub external: Option<Interface>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Edit(Edit),
    /// Adds the uplinks to a firewalld zone. firewalld does not allow other processes to modify its
    /// table.
    JoinZone,
    LeaveZone,
}

/// An atomic change to one table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Edit {
    pub backend: Backend,
    pub table: String,
    /// Whether `iptables` manages the table. If so, the rules must use its `conntrack` match,
    /// because `iptables` cannot list a table that contains native conntrack expressions.
    pub is_iptables: bool,
    /// Chain, handle and target of each jump to delete.
    pub old_jumps: Vec<(String, u64, String)>,
    pub goal: Goal,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// Writes the accept rules and inserts the jumps to them.
    Install { jumps: Vec<Jump>, adds_user_chain: bool, isolates_docker: bool },
    /// Deletes the accept rules.
    Remove { deletes_user_chain: bool },
}

/// A jump from a base chain to [`FORWARD_CHAIN`] or [`OUTBOUND_CHAIN`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Jump {
    pub chain: String,
    pub target: &'static str,
    /// Number of the firewall's rules that precede the jump.
    pub index: usize,
    /// Handle of the last of these rules, or `None` for the start of the chain.
    pub after: Option<u64>,
    /// Whether the base chain must be created.
    pub adds_chain: bool,
}

impl Action {
    pub fn is_removal(&self) -> bool {
        matches!(self, Self::LeaveZone | Self::Edit(Edit { goal: Goal::Remove { .. }, .. }))
    }

    pub fn table(&self) -> &str {
        match self {
            Self::Edit(edit) => &edit.table,
            Self::JoinZone | Self::LeaveZone => FIREWALLD_TABLE,
        }
    }
}

impl Forwarding {
    /// Returns sample packets of outbound connections, their replies and connections to published
    /// ports.
    pub(super) fn packets(&self) -> Vec<Packet> {
        // All uplinks are treated alike, so any of them can stand for the others.
        let any_network = "";
        let any_slot = 0;
        let uplink = Some(Interface { name: naming::uplink(any_network), index: 0 });

        // Each end is an interface and an address.
        let container = (uplink, Some(uplink::network_end(any_slot)));
        let external = (self.external.clone(), Some(EXTERNAL_HOST));
        let flows = [
            (&container, &external, Connection::New),
            (&external, &container, Connection::Established),
            (&external, &container, Connection::Translated),
        ];

        let mut packets = Vec::new();
        for ((input, source), (output, destination), connection) in flows {
            for protocol in [Protocol::Tcp, Protocol::Udp] {
                packets.push(Packet {
                    input: input.clone(),
                    output: output.clone(),
                    source: *source,
                    destination: *destination,
                    protocol,
                    port: None,
                    connection,
                });
            }
        }
        packets
    }
}

/// Returns the change that lets container traffic through `table`, or `None` if no change is
/// needed. A table that does not drop the traffic is left alone, unless it has a [`USER_CHAIN`]
/// that must take effect. `keeps_outbound` overrides a firewall that denies outbound connections.
pub(super) fn allow(
    table: &Table,
    forwarding: &Forwarding,
    keeps_outbound: bool,
) -> Option<Action> {
    if table.backend == Backend::Ip6 && !forwarding.has_ipv6_egress {
        return remove_chains(table);
    }

    let mut packets = forwarding.packets();
    if table.name.starts_with(FIREWALLD_TABLE) {
        return allow_in_firewalld(table, packets);
    }

    let has_user_chain = table.chains.contains_key(USER_CHAIN);
    // Container traffic is also sent through Docker's isolation chain, unless that chain would drop
    // ordinary outbound traffic. It does so if the host's external interface is a Docker bridge.
    let isolates_docker = table.chains.contains_key(DOCKER_ISOLATION_CHAIN)
        && !packets.iter().any(|packet| table.has_drop_rule(DOCKER_ISOLATION_CHAIN, packet));

    let allows_outbound = keeps_outbound || !outbound::is_denied(table);
    packets.retain(|packet| allows_outbound || packet.connection != Connection::New);

    // Check whether `FORWARD_CHAIN` is up to date. Counting its jumps suffices: if one of its
    // accept rules is missing, a sample packet is dropped below.
    let isolation_jumps = if isolates_docker { 1 } else { 0 };
    let is_complete = count_jumps(table, USER_CHAIN) == USER_JUMPS
        && count_jumps(table, DOCKER_ISOLATION_CHAIN) == isolation_jumps
        && table.chains.contains_key(OUTBOUND_CHAIN);

    let mut chains = Vec::new();
    for chain in table.base_chains(libc::NF_INET_FORWARD) {
        let is_installed = is_complete && has_jumps(table, chain, allows_outbound);
        let bypasses_user_chain = has_user_chain && !is_installed;
        if bypasses_user_chain || drops_any(table, chain, &packets) {
            chains.push(chain);
        }
    }
    // `iptables-nft` creates a built-in chain only when it is first used.
    if has_user_chain && table.base_chains(libc::NF_INET_FORWARD).next().is_none() {
        chains.push("FORWARD");
    }
    if chains.is_empty() {
        return None;
    }

    let jumps = chains.iter().flat_map(|chain| new_jumps(table, chain, allows_outbound)).collect();
    let goal = Goal::Install { jumps, adds_user_chain: !has_user_chain, isolates_docker };
    Some(edit(table, &chains, goal))
}

/// Returns the change for one of firewalld's tables. Its temporary tables are left alone.
fn allow_in_firewalld(table: &Table, mut packets: Vec<Packet>) -> Option<Action> {
    if table.name != FIREWALLD_TABLE {
        return None;
    }

    // The zone affects only outbound connections. firewalld accepts translated connections by
    // default.
    packets.retain(|packet| packet.connection == Connection::New);
    let is_blocked =
        table.base_chains(libc::NF_INET_FORWARD).any(|chain| drops_any(table, chain, &packets));
    if is_blocked { Some(Action::JoinZone) } else { None }
}

fn drops_any(table: &Table, chain: &str, packets: &[Packet]) -> bool {
    packets.iter().any(|packet| table.drops(chain, packet, Uncertain::Skip, USER_CHAIN))
}

/// Returns the number of rules in [`FORWARD_CHAIN`] that jump to `target`.
fn count_jumps(table: &Table, target: &str) -> usize {
    table.rules(FORWARD_CHAIN).iter().filter(|rule| rule.jump_target() == Some(target)).count()
}

/// Returns the change that undoes [`allow`]. The administrator's rules are kept.
pub(super) fn remove(table: &Table, is_in_zone: bool) -> Option<Action> {
    if table.name == FIREWALLD_TABLE {
        return if is_in_zone { Some(Action::LeaveZone) } else { None };
    }
    remove_chains(table)
}

fn remove_chains(table: &Table) -> Option<Action> {
    if !table.chains.contains_key(FORWARD_CHAIN) {
        return None;
    }

    // The user chain is deleted only if the administrator has neither filled it nor jumped to it.
    let is_empty = table.chains.get(USER_CHAIN).is_some_and(|chain| chain.rules.is_empty());
    let is_referenced = table
        .chains
        .iter()
        .filter(|(name, _)| *name != FORWARD_CHAIN)
        .flat_map(|(_, chain)| &chain.rules)
        .any(|rule| rule.jump_target() == Some(USER_CHAIN));
    let deletes_user_chain = is_empty && !is_referenced;

    let chains: Vec<&str> = table.base_chains(libc::NF_INET_FORWARD).collect();
    Some(edit(table, &chains, Goal::Remove { deletes_user_chain }))
}

/// Returns whether `table` is firewalld's and passes forwarded packets to the chain of
/// [`FIREWALLD_ZONE`].
pub(super) fn uses_own_zone(table: &Table) -> bool {
    if table.name != FIREWALLD_TABLE {
        return false;
    }

    let zone_chain = format!("filter_FWD_{FIREWALLD_ZONE}");
    table.chains.values().flat_map(|chain| &chain.rules).any(|rule| match &rule.verdict {
        Some(Verdict::Jump(chain) | Verdict::Goto(chain)) => *chain == zone_chain,
        _ => false,
    })
}

/// Returns whether `iptables` manages the table, judging by the names of its tables and built-in
/// chains.
pub(super) fn is_iptables(table: &Table) -> bool {
    if table.backend == Backend::Inet
        || !matches!(table.name.as_str(), "filter" | "mangle" | "security")
    {
        return false;
    }

    // `iptables-nft` creates built-in chains on first use, so its table may have no base chain yet.
    let has_builtin_chain =
        ["INPUT", "FORWARD", "OUTPUT"].iter().any(|chain| table.chains.contains_key(*chain));
    has_builtin_chain || table.chains.values().all(|chain| chain.hook.is_none())
}

fn edit(table: &Table, chains: &[&str], goal: Goal) -> Action {
    let mut old_jumps = Vec::new();
    for chain in chains {
        for rule in table.rules(chain) {
            if let Some(target) = own_target(rule) {
                old_jumps.push(((*chain).to_owned(), rule.handle, target.to_owned()));
            }
        }
    }

    Action::Edit(Edit {
        backend: table.backend,
        table: table.name.clone(),
        is_iptables: is_iptables(table),
        old_jumps,
        goal,
    })
}

/// Returns the jumps of a chain, from the last to the first, so that inserting one does not move the
/// place of the next.
///
/// The first follows Docker's own jumps, which Docker inserts at the start of the chain.
/// `DOCKER-USER` and the isolation of Docker's containers then apply regardless of which daemon
/// started first.
fn new_jumps(table: &Table, chain: &str, allows_outbound: bool) -> Vec<Jump> {
    let rules: Vec<&Rule> =
        table.rules(chain).iter().filter(|rule| own_target(rule).is_none()).collect();
    let jump = |target, index: usize| Jump {
        chain: chain.to_owned(),
        target,
        index,
        after: rules[..index].last().map(|rule| rule.handle),
        adds_chain: !table.chains.contains_key(chain),
    };

    let first = rules.iter().rposition(|rule| is_docker_jump(rule)).map_or(0, |index| index + 1);
    let before_default =
        rules[first..].iter().take_while(|rule| !outbound::starts_default(table, rule));
    let last = first + before_default.count();

    let mut jumps = Vec::from_iter(allows_outbound.then(|| jump(OUTBOUND_CHAIN, last)));
    jumps.push(jump(FORWARD_CHAIN, first));
    jumps
}

/// Returns whether `chain` has its jumps. That to [`OUTBOUND_CHAIN`] must also be in its place, or it
/// would bypass the rules that were appended since.
fn has_jumps(table: &Table, chain: &str, allows_outbound: bool) -> bool {
    let rules = table.rules(chain);
    let find = |target: &str| rules.iter().position(|rule| own_target(rule) == Some(target));
    let after = find(OUTBOUND_CHAIN).map(|index| {
        rules[..index].iter().rfind(|rule| own_target(rule).is_none()).map(|rule| rule.handle)
    });

    let wanted = new_jumps(table, chain, allows_outbound);
    let wanted = wanted.iter().find(|jump| jump.target == OUTBOUND_CHAIN);
    find(FORWARD_CHAIN).is_some() && after == wanted.map(|jump| jump.after)
}

fn is_docker_jump(rule: &Rule) -> bool {
    rule.jump_target().is_some_and(|target| target.starts_with(DOCKER_CHAIN_PREFIX))
}

/// Returns the target of a jump that [`allow`] has added.
fn own_target(rule: &Rule) -> Option<&str> {
    let target = rule.jump_target().filter(|_| rule.conditions.is_empty())?;
    [FORWARD_CHAIN, OUTBOUND_CHAIN].contains(&target).then_some(target)
}
