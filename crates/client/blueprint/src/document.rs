//! Writes the Compose file for a reader: the important keys come first, and scripts keep their lines.

use serde_json::Value;
use swarm_compose::{from_yaml, to_yaml};

use crate::tree::Object;

/// The keys that precede all others, in order. Configs come last, because they are long.
const FIRST_KEYS: [&str; 7] =
    ["x-variables", "services", "image", "build", "x-http", "host", "generate"];
const LAST_KEY: &str = "configs";
const INDENT: &str = "  ";

/// Returns `root` as YAML.
pub fn write(root: Object) -> String {
    let mut readable = String::new();
    for (key, value) in ordered(&root) {
        write_entry(key, value, "", &mut readable);
    }

    // The rules for block scalars are subtle, and a changed character could break a script.
    let root = Value::Object(root);
    if from_yaml("", &readable).is_ok_and(|parsed| parsed == root) {
        readable
    } else {
        to_yaml(&root)
    }
}

fn ordered(map: &Object) -> Vec<(&String, &Value)> {
    let mut entries: Vec<_> = map.iter().collect();
    entries.sort_by_key(|(key, _)| {
        let rank = FIRST_KEYS.iter().position(|first| *first == key.as_str());
        (key.as_str() == LAST_KEY, rank.unwrap_or(FIRST_KEYS.len()))
    });
    entries
}

fn write_entry(key: &str, value: &Value, indent: &str, out: &mut String) {
    out.push_str(&format!("{indent}{}:", to_yaml(&key.into()).trim_end()));
    write_value(value, &format!("{indent}{INDENT}"), out);
}

/// Writes the rest of a line that ends with a colon or a dash. `indent` is that of the nested lines.
fn write_value(value: &Value, indent: &str, out: &mut String) {
    match value {
        Value::Null => out.push('\n'),
        Value::Object(map) if !map.is_empty() => {
            out.push('\n');
            for (key, value) in ordered(map) {
                write_entry(key, value, indent, out);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            out.push('\n');
            for item in items {
                write_item(item, indent, out);
            }
        }
        Value::String(text) if suits_block(text) => write_block(text, indent, out),
        scalar => out.push_str(&format!(" {}", to_yaml(scalar))),
    }
}

fn write_item(item: &Value, indent: &str, out: &mut String) {
    let nested = format!("{indent}{INDENT}");
    let mut text = String::new();
    write_value(item, &nested, &mut text);

    // The first entry of a collection is on the line of the dash.
    match text.strip_prefix('\n').and_then(|lines| lines.strip_prefix(&nested)) {
        Some(lines) => out.push_str(&format!("{indent}- {lines}")),
        None => out.push_str(&format!("{indent}-{text}")),
    }
}

fn suits_block(text: &str) -> bool {
    let is_printable = |c: char| c == '\n' || c == '\t' || !c.is_control();
    text.trim().contains('\n') && text.chars().all(is_printable)
}

fn write_block(text: &str, indent: &str, out: &mut String) {
    // The parser would take leading spaces for indentation.
    let width = if text.trim_start_matches('\n').starts_with([' ', '\t']) { "2" } else { "" };
    let chomping = match text.len() - text.trim_end_matches('\n').len() {
        0 => "-",
        1 => "",
        _ => "+",
    };

    out.push_str(&format!(" |{width}{chomping}\n"));
    for line in text.lines() {
        let indent = if line.is_empty() { "" } else { indent };
        out.push_str(&format!("{indent}{line}\n"));
    }
}
