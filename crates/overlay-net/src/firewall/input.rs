//! Applies the input rules of the host's firewall to published ports. Performs no I/O.
//!
//! A published port is translated and forwarded, so its packets never reach an input chain. The
//! firewall's forward chains cannot decide either, because they see a port of the uplink. The input
//! chains are therefore copied to this crate's table, where they check a new connection before its
//! translation. Where a rule cannot be copied, the copy assumes the worst: see `unreadable`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use ipnet::IpNet;

use super::plan::EXTERNAL_HOST;
use super::report::{UFW_CHAIN, identify, identify_backend};
use super::{FIREWALLD_TABLE, USER_CHAIN, unreadable};
use crate::host_alias;
use crate::kernel::sysctl::Family;
use crate::naming::UPLINK_PREFIX;
use crate::netfilter::batch::Hook;
use crate::netfilter::filter::verdict::{Connection, Interface, Packet, Uncertain};
use crate::netfilter::filter::{self, Backend, Condition, Field, Table, Verdict};
use crate::netfilter::objects::Objects;
use crate::netfilter::rule::Rule;
use crate::netfilter::rule::key::{KeyShape, Side};
use crate::port_owner::PortClaim;
use crate::rules::protocol_port;
use crate::table::Protocol;

/// Follows connection tracking, and precedes the translation of published ports.
const BEFORE_TRANSLATION: Hook = Hook {
    kind: "filter",
    hook_number: libc::NF_INET_PRE_ROUTING,
    priority: libc::NF_IP_PRI_MANGLE,
};

/// The ports that an input chain of the host's firewall closes to external clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClosedPorts {
    /// See [`super::FirewallBlock::program`].
    pub program: &'static str,
    /// See [`super::FirewallBlock::chain`].
    pub chain: String,
    /// TCP ports, in ascending order.
    pub tcp: Vec<RangeInclusive<u16>>,
    /// UDP ports, in ascending order.
    pub udp: Vec<RangeInclusive<u16>>,
}

/// Copies of the firewall's input chains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct InputRules {
    /// The name of each base chain's copy, and whether its policy drops.
    entries: Vec<(String, bool)>,
    chains: BTreeMap<String, Vec<Rule>>,
}

/// The copy of one base chain, and of the chains that it leads to.
struct Copier<'a> {
    table: &'a Table,
    prefix: String,
    /// The name of each chain's copy.
    names: BTreeMap<&'a str, String>,
    chains: &'a mut BTreeMap<String, Vec<Rule>>,
}

impl InputRules {
    pub fn copy<'a>(tables: impl Iterator<Item = &'a Table>) -> Self {
        let mut rules = Self::default();
        for table in tables {
            for chain in firewall_chains(table) {
                let table = &unreadable::replace(table, Verdict::Drop);
                let prefix = format!("firewall-{}", rules.entries.len());
                let mut copier =
                    Copier { table, prefix, names: BTreeMap::new(), chains: &mut rules.chains };
                let name = copier.chain(chain);
                rules.entries.push((name, table.chains[chain].has_drop_policy));
            }
        }
        rules
    }

    /// Returns whether the host has no firewall.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds the chains that check the new connections of other machines to the IPv4 `ports`.
    pub fn add_checks(&self, objects: &mut Objects, ports: &[PortClaim]) {
        if self.is_empty() || ports.is_empty() {
            return;
        }
        for (name, rules) in &self.chains {
            objects.add_chain(name, rules.clone());
        }

        let to_ports = match_ports(objects, ports);
        for (name, has_drop_policy) in &self.entries {
            // An accept ends only its own base chain, so each of the firewall's needs one here.
            let check = format!("{name}-check");
            let mut rules = vec![
                Rule::new().iifname("lo").accept(),
                Rule::new().iifname_prefix(UPLINK_PREFIX).accept(),
                // Only the host's guests reach this address, such as Docker's containers.
                Rule::new().daddr_in_subnet(host_alias::ADDRESS.into()).accept(),
                Rule::new().jump(name),
            ];
            rules.extend(has_drop_policy.then(|| Rule::new().drop()));
            objects.add_chain(&check, rules);

            let entries = to_ports.iter().map(|rule| rule.clone().goto(&check)).collect();
            objects.add_base_chain(&format!("{name}-entry"), BEFORE_TRANSLATION, entries);
        }
    }
}

