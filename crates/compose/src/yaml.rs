//! Parses YAML into a tree. Anchors and aliases are expanded and merge keys (`<<`) applied; duplicate keys, a second
//! document that is not empty and tags of programs are refused. It knows nothing of Compose.

mod indentation;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use granit_parser::{Event, Parser, ScalarStyle, Span, Tag};

use crate::diagnostic::{Diagnostic, Position};
use crate::node::{Entry, MergeMode, Node, Scalar, Value};

/// Deeper nesting is a mistake or an attack: the deepest key of the specification is ten levels
/// down.
const MAX_DEPTH: usize = 64;
/// Most values that may be written in a file: a thousand services of a hundred values each.
const MAX_VALUES: usize = 100_000;
/// Most memory that a document may take once its aliases are expanded.
const MAX_WEIGHT: usize = 32 << 20;
/// Memory of a value besides its text.
const NODE_WEIGHT: usize = 128;

/// Parses one document; an empty one is an empty map.
pub fn parse(file: &Arc<str>, text: &str) -> Result<Node, Diagnostic> {
    let mut builder = Builder { file: file.clone(), ..Builder::default() };
    // A byte order mark is no part of the document.
    let text = text.trim_start_matches('\u{feff}');
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| {
            let mark = error.marker();
            let position = builder.position_at(mark.line(), mark.col());
            let message = match indentation::find_invalid_indent(text, position.line) {
                Some(column) => format!(
                    "wrong indentation: nothing that it can belong to begins in column {column}"
                ),
                None => format!("invalid YAML: {}", error.info()),
            };
            syntax_error(&position, message)
        })?;
        builder.handle_event(event, &span)?;
    }
    let start = builder.position_at(1, 0);
    Ok(builder.root.unwrap_or_else(|| Node::new(Value::Map(Vec::new()), &start)))
}

/// A finished value, with the size and depth that are limited.
#[derive(Clone)]
struct ParsedNode {
    node: Node,
    weight: usize,
    depth: usize,
    // Whether it is an unquoted `<<`, which is a merge key.
    merge_key: bool,
}

/// A list or map whose end has not come yet.
struct OpenCollection {
    node: Node,
    weight: usize,
    depth: usize,
    anchor: usize,
    key: Option<ParsedNode>,
    seen: HashSet<String>,
    merged: Vec<Node>,
}

#[derive(Default)]
struct Builder {
    file: Arc<str>,
    open: Vec<OpenCollection>,
    anchors: HashMap<usize, ParsedNode>,
    root: Option<Node>,
    values: usize,
    weight: usize,
}

impl Builder {
    fn position_at(&self, line: usize, column: usize) -> Position {
        Position { file: self.file.clone(), line, column: column + 1 }
    }

    fn handle_event(&mut self, event: Event<'_>, span: &Span) -> Result<(), Diagnostic> {
        let position = self.position_at(span.start.line(), span.start.col());
        let is_start = matches!(event, Event::SequenceStart { .. } | Event::MappingStart { .. });
        self.values += usize::from(is_start || matches!(event, Event::Scalar { .. }));
        if self.values > MAX_VALUES {
            return Err(syntax_error(
                &position,
                format!("more than {MAX_VALUES} values in one file"),
            ));
        }
        match event {
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                let parsed = parse_scalar(&value, style, tag.as_deref(), &position)?;
                self.finish_node(parsed, anchor_id)
            }
            Event::SequenceStart { anchor_id, tag, .. } => {
                self.start(Value::List(Vec::new()), anchor_id, tag.as_deref(), &position)
            }
            Event::MappingStart { anchor_id, tag, .. } => {
                self.start(Value::Map(Vec::new()), anchor_id, tag.as_deref(), &position)
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => self.end(),
            Event::Alias { anchor_id: anchor, .. } => {
                let message = "an alias stands within its own anchor";
                let parsed = self
                    .anchors
                    .get(&anchor)
                    .cloned()
                    .ok_or_else(|| syntax_error(&position, message))?;
                self.finish_node(parsed, 0)
            }
            // Other events have no content.
            _ => Ok(()),
        }
    }

    fn start(
        &mut self,
        value: Value,
        anchor: usize,
        tag: Option<&Tag>,
        position: &Position,
    ) -> Result<(), Diagnostic> {
        let (merge_mode, _) = parse_tag(tag, position)?;
        let node = Node { merge_mode, ..Node::new(value, position) };
        self.open.push(OpenCollection {
            node,
            weight: NODE_WEIGHT,
            depth: 1,
            anchor,
            key: None,
            seen: HashSet::new(),
            merged: Vec::new(),
        });
        if self.open.len() > MAX_DEPTH {
            Err(syntax_error(position, format!("nested deeper than {MAX_DEPTH} levels")))
        } else {
            Ok(())
        }
    }

    fn end(&mut self) -> Result<(), Diagnostic> {
        // The parser pairs each end with its start.
        let Some(mut open) = self.open.pop() else { return Ok(()) };
        if let Value::Map(entries) = &mut open.node.value {
            for merged in open.merged {
                add_missing(entries, &mut open.seen, merged);
            }
        }
        let OpenCollection { node, weight, depth, anchor, .. } = open;
        // Its parts were counted when they were read.
        self.weight -= weight - NODE_WEIGHT;
        self.finish_node(ParsedNode { node, weight, depth, merge_key: false }, anchor)
    }

