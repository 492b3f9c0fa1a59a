//! Decides which volumes a stack owns.
//!
//! Many volumes exist only on a node and have no object in the store, so ownership follows from the
//! name: `shop_data` belongs to stack `shop`. In a service, the name can be a template such as
//! `shop_data{{.Task.Slot}}`, which is expanded later. The checks then rely on its *literal
//! prefix*, the text before the first `{{`, and must hold for every name that starts with it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::*;
use swarm_raft_store::{Transaction, View};
use swarm_spec::volume::claim::literal_prefix;

use crate::operator::ownership::{Stacks, may_have_prefix, named_volumes, stack_name};
use crate::stack::clone;

/// Maximum length of `Cluster.reserved_stacks`. Only admins can name a stack.
const MAX_RESERVED_STACKS: usize = 4096;

/// Records the stacks that could leave data behind under the prefix of another stack. The backups of
/// `shop_db_data`, and its copies on nodes, outlive every object of the stack `shop_db`.
pub fn reserve_names(tx: &mut Transaction) -> Result<(), ApiError> {
    let mut stacks = BTreeSet::new();
    for service in tx.changes::<Service>().filter_map(|(before, _)| before) {
        let stack = stack_name(service);
        if stack.contains('_') && named_volumes(service).any(|m| may_have_prefix(&m.source, stack))
        {
            stacks.insert(stack.to_owned());
        }
    }

    let Some(cluster) = tx.view().cluster() else { return Ok(()) };
    stacks.retain(|stack| !cluster.reserved_stacks.contains(stack));
    // Each rehearsal has another name, and would displace a stack that does leave data.
    stacks.retain(|stack| !clone::find(tx.view(), stack).is_some_and(StackClone::is_rehearsal));
    if stacks.is_empty() {
        return Ok(());
    }

    let mut cluster = cluster.clone();
    cluster.reserved_stacks.extend(stacks);
    let excess = cluster.reserved_stacks.len().saturating_sub(MAX_RESERVED_STACKS);
    cluster.reserved_stacks.drain(..excess);
    Ok(tx.update(cluster)?)
}

/// The volume names with the prefix of a stack that nevertheless do not belong to it.
pub struct VolumeOwnership<'a> {
    stack: &'a str,
    nested_stacks: Vec<&'a str>,
    /// The volumes that other stacks mount, or have left behind.
    foreign: NameIndex<'a>,
}

impl<'a> VolumeOwnership<'a> {
    pub fn new(view: &'a View, stack: &'a str) -> Self {
        let mut foreign = NameIndex::default();
        for service in view.all::<Service>() {
            if stack_name(service) != stack || stack::is_system(service.labels()) {
                named_volumes(service).for_each(|mount| foreign.insert(&mount.source));
            }
        }

        // After stack `shop_db` is removed, its volume `shop_db_data` remains. A volume's stack
        // label comes from a mount, in which an operator can name any stack. It is therefore trusted
        // only if the volume's name has the prefix of that stack.
        for volume in view.all::<Volume>() {
            let owner = stack_name(volume);
            if owner != stack && stack::strip_prefix(volume.name(), owner).is_some() {
                foreign.insert(volume.name());
            }
        }

        for volume in view.all::<Node>().flat_map(|node| &node.volumes) {
            if !volume.stack.is_empty() && volume.stack != stack {
                foreign.insert(&volume.name);
            }
        }

        let mut nested_stacks: Vec<&str> = Stacks::from_view(view).nested_in(stack).collect();
        let reserved = view.cluster().into_iter().flat_map(|cluster| &cluster.reserved_stacks);
        let removed = reserved.map(String::as_str).chain(view.all::<Stack>().map(Stack::name));
        nested_stacks.extend(removed.filter(|other| stack::strip_prefix(other, stack).is_some()));
        Self { stack, nested_stacks, foreign }
    }

    /// Returns whether every expansion of `source` is a name of the stack that no other one uses.
    pub fn owns(&self, source: &str) -> bool {
        // `shop_db_data` and `shop_{{...}}` may be volumes of stack `shop_db` instead of `shop`.
        source.starts_with(&format!("{}_", self.stack))
            && !self.nested_stacks.iter().any(|nested| may_have_prefix(source, nested))
            && !self.foreign.overlaps(source)
    }
}

/// Set of volume names. A template matches every name that starts with its literal prefix.
#[derive(Default)]
struct NameIndex<'a> {
    /// The plain names, and the literal prefixes of the templates.
    literals: BTreeSet<&'a str>,
    /// The prefixes again, grouped by their length. A search then needs one lookup for each length.
    templates: BTreeMap<usize, BTreeSet<&'a str>>,
}

impl<'a> NameIndex<'a> {
    /// Adds a name. Names that start with a template action are ignored, because they could expand
    /// to any name and would block every volume.
    fn insert(&mut self, name: &'a str) {
        let (literal, is_template) = literal_prefix(name);
        if literal.is_empty() {
            return;
        }

        self.literals.insert(literal);
        if is_template {
            self.templates.entry(literal.len()).or_default().insert(literal);
        }
    }

    /// Returns whether an entry can expand to the same name as `name`.
    fn overlaps(&self, name: &str) -> bool {
        let (literal, is_template) = literal_prefix(name);

        // Look for the same name or, if `name` is a template, for one that it can expand to:
        // `db{{...}}` overlaps with `db1`. In sorted order, the entries that start with `literal`
        // come directly at or after it, so only the first one from there needs to be tested.
        let mut following = self.literals.range::<str, _>((Included(literal), Unbounded));
        if let Some(other) = following.next()
            && (*other == literal || (is_template && other.starts_with(literal)))
        {
            return true;
        }

        // Look for a template that can expand to `name`: `db{{...}}` overlaps with `db1` and
        // `db1{{...}}`.
        self.templates.range(..=literal.len()).any(|(&length, templates)| {
            literal.get(..length).is_some_and(|prefix| templates.contains(prefix))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overlap(name: &str, other: &str) -> bool {
        let mut index = NameIndex::default();
        for name in ["a", "{{.Node.ID}}", "shoq{{.Node.ID}}", other] {
            index.insert(name);
        }
        index.overlaps(name)
    }

    #[test]
    fn template_overlaps_all_possible_expansions() {
        for (first, second, expected) in [
            ("shop_data", "shop_data", true),
            ("shop_data", "shop_data2", false),
            ("shop_{{.Task.Slot}}", "shop_db_data", true),
            ("shop_ {{- .Task.Slot}}", "shop_db_data", true),
            ("shop_data-{{.Task.Slot}}", "shop_db_data", false),
            ("shop_d{{.Task.Slot}}", "shop_db_{{.Node.ID}}", true),
        ] {
            assert_eq!(overlap(first, second), expected, "{first} {second}");
            assert_eq!(overlap(second, first), expected, "{second} {first}");
        }
    }
}
