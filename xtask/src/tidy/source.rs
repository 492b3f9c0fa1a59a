//! A Rust file, parsed once for all rules: its declarations, test regions and tokens.

mod tokens;
mod visit;

use anyhow::Result;

pub use tokens::Token;

/// Inclusive range of 1-based line numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LineRange {
    pub first: usize,
    pub last: usize,
}

impl LineRange {
    fn contains(self, line: usize) -> bool {
        (self.first..=self.last).contains(&line)
    }
}

/// `mod name;` or `mod name { … }`.
#[derive(Debug)]
pub struct Module {
    pub name: String,
    pub line: usize,
    /// Whether the module is defined in a separate file.
    pub is_external: bool,
    /// Names of the enclosing inline modules.
    pub parents: Vec<String>,
}

/// Message of an `#[error("…")]` attribute.
#[derive(Debug)]
pub struct ErrorText {
    pub text: String,
    pub line: usize,
}

/// A call to a function named `sleep`.
#[derive(Debug)]
pub struct Sleep {
    pub line: usize,
    /// Whether the call is inside a loop, which indicates polling.
    pub in_loop: bool,
}

/// Syntax elements of a file that the rules inspect.
#[derive(Debug, Default)]
pub struct Outline {
    pub has_module_doc: bool,
    pub forbids_unsafe: bool,
    pub modules: Vec<Module>,
    pub errors: Vec<ErrorText>,
    /// Lines of `unsafe { … }`.
    pub unsafe_blocks: Vec<usize>,
    pub sleeps: Vec<Sleep>,
    /// Lines of `return` expressions that leave a test function.
    pub test_returns: Vec<usize>,
    /// Test-only items.
    pub test_ranges: Vec<LineRange>,
    /// Tests that run with a paused clock.
    pub paused_ranges: Vec<LineRange>,
}

/// A parsed file.
#[derive(Debug)]
pub struct Source {
    pub path: String,
    pub text: String,
    pub outline: Outline,
    /// All tokens, excluding comments.
    pub tokens: Vec<Token>,
    /// Whether the whole file is compiled only for tests.
    pub is_test: bool,
}

impl Source {
    /// Parses a file. Fails on invalid syntax.
    pub fn parse(path: &str, text: &str) -> Result<Self> {
        let file = syn::parse_file(text)?;
        let tokens = tokens::flatten(text.parse().map_err(|error| anyhow::anyhow!("{error}"))?);
        Ok(Self {
            path: path.to_owned(),
            text: text.to_owned(),
            outline: visit::outline(&file),
            tokens,
            is_test: is_test_path(path),
        })
    }

    /// Returns whether the line is test-only code.
    pub fn in_test(&self, line: usize) -> bool {
        self.is_test || self.is_marked_test(line)
    }

    /// Returns whether the line is in an item with a test attribute, regardless of the file's path.
    pub fn is_marked_test(&self, line: usize) -> bool {
        self.outline.test_ranges.iter().any(|lines| lines.contains(line))
    }

    /// Returns whether the line is in a test with a paused clock.
    pub fn in_paused_test(&self, line: usize) -> bool {
        self.outline.paused_ranges.iter().any(|lines| lines.contains(line))
    }

    /// Returns the paths, without `.rs`, of test-only modules defined in separate files.
    pub fn test_modules(&self) -> Vec<String> {
        let base = self.module_dir();
        let declared =
            self.outline.modules.iter().filter(|m| m.is_external && self.in_test(m.line));
        let module_path = |module: &Module| {
            let parts = module.parents.iter().chain([&module.name]).map(String::as_str);
            std::iter::once(base.as_str()).chain(parts).collect::<Vec<_>>().join("/")
        };
        declared.map(module_path).collect()
    }

    /// Returns the directory that contains this file's submodules.
    fn module_dir(&self) -> String {
        let base = self.path.strip_suffix(".rs").unwrap_or(&self.path);
        let (dir, stem) = base.rsplit_once('/').unwrap_or(("", base));
        match stem {
            "lib" | "main" | "mod" => dir.to_owned(),
            _ => base.to_owned(),
        }
    }

    /// Returns the starting line of each occurrence of a token sequence.
    pub fn find_tokens(&self, sequence: &[&str]) -> Vec<usize> {
        let is_match = |window: &&[Token]| window.iter().zip(sequence).all(|(w, s)| w.text == *s);
        self.tokens.windows(sequence.len()).filter(is_match).map(|window| window[0].line).collect()
    }
}

/// Returns whether the path alone marks a file as test code.
fn is_test_path(path: &str) -> bool {
    let is_harness = path.contains("/src/testing/") || path.ends_with("/src/testing.rs");
    is_harness
        || path.starts_with("tests/")
        || path.contains("/tests/")
        || path.ends_with("/tests.rs")
}

#[cfg(test)]
mod tests;
