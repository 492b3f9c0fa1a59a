//! Parses JSON files, and formats values as SOPS does.

use crate::document::{Document, Leaf, Segment, is_metadata};
use crate::error::{Error, syntax};
use crate::value::Value;

pub fn parse(text: &str) -> Result<Document, Error> {
    // The scanner relies on valid syntax and on the depth limit of this parser, which does not
    // report positions.
    if let Err(error) = serde_json::from_str::<serde_json::Value>(text) {
        return Err(syntax(error.line(), error.to_string()));
    }

    let mut scanner =
        Scanner { text, offset: 0, line: 1, path: Vec::new(), document: Document::default() };
    scanner.value()?;
    Ok(scanner.document)
}

/// Finds the positions of the values in a text that is known to be valid JSON.
struct Scanner<'a> {
    text: &'a str,
    offset: usize,
    line: usize,
    path: Vec<Segment>,
    document: Document,
}

impl Scanner<'_> {
    /// Skips white space and separators, and returns the first byte of the next token.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.text.as_bytes().get(self.offset)? {
                b'\n' => self.line += 1,
                b' ' | b'\t' | b'\r' | b',' | b':' => {}
                byte => return Some(byte),
            }
            self.offset += 1;
        }
    }

    /// Reads a value, and adds its leaves to the document.
    fn value(&mut self) -> Result<(), Error> {
        let first = self.peek();
        let start = self.offset;
        let line = self.line;

        let value = match first {
            Some(open @ (b'{' | b'[')) => {
                // A collection is a leaf only if it is empty.
                if self.entries(open == b'{')? > 0 {
                    return Ok(());
                }
                Value::Empty
            }
            Some(b'"') => Value::Text(self.string()?.into_bytes()),
            _ => self.unquoted(),
        };

        let range = start..self.offset;
        self.document.push(Leaf { path: self.path.clone(), value, range, line, block_indent: None })
    }

    /// Reads a number, a boolean or null.
    fn unquoted(&mut self) -> Value {
        let rest = &self.text[self.offset..];
        let end = rest.find([',', '}', ']']).unwrap_or(rest.len());
        let token = rest[..end].trim_end();

        self.offset += token.len();
        Value::from_plain(token)
    }

    /// Reads an object or array, and returns the number of its entries.
    fn entries(&mut self, is_object: bool) -> Result<usize, Error> {
        self.offset += 1;

        let mut count = 0;
        loop {
            let start = self.offset;
            if matches!(self.peek(), None | Some(b'}' | b']')) {
                self.offset += 1;
                return Ok(count);
            }

            let segment =
                if is_object { Segment::Key(self.string()?) } else { Segment::Index(count) };
            self.path.push(segment);
            self.value()?;
            if self.path.len() == 1 && is_metadata(&self.path) {
                // The range includes one comma, so that the object is valid without it. The first
                // entry has none before it, and takes the one that follows.
                let mut end = self.offset;
                if count == 0
                    && let Some(rest) = self.text[end..].trim_start().strip_prefix(',')
                {
                    end = self.text.len() - rest.len();
                }
                self.document.metadata_ranges.push(start..end);
            }
            self.path.pop();
            count += 1;
        }
    }

    fn string(&mut self) -> Result<String, Error> {
        let deserializer = serde_json::Deserializer::from_str(&self.text[self.offset..]);
        let mut stream = deserializer.into_iter::<String>();
        let string = stream.next().and_then(Result::ok);

        self.offset += stream.byte_offset();
        string.ok_or_else(|| syntax(self.line, "expected a string"))
    }
}

/// Returns a JSON string with the additional escapes of Go's encoder.
pub fn quote(text: &str) -> String {
    let mut quoted = serde_json::Value::from(text).to_string();
    for character in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        let escape = format!("\\u{:04x}", u32::from(character));
        quoted = quoted.replace(character, &escape);
    }
    quoted
}
