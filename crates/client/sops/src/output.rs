//! Builds the decrypted document: replaces encrypted values and comments in the text, and removes the metadata.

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

pub fn render(
    format: Format,
    text: &str,
    document: &Document,
    values: &[Plain],
    cipher: &Cipher,
) -> Result<String, Error> {
    let render_with = |quote: Quote| -> Result<String, Error> {
        let mut edits = comment_edits(text, document, cipher);
        edits.extend(document.metadata_ranges.iter().map(|range| (range.clone(), String::new())));
        for (leaf, plain) in document.leaves.iter().zip(values).filter(|(_, p)| p.was_encrypted) {
            edits.push(value_edit(text, leaf, &plain.value, quote)?);
        }
        Ok(apply(text, edits))
    };
    match format {
        Format::Json => render_with(|text, _| json::quote(text)),
        Format::Dotenv => render_with(|text, _| text.replace('\n', "\\n")),
        Format::Ini => render_with(|text, _| lines::quote_ini(text)),
        Format::Yaml => {
            // The MAC does not cover the layout, which can change the meaning of unquoted and block scalars.
            let styles: [Quote; 2] = [
                |text, leaf| yaml::scalar::format(text, leaf.block_indent.unwrap_or_default()),
                |text, _| yaml::scalar::double_quoted(text),
            ];
            for quote in styles {
                let output = render_with(quote)?;
                if has_values(&output, document, values) {
                    return Ok(output);
                }
            }
            Err(syntax(1, "the layout is not supported: save the file with 'sops edit'"))
        }
    }
}

fn value_edit(text: &str, leaf: &Leaf, value: &Value, quote: Quote) -> Result<Edit, Error> {
    let mut range = leaf.range.clone();
    let replacement = match value {
        Value::Text(bytes) => {
            quote(str::from_utf8(bytes).map_err(|_| ErrorKind::NotText.at(leaf.line))?, leaf)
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

/// Decrypts the comments. Each is bound to the keys of its collection, which contains the previous or the next value.
fn comment_edits(text: &str, document: &Document, cipher: &Cipher) -> Vec<Edit> {
    let to_edit = |(start, _): (usize, &str)| {
        let before = text[..start].strip_suffix(' ').unwrap_or(&text[..start]);
        let next = document.leaves.partition_point(|leaf| leaf.range.start <= start);
        let previous = next.checked_sub(1).and_then(|index| document.leaves.get(index));
        if !before.ends_with(['#', ';']) || previous.is_some_and(|l| l.range.contains(&start)) {
            return None;
        }
        // A value ends at the first bracket, and another cannot start before it.
        let len = PREFIX.len() + text[start + PREFIX.len()..].find(['[', ']'])? + 1;
        let ciphertext = &text[start..start + len];
        let mut contexts = document.leaves.get(next).into_iter().chain(previous).flat_map(|leaf| {
            (0..=leaf.keys().count()).rev().map(move |depth| context(leaf.keys().take(depth)))
        });
        let value = contexts.find_map(|keys| cipher.decrypt(ciphertext, &keys));
        match value.or_else(|| cipher.decrypt(ciphertext, ":"))? {
            Value::Comment(comment) => Some((start..start + len, comment)),
            _ => None,
        }
    };
    text.match_indices(PREFIX).filter_map(to_edit).collect()
}

/// Applies the edits. One that starts within an earlier one is skipped.
fn apply(text: &str, mut edits: Vec<Edit>) -> String {
    edits.sort_by_key(|(range, _)| range.start);
    let (mut output, mut offset) = (String::new(), 0);
    for (range, replacement) in edits {
        if let Some(unchanged) = text.get(offset..range.start) {
            output.push_str(unchanged);
            output.push_str(&replacement);
            offset = range.end;
        }
    }
    output + text.get(offset..).unwrap_or_default()
}

/// Returns whether the YAML text `output` has the keys of `document` and exactly the verified `values`.
fn has_values(output: &str, document: &Document, values: &[Plain]) -> bool {
    let Ok(parsed) = yaml::parse(output) else { return false };
    let entry = |(leaf, value): (&Leaf, &Value)| {
        let bytes = value.mac_bytes();
        (!bytes.is_empty()).then(|| (context(leaf.keys()), bytes.to_vec()))
    };
    let expected = document.leaves.iter().zip(values.iter().map(|plain| &plain.value));
    let actual = parsed.leaves.iter().map(|leaf| (leaf, &leaf.value));
    actual.filter_map(entry).eq(expected.filter_map(entry))
}