/// Adds a set of ports for each range of host addresses, and returns the conditions that a new
/// connection is for one of them.
fn match_ports(objects: &mut Objects, ports: &[PortClaim]) -> Vec<Rule> {
    let mut by_addresses: BTreeMap<IpNet, Vec<Vec<u8>>> = BTreeMap::new();
    for claim in ports {
        let key = protocol_port(claim.protocol, claim.port).to_vec();
        by_addresses.entry(claim.addresses).or_default().push(key);
    }

    let shape = KeyShape::port(Family::Ipv4);
    let mut conditions = Vec::new();
    for (number, (addresses, keys)) in by_addresses.into_iter().enumerate() {
        let set = format!("firewall-ports-{number}");
        objects.add_set(&set, shape.data_type(), keys);

        let to_port = Rule::new().ct_state_new().load_key(Side::Destination, shape).in_set(&set);
        conditions.push(to_port.address_in(Side::Destination, addresses).daddr_is_local());
    }
    conditions
}

impl<'a> Copier<'a> {
    /// Copies a chain unless that has been done, and returns the name of the copy.
    fn chain(&mut self, original: &'a str) -> String {
        if let Some(name) = self.names.get(original) {
            return name.clone();
        }
        let name = format!("{}-{}", self.prefix, self.names.len());
        self.names.insert(original, name.clone());

        let table = self.table;
        let rules = table.rules(original).iter().flat_map(|rule| self.rule(rule)).collect();
        self.chains.insert(name.clone(), rules);
        name
    }

    /// Returns the rules that have the effect of `rule` on a new connection to this host.
    fn rule(&mut self, rule: &'a filter::Rule) -> Vec<Rule> {
        let Some(verdict) = &rule.verdict else { return Vec::new() };

        let mut copies = vec![Rule::new()];
        for condition in &rule.conditions {
            copies = with_condition(copies, condition);
        }

        let finish = |copy: Rule| match verdict {
            Verdict::Accept => copy.accept(),
            Verdict::Drop => copy.drop(),
            Verdict::Return => copy.leave_chain(),
            Verdict::Jump(chain) => copy.jump(&self.chain(chain)),
            Verdict::Goto(chain) => copy.goto(&self.chain(chain)),
        };
        copies.into_iter().map(finish).collect()
    }
}

/// Returns rules that match if one of `rules` and `condition` do.
fn with_condition(rules: Vec<Rule>, condition: &Condition) -> Vec<Rule> {
    let Condition::InRanges { operand, ranges, is_inverted } = condition else { return Vec::new() };

    // The fields that cannot be loaded are the same for all new connections.
    if Rule::new().load_operand(operand, 1).is_none() {
        let is_met = sample(Protocol::Tcp, None, None).satisfies(condition) == Some(true);
        return if is_met { rules } else { Vec::new() };
    }

    let mut extended = Vec::new();
    for rule in rules {
        if *is_inverted {
            extended.extend(ranges.iter().try_fold(rule, |rule, range| {
                Some(rule.load_operand(operand, range.start().len())?.not_in_range(range))
            }));
        } else {
            extended.extend(ranges.iter().filter_map(|range| {
                Some(rule.clone().load_operand(operand, range.start().len())?.in_range(range))
            }));
        }
    }
    extended
}

