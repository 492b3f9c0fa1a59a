//! Replaces the rules that cannot be copied, such as those with an ipset or a rate limit, so that a
//! copy admits no client that the firewall could reject. Performs no I/O.

use crate::netfilter::filter::verdict::MAX_DEPTH;
use crate::netfilter::filter::{Chain, Condition, Rule, Table, Verdict};

/// Maximum number of copies of one rule, which needs one for each combination of its ranges.
const MAX_COPIES: usize = 4096;
/// The chain for the packets that an unreadable rule may drop. No firewall uses a space in a name.
const MAY_DROP_CHAIN: &str = "may drop";

/// Returns `table` without unreadable conditions. A rule that could drop a packet gives `verdict` to
/// all packets that meet its other conditions. Any other rule with such a condition is left out.
pub(super) fn replace(table: &Table, verdict: Verdict) -> Table {
    let mut result = table.clone();
    for chain in result.chains.values_mut() {
        let rules = std::mem::take(&mut chain.rules);
        for (index, rule) in rules.iter().enumerate() {
            let conditions = readable_conditions(rule);
            if conditions.len() == rule.conditions.len() {
                chain.rules.push(rule.clone());
            } else if may_drop(table, rule, &rules[index + 1..]) {
                let jump = Some(Verdict::Jump(MAY_DROP_CHAIN.to_owned()));
                chain.rules.push(Rule { handle: rule.handle, conditions, verdict: jump });
            }
        }
    }

    let rules = vec![Rule { handle: 0, conditions: Vec::new(), verdict: Some(verdict) }];
    result.chains.insert(MAY_DROP_CHAIN.to_owned(), Chain { rules, ..Chain::default() });
    result
}

fn readable_conditions(rule: &Rule) -> Vec<Condition> {
    let mut copies = 1;
    let mut readable = Vec::new();
    for condition in &rule.conditions {
        if let Condition::InRanges { ranges, .. } = condition
            && copies * ranges.len() <= MAX_COPIES
        {
            copies *= ranges.len();
            readable.push(condition.clone());
        }
    }
    readable
}

/// Returns whether a packet that matches `rule` can be dropped, or can miss an accept among the
/// `following` rules.
fn may_drop(table: &Table, rule: &Rule, following: &[Rule]) -> bool {
    match &rule.verdict {
        None | Some(Verdict::Accept) => false,
        Some(Verdict::Drop | Verdict::Goto(_)) => true,
        Some(Verdict::Jump(chain)) => has_verdict(table, table.rules(chain), &Verdict::Drop, 0),
        Some(Verdict::Return) => has_verdict(table, following, &Verdict::Accept, 0),
    }
}

/// Returns whether `rules`, or a chain that they lead to, have the verdict `wanted`.
fn has_verdict(table: &Table, rules: &[Rule], wanted: &Verdict, depth: usize) -> bool {
    rules.iter().filter_map(|rule| rule.verdict.as_ref()).any(|verdict| match verdict {
        Verdict::Jump(chain) | Verdict::Goto(chain) => {
            depth == MAX_DEPTH || has_verdict(table, table.rules(chain), wanted, depth + 1)
        }
        other => other == wanted,
    })
}
