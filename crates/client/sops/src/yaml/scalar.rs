//! Formats YAML strings in the styles that SOPS selects.

use std::fmt::Write;

use crate::value::Value;

/// Strings that YAML 1.1 parsers read as booleans, and other plain scalars with a special meaning,
/// in lowercase.
const RESERVED: [&str; 8] = ["y", "yes", "n", "no", "on", "off", "+.inf", "<<"];

/// Formats a string as a plain, quoted or block scalar. `indent` is the indentation of a block
/// scalar.
pub fn format(text: &str, indent: usize) -> String {
    if text.contains('\n') {
        let is_irregular = text.starts_with([' ', '\t', '\n'])
            || text.ends_with(' ')
            || text.ends_with("\n\n")
            || text.contains(" \n")
            || text.contains(|c: char| !matches!(c, '\n' | '\t') && needs_escape(c));
        return if is_irregular { double_quoted(text) } else { block(text, indent) };
    }

    if text.contains(needs_escape) || has_other_type(text) {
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

/// Returns whether a YAML 1.1 or 1.2 parser could read the plain scalar as a number, timestamp,
/// boolean or null.
fn has_other_type(text: &str) -> bool {
    let lowercase = text.to_lowercase();
    // YAML 1.1 allows underscores between digits.
    let number = lowercase.replace('_', "");
    let unsigned = number.trim_start_matches(['+', '-']);

    let is_string = matches!(Value::from_plain(&number), Value::Text(_));
    !is_string
        || has_radix(unsigned)
        || is_base_60(unsigned)
        || starts_with_date(&number)
        || RESERVED.contains(&lowercase.as_str())
}

/// Returns whether `text` is a hexadecimal, octal or binary integer with its prefix.
fn has_radix(text: &str) -> bool {
    for (prefix, radix) in [("0x", 16), ("0o", 8), ("0b", 2)] {
        if let Some(digits) = text.strip_prefix(prefix) {
            return u64::from_str_radix(digits, radix).is_ok();
        }
    }
    false
}

/// Returns whether `text` is a base 60 number of YAML 1.1, such as `190:20:30.15`.
fn is_base_60(text: &str) -> bool {
    let Some((_, places)) = text.split_once(':') else { return false };
    if !text.split([':', '.']).all(is_digits) {
        return false;
    }

    // Only the first place can have more than two digits before the fraction.
    places.split(':').all(|place| place.find('.').unwrap_or(place.len()) <= 2)
}

/// Returns whether the lowercase `text` is a date such as `2024-01-31`, with an optional time.
fn starts_with_date(text: &str) -> bool {
    let date = text.split(['t', ' ']).next().unwrap_or_default();
    let parts: Vec<&str> = date.split('-').collect();
    let [year, month, day] = parts[..] else { return false };

    year.len() == 4 && is_digits(year) && is_digits(month) && is_digits(day)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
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
