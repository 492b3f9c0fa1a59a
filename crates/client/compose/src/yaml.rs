//! Parses YAML into a tree, independently of the Compose schema. Expands aliases and applies merge
//! keys (`<<`). Rejects duplicate keys and application-specific tags.

mod indentation;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use granit_parser::{Event, Parser, ScalarStyle, Span, Tag};
use swarm_text::NotText;

use crate::diagnostic::{Diagnostic, Position};
use crate::node::{Entry, MergeMode, NODE_OVERHEAD_BYTES, Node, Scalar, Value};

/// Maximum nesting depth. The deepest key in the Compose specification is at level 10.
const MAX_DEPTH: usize = 64;
/// Maximum number of values per file, enough for 1,000 services with 100 values each.
const MAX_VALUES: usize = 100_000;
/// Maximum estimated memory use of a document after alias expansion, in bytes.
const MAX_MEMORY_BYTES: usize = 32 << 20;

/// Parses the documents of a file and skips the empty ones. If none remains, the result is one
/// empty map.
pub fn parse_documents(file: &Arc<str>, text: &str) -> Result<Vec<Node>, Diagnostic> {
    let mut builder = Builder { file: file.clone(), ..Builder::default() };
    // The stored files of 0.1.0 can start with a mark.
    let text = text.trim_start_matches(swarm_text::BYTE_ORDER_MARK);
    // The parser would take a NUL for the end of the file.
    if let Some(index) = text.lines().position(|line| line.contains('\0')) {
        return Err(syntax_error(&builder.position_at(index + 1, 0), NotText::REASON));
    }

    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| {
            let mark = error.marker();
            let position = builder.position_at(mark.line(), mark.col());
            let message = match indentation::find_invalid_indent(text, position.line) {
                Some(column) => format!(
                    "invalid indentation: column {column} does not match any enclosing block"
                ),
                None => format!("invalid YAML: {}", error.info()),
            };
            syntax_error(&position, message + &no_break_space_hint(text, position.line))
        })?;
        if let Some(line) = find_invalid_bytes(text, &event, &span) {
            return Err(syntax_error(&builder.position_at(line, 0), NotText::REASON));
        }
        builder.handle_event(event, &span)?;
    }

    if builder.documents.is_empty() {
        return Ok(vec![Node::new(Value::Map(Vec::new()), &builder.position_at(1, 0))]);
    }
    Ok(builder.documents)
}

/// Names a no-break space on `line` or on the line before it. Text from a web page has them, and
/// they look like the spaces that YAML requires.
fn no_break_space_hint(text: &str, line: usize) -> String {
    let mut nearby = (1..=line).zip(text.lines()).skip(line.saturating_sub(2));
    match nearby.find(|(_, content)| content.contains('\u{a0}')) {
        Some((number, _)) => format!(" (replace the no-break space on line {number} with a space)"),
        None => String::new(),
    }
}

/// Returns the line at which a scalar has bytes that are not text. An escape sequence can produce any
/// character.
fn find_invalid_bytes(text: &str, event: &Event<'_>, span: &Span) -> Option<usize> {
    let Event::Scalar { value, .. } = event else { return None };
    swarm_text::check(value).err()?;
    let error = swarm_text::check(text.get(span.byte_range()?)?).err()?;
    Some(span.start.line() + error.line - 1)
}

/// Parses the first document.
#[cfg(test)]
pub fn parse(file: &Arc<str>, text: &str) -> Result<Node, Diagnostic> {
    parse_documents(file, text).map(|mut documents| documents.swap_remove(0))
}

/// A fully parsed node, with its size and depth for limit checks.
#[derive(Clone)]
struct ParsedNode {
    node: Node,
    memory_bytes: usize,
    depth: usize,
    /// Whether the node is an unquoted `<<` merge key.
    is_merge_key: bool,
}

