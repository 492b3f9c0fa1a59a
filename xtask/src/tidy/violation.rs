//! Rule violations.

use std::fmt;

/// A rule violation. Ordered by location.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    /// File path relative to the repository root.
    pub path: String,
    /// 1-based line number, or 0 for the whole file.
    pub line: usize,
    /// Short name of the rule.
    pub rule: &'static str,
    pub message: String,
}

impl Violation {
    /// Returns the crate or top-level directory that contains the file.
    pub fn area(&self) -> String {
        let depth = if self.path.starts_with("crates/") { 2 } else { 1 };
        self.path.split('/').take(depth).collect::<Vec<_>>().join("/")
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, line, rule, message } = self;
        match line {
            0 => write!(f, "{path}: {message} [{rule}]"),
            _ => write!(f, "{path}:{line}: {message} [{rule}]"),
        }
    }
}
