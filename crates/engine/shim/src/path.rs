//! Lexical operations on paths.

use std::path::{Component, Path, PathBuf};

/// Returns the absolute path without `.`, `..` and redundant slashes. Does not access the
/// filesystem.
pub fn clean_path(path: impl AsRef<Path>) -> PathBuf {
    let mut cleaned = PathBuf::from("/");
    for component in path.as_ref().components() {
        match component {
            Component::Normal(name) => cleaned.push(name),
            Component::ParentDir => drop(cleaned.pop()),
            _ => {}
        }
    }
    cleaned
}