    /// Puts a value where it belongs: under its anchor, into the open collection, or at the root.
    fn finish_node(&mut self, parsed: ParsedNode, anchor: usize) -> Result<(), Diagnostic> {
        let position = parsed.node.position.clone();
        // An anchor keeps a copy of the value.
        self.weight += if anchor > 0 { 2 * parsed.weight } else { parsed.weight };
        if self.weight > MAX_WEIGHT || self.open.len() + parsed.depth > MAX_DEPTH {
            return Err(syntax_error(&position, "aliases expand to too large a document"));
        }
        if anchor > 0 {
            self.anchors.insert(anchor, parsed.clone());
        }
        let Some(open) = self.open.last_mut() else {
            return self.set_root(parsed.node);
        };
        open.weight += parsed.weight;
        open.depth = open.depth.max(parsed.depth + 1);
        if let Value::List(items) = &mut open.node.value {
            items.push(parsed.node);
            return Ok(());
        }
        match open.key.take() {
            None => open.key = Some(parsed),
            Some(key) if key.merge_key => open.merged.extend(merge_sources(parsed.node)?),
            Some(key) => open.insert_entry(&key.node, parsed.node)?,
        }
        Ok(())
    }

    /// Takes the file's only document. Empty ones beside it are what generated files have before their first and after their
    /// last separator.
    fn set_root(&mut self, node: Node) -> Result<(), Diagnostic> {
        match &self.root {
            Some(_) if node.is_null() => Ok(()),
            Some(root) if !root.is_null() => {
                let message = "a second document: want one per file, pass each with -c";
                Err(syntax_error(&node.position, message))
            }
            _ => {
                self.root = Some(node);
                Ok(())
            }
        }
    }
}

impl OpenCollection {
    fn insert_entry(&mut self, key: &Node, node: Node) -> Result<(), Diagnostic> {
        let Some(name) = key.scalar() else {
            return Err(syntax_error(
                &key.position,
                format!("a key must be text, not {}", key.kind()),
            ));
        };
        if !self.seen.insert(name.to_owned()) {
            return Err(syntax_error(
                &key.position,
                format!("the key \"{name}\" stands here twice"),
            ));
        }
        if let Value::Map(entries) = &mut self.node.value {
            entries.push(Entry { key: name.to_owned(), position: key.position.clone(), node });
        }
        Ok(())
    }
}

/// The maps of `<<: *a` or `<<: [*a, *b]`; earlier ones win.
fn merge_sources(node: Node) -> Result<Vec<Node>, Diagnostic> {
    let invalid = |node: &Node| syntax_error(&node.position, "<< wants a map or a list of maps");
    match node.value {
        Value::Map(_) => Ok(vec![node]),
        Value::List(items) => match items.iter().find(|n| !matches!(n.value, Value::Map(_))) {
            Some(other) => Err(invalid(other)),
            None => Ok(items),
        },
        _ => Err(invalid(&node)),
    }
}

fn add_missing(entries: &mut Vec<Entry>, seen: &mut HashSet<String>, merged: Node) {
    if let Value::Map(inherited) = merged.value {
        entries.extend(inherited.into_iter().filter(|entry| seen.insert(entry.key.clone())));
    }
}

fn parse_scalar(
    text: &str,
    style: ScalarStyle,
    tag: Option<&Tag>,
    position: &Position,
) -> Result<ParsedNode, Diagnostic> {
    let (merge_mode, is_string) = parse_tag(tag, position)?;
    let quoted = is_string || !matches!(style, ScalarStyle::Plain { .. });
    let value = match text {
        "" | "~" | "null" | "Null" | "NULL" if !quoted => Value::Null,
        _ => Value::Scalar(Scalar { text: text.to_owned(), quoted }),
    };
    Ok(ParsedNode {
        merge_key: !quoted && text == "<<",
        weight: NODE_WEIGHT + text.len(),
        depth: 1,
        node: Node { merge_mode, ..Node::new(value, position) },
    })
}

/// How a tagged value is merged, and whether it is text whatever it looks like.
fn parse_tag(tag: Option<&Tag>, position: &Position) -> Result<(MergeMode, bool), Diagnostic> {
    let Some(tag) = tag else { return Ok((MergeMode::Merge, false)) };
    if let Some(core) = tag.core_suffix() {
        return Ok((MergeMode::Merge, core == "str"));
    }
    match tag.suffix() {
        "override" => Ok((MergeMode::Override, false)),
        "reset" => Ok((MergeMode::Reset, false)),
        "merge" => Ok((MergeMode::Merge, false)),
        _ => Err(syntax_error(
            position,
            format!("unknown tag {}: want !reset or !override", tag.original()),
        )),
    }
}

fn syntax_error(position: &Position, message: impl Into<String>) -> Diagnostic {
    Diagnostic { position: Some(position.clone()), path: String::new(), message: message.into() }
}

#[cfg(test)]
mod tests;
