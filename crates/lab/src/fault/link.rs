//! Faults of the network, as nftables rules on the lab's bridges. The hosts cannot see these rules,
//! and traffic to and from the machine is never affected.

use std::collections::BTreeMap;

use super::{Fault, FaultKind, delay};
use crate::error::LabError;
use crate::layout::Layout;
use crate::network::netns_command;
use crate::record::{HostRecord, LabRecord};
use crate::site::Site;
use crate::tool::run;

/// Matches all IP packets, so that ARP keeps working.
const IP: &str = "meta protocol { ip, ip6 }";
/// Loss is rounded to a multiple of one in this many packets.
const LOSS_RESOLUTION: f64 = 10_000.0;

/// Replaces the rules with those for the network faults among `faults`.
pub(super) fn apply(layout: &Layout, record: &LabRecord, faults: &[Fault]) -> Result<(), LabError> {
    for fault in faults {
        if let FaultKind::Delay { milliseconds } = fault.kind {
            delay::start(layout, record, milliseconds)?;
        }
    }

    let mut nft = netns_command(&layout.bridge_pin(), "nft");
    run(nft.args(["-f", "-"]), &ruleset(record, faults)).map(drop)
}

/// Returns whether the fault affects the paths between its hosts and all others.
pub(super) fn is_network_fault(kind: &FaultKind) -> bool {
    Rule::of(kind).is_some()
}

fn ruleset(record: &LabRecord, faults: &[Fault]) -> String {
    // Two hosts with loss or delay share a path, on which the later fault replaces the earlier one.
    let mut actions: BTreeMap<(String, String), String> = BTreeMap::new();

    for fault in faults {
        let Some(rule) = Rule::of(&fault.kind) else { continue };
        let (affected, others): (Vec<&HostRecord>, Vec<&HostRecord>) =
            record.hosts.iter().partition(|host| fault.hosts.contains(&host.name));

        let mut paths = Vec::new();
        for host in &affected {
            for other in &others {
                paths.extend(path_matches(record, other, host));
                if rule.is_both_ways {
                    paths.extend(path_matches(record, host, other));
                }
            }
        }

        for path in paths {
            let condition = format!("{path} {}", rule.condition);
            actions.insert((fault.kind.name().to_owned(), condition), rule.action.clone());
        }
    }

    let mut rules = String::new();
    for ((_, condition), action) in &actions {
        rules += &format!("{condition} {action}\n");
    }

    // The table is declared first so that `delete` also succeeds when it does not exist yet. The
    // chain runs before iptables, which queues the packets that it has marked.
    let table = "table bridge faults";
    format!(
        "{table} {{}}\ndelete {table}\n{table} {{\nchain forward {{\n\
         type filter hook forward priority -200\n{rules}}}\n}}\n"
    )
}

/// The effect of a fault on the packets on a path.
struct Rule {
    condition: String,
    action: String,
    /// Whether it also applies to the packets that the affected hosts send.
    is_both_ways: bool,
}

impl Rule {
    /// Returns `None` unless `kind` is a fault of the network.
    fn of(kind: &FaultKind) -> Option<Self> {
        let (condition, action) = match kind {
            FaultKind::Partition => (String::new(), "drop".to_owned()),
            FaultKind::OneWay => (IP.to_owned(), "drop".to_owned()),
            FaultKind::BlockPort { protocol, port } => {
                let port = port.map(|port| format!("th dport {port}")).unwrap_or_default();
                (format!("meta l4proto {} {port}", protocol.name()), "drop".to_owned())
            }
            FaultKind::BlockNew { port } => {
                (format!("tcp dport {port} tcp flags & (syn | ack) == syn"), "drop".to_owned())
            }
            FaultKind::Loss { percent } => {
                let last = (percent / 100.0 * LOSS_RESOLUTION).round() - 1.0;
                (IP.to_owned(), format!("numgen random mod {LOSS_RESOLUTION} <= {last} drop"))
            }
            FaultKind::Delay { milliseconds } => {
                (IP.to_owned(), format!("meta mark set {milliseconds}"))
            }
            _ => return None,
        };

        let is_both_ways = !matches!(
            kind,
            FaultKind::OneWay | FaultKind::BlockPort { .. } | FaultKind::BlockNew { .. }
        );
        Some(Self { condition, action, is_both_ways })
    }
}

/// Returns the matches for the packets from one host to another. A packet meets only one of them,
/// although it may cross three bridges.
///
/// Between two masqueraded sites with several hosts each, no bridge can identify both ends. The
/// match then covers all hosts of the destination's site.
fn path_matches(record: &LabRecord, from: &HostRecord, to: &HostRecord) -> Vec<String> {
    let mut matches = Vec::new();
    let is_same_bridge = record.router_of(from) == record.router_of(to);
    if is_same_bridge {
        matches.push(format!("iifname {:?} oifname {:?}", from.name, to.name));
    }

    let source = record.public_address(from);
    let destination = record.public_address(to);
    let is_routed = record.router_of(from).is_some() || record.router_of(to).is_some();
    if !is_routed || source == destination || source.is_ipv6() || destination.is_ipv6() {
        return matches;
    }

    let shares_address = |site: &Site| site.is_masqueraded() && site.hosts.len() > 1;
    if record.router_of(to).is_some() && !record.site_of(from).is_some_and(shares_address) {
        matches.push(format!("oifname {:?} ip saddr {source}", to.name));
    } else {
        matches.push(format!("iifname {:?} ip daddr {destination}", from.name));
    }
    matches
}
