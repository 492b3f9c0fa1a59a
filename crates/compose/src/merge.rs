//! Merges an override file into a base file. Both must be normalized to long syntax.
//!
//! By default, scalars are overridden, maps are merged and lists are appended. Some keys are replaced entirely, and some
//! lists are merged by a unique key.

use crate::node::{Entry, MergeMode, Node, Value};
use crate::view::join_path;

/// Keys that an override file replaces instead of merging.
const REPLACED_KEYS: [&str; 5] = [
    "services.*.command",
    "services.*.entrypoint",
    "services.*.healthcheck.test",
    "services.*.networks.*.aliases",
    "services.*.ulimits.*",
];

/// Maps in which a null value overrides the base value instead of leaving it unchanged.
const NULLABLE_MAPS: [&str; 1] = ["services.*.environment"];

/// Merges `override_file` into `base`. Values in `override_file` take precedence.
pub fn merge(base: &mut Node, override_file: Node) {
    merge_at(base, override_file, "");
}

/// Removes `!reset` values that remain because no earlier file defined the key.
pub fn remove_resets(node: &mut Node) {
    match &mut node.value {
        Value::Map(entries) => {
            entries.retain(|entry| entry.node.merge_mode != MergeMode::Reset);
            entries.iter_mut().for_each(|entry| remove_resets(&mut entry.node));
        }
        Value::List(items) => {
            items.retain(|item| item.merge_mode != MergeMode::Reset);
            items.iter_mut().for_each(remove_resets);
        }
        Value::Null | Value::Scalar(_) => {}
    }
}

/// Merges two values whose location matches the schema pattern `pattern`, such as `services.*.ports`.
fn merge_at(base: &mut Node, overriding: Node, pattern: &str) {
    let replaces = overriding.merge_mode == MergeMode::Override
        || REPLACED_KEYS.contains(&pattern)
        || (pattern == "services.*.logging" && changes_driver(base, &overriding));
    match (&mut base.value, overriding.value) {
        (Value::Map(entries), Value::Map(incoming)) if !replaces => {
            incoming.into_iter().for_each(|entry| merge_entry(entries, entry, pattern));
        }
        (Value::List(items), Value::List(incoming)) if !replaces => {
            merge_list(items, incoming, pattern)
        }
        // A null value leaves the base unchanged.
        (Value::Map(_) | Value::List(_), Value::Null) if !replaces => {}
        (value, incoming) => {
            *value = incoming;
            base.position = overriding.position;
        }
    }
}

fn merge_entry(entries: &mut Vec<Entry>, entry: Entry, parent_pattern: &str) {
    if entry.node.merge_mode == MergeMode::Reset {
        entries.retain(|existing| existing.key != entry.key);
        return;
    }
    let pattern = child_pattern(parent_pattern, &entry.key);
    let is_noop = entry.node.is_null() && !NULLABLE_MAPS.contains(&parent_pattern);
    match entries.iter_mut().find(|existing| existing.key == entry.key) {
        Some(_) if is_noop => {}
        Some(existing) => merge_at(&mut existing.node, entry.node, &pattern),
        None => entries.push(entry),
    }
}

/// Returns the schema pattern for `key`, using `*` for user-defined names.
fn child_pattern(parent_pattern: &str, key: &str) -> String {
    let wildcard = join_path(parent_pattern, "*");
    if crate::schema::find(&wildcard).is_some() { wildcard } else { join_path(parent_pattern, key) }
}

fn merge_list(items: &mut Vec<Node>, incoming: Vec<Node>, pattern: &str) {
    for node in incoming {
        let key = item_identity(&node, pattern);
        match items
            .iter_mut()
            .find(|existing| key.is_some() && self::item_identity(existing, pattern) == key)
        {
            Some(existing) => *existing = node,
            None => items.push(node),
        }
    }
}

/// Returns the key that identifies a list item for merging, or `None` if the item is always appended.
fn item_identity(node: &Node, pattern: &str) -> Option<String> {
    let text = |key: &str| node.get(key).and_then(Node::scalar).unwrap_or_default();
    let protocol = match text("protocol") {
        "" => "tcp",
        protocol => protocol,
    };
    let item_key = match pattern {
        "services.*.ports" => match text("published") {
            "" | "0" => format!("{protocol}->{}", text("target")),
            published => format!("{protocol}:{published}"),
        },
        "services.*.volumes" => text("target").to_owned(),
        "services.*.secrets" | "services.*.configs" => text("source").to_owned(),
        _ => return None,
    };
    matches!(node.value, Value::Map(_)).then_some(item_key)
}

/// Returns whether both `logging` sections specify a driver and the drivers differ.
fn changes_driver(base: &Node, overriding: &Node) -> bool {
    let driver = |node: &Node| node.get("driver").and_then(Node::scalar).map(str::to_owned);
    matches!((driver(base), driver(overriding)), (Some(a), Some(b)) if a != b)
}
