//! Sets or removes one value in the text of a YAML document, at the positions that the parser
//! reports. Knows nothing about anchors and merge keys, so the caller must verify the result.

use std::ops::Range;

use granit_parser::{Event, Parser, StructureStyle};

use super::split_variable;
use crate::node::Scalar;
use crate::render::format_scalar;

/// A node as it is written.
#[derive(Default)]
struct Element {
    /// Position in bytes, without trailing whitespace.
    range: Range<usize>,
    shape: Shape,
    /// Whether a collection is written in brackets or braces.
    is_flow: bool,
    /// The items of a list, or the alternating keys and values of a map.
    children: Vec<Element>,
}

#[derive(Default, PartialEq)]
enum Shape {
    #[default]
    Alias,
    Scalar(String),
    List,
    Map,
}

/// A range of the text and its replacement.
type Splice = (Range<usize>, String);

/// Returns `text` with `value` at `path`, or without `path` if `value` is `None`. Returns `None` if
/// the path leads through an alias.
pub fn edit(text: &str, path: &[String], value: Option<&Scalar>) -> Option<String> {
    let body = text.trim_start_matches(swarm_text::BYTE_ORDER_MARK);
    let byte_order_mark = text.strip_suffix(body)?;

    let root = parse(body)?;
    let (range, replacement) = match value {
        Some(value) => set(body, &root, path, value)?,
        None => (remove(body, &root, path)?, String::new()),
    };

    let replacement =
        if body.contains("\r\n") { replacement.replace('\n', "\r\n") } else { replacement };
    Some([byte_order_mark, body.get(..range.start)?, &replacement, body.get(range.end..)?].concat())
}

fn parse(text: &str) -> Option<Element> {
    let mut open: Vec<Element> = Vec::new();
    for event in Parser::new_from_str(text) {
        let (event, span) = event.ok()?;
        let Range { start, end } = span.byte_range()?;
        let range = start..start + text.get(start..end)?.trim_end().len();

        let element = match event {
            Event::Alias { .. } => Element { range, ..Element::default() },
            Event::Scalar { value, .. } => {
                Element { range, shape: Shape::Scalar(value.into_owned()), ..Element::default() }
            }
            Event::SequenceStart { style, .. } | Event::MappingStart { style, .. } => {
                let is_map = matches!(event, Event::MappingStart { .. });
                let shape = if is_map { Shape::Map } else { Shape::List };
                let is_flow = style == StructureStyle::Flow;
                open.push(Element { range, shape, is_flow, children: Vec::new() });
                continue;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let mut element = open.pop()?;
                element.range.end =
                    if element.is_flow { start + 1 } else { element.children.last()?.range.end };
                element
            }
            _ => continue,
        };

        match open.last_mut() {
            Some(parent) => parent.children.push(element),
            None => return Some(element),
        }
    }
    None
}

impl Element {
    /// Returns the entries of a collection: a key and its value, or a list item twice.
    fn entries(&self) -> Vec<(&Self, &Self)> {
        let size = if self.shape == Shape::Map { 2 } else { 1 };
        self.children.chunks_exact(size).map(|entry| (&entry[0], &entry[size - 1])).collect()
    }

    /// Returns the index of the entry `key`.
    fn position(&self, key: &str) -> Option<usize> {
        let entries = self.entries();
        let by_name = entries.iter().rposition(|(first, _)| match &first.shape {
            Shape::Scalar(text) if self.shape == Shape::Map => text == key,
            Shape::Scalar(text) => split_variable(text).0 == key,
            _ => false,
        });
        let by_index = key.parse().ok().filter(|index| *index < entries.len());
        by_name.or(by_index.filter(|_| self.shape == Shape::List))
    }
}

fn set(text: &str, parent: &Element, path: &[String], value: &Scalar) -> Option<Splice> {
    let (key, rest) = path.split_first()?;
    let Some(index) = parent.position(key) else { return append(text, parent, path, value) };
    let (first, old) = parent.entries()[index];
    if !rest.is_empty() && !matches!(old.shape, Shape::Scalar(_)) {
        return set(text, old, rest, value);
    }

    let quote = text.get(old.range.clone())?.chars().next().filter(|c| ['"', '\''].contains(c));
    if parent.shape == Shape::List {
        let item = list_item(key, value);
        return Some((old.range.clone(), format(&item, quote, parent)));
    }

    let mut written = format(value, quote, parent);
    for key in rest.iter().rev() {
        written = format!("{{{}: {written}}}", format(&string(key), None, parent));
    }

    // A value on the line of its key keeps its alignment.
    let gap = text.get(first.range.end..old.range.start);
    if !old.range.is_empty() && gap.is_some_and(|gap| gap.trim_matches(' ') == ":") {
        return Some((old.range.clone(), written));
    }
    let colon = first.range.end + text.get(first.range.end..)?.find(':')?;
    Some((colon..old.range.end.max(colon + 1), format!(": {written}")))
}

