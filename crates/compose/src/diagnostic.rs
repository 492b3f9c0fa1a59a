//! Problems of a compose file and their positions. They are collected, so that one run shows all.
//!
//! Messages never contain a secret, nor the value of a variable that is not written in the file.

use std::collections::{HashMap, HashSet};
use std::fmt::{Display, Formatter};
use std::sync::Arc;

/// A place in a source; lines and columns count from 1.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Position {
    /// The file as the user named it, or `<stdin>`.
    pub file: Arc<str>,
    pub line: usize,
    /// Column, in characters.
    pub column: usize,
}

/// `compose.yaml:12:7`
impl Display for Position {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

/// Characters of a message that are shown: it may quote a value of any length.
const MAX_MESSAGE_CHARS: usize = 2000;

/// One thing that is wrong.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    /// Where, unless it concerns no place in a file.
    pub position: Option<Position>,
    /// The key's path, such as `services.web.image`; empty for the whole file.
    pub path: String,
    /// What is wrong and what to do.
    pub message: String,
}

/// `compose.yaml:12:7: services.web.foo: unknown key …`
impl Display for Diagnostic {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        if let Some(position) = &self.position {
            write!(f, "{position}: ")?;
        }
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        // One line, whatever the message quotes.
        for ch in self.message.chars().take(MAX_MESSAGE_CHARS) {
            if ch.is_control() { write!(f, "{}", ch.escape_default())? } else { write!(f, "{ch}")? }
        }
        match self.message.chars().nth(MAX_MESSAGE_CHARS) {
            Some(_) => f.write_str("…"),
            None => Ok(()),
        }
    }
}

/// Everything that is wrong with the sources, in the order of the files' lines; never empty.
/// Shown as one line per problem.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct ComposeErrors(pub Vec<Diagnostic>);

impl Display for ComposeErrors {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        for (index, diagnostic) in self.0.iter().enumerate() {
            let end = if index + 1 < self.0.len() { "\n" } else { "" };
            write!(f, "{diagnostic}{end}")?;
        }
        Ok(())
    }
}

impl From<Diagnostic> for ComposeErrors {
    fn from(diagnostic: Diagnostic) -> Self {
        Self(vec![diagnostic])
    }
}

/// Collects problems and warnings while a file is read.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub errors: Vec<Diagnostic>,
    pub warnings: Vec<String>,
    /// The same warnings, of which there may be a hundred thousand.
    seen_warnings: HashSet<String>,
    /// Variables that are not set, by the values that they were left out of.
    pub unset_variables: HashMap<Position, Vec<String>>,
}

impl Report {
    /// Returns the value, or records its problem.
    pub fn record<T>(&mut self, result: Result<T, Diagnostic>) -> Option<T> {
        result.map_err(|diagnostic| self.errors.push(diagnostic)).ok()
    }

    /// Records a warning.
    pub fn warn(&mut self, position: &Position, path: &str, message: impl Display) {
        let position = Some(position.clone());
        let diagnostic =
            Diagnostic { position, path: path.to_owned(), message: message.to_string() };
        let warning = diagnostic.to_string();
        if self.seen_warnings.insert(warning.clone()) {
            self.warnings.push(warning);
        }
    }

    /// Returns `value` and the warnings if there were no problems.
    pub fn finish<T>(mut self, value: T) -> Result<(T, Vec<String>), ComposeErrors> {
        for diagnostic in &mut self.errors {
            // What is wrong with a value is often that a part of it is missing.
            let missing = diagnostic
                .position
                .as_ref()
                .and_then(|position| self.unset_variables.get(position));
            for name in missing.into_iter().flatten() {
                diagnostic.message.push_str(&format!(" (the variable {name} is not set)"));
            }
        }
        self.errors.sort_by_key(|diagnostic| {
            diagnostic
                .position
                .as_ref()
                .map(|position| (position.file.clone(), position.line, position.column))
        });
        // Each service that uses a network, secret or config reads it again.
        self.errors.dedup();
        if self.errors.is_empty() {
            Ok((value, self.warnings))
        } else {
            Err(ComposeErrors(self.errors))
        }
    }
}
