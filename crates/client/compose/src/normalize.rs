//! Normalizes short syntax to long syntax so that merging and conversion handle a single form:
//! `KEY=value` lists, port strings and volume strings become maps, and command strings become
//! lists.
//!
//! If interpolation is disabled, short syntax that contains a variable is left unchanged.

mod mount;
mod port;

use crate::diagnostic::{Diagnostic, Report};
use crate::node::{Entry, MergeMode, Node, Value};
use crate::view::{View, join_path};

/// Converts a value to long syntax. Returns `None` to leave the value unchanged.
type NormalizeFn = fn(&View<'_>, &mut Normalizer<'_>) -> Result<Option<Value>, Diagnostic>;

/// State shared by the normalization functions.
pub struct Normalizer<'a> {
    pub report: &'a mut Report,
    /// Whether values still contain uninterpolated variables.
    pub keep_variables: bool,
}

impl Normalizer<'_> {
    /// Returns whether `text` contains uninterpolated variables and therefore cannot be parsed.
    fn has_variables(&self, text: &str) -> bool {
        self.keep_variables && text.contains('$')
    }
}

/// Key in a rule's path that matches every item of a list.
const EACH_ITEM: &str = "[]";
/// Key in a rule's path that matches every entry of a map.
const EACH_ENTRY: &str = "*";

/// Service keys that support short syntax, with their normalization functions.
const SERVICE_RULES: &[(&[&str], NormalizeFn)] = &[
    (&["environment"], pairs_to_map),
    (&["labels"], pairs_to_map),
    (&["annotations"], pairs_to_map),
    (&["build"], build_to_map),
    (&["build", "args"], pairs_to_map),
    (&["build", "labels"], pairs_to_map),
    (&["build", "additional_contexts"], pairs_to_map),
    (&["build", "no_cache_filter"], scalar_to_list),
    (&["build", "secrets"], references_to_maps),
    (&["build", "extra_hosts"], hosts_to_list),
    (&["deploy", "labels"], pairs_to_map),
    (&["sysctls"], pairs_to_map),
    (&["extra_hosts"], hosts_to_list),
    (&["networks"], names_to_map),
    (&["depends_on"], names_to_map),
    (&["dns"], scalar_to_list),
    (&["dns_search"], scalar_to_list),
    (&["tmpfs"], scalar_to_list),
    (&["label_file"], scalar_to_list),
    (&["env_file"], env_files_to_list),
    (&["command"], split_command),
    (&["entrypoint"], split_command),
    (&["post_start", EACH_ITEM, "command"], split_command),
    (&["post_start", EACH_ITEM, "environment"], pairs_to_map),
    (&["pre_stop", EACH_ITEM, "command"], split_command),
    (&["pre_stop", EACH_ITEM, "environment"], pairs_to_map),
    (&["x-checks", EACH_ENTRY, "command"], split_command),
    (&["healthcheck", "test"], healthcheck_test_to_list),
    (&["ports"], port::normalize),
    (&["volumes"], mount::normalize),
    (&["secrets"], references_to_maps),
    (&["configs"], references_to_maps),
];

/// Normalizes one file in place.
pub fn normalize(root: &mut Node, normalizer: &mut Normalizer<'_>) {
    for service in root.children_mut("services") {
        let path = join_path("services", &service.key);
        for (keys, rule) in SERVICE_RULES {
            apply_rule(&mut service.node, keys, &path, *rule, normalizer);
        }
    }

    for section in ["networks", "volumes", "secrets", "configs"] {
        for object in root.children_mut(section) {
            let path = join_path(section, &object.key);
            apply_rule(&mut object.node, &["labels"], &path, pairs_to_map, normalizer);
            normalize_external(&mut object.node);
        }
    }
}

