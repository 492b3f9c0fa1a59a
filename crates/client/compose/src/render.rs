//! Renders a tree as canonical YAML: sorted keys, block style, and quotes around ambiguous strings.

use serde_json::Value as Json;

use crate::diagnostic::Position;
use crate::node::{Entry, Node, Scalar, Value};

/// Indentation of service-level keys, in spaces.
const SERVICE_INDENT: usize = 4;
/// Maximum length of an implicit key. Longer keys require the `?` indicator (YAML 1.2 §7.4.2).
const MAX_IMPLICIT_KEY_LENGTH: usize = 1024;

/// Renders `root` as a YAML document.
pub fn render(root: &Node) -> String {
    let mut out = String::new();
    if is_leaf(root) {
        write_leaf(root, &mut out);
    } else {
        write_block(root, 0, KeyOrder::Sorted, &mut out);
    }
    out
}

/// Converts a JSON value to a tree with placeholder source positions.
pub fn from_json(json: &Json) -> Node {
    let position = Position { file: "".into(), line: 0, column: 0 };
    match json {
        Json::Null => Node::new(Value::Null, &position),
        Json::Bool(flag) => Node::unquoted(flag, &position),
        Json::Number(number) => Node::unquoted(number, &position),
        Json::String(text) => Node::quoted(text, &position),
        Json::Array(items) => {
            Node::new(Value::List(items.iter().map(from_json).collect()), &position)
        }
        Json::Object(fields) => {
            let entries = fields.iter().map(|(key, value)| Entry::new(key, from_json(value)));
            Node::new(Value::Map(entries.collect()), &position)
        }
    }
}

/// Converts a tree to JSON. Only unquoted scalars that JSON spells the same way become numbers and
/// booleans.
pub fn to_json(node: &Node) -> Json {
    match &node.value {
        Value::Null => Json::Null,
        Value::Scalar(Scalar { text, quoted: true }) => Json::String(text.clone()),
        Value::Scalar(Scalar { text, quoted: false }) => match serde_json::from_str(text) {
            Ok(Json::Bool(flag)) => Json::Bool(flag),
            // A version such as `1.10` stays a string, because the number would read `1.1`.
            Ok(Json::Number(number)) if *text == format!("{number}") => Json::Number(number),
            _ => Json::String(text.clone()),
        },
        Value::List(items) => items.iter().map(to_json).collect(),
        Value::Map(entries) => {
            Json::Object(entries.iter().map(|e| (e.key.clone(), to_json(&e.node))).collect())
        }
    }
}

/// Output order of map keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyOrder {
    Sorted,
    /// File order, for maps in which order is significant.
    Original,
}

fn write_block(node: &Node, indent: usize, order: KeyOrder, out: &mut String) {
    match &node.value {
        Value::Map(entries) => {
            let mut entries: Vec<_> = entries.iter().collect();
            if order == KeyOrder::Sorted {
                entries.sort_by(|a, b| a.key.cmp(&b.key));
            }
            for (index, entry) in entries.into_iter().enumerate() {
                // The first key of a list item is on the same line as the dash.
                if index > 0 || !out.ends_with("- ") {
                    out.extend(std::iter::repeat_n(' ', indent));
                }

                let key = format_scalar(&Scalar { text: entry.key.clone(), quoted: true });
                if key.len() > MAX_IMPLICIT_KEY_LENGTH {
                    out.push_str(&format!("? {key}\n{}", " ".repeat(indent)));
                } else {
                    out.push_str(&key);
                }
                out.push(':');

                // The order of a service's networks determines DNS lookup priority.
                let is_service_networks = indent == SERVICE_INDENT && entry.key == "networks";
                let order = if is_service_networks { KeyOrder::Original } else { KeyOrder::Sorted };
                write_value(&entry.node, indent + 2, order, out);
            }
        }
        Value::List(items) => {
            for (index, item) in items.iter().enumerate() {
                if index > 0 || !out.ends_with("- ") {
                    out.extend(std::iter::repeat_n(' ', indent));
                }
                out.push_str("- ");
                if is_leaf(item) {
                    write_leaf(item, out)
                } else {
                    write_block(item, indent + 2, KeyOrder::Sorted, out)
                }
            }
        }
        Value::Null | Value::Scalar(_) => write_leaf(node, out),
    }
}

/// Writes the value after `key:`.
fn write_value(node: &Node, indent: usize, order: KeyOrder, out: &mut String) {
    if node.is_null() {
        out.push('\n');
    } else if is_leaf(node) {
        out.push(' ');
        write_leaf(node, out);
    } else {
        out.push('\n');
        write_block(node, indent, order, out);
    }
}

