//! Rejects unknown and unsupported keys and warns about ignored keys. Only keys are checked here;
//! `normalize` and `convert` validate values.

use crate::diagnostic::{Diagnostic, Report};
use crate::node::{Entry, Node, Value};
use crate::schema::{Status, find, has_children};
use crate::view::join_path;

/// Lists of maps that can also be written as a single map.
const LISTS_OR_ITEMS: [&str; 2] = ["services.*.x-http", "services.*.x-http.[].redirects"];

/// The kinds of keys that a pass over a tree reports.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// Only unknown keys.
    Names,
    /// Also unsupported keys, ignored keys and misspelled extension keys.
    All,
}

/// Validates the keys of the merged tree against the schema.
pub fn check(root: &Node, report: &mut Report) {
    check_node(root, "", "", Pass::All, report);
}

/// Rejects the unknown keys of one document. Unsupported keys matter only after merging and
/// selecting profiles.
pub fn check_names(root: &Node, report: &mut Report) {
    check_node(root, "", "", Pass::Names, report);
}

/// Validates `node` recursively. `pattern` is its schema path, with `*` and `[]` wildcards.
fn check_node(node: &Node, pattern: &str, path: &str, pass: Pass, report: &mut Report) {
    // `x-http` has the same keys in a service and in its `deploy` section.
    let pattern = if pattern == "services.*.deploy.x-http" { "services.*.x-http" } else { pattern };

    if !has_children(pattern) {
        return;
    }

    match &node.value {
        Value::Map(_) if LISTS_OR_ITEMS.contains(&pattern) => {
            check_node(node, &join_path(pattern, "[]"), path, pass, report);
        }
        Value::Map(entries) => {
            for entry in entries {
                check_entry(entry, pattern, path, pass, report);
            }
        }
        Value::List(items) => {
            let pattern = join_path(pattern, "[]");
            for item in items {
                check_node(item, &pattern, path, pass, report);
            }
        }
        Value::Null | Value::Scalar(_) => {}
    }
}

fn check_entry(entry: &Entry, pattern: &str, path: &str, pass: Pass, report: &mut Report) {
    // Suggesting a name for each of thousands of unknown keys would take seconds.
    if report.is_full() {
        return;
    }

    let path = join_path(path, &entry.key);
    let key_pattern = join_path(pattern, &entry.key);
    let wildcard = join_path(pattern, "*");

    // User-defined names may start with `x-` or equal a schema key.
    if find(&wildcard).is_some() {
        return check_node(&entry.node, &wildcard, &path, pass, report);
    }

    let diagnostic = |message: String| Diagnostic {
        position: Some(entry.position.clone()),
        path: path.clone(),
        message,
    };
    match find(&key_pattern) {
        Some(key) => match key.status {
            Status::Supported => check_node(&entry.node, &key_pattern, &path, pass, report),
            Status::SilentlyIgnored => {}
            _ if pass == Pass::Names => {}
            // A key that only states the default, such as `privileged: false`, asks for nothing.
            _ if is_default(&entry.node) => {}
            Status::Ignored => {
                report.warn(&entry.position, &path, format!("ignored: {}", key.note))
            }
            Status::Unsupported => {
                report.errors.push(diagnostic(format!("not supported: {}", key.note)));
            }
        },
        None if entry.key.starts_with("x-") => {
            if pass == Pass::All
                && let Some(name) = suggest_key(pattern, &entry.key)
            {
                let message = format!("ignored as an extension key: did you mean \"{name}\"?");
                report.warn(&entry.position, &path, message);
            }
        }
        // The legacy version 1 format defines services at the top level.
        None if pattern.is_empty() && entry.node.get("image").is_some() => {
            let message = "unknown key: services must be defined under the top-level services key";
            report.errors.push(diagnostic(message.to_owned()));
        }
        None => report.errors.push(diagnostic(unknown_key_message(pattern, &entry.key))),
    }
}

/// Returns whether the value equals the default, as in `privileged: false`.
fn is_default(node: &Node) -> bool {
    match &node.value {
        Value::Null => true,
        Value::Scalar(scalar) => ["", "0", "false", "no", "off"].contains(&scalar.text.as_str()),
        Value::List(items) => items.is_empty(),
        Value::Map(entries) => entries.is_empty(),
    }
}

fn unknown_key_message(pattern: &str, key: &str) -> String {
    match suggest_key(pattern, key) {
        Some(name) => format!("unknown key, did you mean \"{name}\"?"),
        None => "unknown key: remove it, or use the x- prefix for custom keys".to_owned(),
    }
}

