//! Reads and parses the configuration file.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::error::{ConfigError, Location, ValueError};
use super::key::{self, Key, Kind};

/// Maximum size of a configuration file, in bytes.
const MAX_FILE_SIZE: u64 = 256 << 10;

/// A key of the file and its values in the syntax of the flag.
#[derive(Debug)]
pub struct Entry {
    pub key: Key,
    pub location: Location,
    pub values: Vec<String>,
}

/// Reads a text file of at most [`MAX_FILE_SIZE`] bytes.
pub fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_SIZE + 1).read_to_end(&mut bytes)?;

    if bytes.len() as u64 > MAX_FILE_SIZE {
        return Err(io::Error::other(format!("file exceeds {} KiB", MAX_FILE_SIZE >> 10)));
    }
    Ok(swarm_text::decode_with_comments(&bytes)?)
}

/// Parses `text`, the contents of `path`, and validates each value. Returns the first error in the
/// file.
pub fn parse(path: &Path, text: &str) -> Result<Vec<Entry>, ConfigError> {
    let table = DeTable::parse(text).map_err(|error| ConfigError::Syntax {
        location: locate(path, text, error.span().map_or(0, |span| span.start)),
        reason: error.message().to_owned(),
    })?;

    // Visit the keys in the order of the file.
    let mut pairs: Vec<_> = table.get_ref().iter().collect();
    pairs.sort_by_key(|(name, _)| name.span().start);

    let keys = key::all();
    let mut parser = key::partial_parser();
    let mut entries = Vec::new();
    for (name, value) in pairs {
        let location = locate(path, text, name.span().start);
        let name = name.get_ref().to_string();
        let Some(key) = keys.iter().find(|key| key.name == name) else {
            let hint = key::hint_for_unknown(&name, &keys);
            return Err(ConfigError::UnknownKey { location, key: name, hint });
        };

        // An array can span several lines, so errors point to the value instead of the key.
        let invalid = |value: &Spanned<DeValue<'_>>, error: ValueError| ConfigError::Entry {
            location: locate(path, text, value.span().start),
            key: name.clone(),
            reason: error.to_string(),
        };

        let mut values = Vec::new();
        for element in elements(key, value).map_err(|error| invalid(value, error))? {
            let flag_value =
                to_text(key.kind(), element.get_ref()).map_err(|error| invalid(element, error))?;
            key.check(&mut parser, &flag_value).map_err(|error| invalid(element, error))?;
            values.push(flag_value);
        }
        entries.push(Entry { key: key.clone(), location, values });
    }

    Ok(entries)
}

/// Returns the location of the byte at `offset` in `text`, the contents of `path`.
fn locate(path: &Path, text: &str, offset: usize) -> Location {
    let line_breaks = text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    Location { path: path.to_owned(), line: line_breaks + 1 }
}

/// Returns the elements of the array if the key takes one, and otherwise the value itself.
fn elements<'a, 'i>(
    key: &Key,
    value: &'a Spanned<DeValue<'i>>,
) -> Result<Vec<&'a Spanned<DeValue<'i>>>, ValueError> {
    if !key.is_list() {
        return Ok(vec![value]);
    }

    match value.get_ref() {
        DeValue::Array(array) => Ok(array.iter().collect()),
        other => Err(ValueError::NotArray { key: key.name.clone(), actual: other.type_str() }),
    }
}

/// Converts a value of the type `kind` to the syntax of a flag.
fn to_text(kind: Kind, value: &DeValue<'_>) -> Result<String, ValueError> {
    let actual = value.type_str();
    match (kind, value) {
        (Kind::Boolean, DeValue::Boolean(value)) => Ok(value.to_string()),
        (Kind::Integer, DeValue::Integer(value)) => {
            let number = i64::from_str_radix(value.as_str(), value.radix())?;
            Ok(number.to_string())
        }
        // The command line cannot contain this character, so the flag parsers do not expect it.
        (Kind::String, DeValue::String(text)) if text.contains('\0') => Err(ValueError::Nul),
        (Kind::String, DeValue::String(text)) => Ok(text.to_string()),
        (Kind::Boolean, _) => Err(ValueError::NotBoolean { actual }),
        (Kind::Integer, _) => Err(ValueError::NotInteger { actual }),
        (Kind::String, _) => Err(ValueError::NotString { actual }),
    }
}
