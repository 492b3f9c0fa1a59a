//! What applying a table has changed in the kernel, by kind of object. The same table applied again changes nothing, unless
//! another program has interfered: then each change is a repair.

use std::collections::BTreeMap;
use std::fmt;

use crate::netfilter::nftables::TableState;

/// Names of each kind that a summary lists; further ones are counted.
const MAX_LISTED_NAMES: usize = 3;

/// Kinds of objects in the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectKind {
    /// The file that a namespace is pinned to.
    Namespace,
    /// A setting below `/proc/sys/net`.
    Setting,
    /// A link, its MTU or its state.
    Link,
    /// An address of a link.
    Address,
    /// A route of the main table.
    Route,
    /// A permanent neighbour.
    Neighbor,
    /// A forwarding entry of a VXLAN device: which node has a hardware address.
    ForwardingEntry,
    /// A rule that routes packets by their mark or source.
    PolicyRoute,
    /// A chain, set, map or rule of nftables.
    Nftables,
}

/// An object that was missing or wrong and has been repaired.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// Its kind.
    pub kind: ObjectKind,
    /// Its name, address or path.
    pub name: String,
}

/// Changes as they are made.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    list: Vec<Change>,
    /// Number of changes that are no repairs.
    routine: usize,
}

impl ObjectKind {
    /// All kinds.
    pub const ALL: [Self; 9] = [
        Self::Namespace,
        Self::Setting,
        Self::Link,
        Self::Address,
        Self::Route,
        Self::Neighbor,
        Self::ForwardingEntry,
        Self::PolicyRoute,
        Self::Nftables,
    ];

    /// Its name in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Namespace => "namespace",
            Self::Setting => "setting",
            Self::Link => "link",
            Self::Address => "address",
            Self::Route => "route",
            Self::Neighbor => "neighbour",
            Self::ForwardingEntry => "forwarding entry",
            Self::PolicyRoute => "policy route",
            Self::Nftables => "nftables object",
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
        self.list.push(Change { kind, name: name.to_string() });
    }

    /// Notes that the rules were set. `before` is the state in which they were found.
    pub fn record_rules(&mut self, before: TableState) {
        match before {
            TableState::Changed(objects) => {
                objects.into_iter().for_each(|object| self.record(ObjectKind::Nftables, object));
            }
            TableState::Unchanged | TableState::Unknown => self.routine += 1,
        }
    }

    pub fn len(&self) -> usize {
        self.list.len() + self.routine
    }

    pub fn into_repairs(self) -> Vec<Change> {
        self.list
    }
}

/// Many changes in a few words: `link vx4097, route 10.0.1.9/32 and 11 more`.
pub fn summary(changes: &[Change]) -> String {
    let mut kinds: BTreeMap<ObjectKind, Vec<&str>> = BTreeMap::new();
    for change in changes {
        kinds.entry(change.kind).or_default().push(&change.name);
    }
    let parts = kinds.into_iter().map(|(kind, names)| {
        let listed = names[..names.len().min(MAX_LISTED_NAMES)].join(", ");
        match names.len().saturating_sub(MAX_LISTED_NAMES) {
            0 => format!("{kind} {listed}"),
            more => format!("{kind} {listed} and {more} more"),
        }
    });
    parts.collect::<Vec<_>>().join("; ")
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
        let text = summary(&changes.into_repairs());
        let routes = "route 10.0.1.1/32, 10.0.1.2/32, 10.0.1.3/32 and 2 more";
        assert_eq!(text, format!("link vx1; {routes}"));
    }
}