/// Applies `rule` to the value reached by following `keys` from `node`, if that value exists.
fn apply_rule(
    node: &mut Node,
    keys: &[&str],
    path: &str,
    rule: NormalizeFn,
    normalizer: &mut Normalizer<'_>,
) {
    let Some((first, rest)) = keys.split_first() else {
        match rule(&View::new(node, path), normalizer) {
            Ok(None) => {}
            Ok(Some(value)) => node.value = value,
            Err(diagnostic) => {
                normalizer.report.errors.push(diagnostic);
                // Clear the value to avoid reporting it again during conversion.
                node.value = Value::Null;
            }
        }
        return;
    };

    if *first == EACH_ITEM {
        let Value::List(items) = &mut node.value else { return };
        for item in items {
            apply_rule(item, rest, path, rule, normalizer);
        }
    } else if *first == EACH_ENTRY {
        let Value::Map(entries) = &mut node.value else { return };
        for entry in entries {
            apply_rule(&mut entry.node, rest, &join_path(path, &entry.key), rule, normalizer);
        }
    } else if let Some(child) = node.get_mut(first) {
        apply_rule(child, rest, &join_path(path, first), rule, normalizer);
    }
}

/// `[A=b, C]` becomes `{A: b, C: }`.
fn pairs_to_map(view: &View<'_>, _: &mut Normalizer<'_>) -> Result<Option<Value>, Diagnostic> {
    let Value::List(_) = view.node.value else { return Ok(None) };
    let mut entries: Vec<Entry> = Vec::new();
    for item in view.items()? {
        let text =
            item.node.scalar().ok_or_else(|| item.type_error("a string such as KEY=value"))?;
        let position = &item.node.position;
        let (key, value) = match text.split_once('=') {
            Some((key, value)) => (key, Node::quoted(value, position)),
            None => (text, Node::new(Value::Null, position)),
        };

        if key.is_empty() {
            return Err(item.error(format!("\"{text}\": expected KEY=value")));
        }

        // If a key is repeated, the last value applies.
        entries.retain(|entry| entry.key != key);
        entries.push(Entry::new(key, value));
    }
    Ok(Some(Value::Map(entries)))
}

/// `{host: ip}` becomes `[host=ip]`.
fn hosts_to_list(view: &View<'_>, _: &mut Normalizer<'_>) -> Result<Option<Value>, Diagnostic> {
    let Value::Map(_) = view.node.value else { return Ok(None) };
    let mut items = Vec::new();
    for (entry, value) in view.entries()? {
        let addresses = match value.node.value {
            Value::List(_) => value.items()?,
            _ => vec![value],
        };
        for address in addresses {
            let text = format!("{}={}", entry.key, address.str()?);
            items.push(Node::quoted(text, &address.node.position));
        }
    }
    Ok(Some(Value::List(items)))
}

/// `[a, b]` becomes `{a: , b: }`.
fn names_to_map(view: &View<'_>, _: &mut Normalizer<'_>) -> Result<Option<Value>, Diagnostic> {
    let Value::List(_) = view.node.value else { return Ok(None) };
    let mut entries: Vec<Entry> = Vec::new();
    for item in view.items()? {
        let name = item.str()?;
        if entries.iter().any(|entry| entry.key == name) {
            return Err(item.error(format!("duplicate entry \"{name}\"")));
        }
        entries.push(Entry::new(name, Node::new(Value::Null, &item.node.position)));
    }
    Ok(Some(Value::Map(entries)))
}

/// `.` becomes `{context: .}`.
fn build_to_map(view: &View<'_>, _: &mut Normalizer<'_>) -> Result<Option<Value>, Diagnostic> {
    Ok(view.node.scalar().map(|_| wrap_in_map(view.node, "context").value))
}

/// `a` becomes `[a]`, and `""` becomes `[]`.
fn scalar_to_list(view: &View<'_>, _: &mut Normalizer<'_>) -> Result<Option<Value>, Diagnostic> {
    if view.node.scalar() == Some("") {
        return Ok(Some(Value::List(Vec::new())));
    }
    Ok(view.node.scalar().map(|text| Value::List(vec![Node::quoted(text, &view.node.position)])))
}

/// `a` and `[a]` become `[{path: a}]`.
fn env_files_to_list(view: &View<'_>, _: &mut Normalizer<'_>) -> Result<Option<Value>, Diagnostic> {
    let items = match &view.node.value {
        Value::Scalar(_) => vec![view.clone()],
        Value::List(_) => view.items()?,
        _ => return Ok(None),
    };
    Ok(Some(Value::List(items.iter().map(|item| wrap_in_map(item.node, "path")).collect())))
}

