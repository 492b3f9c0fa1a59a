//! A place that breaks a rule.

use std::fmt;

/// A place that breaks a rule. The order is by place.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    /// The path of the file, relative to the root.
    pub path: String,
    /// The line, counted from 1, or 0 for the whole file.
    pub line: usize,
    /// The rule's short name.
    pub rule: &'static str,
    pub message: String,
}

impl Violation {
    /// The crate or folder of the file.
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