/// Returns the input chains of `table` that belong to a firewall: those of ufw and firewalld, and
/// any other that drops by default. firewalld's temporary tables exist only while it reloads.
fn firewall_chains(table: &Table) -> Vec<&str> {
    let is_temporary = table.name.starts_with(FIREWALLD_TABLE) && table.name != FIREWALLD_TABLE;
    if table.backend == Backend::Ip6 || is_temporary {
        return Vec::new();
    }

    let is_known = table.name == FIREWALLD_TABLE || table.chains.contains_key(UFW_CHAIN);
    let to_any_port = sample(Protocol::Tcp, None, None);
    let chains = table.base_chains(libc::NF_INET_LOCAL_IN);
    chains.filter(|chain| is_known || drops(table, chain, &to_any_port)).collect()
}

/// Returns the ports that each input chain of a firewall closes to a client on the `external`
/// interface.
pub(super) fn closed_ports(table: &Table, external: Option<&Interface>) -> Vec<ClosedPorts> {
    let spans = port_spans(table);
    let strict = unreadable::replace(table, Verdict::Drop);
    let lenient = unreadable::replace(table, Verdict::Accept);

    let mut result = Vec::new();
    for chain in firewall_chains(table) {
        let by_default = |packet: &Packet| drops(&lenient, chain, packet);
        let by_unreadable_rule =
            |packet: &Packet| drops(&strict, chain, packet) && !by_default(packet);

        // ufw and firewalld would add their rule after the unreadable one.
        for (block, [tcp, udp]) in [
            (identify(table, chain), select_ports(&spans, external, by_default)),
            (identify_backend(table, chain), select_ports(&spans, external, by_unreadable_rule)),
        ] {
            if !tcp.is_empty() || !udp.is_empty() {
                result.push(ClosedPorts { program: block.program, chain: block.chain, tcp, udp });
            }
        }
    }
    result
}

/// Returns the TCP and UDP ports among `spans` for which a client's first packet `is_dropped`.
fn select_ports(
    spans: &[RangeInclusive<u16>],
    external: Option<&Interface>,
    is_dropped: impl Fn(&Packet) -> bool,
) -> [Vec<RangeInclusive<u16>>; 2] {
    [Protocol::Tcp, Protocol::Udp].map(|protocol| {
        let mut closed: Vec<RangeInclusive<u16>> = Vec::new();
        for span in spans {
            if !is_dropped(&sample(protocol, Some(*span.start()), external)) {
                continue;
            }
            match closed.last_mut() {
                Some(last) if last.end() + 1 == *span.start() => {
                    *last = *last.start()..=*span.end();
                }
                _ => closed.push(span.clone()),
            }
        }
        closed
    })
}

/// Splits the port numbers into spans that no rule of `table` distinguishes.
fn port_spans(table: &Table) -> Vec<RangeInclusive<u16>> {
    let port = |bytes: &[u8]| bytes.try_into().ok().map(u16::from_be_bytes);

    let mut starts: BTreeSet<u16> = BTreeSet::from([0]);
    let rules = table.chains.values().flat_map(|chain| &chain.rules);
    for condition in rules.flat_map(|rule| &rule.conditions) {
        if let Condition::InRanges { operand, ranges, .. } = condition
            && operand.field == Field::DestinationPort
        {
            for range in ranges {
                starts.extend(port(range.start()));
                starts.extend(port(range.end()).and_then(|end| end.checked_add(1)));
            }
        }
    }

    let ends = starts.iter().skip(1).map(|next| next - 1).chain([u16::MAX]);
    starts.iter().zip(ends).map(|(start, end)| *start..=end).collect()
}

/// Returns the first packet of an external client.
fn sample(protocol: Protocol, port: Option<u16>, input: Option<&Interface>) -> Packet {
    Packet {
        input: input.cloned(),
        output: None,
        source: Some(EXTERNAL_HOST),
        destination: None,
        protocol,
        port,
        connection: Connection::New,
    }
}

fn drops(table: &Table, chain: &str, packet: &Packet) -> bool {
    table.drops(chain, packet, Uncertain::Skip, USER_CHAIN)
}
