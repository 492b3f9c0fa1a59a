//! Parses YAML files. SOPS never writes aliases or tagged values, so they are rejected.

pub mod scalar;

use std::ops::Range;

use granit_parser::{Event, Parser, ScalarStyle};

use crate::document::{Document, Leaf, MAX_DEPTH, Segment, is_metadata};
use crate::error::{Error, syntax};
use crate::value::Value;

/// Indentation that SOPS uses by default.
const INDENT: usize = 4;

/// Source position of an event.
struct Position {
    range: Range<usize>,
    line: usize,
    column: usize,
}

/// A mapping or list that is being parsed.
struct Collection {
    is_mapping: bool,
    /// Number of completed entries.
    count: usize,
    /// Position of the key whose value is being parsed.
    key: Option<Position>,
}

/// Builds a document from the events of the parser.
struct Builder<'a> {
    text: &'a str,
    stack: Vec<Collection>,
    path: Vec<Segment>,
    /// End of the last scalar.
    content_end: usize,
    document: Document,
}

pub fn parse(text: &str) -> Result<Document, Error> {
    let mut builder = Builder {
        text,
        stack: Vec::new(),
        path: Vec::new(),
        content_end: 0,
        document: Document::default(),
    };

    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| syntax(error.marker().line(), error.info()))?;
        let line = span.start.line();
        let range = span.byte_range().unwrap_or_default();
        let position = Position { range, line, column: span.start.col() };

        match event {
            Event::MappingStart { tag: None, .. } => builder.open(true, line)?,
            Event::SequenceStart { tag: None, .. } => builder.open(false, line)?,
            Event::MappingEnd { .. } | Event::SequenceEnd { .. } => builder.close(position)?,
            Event::Scalar { value, .. } if builder.expects_key() => builder.key(&value, position),
            Event::Scalar { value, style, tag: None, .. } => {
                let is_plain = matches!(style, ScalarStyle::Plain { .. });
                let value = if is_plain { Value::from_plain(&value) } else { Value::text(&value) };
                builder.scalar(value, position)?;
            }
            Event::MappingStart { .. }
            | Event::SequenceStart { .. }
            | Event::Scalar { .. }
            | Event::Alias { .. } => {
                return Err(syntax(line, "aliases and tags are not supported"));
            }
            _ => {}
        }
    }

    Ok(builder.document)
}

impl Builder<'_> {
    fn expects_key(&self) -> bool {
        self.stack.last().is_some_and(|parent| parent.is_mapping && parent.key.is_none())
    }

    fn key(&mut self, key: &str, position: Position) {
        self.path.push(Segment::Key(key.to_owned()));
        self.content_end = position.range.end;
        if let Some(parent) = self.stack.last_mut() {
            parent.key = Some(position);
        }
    }

    fn open(&mut self, is_mapping: bool, line: usize) -> Result<(), Error> {
        if self.expects_key() || self.stack.len() == MAX_DEPTH {
            return Err(syntax(line, "a key is not a string, or the nesting is too deep"));
        }

        self.start_entry();
        self.stack.push(Collection { is_mapping, count: 0, key: None });
        Ok(())
    }

    fn close(&mut self, position: Position) -> Result<(), Error> {
        if self.stack.pop().is_some_and(|collection| collection.count == 0) {
            self.push(Value::Empty, position)?;
        }
        self.finish_entry();
        Ok(())
    }

    fn scalar(&mut self, value: Value, position: Position) -> Result<(), Error> {
        self.start_entry();
        self.push(value, position)?;
        self.finish_entry();
        Ok(())
    }

    fn push(&mut self, value: Value, position: Position) -> Result<(), Error> {
        let Position { range, line, column } = position;

        // In a mapping, a block scalar starts at the next indentation level after its key. In a
        // list, it starts in the column of the entry.
        let block_indent = self.stack.last().map(|parent| match &parent.key {
            Some(key) => (key.column / INDENT + 1) * INDENT,
            None => column,
        });

        if value != Value::Null {
            self.content_end = range.end;
        }
        self.document.push(Leaf { path: self.path.clone(), value, range, line, block_indent })
    }

    /// Adds the index of a list entry to the path. In a mapping, [`Self::key`] has added the key.
    fn start_entry(&mut self) {
        if let Some(parent) = self.stack.last()
            && !parent.is_mapping
        {
            self.path.push(Segment::Index(parent.count));
        }
    }

    fn finish_entry(&mut self) {
        let Some(parent) = self.stack.last_mut() else { return };
        parent.count += 1;

        if let Some(key) = parent.key.take()
            && self.path.len() == 1
            && is_metadata(&self.path)
        {
            let end = self.content_line_end();
            self.document.metadata_ranges.push(key.range.start..end);
        }
        self.path.pop();
    }

    /// Returns the offset after the line ending of the last scalar.
    fn content_line_end(&self) -> usize {
        // A block scalar includes its line ending, so the search starts at the scalar's last byte.
        let last = self.content_end.saturating_sub(1);
        match self.text.bytes().skip(last).position(|byte| byte == b'\n') {
            Some(distance) => last + distance + 1,
            None => self.text.len(),
        }
    }
}
