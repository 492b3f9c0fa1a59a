//! Parses JSON files, and formats values as SOPS does.

use crate::document::{Document, Leaf, Segment, is_metadata};
use crate::error::{Error, syntax};
use crate::value::Value;

pub fn parse(text: &str) -> Result<Document, Error> {
    // The scanner relies on valid syntax and on the depth limit of this parser, which does not report positions.
    if let Err(error) = serde_json::from_str::<serde_json::Value>(text) {
        return Err(syntax(error.line(), error.to_string()));
    }
    let mut scanner =
        Scanner { text, offset: 0, line: 1, path: Vec::new(), document: Document::default() };
    scanner.value()?;
    Ok(scanner.document)
}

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

    fn value(&mut self) -> Result<(), Error> {
        let first = self.peek();
        let (start, line) = (self.offset, self.line);
        let value = match first {
            Some(open @ (b'{' | b'[')) => match self.entries(open == b'{')? {
                0 => Value::Empty,
                _ => return Ok(()),
            },
            Some(b'"') => Value::Text(self.string()?.into_bytes()),
            _ => {
                let rest = &self.text[start..];
                self.offset += rest.find([',', '}', ']']).unwrap_or(rest.len());
                self.offset = start + self.text[start..self.offset].trim_end().len();
                Value::from_plain(&self.text[start..self.offset])
            }
        };
        let (path, range) = (self.path.clone(), start..self.offset);
        self.document.push(Leaf { path, value, range, line, block_indent: None })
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
                // The range includes the comma before the entry, or the one after it if the entry is the first.
                let rest = &self.text[self.offset..];
                let next = rest.trim_start().strip_prefix(',').filter(|_| count == 0);
                let end = self.text.len() - next.unwrap_or(rest).len();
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
    let quoted = serde_json::Value::from(text).to_string();
    ['<', '>', '&', '\u{2028}', '\u{2029}']
        .into_iter()
        .fold(quoted, |text, c| text.replace(c, &format!("\\u{:04x}", u32::from(c))))
}