/// Suggests the schema key most similar to a misspelled `key`.
fn suggest_key(pattern: &str, key: &str) -> Option<&'static str> {
    let siblings =
        crate::schema::keys().filter_map(|schema_key| match schema_key.path.rsplit_once('.') {
            Some((parent, name)) if parent == pattern => Some(name),
            None if pattern.is_empty() => Some(schema_key.path),
            _ => None,
        });

    // Filter by length first, because a file can contain 100,000 unknown keys.
    let length = key.chars().count();
    siblings
        .filter(|name| name.len().abs_diff(length) <= 2)
        .map(|name| (edit_distance(name, key), name))
        .filter(|(distance, name)| *distance <= 2 && *distance < name.len())
        .min()
        .map(|(_, name)| name)
}

/// Returns the Levenshtein distance between `a` and `b`.
pub fn edit_distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    // Wagner-Fischer with one row: `row[j]` is the distance from the part of `a` read so far to
    // `b[..j]`, and `diagonal` is the value that `row[j]` had before the current character.
    let mut row: Vec<usize> = (0..=b.len()).collect();

    for (i, from) in a.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, to) in b.iter().enumerate() {
            let substitution = diagonal + usize::from(from != *to);
            diagonal = row[j + 1];
            row[j + 1] = substitution.min(diagonal + 1).min(row[j] + 1);
        }
    }

    row.last().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_text(text: &str) -> Report {
        let root = crate::yaml::parse(&"f.yaml".into(), text).unwrap();
        let mut report = Report::default();
        check(&root, &mut report);
        report
    }

    #[test]
    fn rejects_unknown_keys_with_position() {
        for (text, expected) in [
            (
                "services:\n  web:\n    imgae: x\n",
                "f.yaml:3:5: services.web.imgae: unknown key, did you mean \"image\"?",
            ),
            (
                "services:\n  web:\n    foo: x\n",
                "f.yaml:3:5: services.web.foo: unknown key: remove it, or use the x- prefix for \
                 custom keys",
            ),
            ("service: {}\n", "f.yaml:1:1: service: unknown key, did you mean \"services\"?"),
            (
                "services: {web: {ports: [{targt: 1}]}}",
                "f.yaml:1:27: services.web.ports.targt: unknown key, did you mean \"target\"?",
            ),
            (
                "services: {web: {net: host}}",
                "f.yaml:1:18: services.web.net: not supported: use networks",
            ),
        ] {
            let report = check_text(text);
            assert_eq!(report.errors.len(), 1, "{text}");
            assert_eq!(report.errors[0].to_string(), expected);
        }
    }

    #[test]
    fn stops_after_a_screenful_of_errors() {
        let keys: Vec<String> = (0..9000).map(|index| format!("key{index}: 1")).collect();
        let report = check_text(&keys.join("\n"));
        assert_eq!(report.errors.len(), 51);

        let text = report.into_errors().to_string();
        assert_eq!(text.lines().nth(50), Some("only the first 50 errors are shown"));
    }

    #[test]
    fn errors_name_every_unsupported_key() {
        for key in crate::schema::keys().filter(|key| key.status == Status::Unsupported) {
            let text = sample(key.path);
            let report = check_text(&text);
            assert_eq!(report.errors.len(), 1, "{text}");
            let message = report.errors[0].to_string();
            assert!(message.contains("not supported: "), "{message}");
            assert!(message.contains(key.path.rsplit('.').next().unwrap()), "{message}");
        }
    }

    /// Builds a flow-style YAML document containing the key at `path`.
    fn sample(path: &str) -> String {
        path.rsplit('.').fold("x".to_owned(), |inner, part| match part {
            "[]" => format!("[{inner}]"),
            "*" => format!("{{n: {inner}}}"),
            part => format!("{{{part}: {inner}}}"),
        })
    }

    #[test]
    fn warns_about_misspelled_extension_key() {
        let report = check_text("services: {web: {deploy: {x-shedule: 1 * * * *, x-team: a}}}");
        assert!(report.errors.is_empty());
        let warnings: Vec<String> = report.warnings.iter().map(ToString::to_string).collect();
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains("did you mean \"x-schedule\"?"), "{warnings:?}");
    }

    #[test]
    fn accepts_extensions_and_user_defined_names() {
        let report = check_text(
            "x-a: {b: c}\nservices:\n  x-y: {x-z: 1, labels: {foo: bar}, networks: {image: {}}}\n",
        );
        assert!(report.errors.is_empty(), "{:?}", report.errors);
    }

    #[test]
    fn warns_about_ignored_keys() {
        let report = check_text(
            "version: '3'\nservices: {web: {develop: [80], privileged: false, external_links: [], \
             cpu_count: 0}}\n",
        );
        assert!(report.errors.is_empty());
        assert_eq!(
            report.warnings,
            ["f.yaml:2:18: services.web.develop: ignored: only used by `compose watch`"]
        );
    }
}
