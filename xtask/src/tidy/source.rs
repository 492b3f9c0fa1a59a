//! One Rust file, taken apart once for all rules: what it declares, which lines are tests, its words. Pure.

mod references;
mod tokens;
mod visit;

use anyhow::Result;

pub use references::Reference;
pub use tokens::Token;

/// Lines from the first to the last, both included, counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LineRange {
    pub first: usize,
    pub last: usize,
}

impl LineRange {
    fn contains(self, line: usize) -> bool {
        (self.first..=self.last).contains(&line)
    }

    /// How many there are.
    pub fn count(self) -> usize {
        self.last + 1 - self.first
    }
}

/// A function with a body.
#[derive(Debug)]
pub struct Function {
    pub name: String,
    pub lines: LineRange,
}

/// `mod name;` or `mod name { … }`.
#[derive(Debug)]
pub struct Module {
    pub name: String,
    pub line: usize,
    /// Its code is in a file of its own.
    pub is_external: bool,
    /// Names of the modules in this file around it.
    pub parents: Vec<String>,
}

/// `#[allow(…)]` or `#[expect(…)]`.
#[derive(Debug)]
pub struct LintAttribute {
    /// The lints, as written.
    pub lints: String,
    pub has_reason: bool,
    /// What it is attached to.
    pub lines: LineRange,
}

/// Text of an `#[error("…")]`.
#[derive(Debug)]
pub struct ErrorText {
    pub text: String,
    pub line: usize,
}

/// A call of some `sleep`.
#[derive(Debug)]
pub struct Sleep {
    pub line: usize,
    /// Between two looks at a condition.
    pub in_loop: bool,
}

/// What there is in a file.
#[derive(Debug, Default)]
pub struct Outline {
    pub has_module_doc: bool,
    pub forbids_unsafe: bool,
    pub functions: Vec<Function>,
    pub modules: Vec<Module>,
    pub lints: Vec<LintAttribute>,
    pub errors: Vec<ErrorText>,
    /// Lines of `unsafe { … }`.
    pub unsafe_blocks: Vec<usize>,
    /// Lines of `#[ignore]`.
    pub ignored: Vec<usize>,
    pub sleeps: Vec<Sleep>,
    /// Items that exist only for tests.
    pub tests: Vec<LineRange>,
    /// Tests whose clock is not the machine's.
    pub paused: Vec<LineRange>,
}

/// A parsed file.
#[derive(Debug)]
pub struct Source {
    pub path: String,
    pub text: String,
    pub outline: Outline,
    /// Every word and sign outside of comments.
    pub tokens: Vec<Token>,
    /// What it uses of its own crate.
    pub references: Vec<Reference>,
    /// The whole file is compiled for tests only.
    pub is_test: bool,
}

impl Source {
    /// Takes a file apart; fails where rustc would too.
    pub fn parse(path: &str, text: &str) -> Result<Self> {
        let file = syn::parse_file(text)?;
        let tokens = tokens::flatten(text.parse().map_err(|error| anyhow::anyhow!("{error}"))?);
        Ok(Self {
            path: path.to_owned(),
            text: text.to_owned(),
            outline: visit::outline(&file),
            references: references::find(&tokens),
            tokens,
            is_test: is_test_path(path),
        })
    }

    /// Whether what stands in this line exists only for tests.
    pub fn in_test(&self, line: usize) -> bool {
        self.is_test || self.is_marked_test(line)
    }

    /// Whether this line is marked as one for tests, wherever its file lies.
    pub fn is_marked_test(&self, line: usize) -> bool {
        self.outline.tests.iter().any(|lines| lines.contains(line))
    }

    /// Whether time passes there by itself, as soon as nothing else happens.
    pub fn is_paused(&self, line: usize) -> bool {
        self.outline.paused.iter().any(|lines| lines.contains(line))
    }

    /// Whether a lint is lifted there with a reason.
    pub fn suppresses(&self, lint: &str, line: usize) -> bool {
        let mut lints = self.outline.lints.iter();
        lints.any(|attribute| {
            attribute.has_reason && attribute.lints.contains(lint) && attribute.lines.contains(line)
        })
    }

    /// Paths, without `.rs`, of the modules elsewhere that only tests have.
    pub fn test_modules(&self) -> Vec<String> {
        let base = self.module_dir();
        let declared =
            self.outline.modules.iter().filter(|m| m.is_external && self.in_test(m.line));
        let path_of = |module: &Module| {
            let parts = module.parents.iter().chain([&module.name]).map(String::as_str);
            std::iter::once(base.as_str()).chain(parts).collect::<Vec<_>>().join("/")
        };
        declared.map(path_of).collect()
    }

    /// The folder in which this file's modules are looked for.
    fn module_dir(&self) -> String {
        let whole = self.path.strip_suffix(".rs").unwrap_or(&self.path);
        let (dir, stem) = whole.rsplit_once('/').unwrap_or(("", whole));
        match stem {
            "lib" | "main" | "mod" => dir.to_owned(),
            _ => whole.to_owned(),
        }
    }

    /// Lines, numbered from 1.
    pub fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text.lines().enumerate().map(|(index, line)| (index + 1, line))
    }

    /// Where these words follow one another: the line of the first.
    pub fn find_tokens(&self, sequence: &[&str]) -> Vec<usize> {
        let is_match = |window: &&[Token]| window.iter().zip(sequence).all(|(w, s)| w.text == *s);
        self.tokens.windows(sequence.len()).filter(is_match).map(|window| window[0].line).collect()
    }
}

/// By its place alone.
fn is_test_path(path: &str) -> bool {
    path.starts_with("tests/") || path.contains("/tests/") || path.ends_with("/tests.rs")
}

#[cfg(test)]
mod tests;