/// Adds an entry at the end of `parent`, with a nested map for each further key of `path`.
fn append(text: &str, parent: &Element, path: &[String], value: &Scalar) -> Option<Splice> {
    let (last_key, outer_keys) = path.split_last()?;
    let mut entry = match parent.shape {
        Shape::Map => {
            format!("{}: {}", format(&string(last_key), None, parent), format(value, None, parent))
        }
        Shape::List => format(&list_item(last_key, value), None, parent),
        Shape::Alias | Shape::Scalar(_) => return None,
    };

    if parent.is_flow {
        for key in outer_keys.iter().rev() {
            entry = format!("{key}: {{{entry}}}");
        }
        return Some(match parent.children.last() {
            Some(last) => (last.range.end..last.range.end, format!(", {entry}")),
            None => (parent.range.end - 1..parent.range.end - 1, entry),
        });
    }

    for key in outer_keys.iter().rev() {
        entry = format!("{key}:\n{entry}").replace('\n', "\n  ");
    }
    let dash = if parent.shape == Shape::List { "- " } else { "" };
    let first_line = text.get(line_start(text, parent.children.first()?.range.start)..)?;
    let indentation = " ".repeat(first_line.len() - first_line.trim_start_matches(' ').len());

    let end = line_end(text, parent.range.end);
    Some((end..end, format!("\n{dash}{entry}").replace('\n', &format!("\n{indentation}"))))
}

/// Returns the range of the entry at `path`, or of the outermost entry that contains nothing else.
fn remove(text: &str, parent: &Element, path: &[String]) -> Option<Range<usize>> {
    let (key, rest) = path.split_first()?;
    let index = parent.position(key)?;
    let entries = parent.entries();
    let (first, value) = entries[index];
    if !contains_only(value, rest) {
        return remove(text, value, rest);
    }

    if !parent.is_flow {
        let previous_line_end =
            text.get(..line_start(text, first.range.start))?.strip_suffix('\n')?;
        let start = previous_line_end.trim_end_matches('\r').len();
        return Some(start..line_end(text, value.range.end));
    }
    Some(match entries.get(index + 1) {
        Some((next, _)) => first.range.start..next.range.start,
        None => entries.get(index.checked_sub(1)?)?.1.range.end..value.range.end,
    })
}

fn contains_only(element: &Element, path: &[String]) -> bool {
    let Some((key, rest)) = path.split_first() else { return true };
    match element.entries().as_slice() {
        [(_, value)] => element.position(key).is_some() && contains_only(value, rest),
        _ => false,
    }
}

/// Returns the item of a list in which `key` is an index or the name of a variable.
fn list_item(key: &str, value: &Scalar) -> Scalar {
    if key.parse::<usize>().is_ok() {
        value.clone()
    } else {
        string(&format!("{key}={}", value.text))
    }
}

fn string(text: &str) -> Scalar {
    Scalar { text: text.to_owned(), quoted: true }
}

/// Formats a scalar within `parent`. `quote` is the quotation mark of the value that it replaces.
fn format(scalar: &Scalar, quote: Option<char>, parent: &Element) -> String {
    let text = format_scalar(scalar);
    let needs_quotes = parent.is_flow && text.contains([',', '{', '}']);
    match quote.or(needs_quotes.then_some('"')) {
        Some(quote) if !text.starts_with('"') => format!("{quote}{text}{quote}"),
        _ => text,
    }
}

fn line_start(text: &str, offset: usize) -> usize {
    text.get(..offset).and_then(|before| before.rfind('\n')).map_or(0, |newline| newline + 1)
}

fn line_end(text: &str, offset: usize) -> usize {
    let length = text.get(offset..).and_then(|after| after.find(['\r', '\n']));
    length.map_or(text.len(), |length| offset + length)
}
