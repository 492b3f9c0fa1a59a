//! The repository's files as listed by Git, with Rust sources parsed.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::source::Source;
use crate::process;

/// A text file.
#[derive(Debug)]
pub struct TextFile {
    /// Path relative to the repository root.
    pub path: String,
    pub text: String,
}

/// All files that the rules check.
#[derive(Debug, Default)]
pub struct Tree {
    /// All text files, including Rust files.
    pub files: Vec<TextFile>,
    /// Parsed Rust files.
    pub sources: Vec<Source>,
}

impl Tree {
    /// Reads all tracked and untracked files that are not ignored. Skips binary files.
    pub fn read(root: &Path) -> Result<Self> {
        let mut git = Command::new("git");
        git.current_dir(root).args(["ls-files", "-z", "--cached", "--others"]);
        let list = process::capture(git.arg("--exclude-standard"))?;
        let mut files = Vec::new();
        for path in list.split_terminator('\0') {
            let Ok(bytes) = std::fs::read(root.join(path)) else {
                // Deleted from the working tree, but still in the index.
                continue;
            };
            if let Ok(text) = String::from_utf8(bytes) {
                files.push(TextFile { path: path.to_owned(), text });
            }
        }
        Self::from_files(files)
    }

    /// Creates a tree from in-memory files.
    pub fn from_files(files: Vec<TextFile>) -> Result<Self> {
        let rust = files.iter().filter(|file| file.path.ends_with(".rs"));
        let parse = |file: &TextFile| {
            Source::parse(&file.path, &file.text)
                .with_context(|| format!("failed to parse {}", file.path))
        };
        let mut sources = rust.map(parse).collect::<Result<Vec<_>>>()?;
        mark_test_modules(&mut sources);
        Ok(Self { files, sources })
    }

    /// Returns the file at `path`.
    pub fn file(&self, path: &str) -> Option<&TextFile> {
        self.files.iter().find(|file| file.path == path)
    }
}

/// Marks the files of modules declared under `#[cfg(test)]` as test code.
fn mark_test_modules(sources: &mut [Source]) {
    let modules: Vec<String> = sources.iter().flat_map(Source::test_modules).collect();
    for source in sources {
        let path = source.path.as_str();
        let is_test_module = modules.iter().any(|module| {
            path == format!("{module}.rs") || path.starts_with(&format!("{module}/"))
        });
        source.is_test |= is_test_module;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_cfg_test_modules_recursively() {
        let file = |path: &str, text: &str| TextFile { path: path.into(), text: text.into() };
        let tree = Tree::from_files(vec![
            file("crates/a/src/lib.rs", "#[cfg(test)]\nmod bed;\nmod real;"),
            file("crates/a/src/bed.rs", ""),
            file("crates/a/src/bed/sheet.rs", ""),
            file("crates/a/src/real.rs", ""),
        ]);
        let tests: Vec<bool> = tree.unwrap().sources.iter().map(|s| s.is_test).collect();
        assert_eq!(tests, [false, true, true, false]);
    }
}
