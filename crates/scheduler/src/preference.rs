//! Maps nodes to branches of the spread preference tree.

use swarm_api::{Node, PlacementPreference};

/// Returns the node's label value at each level of the tree. A missing label is treated as empty,
/// and preferences on other attributes are ignored.
pub(crate) fn label_path<'n>(node: &'n Node, preferences: &[PlacementPreference]) -> Vec<&'n str> {
    preferences.iter().filter_map(|p| label_value(node, &p.spread)).collect()
}

fn label_value<'n>(node: &'n Node, descriptor: &str) -> Option<&'n str> {
    let label = if let Some(key) = strip_prefix_ignoring_case(descriptor, "node.labels.") {
        let annotations = node.spec.as_ref().and_then(|s| s.annotations.as_ref());
        annotations.and_then(|a| a.labels.get(key))
    } else {
        let key = strip_prefix_ignoring_case(descriptor, "engine.labels.")?;
        let engine = node.description.as_ref().and_then(|d| d.engine.as_ref());
        engine.and_then(|e| e.labels.get(key))
    };
    Some(label.map_or("", String::as_str))
}

fn strip_prefix_ignoring_case<'t>(text: &'t str, prefix: &str) -> Option<&'t str> {
    let (head, rest) = text.split_at_checked(prefix.len())?;
    head.eq_ignore_ascii_case(prefix).then_some(rest)
}
