//! Parses the line-based formats, dotenv and INI. Both store the metadata under flattened keys.

use std::ops::Range;

use crate::document::{Document, Leaf, METADATA_KEY, Segment};
use crate::error::{Error, syntax};
use crate::value::Value;

/// Section of the INI keys that precede the first header.
const DEFAULT_SECTION: &str = "DEFAULT";
/// Delimiter of an INI value that can have several lines.
const TRIPLE_QUOTE: &str = "\"\"\"";

struct Line<'a> {
    number: usize,
    /// Position in the file, including the line ending.
    range: Range<usize>,
    /// Content without the line ending.
    text: &'a str,
}

impl Line<'_> {
    /// Returns the leaf for a value that consists of the last `len` bytes of the line.
    fn leaf(&self, keys: &[&str], len: usize, value: &str) -> Leaf {
        let end = self.range.start + self.text.len();
        Leaf {
            path: keys.iter().map(|key| Segment::Key((*key).to_owned())).collect(),
            value: Value::text(value),
            range: end - len..end,
            line: self.number,
            block_indent: None,
        }
    }
}

fn lines(text: &str) -> impl Iterator<Item = Line<'_>> {
    let mut offset = 0;
    text.split_inclusive('\n').zip(1..).map(move |(line, number)| {
        let range = offset..offset + line.len();
        offset = range.end;
        Line { number, range, text: line.trim_end_matches(['\r', '\n']) }
    })
}

pub fn parse_dotenv(text: &str) -> Result<Document, Error> {
    let mut document = Document::default();

    for line in lines(text) {
        if line.text.is_empty() || line.text.starts_with('#') {
            continue;
        }

        let Some((key, raw)) = line.text.split_once('=') else {
            return Err(syntax(line.number, "expected NAME=VALUE"));
        };
        let value = raw.replace("\\n", "\n");

        let leaf = match key.strip_prefix("sops_") {
            Some(field) => {
                document.metadata_ranges.push(line.range.clone());
                line.leaf(&[METADATA_KEY, field], raw.len(), &value)
            }
            // Only the prefix marks metadata in this format.
            None if key == METADATA_KEY => return Err(syntax(line.number, "the name is reserved")),
            None => line.leaf(&[key], raw.len(), &value),
        };
        document.push(leaf)?;
    }

    Ok(document)
}

pub fn parse_ini(text: &str) -> Result<Document, Error> {
    let mut document = Document::default();
    let mut section = DEFAULT_SECTION;
    // End of the previous line that is not blank.
    let mut content_end = 0;

    for line in ini_lines(text) {
        let content = line.text.trim();
        if content.is_empty() {
            continue;
        }

        if let Some(name) = content.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            section = name;
        } else if !content.starts_with([';', '#']) {
            let Some((key, raw)) = split_ini_entry(line.text.trim_start()) else {
                return Err(syntax(line.number, "expected KEY = VALUE"));
            };
            let value = match section {
                METADATA_KEY => unquote_ini(raw).replace("\\n", "\n"),
                _ => unquote_ini(raw).to_owned(),
            };
            document.push(line.leaf(&[section, key], raw.len(), &value))?;
        }

        // The blank lines before a line of the metadata are removed with it.
        if section == METADATA_KEY {
            document.metadata_ranges.push(content_end..line.range.end);
        }
        content_end = line.range.end;
    }

    Ok(document)
}

/// Like [`lines`], but joins the lines of a value in triple quotes.
fn ini_lines(text: &str) -> impl Iterator<Item = Line<'_>> {
    let mut lines = lines(text);
    std::iter::from_fn(move || {
        let mut line = lines.next()?;
        if starts_multiline_value(line.text)
            && let Some(last) = lines.find(|next| next.text.contains(TRIPLE_QUOTE))
        {
            line.text = &text[line.range.start..last.range.start + last.text.len()];
            line.range.end = last.range.end;
        }
        Some(line)
    })
}

/// Returns whether the value in `line` opens a triple quote without closing it.
fn starts_multiline_value(line: &str) -> bool {
    if line.starts_with([';', '#']) {
        return false;
    }

    let Some((_, raw)) = split_ini_entry(line) else { return false };
    raw.strip_prefix(TRIPLE_QUOTE).is_some_and(|rest| !rest.contains(TRIPLE_QUOTE))
}

/// Returns the unquoted key and the raw value.
fn split_ini_entry(line: &str) -> Option<(&str, &str)> {
    let (key, rest) = match line.strip_prefix('`') {
        Some(quoted) => quoted.split_once('`')?,
        None => line.split_at(line.find('=')?),
    };
    let raw = rest.trim_start().strip_prefix('=')?.trim_start();
    Some((key.trim_end(), raw))
}

fn unquote_ini(raw: &str) -> &str {
    let raw = raw.trim_end();
    for quote in [TRIPLE_QUOTE, "`", "\""] {
        if let Some(content) = raw.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote)) {
            return content;
        }
    }
    raw
}

/// Quotes an INI value as SOPS does.
pub fn quote_ini(text: &str) -> String {
    if text.contains(['\n', '`']) {
        format!("{TRIPLE_QUOTE}{text}{TRIPLE_QUOTE}")
    } else if text.contains(['#', ';']) {
        format!("`{text}`")
    } else if text.trim() != text {
        format!("\"{text}\"")
    } else {
        text.to_owned()
    }
}
