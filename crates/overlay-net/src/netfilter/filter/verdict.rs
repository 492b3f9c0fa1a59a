//! Predicts whether a base chain drops a packet by default. Performs no I/O.
//!
//! Only policies and unconditional rules count as dropping a packet. A rule that drops selected
//! packets is a deliberate restriction, which is never overridden. Only [`Table::rejects`] counts it.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use super::extension::XT_ADDRTYPE_LOCAL;
use super::{Condition, Field, Rule, Table, Verdict, XT_STATE_DNAT};
use crate::netfilter::uapi::{IPS_DST_NAT, NF_CT_STATE_ESTABLISHED, NF_CT_STATE_NEW};
use crate::table::Protocol;

/// Maximum depth of nested jumps, as in nftables.
pub(crate) const MAX_DEPTH: usize = 16;
/// An arbitrary ephemeral port.
const SOURCE_PORT: u16 = 49_999;
const TCP_SYN: u8 = 0x02;
const TCP_ACK: u8 = 0x10;

/// An IPv4 packet. Fields that are `None` are unknown.
#[derive(Clone, Debug)]
pub(crate) struct Packet {
    pub input: Option<Interface>,
    pub output: Option<Interface>,
    pub source: Option<Ipv4Addr>,
    pub destination: Option<Ipv4Addr>,
    pub protocol: Protocol,
    pub port: Option<u16>,
    pub connection: Connection,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Interface {
    pub name: String,
    pub index: u32,
}

/// Connection tracking state of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Connection {
    New,
    /// The first packet of a connection with destination NAT.
    Translated,
    Established,
}

/// Treatment of a rule that may or may not match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Uncertain {
    /// The rule does not match.
    Skip,
    /// The rule matches if that lets the packet pass.
    Allow,
}

/// The ways in which a packet can leave a chain. If there is none, the packet is dropped.
#[derive(Clone, Copy, Debug, Default)]
struct Exits {
    accepts: bool,
    returns: bool,
}

impl Exits {
    const ACCEPTS: Self = Self { accepts: true, returns: false };
    const RETURNS: Self = Self { accepts: false, returns: true };
}

/// The effect of a rule on a packet that matches it.
struct Effect {
    /// The ways in which the packet leaves the chain at this rule.
    exits: Exits,
    /// Whether the packet can still reach the next rule.
    continues: bool,
}

struct Evaluation<'a> {
    table: &'a Table,
    packet: &'a Packet,
    uncertain: Uncertain,
    counts_selective_drops: bool,
    /// Results by chain, which keep the evaluation linear in the number of rules.
    visited: HashMap<&'a str, Exits>,
}

impl Table {
    /// Returns whether the base chain `chain` drops `packet`. The chain `ignored` is treated as
    /// empty.
    pub fn drops(&self, chain: &str, packet: &Packet, uncertain: Uncertain, ignored: &str) -> bool {
        // Record the ignored chain as already evaluated, with the result of an empty chain.
        let visited = HashMap::from([(ignored, Exits::RETURNS)]);
        Evaluation { table: self, packet, uncertain, counts_selective_drops: false, visited }
            .base_chain_drops(chain)
    }

    /// Returns whether the base chain `chain` is certain to drop `packet`, even by a selective rule.
    pub fn rejects(&self, chain: &str, packet: &Packet) -> bool {
        let uncertain = Uncertain::Allow;
        let visited = HashMap::new();
        Evaluation { table: self, packet, uncertain, counts_selective_drops: true, visited }
            .base_chain_drops(chain)
    }

    /// Returns whether `chain` has a drop rule that is certain to match `packet`, even if the rule
    /// is selective.
    pub fn has_drop_rule(&self, chain: &str, packet: &Packet) -> bool {
        let mut rules = self.rules(chain).iter();
        rules.any(|rule| rule.verdict == Some(Verdict::Drop) && packet.matches(rule) == Some(true))
    }
}

impl<'a> Evaluation<'a> {
    fn base_chain_drops(mut self, name: &'a str) -> bool {
        let initial_depth = 0;
        let exits = self.chain(name, initial_depth);

        let has_drop_policy =
            self.table.chains.get(name).is_some_and(|chain| chain.has_drop_policy);
        // A packet that returns from a base chain is subject to its policy.
        let passes = exits.accepts || (exits.returns && !has_drop_policy);
        !passes
    }

    fn chain(&mut self, name: &'a str, depth: usize) -> Exits {
        if let Some(exits) = self.visited.get(name) {
            return *exits;
        }

        let table = self.table;
        let rules = if depth < MAX_DEPTH { table.rules(name) } else { &[] };
        let exits = self.rules(rules, depth);
        self.visited.insert(name, exits);
        exits
    }

