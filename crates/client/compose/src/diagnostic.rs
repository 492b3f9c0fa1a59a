//! Compose file diagnostics with source positions. Errors are collected so that a single run
//! reports all of them.
//!
//! Messages never contain a secret or the value of a variable defined outside the file.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt::{Display, Formatter};
use std::sync::Arc;

use swarm_api::text::warning::count_services;

use crate::dotenv::Remark;

/// A position in a source file. Lines and columns start at 1.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Position {
    /// File name as specified by the user, or `<stdin>`.
    pub file: Arc<str>,
    pub line: usize,
    /// Column, in characters.
    pub column: usize,
}

/// Formats as `compose.yaml:12:7`.
impl Display for Position {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

/// Maximum displayed message length, in characters. Messages can quote arbitrarily long values.
const MAX_MESSAGE_CHARS: usize = 2000;

/// Maximum number of errors that are displayed.
const MAX_ERRORS: usize = 50;
/// Maximum number of ports that the ranges of all files expand to.
const MAX_EXPANDED_PORTS: usize = 100_000;

/// An error or warning about a Compose file.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Diagnostic {
    /// Source position, if the diagnostic refers to one.
    pub position: Option<Position>,
    /// Path of the key, such as `services.web.image`. Empty if the diagnostic applies to the whole
    /// file.
    pub path: String,
    /// Description of the problem and how to fix it.
    pub message: String,
}

impl Diagnostic {
    /// Creates a diagnostic that does not refer to a place in a file.
    pub(crate) fn global(message: String) -> Self {
        Self { position: None, path: String::new(), message }
    }
}

/// Formats as `compose.yaml:12:7: services.web.foo: unknown key …`.
impl Display for Diagnostic {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        if let Some(position) = &self.position {
            write!(f, "{position}: ")?;
        }
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }

        // Escape control characters to keep the message on one line.
        for ch in self.message.chars().take(MAX_MESSAGE_CHARS) {
            if ch.is_control() { write!(f, "{}", ch.escape_default())? } else { write!(f, "{ch}")? }
        }

        match self.message.chars().nth(MAX_MESSAGE_CHARS) {
            Some(_) => f.write_str("…"),
            None => Ok(()),
        }
    }
}

/// All errors found in the sources, sorted by position; never empty. Displayed as one line per
/// error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct ComposeErrors(pub Vec<Diagnostic>);

impl Display for ComposeErrors {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        for (index, diagnostic) in self.0.iter().take(MAX_ERRORS).enumerate() {
            let separator = if index > 0 { "\n" } else { "" };
            write!(f, "{separator}{diagnostic}")?;
        }
        if self.0.len() > MAX_ERRORS {
            write!(f, "\nonly the first {MAX_ERRORS} errors are shown")?;
        }
        Ok(())
    }
}

impl From<Diagnostic> for ComposeErrors {
    fn from(diagnostic: Diagnostic) -> Self {
        Self(vec![diagnostic])
    }
}

/// Collects errors and warnings while loading files.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub errors: Vec<Diagnostic>,
    /// The first warning of each cause.
    pub warnings: Vec<String>,
    /// All warnings, of which there can be 100,000. One place can be visited several times.
    seen_warnings: HashSet<String>,
    /// The occurrences of each cause, by the setting, such as `volumes`, and the message.
    causes: HashMap<(String, String), Occurrences>,
    /// Names of unset variables, keyed by the position of the value that references them.
    pub unset_variables: HashMap<Position, Vec<String>>,
    /// Names of the variables that placeholders and env files refer to.
    pub references: BTreeSet<String>,
    /// See [`crate::LoadOptions::already_deployed`].
    allows_ambiguity: bool,
    /// Number of ports that ranges have expanded to.
    expanded_ports: usize,
}

/// The places that have the same warning.
#[derive(Debug, Default)]
struct Occurrences {
    /// Index of the first one in [`Report::warnings`].
    index: usize,
    count: usize,
    services: BTreeSet<String>,
}

impl Occurrences {
    /// Formats as `76 times in 2 services: db, web`.
    fn describe(&self) -> String {
        let names: Vec<&str> = self.services.iter().map(String::as_str).collect();
        if names.is_empty() {
            return format!("{} times", self.count);
        }
        format!("{} times in {}", self.count, count_services(&names))
    }
}

impl Report {
    pub fn new(allows_ambiguity: bool) -> Self {
        Self { allows_ambiguity, ..Self::default() }
    }

    /// Returns whether further errors would not be displayed.
    pub fn is_full(&self) -> bool {
        self.errors.len() > MAX_ERRORS
    }

