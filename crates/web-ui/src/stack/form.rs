//! The fields of a submitted form, as used by the forms that change a stack.

use std::collections::BTreeMap;

use swarm_api::VariableChanges;
use swarm_api::name::NameError;
use swarm_api::text::duration::{DurationError, DurationWithDaysError};
use swarm_stack_source::dotenv::{self, Entry, Remark};

/// Maximum number of files in the editor.
pub const MAX_FILES: usize = 256;

/// Error returned for an invalid form. The page displays its message.
#[derive(Debug, thiserror::Error)]
pub enum FormError {
    #[error("invalid stack name: {0}")]
    StackName(NameError),
    #[error("invalid file name {0:?}: each file needs a unique name")]
    FileName(String),
    #[error("expected at least one Compose file, and at most {MAX_FILES} files")]
    FileCount,
    /// Lines count from 1. The line itself is not included, because it can contain a secret.
    #[error("variables, line {line}: expected NAME=VALUE")]
    Variable { line: usize },
    #[error("variables, {0}")]
    VariableSyntax(dotenv::Error),
    #[error(
        "variables, line {line}: {remark}; a value in single quotes is stored as it is written"
    )]
    UnclearVariable { line: usize, remark: Remark },
    #[error("invalid environment variable {0:?}: each needs a unique name without spaces or =")]
    EnvironmentName(String),
    #[error("poll interval: {0}")]
    Interval(DurationError),
    #[error("lifetime: {0}")]
    Lifetime(DurationWithDaysError),
    #[error("to scrub the data, enter both the service and the command")]
    Scrub,
}

/// Names and values in the order of the form. A name may be repeated.
#[derive(Clone, Copy)]
pub struct Fields<'a>(pub &'a [(String, String)]);

impl<'a> Fields<'a> {
    /// Returns all values of the field `name`.
    pub fn all(self, name: &'static str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns the first value of the field `name`, or an empty string.
    pub fn first(self, name: &'static str) -> &'a str {
        self.all(name).next().unwrap_or_default()
    }

    /// Like [`Self::first`], without the surrounding whitespace.
    pub fn trimmed(self, name: &'static str) -> &'a str {
        self.first(name).trim()
    }

    /// Returns the trimmed lines of a text area, except for the empty ones.
    pub fn lines(self, name: &'static str) -> Vec<String> {
        let lines = self.first(name).lines().map(str::trim);
        lines.filter(|line| !line.is_empty()).map(str::to_owned).collect()
    }
}

/// Parses the text area `variables`, and the rows of the stored variables. A stored variable keeps
/// its value if its field is empty.
pub fn variable_changes(fields: Fields<'_>) -> Result<VariableChanges, FormError> {
    let remove: Vec<String> = fields.all("remove_variable").map(str::to_owned).collect();
    let mut set = parse_variables(fields.first("variables"))?;
    for (name, value) in fields.all("variable").zip(fields.all("value")) {
        if !value.is_empty() && !remove.iter().any(|removed| removed == name) {
            set.insert(name.to_owned(), value.to_owned());
        }
    }
    Ok(VariableChanges { set, remove })
}

/// Parses pasted lines as a `.env` file.
fn parse_variables(text: &str) -> Result<BTreeMap<String, String>, FormError> {
    let entries = dotenv::parse(text, &BTreeMap::new(), &BTreeMap::new());
    let mut variables = BTreeMap::new();

    for Entry { line, name, value, remarks, .. } in entries.map_err(FormError::VariableSyntax)? {
        // A reference cannot see the stored variables, so its value would be wrong.
        let is_unclear =
            |remark: &Remark| matches!(remark, Remark::AmbiguousComment | Remark::UnsetVariable(_));
        if let Some(remark) = remarks.into_iter().find(is_unclear) {
            return Err(FormError::UnclearVariable { line, remark });
        }
        variables.insert(name, value.ok_or(FormError::Variable { line })?);
    }

    Ok(variables)
}
