//! Reads a file of `env_file` or `label_file`. Docker Swarm and Compose have different syntaxes for
//! such a file, so one that means two things must declare its format.

use std::io;

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::dotenv::{self, Entry, Remark};
use crate::env_file;
use crate::files::Variables;
use crate::view::View;

/// The syntax of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// The verbatim syntax of Docker Swarm.
    Raw,
    /// The syntax of `.env`.
    Compose,
    /// Either syntax. `remedy` tells how to state the intent if the two differ.
    Undeclared { remedy: &'static str },
}

/// A file to read.
pub struct VariableFile<'a, 'v> {
    /// The value that names the file.
    pub path: &'v View<'a>,
    pub required: bool,
    pub format: Format,
    /// The variables that outrank the lines of the file in references.
    pub fixed: &'v Variables,
    /// The variables of the preceding files.
    pub earlier: &'v Variables,
}

impl<'a> Converter<'a> {
    /// Returns the variables of `file`, in order. A name without a value is read from the
    /// environment.
    pub fn read_variables(
        &mut self,
        file: &VariableFile<'a, '_>,
    ) -> Result<Vec<(String, String)>, Diagnostic> {
        let view = file.path;
        let path = self.context.resolve_path(view.str()?);
        let name = path.display().to_string();
        let text = match self.context.read_input(view.str()?) {
            Ok(text) => text,
            Err(error) if !file.required && error.kind() == io::ErrorKind::NotFound => {
                return Ok(Vec::new());
            }
            Err(error) => return Err(view.error(format!("failed to read {name}: {error}"))),
        };

        let entries = self.parse_entries(file, &name, &text);
        let entries = entries.map_err(|error| view.error(format!("{name}: {error}")))?;

        let mut variables = Vec::new();
        for Entry { line, name: variable, value, remarks, references } in entries {
            self.report.references.extend(references);
            self.report.references.extend(value.is_none().then(|| variable.clone()));
            for remark in remarks {
                let diagnostic = view.error(format!("{name}: line {line}: {remark}"));
                self.report.add_remark(&remark, diagnostic);
            }

            match value.or_else(|| file.fixed.get(&variable).cloned()) {
                Some(value) => variables.push((variable, value)),
                None if matches!(file.format, Format::Undeclared { .. }) => {
                    let message = format!("{name}: line {line}: {}", env_file::UNSET_WARNING);
                    self.report.warn(&view.node.position, &view.path, message);
                }
                None => {}
            }
        }
        Ok(variables)
    }

    fn parse_entries(
        &mut self,
        file: &VariableFile<'a, '_>,
        name: &str,
        text: &str,
    ) -> Result<Vec<Entry>, dotenv::Error> {
        let parse_as_compose = || dotenv::parse(text, file.fixed, file.earlier);
        let remedy = match file.format {
            Format::Raw => return env_file::parse(text),
            Format::Compose => return parse_as_compose(),
            Format::Undeclared { remedy } => remedy,
        };

        // Docker Swarm rejects `export A=b` and `A = b`, so such a file was written for Compose.
        let compose = parse_as_compose();
        let Ok(verbatim) = env_file::parse(text) else { return compose };

        let view = file.path;
        if let Some(difference) = env_file::first_difference(&verbatim, &compose) {
            self.report.add_ambiguity(view.error(format!("{name}: {difference}: {remedy}")));
        } else if let Some(entry) = compose.iter().flatten().find(|entry| keeps_dollar(entry)) {
            let message = format!(
                "{name}: line {}: the dollar sign is treated literally, although Compose would \
                 remove it as an unset variable: {remedy}",
                entry.line
            );
            self.report.warn(&view.node.position, &view.path, message);
        }
        Ok(verbatim)
    }
}

fn keeps_dollar(entry: &Entry) -> bool {
    let is_dollar =
        |remark: &Remark| matches!(remark, Remark::LiteralDollar | Remark::UnsetVariable(_));
    entry.remarks.iter().any(is_dollar)
}
