//! Lexical operations on paths, which may refer to another node's filesystem or to files in memory.

use std::path::{Component, Path, PathBuf};

/// Resolves `.` and `..`. A relative path keeps the `..` components that leave its starting
/// directory.
pub fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for component in path.components() {
        match (component, cleaned.components().next_back()) {
            (Component::CurDir, _) | (Component::ParentDir, Some(Component::RootDir)) => {}
            (Component::ParentDir, Some(Component::Normal(_))) => {
                cleaned.pop();
            }
            (other, _) => cleaned.push(other),
        }
    }
    cleaned
}

/// Joins `text` to `dir`, unless it is absolute or relative to the home directory.
pub fn join(dir: &Path, text: &str) -> PathBuf {
    let path = Path::new(text);
    // On Windows, joining would add the drive of `dir` to the absolute path of a node.
    if path.starts_with("~") || text.starts_with('/') {
        clean(path)
    } else {
        clean(&dir.join(path))
    }
}

/// Returns the directory of the file at `path`.
pub fn parent(path: &Path) -> PathBuf {
    path.parent().map(Path::to_owned).unwrap_or_default()
}

/// Returns the path that leads from `dir` to `path`. Both must be clean and start from the same
/// directory.
pub fn relative(dir: &Path, path: &Path) -> PathBuf {
    let common = dir.iter().zip(path).take_while(|(a, b)| a == b).count();
    let parents = dir.iter().skip(common).map(|_| Component::ParentDir.as_os_str());
    parents.chain(path.iter().skip(common)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_and_cleans() {
        for (dir, text, expected) in [
            ("/a/b", "../c/./d", "/a/c/d"),
            ("/a", "../../..", "/"),
            ("a", "../../b", "../b"),
            ("..", "../b", "../../b"),
            ("a", "/b/", "/b"),
            ("a", "~/b", "~/b"),
            ("a", "~b", "a/~b"),
            ("", ".", ""),
        ] {
            assert_eq!(join(Path::new(dir), text), Path::new(expected), "{dir} {text}");
        }
    }

    #[test]
    fn finds_relative_path() {
        for (dir, path, expected) in
            [("/a/b", "/a/b/c", "c"), ("/a/b", "/a/c/d", "../c/d"), ("", "../a", "../a")]
        {
            assert_eq!(relative(Path::new(dir), Path::new(path)), Path::new(expected));
        }
    }
}