/// A list or map that is still being parsed.
struct OpenCollection {
    node: Node,
    memory_bytes: usize,
    depth: usize,
    /// ID of the collection's anchor, or 0 if it has none.
    anchor_id: usize,
    /// Map key whose value has not been parsed yet.
    pending_key: Option<ParsedNode>,
    seen_keys: HashSet<String>,
    /// Maps referenced by merge keys. Their entries are added when this map ends.
    merged_maps: Vec<Node>,
}

#[derive(Default)]
struct Builder {
    file: Arc<str>,
    /// Stack of the enclosing collections, innermost last.
    open_collections: Vec<OpenCollection>,
    anchors: HashMap<usize, ParsedNode>,
    documents: Vec<Node>,
    value_count: usize,
    /// Estimated memory use of all nodes parsed so far.
    memory_bytes: usize,
}

impl Builder {
    /// Converts a position of the parser, whose columns start at 0.
    fn position_at(&self, line: usize, column: usize) -> Position {
        Position { file: self.file.clone(), line, column: column + 1 }
    }

    fn handle_event(&mut self, event: Event<'_>, span: &Span) -> Result<(), Diagnostic> {
        let position = self.position_at(span.start.line(), span.start.col());

        let is_start = matches!(event, Event::SequenceStart { .. } | Event::MappingStart { .. });
        self.value_count += usize::from(is_start || matches!(event, Event::Scalar { .. }));
        if self.value_count > MAX_VALUES {
            return Err(syntax_error(
                &position,
                format!("too many values: more than {MAX_VALUES} values in one file"),
            ));
        }

        match event {
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                let parsed = parse_scalar(&value, style, tag.as_deref(), &position)?;
                self.finish_node(parsed, anchor_id)
            }
            Event::SequenceStart { anchor_id, tag, .. } => {
                self.start_collection(Value::List(Vec::new()), anchor_id, tag.as_deref(), &position)
            }
            Event::MappingStart { anchor_id, tag, .. } => {
                self.start_collection(Value::Map(Vec::new()), anchor_id, tag.as_deref(), &position)
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => self.end_collection(),
            Event::Alias { anchor_id: anchor, .. } => {
                // An anchor is registered when its node ends, so it is missing inside that node.
                let message = "recursive alias: an alias cannot appear inside its own anchor";
                let parsed = self
                    .anchors
                    .get(&anchor)
                    .cloned()
                    .ok_or_else(|| syntax_error(&position, message))?;
                self.finish_node(parsed, 0)
            }
            // The remaining events carry no content.
            _ => Ok(()),
        }
    }

    fn start_collection(
        &mut self,
        value: Value,
        anchor_id: usize,
        tag: Option<&Tag>,
        position: &Position,
    ) -> Result<(), Diagnostic> {
        let (merge_mode, _) = parse_tag(tag, position)?;
        let node = Node { merge_mode, ..Node::new(value, position) };
        self.open_collections.push(OpenCollection {
            node,
            memory_bytes: NODE_OVERHEAD_BYTES,
            depth: 1,
            anchor_id,
            pending_key: None,
            seen_keys: HashSet::new(),
            merged_maps: Vec::new(),
        });

        if self.open_collections.len() > MAX_DEPTH {
            Err(syntax_error(position, format!("nested deeper than {MAX_DEPTH} levels")))
        } else {
            Ok(())
        }
    }

    fn end_collection(&mut self) -> Result<(), Diagnostic> {
        // The parser emits balanced start and end events.
        let Some(mut open) = self.open_collections.pop() else { return Ok(()) };

        // Merge keys apply last, because a map's own keys take precedence wherever `<<` appears.
        if let Value::Map(entries) = &mut open.node.value {
            for merged in open.merged_maps {
                inherit_missing_entries(entries, &mut open.seen_keys, merged);
            }
        }

        let OpenCollection { node, memory_bytes, depth, anchor_id, .. } = open;
        // Subtract the size of the children: they were counted when they were parsed, and
        // `finish_node` counts the whole collection again.
        self.memory_bytes -= memory_bytes - NODE_OVERHEAD_BYTES;
        self.finish_node(ParsedNode { node, memory_bytes, depth, is_merge_key: false }, anchor_id)
    }

