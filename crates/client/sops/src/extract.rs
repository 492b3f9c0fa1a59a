//! Selects one value of a document.

use crate::document::{Document, Segment};
use crate::error::{Error, ErrorKind};
use crate::value::Value;
use crate::verify::Plain;

/// Returns the value at `path`, without quotes or a line ending.
pub fn value(document: &Document, values: &[Plain], path: &str) -> Result<Vec<u8>, Error> {
    let segments = parse_path(path).ok_or_else(|| ErrorKind::InvalidPath(path.to_owned()).at(1))?;

    let mut leaves = document.leaves.iter().zip(values);
    let Some((leaf, plain)) = leaves.find(|(leaf, _)| leaf.path.starts_with(&segments)) else {
        return Err(ErrorKind::PathNotFound(path.to_owned()).at(1));
    };

    // If the leaf has a longer path, `path` selects a collection that contains it.
    if leaf.path != segments || plain.value == Value::Empty {
        return Err(ErrorKind::NotScalar(path.to_owned()).at(leaf.line));
    }
    Ok(plain.value.to_bytes())
}

/// Parses a top-level key, or a path such as `["db"]["hosts"][0]`.
fn parse_path(mut path: &str) -> Option<Vec<Segment>> {
    if !path.starts_with('[') {
        return Some(vec![Segment::Key(path.to_owned())]);
    }

    let mut segments = Vec::new();
    while !path.is_empty() {
        let inner = path.strip_prefix('[')?;
        path = match inner.chars().next()? {
            quote @ ('"' | '\'') => {
                let (key, rest) = inner[1..].split_once(quote)?;
                segments.push(Segment::Key(key.to_owned()));
                rest.strip_prefix(']')?
            }
            _ => {
                let (index, rest) = inner.split_once(']')?;
                segments.push(Segment::Index(index.parse().ok()?));
                rest
            }
        };
    }
    Some(segments)
}
