//! Formats YAML strings in the styles that SOPS selects.

use std::fmt::Write;

use crate::value::Value;

/// Strings that YAML 1.1 parsers read as booleans, and other plain scalars with a special meaning, in lowercase.
const RESERVED: [&str; 8] = ["y", "yes", "n", "no", "on", "off", "+.inf", "<<"];

/// Formats a string as a plain, quoted or block scalar. `indent` is the indentation of a block scalar.
pub fn format(text: &str, indent: usize) -> String {
    let is_special = |c: char| c != '\n' && needs_escape(c);
    if text.contains('\n') {
        let is_irregular = text.starts_with([' ', '\t', '\n'])
            || text.ends_with(' ')
            || text.ends_with("\n\n")
            || text.contains(" \n")
            || text.contains(|c: char| c != '\t' && is_special(c));
        return if is_irregular { double_quoted(text) } else { block(text, indent) };
    }
    if text.contains(is_special) || has_other_type(text) {
        double_quoted(text)
    } else if has_indicator(text) {
        format!("'{}'", text.replace('\'', "''"))
    } else {
        text.to_owned()
    }
}

/// Formats a string in the style that is valid for any content in any position.
pub fn double_quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for c in text.chars() {
        // Writing to a string cannot fail.
        let _ = match (c, u32::from(c)) {
            ('"' | '\\', _) => write!(quoted, "\\{c}"),
            ('\n', _) => write!(quoted, "\\n"),
            ('\r', _) => write!(quoted, "\\r"),
            ('\t', _) => write!(quoted, "\\t"),
            _ if !needs_escape(c) => write!(quoted, "{c}"),
            (_, code @ ..=0xff) => write!(quoted, "\\x{code:02X}"),
            (_, code @ ..=0xffff) => write!(quoted, "\\u{code:04X}"),
            (_, code) => write!(quoted, "\\U{code:08X}"),
        };
    }
    quoted + "\""
}

fn block(text: &str, indent: usize) -> String {
    let mut block = String::from(if text.ends_with('\n') { "|" } else { "|-" });
    for line in text.lines() {
        block.push('\n');
        if !line.is_empty() {
            block.extend(std::iter::repeat_n(' ', indent));
            block.push_str(line);
        }
    }
    block
}

fn needs_escape(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}'..)
}

/// Returns whether a YAML 1.1 or 1.2 parser could read the plain scalar as a number, timestamp, boolean or null.
fn has_other_type(text: &str) -> bool {
    let lowercase = text.to_lowercase();
    let number = lowercase.replace('_', "");
    let unsigned = number.trim_start_matches(['+', '-']);
    let has_radix = [("0x", 16), ("0o", 8), ("0b", 2)].into_iter().any(|(prefix, radix)| {
        unsigned.strip_prefix(prefix).is_some_and(|n| u64::from_str_radix(n, radix).is_ok())
    });
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    let is_base_60 = unsigned.contains(':')
        && unsigned.split([':', '.']).all(is_digits)
        && unsigned
            .split(':')
            .skip(1)
            .all(|part| part.split('.').next().is_some_and(|n| n.len() < 3));
    let date: Vec<&str> = number.split(['t', ' ']).next().unwrap_or_default().split('-').collect();
    let is_date = date.len() == 3 && date[0].len() == 4 && date.into_iter().all(is_digits);
    let is_string = matches!(Value::from_plain(&number), Value::Text(_));
    !is_string || has_radix || is_base_60 || is_date || RESERVED.contains(&lowercase.as_str())
}

/// Returns whether the text contains YAML syntax.
fn has_indicator(text: &str) -> bool {
    let starts_with_operator = text
        .strip_prefix(['-', '?', ':'])
        .is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    starts_with_operator
        || text.starts_with(|c: char| " #,[]{}&*!|>'\"%@`".contains(c))
        || text.starts_with("---")
        || text.starts_with("...")
        || text.ends_with([' ', ':'])
        || text.contains(": ")
        || text.contains(" #")
}