/// `[a]` becomes `[{source: a}]`.
fn references_to_maps(
    view: &View<'_>,
    _: &mut Normalizer<'_>,
) -> Result<Option<Value>, Diagnostic> {
    let Value::List(_) = view.node.value else { return Ok(None) };
    let items = view.items()?;
    Ok(Some(Value::List(items.iter().map(|item| wrap_in_map(item.node, "source")).collect())))
}

/// Wraps a scalar in a map with the single key `key`. Other values are returned unchanged.
fn wrap_in_map(node: &Node, key: &str) -> Node {
    match node.scalar() {
        Some(text) => {
            let entry = Entry::new(key, Node::quoted(text, &node.position));
            Node::new(Value::Map(vec![entry]), &node.position)
        }
        None => node.clone(),
    }
}

/// Splits a command string into arguments using shell rules.
fn split_command(
    view: &View<'_>,
    normalizer: &mut Normalizer<'_>,
) -> Result<Option<Value>, Diagnostic> {
    let Some(text) = view.node.scalar().filter(|text| !normalizer.has_variables(text)) else {
        return Ok(None);
    };
    let args =
        shlex::split(text).ok_or_else(|| view.error(format!("\"{text}\": unterminated quote")))?;

    // `shlex` silently drops shell comments. To detect one, split the string again with every `#`
    // replaced and check whether that yields more arguments.
    if shlex::split(&text.replace('#', "_"))
        .is_some_and(|uncommented| uncommented.len() > args.len())
    {
        let message = "the text after # is a comment in Docker Swarm, but not in Compose: remove it, \
                       or put it in quotes to keep it";
        normalizer.report.add_ambiguity(view.error(message));
    }

    let args = args.into_iter().map(|arg| Node::quoted(arg, &view.node.position)).collect();
    Ok(Some(Value::List(args)))
}

/// Converts a health check string to a `CMD-SHELL` list.
fn healthcheck_test_to_list(
    view: &View<'_>,
    _: &mut Normalizer<'_>,
) -> Result<Option<Value>, Diagnostic> {
    let position = &view.node.position;
    Ok(view.node.scalar().map(|text| {
        Value::List(vec![Node::quoted("CMD-SHELL", position), Node::quoted(text, position)])
    }))
}

/// `external: {name: x}` becomes `external: true` and `name: x`.
fn normalize_external(object: &mut Node) {
    let Some(name) = object.get("external").and_then(|node| node.get("name")).cloned() else {
        return;
    };

    let Value::Map(entries) = &mut object.value else { return };
    for entry in entries.iter_mut().filter(|entry| entry.key == "external") {
        entry.node.value = Node::unquoted(true, &entry.position).value;
    }
    if !entries.iter().any(|entry| entry.key == "name") {
        entries.push(Entry::new("name", name));
    }
}

/// Builds a map from the entries that are not `None`.
fn build_map(
    origin: &Node,
    entries: impl IntoIterator<Item = (&'static str, Option<Node>)>,
) -> Node {
    let entries = entries.into_iter().filter_map(|(key, node)| Some(Entry::new(key, node?)));
    Node {
        merge_mode: MergeMode::Merge,
        ..Node::new(Value::Map(entries.collect()), &origin.position)
    }
}

/// Replaces each string item in a list with the nodes returned by `expand`.
fn expand_strings(
    view: &View<'_>,
    normalizer: &mut Normalizer<'_>,
    mut expand: impl FnMut(&View<'_>, &str, &mut Report) -> Result<Vec<Node>, Diagnostic>,
) -> Result<Option<Value>, Diagnostic> {
    let Value::List(_) = view.node.value else { return Ok(None) };
    let mut items = Vec::new();
    for item in view.items()? {
        match item.node.scalar() {
            Some(text) if !normalizer.has_variables(text) => {
                let expanded = expand(&item, text, normalizer.report);
                items.extend(normalizer.report.ok_or_record(expanded).unwrap_or_default());
            }
            None if item.node.is_null() => {
                normalizer.report.errors.push(item.error("must not be empty"));
            }
            _ => items.push(item.node.clone()),
        }
    }
    Ok(Some(Value::List(items)))
}