    /// Counts the ports of a range. Fails once all ranges together are too large, because a short
    /// file could otherwise expand to millions of ports.
    pub fn count_ports(&mut self, count: usize) -> Result<(), String> {
        self.expanded_ports += count;
        if self.expanded_ports <= MAX_EXPANDED_PORTS {
            return Ok(());
        }
        Err(format!("the stack has more than {MAX_EXPANDED_PORTS} ports: publish smaller ranges"))
    }

    /// Records input that has two meanings. The message must tell how to state either one.
    pub fn add_ambiguity(&mut self, diagnostic: Diagnostic) {
        if self.allows_ambiguity {
            self.add_warning(diagnostic)
        } else {
            self.errors.push(diagnostic)
        }
    }

    /// Records the `diagnostic` for a `remark` about a value of an env file.
    pub fn add_remark(&mut self, remark: &Remark, diagnostic: Diagnostic) {
        match remark {
            Remark::AmbiguousComment => self.add_ambiguity(diagnostic),
            _ => self.add_warning(diagnostic),
        }
    }

    /// Returns the value on success; otherwise records the error and returns `None`.
    pub fn ok_or_record<T>(&mut self, result: Result<T, Diagnostic>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(diagnostic) => {
                self.errors.push(diagnostic);
                None
            }
        }
    }

    /// Records a warning. A repetition of a message for the same setting is only counted.
    pub fn warn(&mut self, position: &Position, path: &str, message: impl Display) {
        let position = Some(position.clone());
        self.add_warning(Diagnostic {
            position,
            path: path.to_owned(),
            message: message.to_string(),
        });
    }

    fn add_warning(&mut self, diagnostic: Diagnostic) {
        let warning = diagnostic.to_string();
        if !self.seen_warnings.insert(warning.clone()) {
            return;
        }

        // A path looks like `services.web.volumes.source`.
        let mut segments = diagnostic.path.split('.');
        let section = segments.next();
        let service = segments.next().filter(|_| section == Some("services"));
        let setting = segments.next().unwrap_or_default();

        let occurrences = self.causes.entry((setting.to_owned(), diagnostic.message)).or_default();
        if occurrences.count == 0 {
            occurrences.index = self.warnings.len();
            self.warnings.push(warning);
        }
        occurrences.count += 1;
        occurrences.services.extend(service.map(str::to_owned));
    }

    /// Returns the cause of each warning, and the services that have it, without a position.
    pub fn warning_causes(&self) -> Vec<String> {
        let mut causes = self.warnings.clone();
        for ((setting, message), occurrences) in &self.causes {
            causes[occurrences.index] =
                format!("{setting}: {message} ({})", occurrences.describe());
        }
        causes
    }

    /// Returns `value` and one warning for each cause, or fails if any errors were recorded.
    pub fn finish<T>(mut self, value: T) -> Result<(T, Vec<String>), ComposeErrors> {
        if !self.errors.is_empty() {
            return Err(self.into_errors());
        }

        for occurrences in self.causes.values().filter(|occurrences| occurrences.count > 1) {
            self.warnings[occurrences.index] += &format!(" ({})", occurrences.describe());
        }
        Ok((value, self.warnings))
    }

    /// Fails with an error for each reference to an unset variable that is not in `allowed`.
    pub fn require_variables(&self, allowed: &[String]) -> Result<(), ComposeErrors> {
        let allowed: HashSet<&String> = allowed.iter().collect();
        let mut errors = Vec::new();
        for (position, names) in &self.unset_variables {
            let missing = names.iter().filter(|name| !allowed.contains(name));
            errors.extend(missing.map(|name| Diagnostic {
                position: Some(position.clone()),
                path: String::new(),
                message: format!(
                    "variable {name} is not set: add {name}=VALUE to the variables, or {name}= for \
                     an empty value"
                ),
            }));
        }

        if errors.is_empty() {
            Ok(())
        } else {
            Err(Self { errors, ..Self::default() }.into_errors())
        }
    }

    /// Returns the recorded errors, of which there must be at least one.
    pub fn into_errors(mut self) -> ComposeErrors {
        for diagnostic in &mut self.errors {
            // An unset variable is a common cause of an invalid value.
            let Some(position) = &diagnostic.position else { continue };
            let Some(names) = self.unset_variables.get(position) else { continue };
            for name in names {
                diagnostic.message.push_str(&format!(" (variable {name} is not set)"));
            }
        }

        self.errors.sort_by_key(|diagnostic| {
            let position = diagnostic.position.as_ref()?;
            Some((position.file.clone(), position.line, position.column))
        });

        // Networks, secrets and configs are parsed once per referencing service, which duplicates
        // errors.
        let mut seen = HashSet::new();
        self.errors.retain(|diagnostic| seen.insert(diagnostic.clone()));
        ComposeErrors(self.errors)
    }
}
