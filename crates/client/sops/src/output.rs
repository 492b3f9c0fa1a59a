//! Builds the decrypted document: replaces encrypted values and comments in the text, and removes
//! the metadata.

use std::ops::Range;

use crate::cipher::{Cipher, PREFIX};
use crate::document::{Document, Format, Leaf, context};
use crate::error::{Error, ErrorKind, syntax};
use crate::value::Value;
use crate::verify::Plain;
use crate::{json, lines, yaml};

/// A part of the text and its replacement.
type Edit = (Range<usize>, String);

/// Formats a string for the position of a leaf.
type Quote = fn(&str, &Leaf) -> String;

/// Returns `text` without its encryption. `values` has the plaintext of each leaf of `document`.
pub fn render(
    format: Format,
    text: &str,
    document: &Document,
    values: &[Plain],
    cipher: &Cipher,
) -> Result<String, Error> {
    let quote: Quote = match format {
        Format::Json => |text, _| json::quote(text),
        Format::Dotenv => |text, _| text.replace('\n', "\\n"),
        Format::Ini => |text, _| lines::quote_ini(text),
        Format::Yaml => return render_yaml(text, document, values, cipher),
    };
    render_with(quote, text, document, values, cipher)
}

/// The MAC does not cover the layout, which can change the meaning of unquoted and block scalars.
/// The output is therefore parsed again. If its values differ, all strings are double-quoted.
fn render_yaml(
    text: &str,
    document: &Document,
    values: &[Plain],
    cipher: &Cipher,
) -> Result<String, Error> {
    let styles: [Quote; 2] = [
        |text, leaf| yaml::scalar::format(text, leaf.block_indent.unwrap_or_default()),
        |text, _| yaml::scalar::double_quoted(text),
    ];

    for quote in styles {
        let output = render_with(quote, text, document, values, cipher)?;
        if has_values(&output, document, values) {
            return Ok(output);
        }
    }

    Err(syntax(1, "the layout is not supported: save the file with 'sops edit'"))
}

fn render_with(
    quote: Quote,
    text: &str,
    document: &Document,
    values: &[Plain],
    cipher: &Cipher,
) -> Result<String, Error> {
    let mut edits: Vec<Edit> = text
        .match_indices(PREFIX)
        .filter_map(|(start, _)| comment_edit(text, start, document, cipher))
        .collect();

    for range in &document.metadata_ranges {
        edits.push((range.clone(), String::new()));
    }

    for (leaf, plain) in document.leaves.iter().zip(values) {
        if plain.was_encrypted {
            edits.push(value_edit(text, leaf, &plain.value, quote)?);
        }
    }

    Ok(apply(text, edits))
}

fn value_edit(text: &str, leaf: &Leaf, value: &Value, quote: Quote) -> Result<Edit, Error> {
    let mut range = leaf.range.clone();
    let replacement = match value {
        Value::Text(bytes) => {
            let string = str::from_utf8(bytes).map_err(|_| ErrorKind::NotText.at(leaf.line))?;
            quote(string, leaf)
        }
        Value::Comment(comment) => {
            // The comment replaces the list entry, including its dash.
            let before = text.get(..range.start).and_then(|before| before.strip_suffix("- "));
            range.start = before.ok_or(ErrorKind::Modified.at(leaf.line))?.len();
            format!("#{comment}")
        }
        Value::Literal(literal) => match literal.as_str() {
            "+Inf" => ".inf",
            "-Inf" => "-.inf",
            "NaN" => ".nan",
            other => other,
        }
        .to_owned(),
        other => String::from_utf8_lossy(&other.to_bytes()).into_owned(),
    };

    Ok((range, replacement))
}

/// Decrypts the ciphertext at the offset `start`. Returns `None` unless it is a valid comment.
fn comment_edit(text: &str, start: usize, document: &Document, cipher: &Cipher) -> Option<Edit> {
    let before = &text[..start];
    if !before.strip_suffix(' ').unwrap_or(before).ends_with(['#', ';']) {
        return None;
    }

    // A comment sign within a value does not start a comment.
    let next_index = document.leaves.partition_point(|leaf| leaf.range.start <= start);
    let previous = document.leaves[..next_index].last();
    let next = document.leaves.get(next_index);
    if previous.is_some_and(|leaf| leaf.range.contains(&start)) {
        return None;
    }

    // A ciphertext ends with `]`. Stopping at `[` as well keeps the search from passing the start
    // of the next one.
    let fields_start = start + PREFIX.len();
    let end = fields_start + text[fields_start..].find(['[', ']'])? + 1;

    let neighbors = next.into_iter().chain(previous);
    match decrypt_comment(&text[start..end], neighbors, cipher)? {
        Value::Comment(comment) => Some((start..end, comment)),
        _ => None,
    }
}

/// A comment is bound to the keys of its collection, which the parsers do not report. That
/// collection contains the next or the previous value, so every prefix of their keys is tried.
fn decrypt_comment<'a>(
    ciphertext: &str,
    neighbors: impl Iterator<Item = &'a Leaf>,
    cipher: &Cipher,
) -> Option<Value> {
    for leaf in neighbors {
        for depth in (0..=leaf.keys().count()).rev() {
            if let Some(value) = cipher.decrypt(ciphertext, &context(leaf.keys().take(depth))) {
                return Some(value);
            }
        }
    }

    // A document without values can still have comments at its top level.
    cipher.decrypt(ciphertext, ":")
}

/// Applies the edits. One that starts within an earlier one is skipped.
fn apply(text: &str, mut edits: Vec<Edit>) -> String {
    edits.sort_by_key(|(range, _)| range.start);

    let mut output = String::new();
    let mut offset = 0;
    for (range, replacement) in edits {
        if let Some(unchanged) = text.get(offset..range.start) {
            output.push_str(unchanged);
            output.push_str(&replacement);
            offset = range.end;
        }
    }

    output + text.get(offset..).unwrap_or_default()
}

/// Returns whether the YAML text `output` has the keys of `document` and exactly the verified
/// `values`.
fn has_values(output: &str, document: &Document, values: &[Plain]) -> bool {
    let Ok(parsed) = yaml::parse(output) else { return false };

    let expected = document
        .leaves
        .iter()
        .zip(values)
        .filter_map(|(leaf, plain)| authenticated_entry(leaf, &plain.value));
    let actual = parsed.leaves.iter().filter_map(|leaf| authenticated_entry(leaf, &leaf.value));

    actual.eq(expected)
}

/// Returns the keys of `leaf` and the bytes that `value` contributes to the MAC, if there are any.
fn authenticated_entry<'a>(leaf: &Leaf, value: &'a Value) -> Option<(String, &'a [u8])> {
    let bytes = value.mac_bytes();
    if bytes.is_empty() {
        return None;
    }
    Some((context(leaf.keys()), bytes))
}
