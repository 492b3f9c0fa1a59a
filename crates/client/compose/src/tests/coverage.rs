//! Verifies the conversion against the schema: every supported key must have an effect and must be
//! validated.

use std::collections::BTreeSet;

use super::*;
use crate::node::Entry;

/// Sample file that sets every supported key to a non-default value.
const SAMPLE: &str = include_str!("sample.yaml");

/// Keys that only accept the default behavior. Invalid values must still be rejected.
const DEFAULT_ONLY_KEYS: [&str; 5] = [
    "networks.*.driver",
    "networks.*.ipam.driver",
    "networks.*.enable_ipv4",
    "services.*.gpus.[].capabilities",
    "services.*.deploy.resources.reservations.devices.[].capabilities",
];

/// Keys that the loader resolves before the conversion.
const LOADER_KEYS: [&str; 5] =
    ["name", "include", "x-variables", "services.*.extends", "services.*.profiles"];

/// Location of an entry, as a sequence of map and list indices.
type IndexPath = Vec<usize>;

/// Collects the schema pattern and index path of every map entry below `node` that the schema
/// describes.
fn collect_locations(
    node: &Node,
    pattern: &str,
    index_path: &IndexPath,
    locations: &mut Vec<(String, IndexPath)>,
) {
    if !schema::has_children(pattern) {
        return;
    }
    let child_path = |index| [index_path.as_slice(), &[index]].concat();
    match &node.value {
        Value::Map(entries) => {
            for (index, Entry { key, node, .. }) in entries.iter().enumerate() {
                let wildcard = view::join_path(pattern, "*");
                let pattern = if schema::find(&wildcard).is_some() {
                    wildcard
                } else {
                    view::join_path(pattern, key)
                };
                locations.push((pattern.clone(), child_path(index)));
                collect_locations(node, &pattern, &child_path(index), locations);
            }
        }
        Value::List(items) => {
            for (index, item) in items.iter().enumerate() {
                collect_locations(
                    item,
                    &view::join_path(pattern, "[]"),
                    &child_path(index),
                    locations,
                );
            }
        }
        _ => {}
    }
}

/// Applies `edit` to the entry at `index_path`.
fn edit_entry(node: &mut Node, index_path: &[usize], edit: &dyn Fn(&mut Vec<Entry>, usize)) {
    match (&mut node.value, index_path) {
        (Value::Map(entries), [index]) => edit(entries, *index),
        (Value::Map(entries), [index, rest @ ..]) => {
            edit_entry(&mut entries[*index].node, rest, edit);
        }
        (Value::List(items), [index, rest @ ..]) => edit_entry(&mut items[*index], rest, edit),
        _ => panic!("no such entry: {index_path:?}"),
    }
}

/// Like `load`, but starts from a parsed tree, because parsing hundreds of variants would be slow.
fn load_node(context: &LoadContext, node: &Node) -> Result<Stack, ComposeErrors> {
    let mut report = Report::default();
    let mut root = node.clone();
    check::check(&root, &mut report);
    normalize::normalize(&mut root, &mut Normalizer { report: &mut report, keep_variables: false });
    let stack = convert::convert(&root, "shop", &Default::default(), context, &mut report);
    report.finish(stack).map(|(stack, warnings)| Stack { warnings, ..stack })
}

#[test]
fn supported_keys_take_effect_and_reject_invalid_values() {
    let dir = TestDir::new(&[("some.env", "A='1'\n"), ("some.labels", "l=1\n"), ("data", "d")]);
    let env = [("VAR".to_owned(), "v".to_owned())].into();
    let context = LoadContext::new(std::sync::Arc::new(HostFiles), &dir.path("")).unwrap();
    let context = LoadContext { env, ..context };
    let sample = yaml::parse(&"sample".into(), SAMPLE).unwrap();
    let baseline = load_node(&context, &sample).unwrap_or_else(|errors| panic!("{errors}"));
    let mut locations = Vec::new();
    collect_locations(&sample, "", &Vec::new(), &mut locations);
    let mut keys_with_effect = BTreeSet::new();
    for (pattern, index_path) in &locations {
        let mut without_key = sample.clone();
        edit_entry(&mut without_key, index_path, &|entries, index| {
            entries.remove(index);
        });
        if load_node(&context, &without_key).ok().as_ref() != Some(&baseline) {
            keys_with_effect.insert(pattern.as_str());
        }
        let mut with_invalid_value = sample.clone();
        edit_entry(&mut with_invalid_value, index_path, &|entries, index| {
            let position = entries[index].position.clone();
            let inner = Node::new(Value::List(vec![Node::quoted("x", &position)]), &position);
            entries[index].node = Node::new(Value::List(vec![inner]), &position);
        });
        assert!(load_node(&context, &with_invalid_value).is_err(), "{pattern} should reject [[x]]");
    }
    // The sample's access runs no command.
    keys_with_effect.insert("secrets.*.x-command");
    let is_converted = |key: &Key| !LOADER_KEYS.iter().any(|prefix| key.path.starts_with(prefix));
    let supported = keys().filter(|key| key.status == Status::Supported && is_converted(key));
    let without_effect: Vec<&str> = supported
        .map(|key| key.path)
        .filter(|path| {
            let is_present = locations.iter().any(|(pattern, _)| pattern == path);
            !(keys_with_effect.contains(path) || is_present && DEFAULT_ONLY_KEYS.contains(path))
        })
        .collect();
    assert!(without_effect.is_empty(), "missing or without effect: {without_effect:?}");
}