fn is_leaf(node: &Node) -> bool {
    match &node.value {
        Value::Null | Value::Scalar(_) => true,
        Value::List(items) => items.is_empty(),
        Value::Map(entries) => entries.is_empty(),
    }
}

fn write_leaf(node: &Node, out: &mut String) {
    match &node.value {
        Value::Null => out.push_str("null"),
        Value::Scalar(text) => out.push_str(&format_scalar(text)),
        Value::List(_) => out.push_str("[]"),
        Value::Map(_) => out.push_str("{}"),
    }
    out.push('\n');
}

/// Formats a scalar for a block, with double quotes if it needs them.
pub fn format_scalar(scalar: &Scalar) -> String {
    let text = &scalar.text;
    if !scalar.quoted && text.parse::<f64>().is_ok() {
        return text.clone();
    }
    if can_omit_quotes(text)
        && !is_yaml11_boolean(text)
        && !(scalar.quoted && resembles_non_string(text))
    {
        return text.clone();
    }

    // A JSON string is a valid double-quoted YAML string, except for characters that YAML would
    // fold.
    let quoted = serde_json::Value::String(text.clone()).to_string();
    let mut escaped = String::with_capacity(quoted.len());
    for c in quoted.chars() {
        match c {
            '\u{7f}'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffd}'..='\u{ffff}' => {
                escaped.push_str(&format!("\\u{:04x}", u32::from(c)));
            }
            _ => escaped.push(c),
        }
    }
    escaped
}

/// Returns whether `text` round-trips as an unquoted scalar.
fn can_omit_quotes(text: &str) -> bool {
    let is_plain_char = |c: char| c.is_ascii_alphanumeric() || "_-./:@+ =,{}$%*()".contains(c);
    let is_valid_start = |c: char| c.is_ascii_alphanumeric() || "_./$".contains(c);
    !text.is_empty()
        && text.starts_with(is_valid_start)
        && text.chars().all(is_plain_char)
        && !text.ends_with([':', ' '])
        && !text.contains(": ")
        && text != "..."
}

/// Returns whether a YAML 1.1 parser would read unquoted `text` as a boolean.
fn is_yaml11_boolean(text: &str) -> bool {
    let lowercase = text.to_ascii_lowercase();
    ["yes", "no", "on", "off", "y", "n"].contains(&lowercase.as_str())
}

/// Returns whether unquoted `text` could be parsed as a type other than string.
fn resembles_non_string(text: &str) -> bool {
    let is_keyword = ["null", "true", "false"].contains(&text.to_ascii_lowercase().as_str());
    is_keyword || text.starts_with(|c: char| c.is_ascii_digit() || c == '.')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Node {
        crate::yaml::parse(&"f".into(), text).unwrap()
    }

    #[test]
    fn sorts_keys_and_quotes_ambiguous_strings() {
        let root = parse(
            "b: [x, {d: 1, c: '2'}, [y, z]]\na: 'yes'\nc:\nd: {}\ne: \"a: b\"\nf: |\n  two\n  \
             lines\n",
        );
        let expected = "\
a: \"yes\"
b:
  - x
  - c: \"2\"
    d: 1
  - - \"y\"
    - z
c:
d: {}
e: \"a: b\"
f: \"two\\nlines\\n\"
";
        assert_eq!(render(&root), expected);
        assert_eq!(render(&parse(expected)), expected);
    }

    #[test]
    fn renders_json_as_equivalent_yaml() {
        let json = serde_json::json!({"a": [-1, 0.5, true, null, "-1", "true", [], {}], "b": null});
        let expected = "\
a:
  - -1
  - 0.5
  - true
  - null
  - \"-1\"
  - \"true\"
  - []
  - {}
b:
";
        assert_eq!(render(&from_json(&json)), expected);
        assert_eq!(render(&from_json(&serde_json::json!([]))), "[]\n");
    }

    #[test]
    fn special_characters_round_trip() {
        for text in [
            "- x",
            "#",
            "a #b",
            "&a",
            "*a",
            "!x",
            "~",
            "",
            " ",
            "a: ",
            "é\u{2028}\u{85}\u{7f}\t",
            "'",
            "\"\\",
        ] {
            let position = parse("a").position;
            let node = Node::new(
                Value::Map(vec![crate::node::Entry::new("k", Node::quoted(text, &position))]),
                &position,
            );
            let parsed = parse(&render(&node));
            assert_eq!(parsed.get("k").and_then(Node::scalar), Some(text), "{}", render(&node));
        }
    }
}
