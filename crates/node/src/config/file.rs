//! Reads and parses the configuration file.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::error::{ConfigError, Location};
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
    String::from_utf8(bytes).map_err(io::Error::other)
}

/// Parses `text`, the contents of `path`, and validates each value. Returns the first error in the file.
pub fn parse(path: &Path, text: &str) -> Result<Vec<Entry>, ConfigError> {
    let locate = |offset: usize| {
        let line = text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1;
        Location { path: path.to_owned(), line }
    };
    let table = DeTable::parse(text).map_err(|error| ConfigError::Syntax {
        location: locate(error.span().map_or(0, |span| span.start)),
        reason: error.message().to_owned(),
    })?;
    let mut pairs: Vec<_> = table.get_ref().iter().collect();
    pairs.sort_by_key(|(name, _)| name.span().start);
    let (keys, mut parser, mut entries) = (key::all(), key::partial_parser(), Vec::new());
    for (name, value) in pairs {
        let (location, name) = (locate(name.span().start), name.get_ref().to_string());
        let Some(key) = keys.iter().find(|key| key.name == name) else {
            let hint = key::hint_for_unknown(&name, &keys);
            return Err(ConfigError::UnknownKey { location, key: name, hint });
        };
        let invalid = |value: &Spanned<DeValue<'_>>, reason: String| ConfigError::Entry {
            location: locate(value.span().start),
            key: name.clone(),
            reason,
        };
        let mut values = Vec::new();
        for element in elements(key, value).map_err(|reason| invalid(value, reason))? {
            let text = to_text(key.kind(), element.get_ref());
            let text = text.and_then(|text| key.check(&mut parser, &text).map(|()| text));
            values.push(text.map_err(|reason| invalid(element, reason))?);
        }
        entries.push(Entry { key: key.clone(), location, values });
    }
    Ok(entries)
}

/// Returns the elements of the array if the key takes one, and otherwise the value itself.
fn elements<'a, 'i>(
    key: &Key,
    value: &'a Spanned<DeValue<'i>>,
) -> Result<Vec<&'a Spanned<DeValue<'i>>>, String> {
    match value.get_ref() {
        _ if !key.is_list() => Ok(vec![value]),
        DeValue::Array(array) => Ok(array.iter().collect()),
        other => {
            let (name, actual) = (&key.name, other.type_str());
            Err(format!("expected an array, as in {name} = [\"VALUE\"], got {actual}"))
        }
    }
}

/// Converts a value of the type `kind` to the syntax of a flag.
fn to_text(kind: Kind, value: &DeValue<'_>) -> Result<String, String> {
    let actual = value.type_str();
    match (kind, value) {
        (Kind::Boolean, DeValue::Boolean(value)) => Ok(value.to_string()),
        (Kind::Integer, DeValue::Integer(value)) => {
            let number = i64::from_str_radix(value.as_str(), value.radix());
            number.map(|number| number.to_string()).map_err(|error| error.to_string())
        }
        // The command line cannot contain this character, so the flag parsers do not expect it.
        (Kind::String, DeValue::String(text)) if text.contains('\0') => {
            Err("expected a string without NUL characters".to_owned())
        }
        (Kind::String, DeValue::String(text)) => Ok(text.to_string()),
        (Kind::Boolean, _) => Err(format!("expected true or false, got {actual}")),
        (Kind::Integer, _) => Err(format!("expected an integer, got {actual}")),
        (Kind::String, _) => Err(format!("expected a string, got {actual}")),
    }
}
