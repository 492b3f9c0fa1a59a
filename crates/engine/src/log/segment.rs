//! Segment files of a log.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// File name suffix of JSON segments.
const JSON_SUFFIX: &str = ".json";

/// A file of a log. Segments are ordered from oldest to newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Segment {
    /// A segment written by the shim of an earlier version, with its sequence number.
    Binary(u64),
    /// A segment of JSON lines, with the number of JSON records that were written before it.
    Json(u64),
}

impl Segment {
    /// Returns the existing segments in `dir`, oldest first.
    pub fn list(dir: &Path) -> Vec<Self> {
        let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
        let names = entries.flatten().map(|entry| entry.file_name());
        let mut segments: Vec<Self> = names.filter_map(|n| Self::parse(n.to_str()?)).collect();
        segments.sort_unstable();
        segments
    }

    fn parse(name: &str) -> Option<Self> {
        match name.strip_suffix(JSON_SUFFIX) {
            Some(number) => number.parse().ok().map(Self::Json),
            None => name.parse().ok().map(Self::Binary),
        }
    }

    /// Returns the path of the segment in `dir`.
    pub fn path(self, dir: &Path) -> PathBuf {
        match self {
            Self::Binary(number) => dir.join(format!("{number:08}")),
            Self::Json(number) => dir.join(format!("{number:012}{JSON_SUFFIX}")),
        }
    }

    /// Returns the number of the segment's first record. Binary records are not numbered.
    pub fn first_record(self) -> u64 {
        match self {
            Self::Binary(_) => 0,
            Self::Json(number) => number,
        }
    }
}
