//! Tracks the kernel objects changed by applying a table. Applying a table is idempotent, so any
//! change during a reapply is a repair of an external modification.

use std::collections::BTreeMap;
use std::fmt;

use crate::netfilter::nftables::TableState;

/// Maximum number of names listed per kind in a summary. The remainder is reported as a count.
const MAX_LISTED_NAMES: usize = 3;

/// Type of a kernel object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectKind {
    /// The bind mount that pins a namespace.
    Namespace,
    /// A sysctl under `/proc/sys/net`.
    Sysctl,
    /// A link, including its MTU and state.
    Link,
    /// An address assigned to a link.
    Address,
    /// A route in the main table.
    Route,
    /// A permanent neighbor entry.
    Neighbor,
    /// A VXLAN forwarding database entry, which maps a MAC address to a node.
    ForwardingEntry,
    /// A policy routing rule that matches on mark or source address.
    PolicyRoute,
    /// An nftables chain, set, map or rule.
    Nftables,
    /// The accept rules in a table of the host's firewall.
    Firewall,
}

/// A missing or misconfigured object that was repaired.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// Object type.
    pub kind: ObjectKind,
    /// Object name, address or path.
    pub name: String,
}

/// Accumulates changes while a table is applied.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    repairs: Vec<Change>,
    /// Number of changes that are not repairs.
    routine_count: usize,
}

impl ObjectKind {
    /// All object kinds.
    pub const ALL: [Self; 10] = [
        Self::Namespace,
        Self::Sysctl,
        Self::Link,
        Self::Address,
        Self::Route,
        Self::Neighbor,
        Self::ForwardingEntry,
        Self::PolicyRoute,
        Self::Nftables,
        Self::Firewall,
    ];

    /// Returns the name used in messages and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Namespace => "namespace",
            Self::Sysctl => "setting",
            Self::Link => "link",
            Self::Address => "address",
            Self::Route => "route",
            Self::Neighbor => "neighbor",
            Self::ForwardingEntry => "forwarding entry",
            Self::PolicyRoute => "policy route",
            Self::Nftables => "nftables object",
            Self::Firewall => "firewall table",
        }
    }
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Changes {
    pub fn record(&mut self, kind: ObjectKind, name: impl ToString) {
        self.repairs.push(Change { kind, name: name.to_string() });
    }

    /// Records a ruleset update. `before` is the table state prior to the update. The update counts
    /// as a repair only if the table was modified externally.
    pub fn record_rules(&mut self, before: TableState) {
        match before {
            TableState::Changed(objects) => {
                for object in objects {
                    self.record(ObjectKind::Nftables, object);
                }
            }
            TableState::Unchanged | TableState::Unknown => self.routine_count += 1,
        }
    }

    pub fn total_count(&self) -> usize {
        self.repairs.len() + self.routine_count
    }

    pub fn into_repairs(self) -> Vec<Change> {
        self.repairs
    }
}

/// Summarizes changes in one line, such as `link vx4097, route 10.0.1.9/32 and 11 more`.
pub fn summarize_changes(changes: &[Change]) -> String {
    let mut kinds: BTreeMap<ObjectKind, Vec<&str>> = BTreeMap::new();
    for change in changes {
        kinds.entry(change.kind).or_default().push(&change.name);
    }

    let mut parts = Vec::new();
    for (kind, names) in kinds {
        let (listed, others) = names.split_at(names.len().min(MAX_LISTED_NAMES));
        let listed = listed.join(", ");
        if others.is_empty() {
            parts.push(format!("{kind} {listed}"));
        } else {
            parts.push(format!("{kind} {listed} and {} more", others.len()));
        }
    }
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_truncates_names_per_kind() {
        let mut changes = Changes::default();
        changes.record(ObjectKind::Route, "10.0.1.1/32");
        changes.record(ObjectKind::Link, "vx1");
        (2..6).for_each(|n| changes.record(ObjectKind::Route, format!("10.0.1.{n}/32")));
        let text = summarize_changes(&changes.into_repairs());
        let routes = "route 10.0.1.1/32, 10.0.1.2/32, 10.0.1.3/32 and 2 more";
        assert_eq!(text, format!("link vx1; {routes}"));
    }
}