    fn rules(&mut self, rules: &'a [Rule], depth: usize) -> Exits {
        let mut exits = Exits::default();
        for rule in rules {
            let Some(verdict) = &rule.verdict else { continue };
            // A rule that only may match adds its exits, but the packet can also get past it.
            let is_certain = match self.packet.matches(rule) {
                Some(true) => true,
                None if self.uncertain == Uncertain::Allow => false,
                _ => continue,
            };

            let effect = self.effect(rule, verdict, depth);
            exits.accepts |= effect.exits.accepts;
            exits.returns |= effect.exits.returns;
            if is_certain && !effect.continues {
                return exits;
            }
        }

        // The packet can reach the end of the chain, and returns from there.
        Exits { returns: true, ..exits }
    }

    fn effect(&mut self, rule: &Rule, verdict: &'a Verdict, depth: usize) -> Effect {
        match verdict {
            Verdict::Accept => Effect { exits: Exits::ACCEPTS, continues: false },
            Verdict::Return => Effect { exits: Exits::RETURNS, continues: false },
            // A conditional drop does not count as dropping by default, so it is skipped.
            Verdict::Drop => {
                let is_skipped = !self.counts_selective_drops && !rule.conditions.is_empty();
                Effect { exits: Exits::default(), continues: is_skipped }
            }
            // After a goto, a return from the target also leaves this chain.
            Verdict::Goto(target) => {
                Effect { exits: self.chain(target, depth + 1), continues: false }
            }
            // After a jump, a return from the target continues with the next rule.
            Verdict::Jump(target) => {
                let Exits { accepts, returns } = self.chain(target, depth + 1);
                Effect { exits: Exits { accepts, returns: false }, continues: returns }
            }
        }
    }
}

impl Interface {
    fn padded_name(&self) -> Vec<u8> {
        let mut name = self.name.clone().into_bytes();
        name.resize(libc::IFNAMSIZ, 0);
        name
    }
}

impl Packet {
    /// Returns whether the rule matches, or `None` if that depends on something unknown.
    fn matches(&self, rule: &Rule) -> Option<bool> {
        let mut result = Some(true);
        for condition in &rule.conditions {
            match self.satisfies(condition) {
                Some(true) => {}
                Some(false) => return Some(false),
                None => result = None,
            }
        }
        result
    }

    /// Returns whether `condition` holds, or `None` if that depends on something unknown.
    pub fn satisfies(&self, condition: &Condition) -> Option<bool> {
        let Condition::InRanges { operand, ranges, is_inverted } = condition else { return None };
        let mut value = self.field(operand.field)?;
        if let Some(mask) = &operand.mask {
            for (byte, mask) in value.iter_mut().zip(mask) {
                *byte &= mask;
            }
        }

        let mut is_member = false;
        for range in ranges {
            // A range may be shorter than the field, for example for the prefix of an interface
            // name.
            let value = value.get(..range.start().len())?;
            is_member |= range.start().as_slice() <= value && value <= range.end().as_slice();
        }
        Some(if *is_inverted { !is_member } else { is_member })
    }

    fn field(&self, field: Field) -> Option<Vec<u8>> {
        let is_translated = self.connection == Connection::Translated;
        let state = match self.connection {
            Connection::New | Connection::Translated => NF_CT_STATE_NEW,
            Connection::Established => NF_CT_STATE_ESTABLISHED,
        };

        Some(match field {
            Field::Family => vec![libc::NFPROTO_IPV4 as u8],
            Field::Protocol => vec![self.protocol.number()],
            Field::SourceAddress => self.source?.octets().to_vec(),
            Field::DestinationAddress => self.destination?.octets().to_vec(),
            Field::SourcePort => [SOURCE_PORT.to_be_bytes(), self.port?.to_be_bytes()].concat(),
            Field::DestinationPort => self.port?.to_be_bytes().to_vec(),
            Field::TcpFlags if self.connection == Connection::Established => vec![TCP_ACK],
            Field::TcpFlags => vec![TCP_SYN],
            Field::InputName => self.input.as_ref()?.padded_name(),
            Field::InputIndex => self.input.as_ref()?.index.to_ne_bytes().to_vec(),
            Field::OutputName => self.output.as_ref()?.padded_name(),
            Field::OutputIndex => self.output.as_ref()?.index.to_ne_bytes().to_vec(),
            // A packet without an output interface is for this host.
            Field::DestinationType => {
                self.output.is_none().then_some(XT_ADDRTYPE_LOCAL)?.to_ne_bytes().to_vec()
            }
            Field::State => state.to_ne_bytes().to_vec(),
            Field::ExtensionState => {
                let nat = if is_translated { XT_STATE_DNAT } else { 0 };
                (state as u16 | nat).to_ne_bytes().to_vec()
            }
            Field::Status => (if is_translated { IPS_DST_NAT } else { 0 }).to_ne_bytes().to_vec(),
        })
    }
}
