//! Segment files of a log.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// File name suffix of segments.
const JSON_SUFFIX: &str = ".json";

/// A file of a log, identified by the number of records that were written before it. Segments are
/// ordered from oldest to newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Segment(pub u64);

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
        name.strip_suffix(JSON_SUFFIX)?.parse().ok().map(Self)
    }

    /// Returns the path of the segment in `dir`.
    pub fn path(self, dir: &Path) -> PathBuf {
        dir.join(format!("{:012}{JSON_SUFFIX}", self.0))
    }

    /// Returns the number of the segment's first record.
    pub fn first_record(self) -> u64 {
        self.0
    }
}