    /// Registers a completed node under its anchor, if any, and adds it to the enclosing collection
    /// or to the documents.
    fn finish_node(&mut self, parsed: ParsedNode, anchor_id: usize) -> Result<(), Diagnostic> {
        let position = parsed.node.position.clone();

        // An anchor stores a second copy of the value.
        self.memory_bytes +=
            if anchor_id > 0 { 2 * parsed.memory_bytes } else { parsed.memory_bytes };
        // Aliases are copies, so a few nested ones can expand exponentially ("billion laughs").
        if self.memory_bytes > MAX_MEMORY_BYTES
            || self.open_collections.len() + parsed.depth > MAX_DEPTH
        {
            return Err(syntax_error(&position, "document is too large after expanding aliases"));
        }

        if anchor_id > 0 {
            self.anchors.insert(anchor_id, parsed.clone());
        }

        let Some(open) = self.open_collections.last_mut() else {
            if !parsed.node.is_null() {
                self.documents.push(parsed.node);
            }
            return Ok(());
        };

        open.memory_bytes += parsed.memory_bytes;
        open.depth = open.depth.max(parsed.depth + 1);
        if let Value::List(items) = &mut open.node.value {
            items.push(parsed.node);
            return Ok(());
        }

        // The children of a map alternate between keys and values.
        match open.pending_key.take() {
            None => open.pending_key = Some(parsed),
            Some(key) if key.is_merge_key => open.merged_maps.extend(merge_sources(parsed.node)?),
            Some(key) => open.insert_entry(&key.node, parsed.node)?,
        }
        Ok(())
    }
}

impl OpenCollection {
    fn insert_entry(&mut self, key: &Node, node: Node) -> Result<(), Diagnostic> {
        let Some(name) = key.scalar() else {
            return Err(syntax_error(
                &key.position,
                format!("map key must be a string, not {}", key.type_description()),
            ));
        };

        if !self.seen_keys.insert(name.to_owned()) {
            return Err(syntax_error(&key.position, format!("duplicate key \"{name}\"")));
        }
        if let Value::Map(entries) = &mut self.node.value {
            entries.push(Entry { key: name.to_owned(), position: key.position.clone(), node });
        }
        Ok(())
    }
}

/// Returns the maps referenced by `<<: *a` or `<<: [*a, *b]`. Earlier maps take precedence.
fn merge_sources(node: Node) -> Result<Vec<Node>, Diagnostic> {
    let invalid =
        |node: &Node| syntax_error(&node.position, "value of << must be a map or a list of maps");
    match node.value {
        Value::Map(_) => Ok(vec![node]),
        Value::List(items) => match items.iter().find(|n| !matches!(n.value, Value::Map(_))) {
            Some(other) => Err(invalid(other)),
            None => Ok(items),
        },
        _ => Err(invalid(&node)),
    }
}

fn inherit_missing_entries(
    entries: &mut Vec<Entry>,
    seen_keys: &mut HashSet<String>,
    merged: Node,
) {
    if let Value::Map(inherited) = merged.value {
        entries.extend(inherited.into_iter().filter(|entry| seen_keys.insert(entry.key.clone())));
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
        is_merge_key: !quoted && text == "<<",
        memory_bytes: NODE_OVERHEAD_BYTES + text.len(),
        depth: 1,
        node: Node { merge_mode, ..Node::new(value, position) },
    })
}

/// Returns the merge mode for a tag and whether the tag forces the string type.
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
            format!("unknown tag {}: expected !reset or !override", tag.original()),
        )),
    }
}

fn syntax_error(position: &Position, message: impl Into<String>) -> Diagnostic {
    Diagnostic { position: Some(position.clone()), path: String::new(), message: message.into() }
}

#[cfg(test)]
mod tests;
