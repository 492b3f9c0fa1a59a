//! The format-independent result of parsing: the values of a file with their paths and positions.

use std::ops::Range;

use crate::error::{Error, syntax};
use crate::value::Value;

/// Maximum nesting depth.
pub const MAX_DEPTH: usize = 64;
/// Maximum total size of all paths in bytes. Each value has a copy of its parents' keys.
const MAX_PATH_BYTES: usize = 16 << 20;
/// Top-level key of the metadata.
pub const METADATA_KEY: &str = "sops";

/// Syntax of a file. SOPS stores binary files as JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Json,
    Yaml,
    Dotenv,
    Ini,
}

impl Format {
    /// Detects the format from the way the metadata is written.
    pub fn detect(text: &str) -> Self {
        if text.trim_start().starts_with('{') {
            Self::Json
        } else if text.lines().any(|line| line.starts_with("sops_lastmodified=")) {
            Self::Dotenv
        } else if text.lines().any(|line| line == "[sops]") {
            Self::Ini
        } else {
            Self::Yaml
        }
    }
}

/// One step of a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Segment {
    Key(String),
    Index(usize),
}

impl Segment {
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Key(key) => Some(key),
            Self::Index(_) => None,
        }
    }
}

/// A scalar or an empty collection.
#[derive(Debug)]
pub struct Leaf {
    pub path: Vec<Segment>,
    pub value: Value,
    /// Position in the text, including quotes.
    pub range: Range<usize>,
    pub line: usize,
    /// Indentation of a YAML block scalar in this position. `None` in other formats.
    pub block_indent: Option<usize>,
}

impl Leaf {
    /// Returns the keys of the path, without the list indexes.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.path.iter().filter_map(Segment::key)
    }

    /// Returns whether the path consists of exactly these keys.
    pub fn has_path(&self, keys: &[&str]) -> bool {
        self.path.iter().map(Segment::key).eq(keys.iter().copied().map(Some))
    }

    /// Returns the value if it is a UTF-8 string.
    pub fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(bytes) => str::from_utf8(bytes).ok(),
            _ => None,
        }
    }
}

/// Returns the additional data that binds an encrypted value to its keys.
pub fn context<'a>(keys: impl Iterator<Item = &'a str>) -> String {
    keys.collect::<Vec<_>>().join(":") + ":"
}

/// A parsed file.
#[derive(Debug, Default)]
pub struct Document {
    /// The user's values, in the order of the file.
    pub leaves: Vec<Leaf>,
    /// The values below [`METADATA_KEY`], which their paths include.
    pub metadata: Vec<Leaf>,
    /// Parts of the text that hold the metadata.
    pub metadata_ranges: Vec<Range<usize>>,
    path_bytes: usize,
}

impl Document {
    /// Adds a leaf to the values or to the metadata. Fails if the paths exceed their size limit.
    pub fn push(&mut self, leaf: Leaf) -> Result<(), Error> {
        self.path_bytes += size_of_val(leaf.path.as_slice());
        self.path_bytes += leaf.keys().map(str::len).sum::<usize>();
        if self.path_bytes > MAX_PATH_BYTES {
            return Err(syntax(leaf.line, "the document is too large"));
        }

        if is_metadata(&leaf.path) {
            self.metadata.push(leaf);
        } else {
            self.leaves.push(leaf);
        }
        Ok(())
    }
}

pub fn is_metadata(path: &[Segment]) -> bool {
    path.first().and_then(Segment::key) == Some(METADATA_KEY)
}
