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
    text.split_inclusive('\n').zip(1..).scan(0, |offset: &mut usize, (line, number)| {
        let range = *offset..*offset + line.len();
        *offset = range.end;
        Some(Line { number, range, text: line.trim_end_matches(['\r', '\n']) })
    })
}

pub fn parse_dotenv(text: &str) -> Result<Document, Error> {
    let mut document = Document::default();
    for line in lines(text).filter(|line| !line.text.is_empty() && !line.text.starts_with('#')) {
        let invalid = || syntax(line.number, "expected NAME=VALUE");
        let (key, raw) = line.text.split_once('=').ok_or_else(invalid)?;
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
    let (mut section, mut content_end) = (DEFAULT_SECTION, 0);
    for line in ini_lines(text).filter(|line| !line.text.trim().is_empty()) {
        let content = line.text.trim();
        if let Some(name) = content.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            section = name;
        } else if !content.starts_with([';', '#']) {
            let invalid = || syntax(line.number, "expected KEY = VALUE");
            let (key, raw) = split_ini_entry(line.text.trim_start()).ok_or_else(invalid)?;
            let value = match section {
                METADATA_KEY => unquote_ini(raw).replace("\\n", "\n"),
                _ => unquote_ini(raw).to_owned(),
            };
            document.push(line.leaf(&[section, key], raw.len(), &value))?;
        }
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
        let entry = split_ini_entry(line.text).filter(|_| !line.text.starts_with([';', '#']));
        let quoted = entry.and_then(|(_, raw)| raw.strip_prefix(TRIPLE_QUOTE));
        if quoted.is_some_and(|rest| !rest.contains(TRIPLE_QUOTE))
            && let Some(last) = lines.find(|next| next.text.contains(TRIPLE_QUOTE))
        {
            line.text = &text[line.range.start..last.range.start + last.text.len()];
            line.range.end = last.range.end;
        }
        Some(line)
    })
}

/// Returns the unquoted key and the raw value.
fn split_ini_entry(line: &str) -> Option<(&str, &str)> {
    let (key, rest) = match line.strip_prefix('`') {
        Some(quoted) => quoted.split_once('`')?,
        None => line.split_at(line.find('=')?),
    };
    Some((key.trim_end(), rest.trim_start().strip_prefix('=')?.trim_start()))
}

fn unquote_ini(raw: &str) -> &str {
    let raw = raw.trim_end();
    let unquote = |quote: &str| raw.strip_prefix(quote)?.strip_suffix(quote);
    [TRIPLE_QUOTE, "`", "\""].into_iter().find_map(unquote).unwrap_or(raw)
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
