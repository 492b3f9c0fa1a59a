//! Conversion of environment variables and container labels. Values in the Compose file override
//! values from env files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use swarm_api::SecretReference;
use swarm_template as template;

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::dotenv::{self, Dotenv};
use crate::env_file::{self, EnvFile};
use crate::view::View;

/// The syntax of an env file or label file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    /// `format: raw`: the verbatim syntax of Docker Swarm, without warnings.
    Raw,
    /// The syntax of Docker Swarm if the file is valid in it, and otherwise that of Compose.
    /// `hint` is appended to the warnings about suspicious lines.
    Detected { hint: &'static str },
}

impl<'a> Converter<'a> {
    /// Returns sorted `KEY=value` entries. A variable without a value is returned as `KEY`. Adds
    /// the variables of encrypted env files to `secrets`.
    pub fn environment(
        &mut self,
        service: &View<'a>,
        secrets: &mut Vec<SecretReference>,
    ) -> Vec<String> {
        let (mut variables, mut encrypted) = self.env_files(service);

        // A variable that a secret sets with `x-env` overrides the env files.
        let targets = secrets.iter().filter_map(|secret| secret.env.as_ref());
        let secret_names: BTreeSet<String> = targets.map(|target| target.name.clone()).collect();
        variables.retain(|name, _| !secret_names.contains(name));
        encrypted.retain(|name, _| !secret_names.contains(name));

        for (entry, view) in self.report.map_entries(service, "environment") {
            encrypted.remove(&entry.key);
            if secret_names.contains(&entry.key) {
                self.report.errors.push(view.error("the variable is also set by a secret's x-env"));
            }

            // A name without a value declares an optional setting, which may well be unset.
            let value = if entry.node.is_null() {
                self.context.env.get(&entry.key).cloned()
            } else {
                self.report.ok_or_record(view.string())
            };
            if let Some(value) = &value
                && let Err(error) = template::check_value(value)
            {
                self.report.errors.push(view.error(error));
            }

            variables.insert(entry.key.clone(), value);
        }

        secrets.extend(encrypted.into_values());
        variables
            .into_iter()
            .map(|(key, value)| match value {
                Some(value) => format!("{key}={value}"),
                None => key,
            })
            .collect()
    }

    /// Returns the variables of the plain and of the encrypted env files. The last file that
    /// defines a name takes precedence.
    fn env_files(
        &mut self,
        service: &View<'a>,
    ) -> (BTreeMap<String, Option<String>>, BTreeMap<String, SecretReference>) {
        let mut variables = BTreeMap::<String, _>::new();
        let mut encrypted = BTreeMap::<String, _>::new();

        for (index, item) in self.report.list_items(service, "env_file").iter().enumerate() {
            match self.encrypted_env_file(service, item, index) {
                Ok(Some(references)) => {
                    variables.retain(|name, _| !references.contains_key(name));
                    encrypted.extend(references);
                }
                // The file is not encrypted.
                Ok(None) => {
                    let file = self.load_env_file(item);
                    for (name, value) in self.report.ok_or_record(file).unwrap_or_default() {
                        encrypted.remove(&name);
                        variables.insert(name, Some(value));
                    }
                }
                Err(error) => self.report.errors.push(error),
            }
        }
        (variables, encrypted)
    }

    fn load_env_file(&mut self, item: &View<'a>) -> Result<Vec<(String, String)>, Diagnostic> {
        item.entries()?;
        let path = item.required("path")?;
        let required = item.parse_optional("required", View::boolean)?.unwrap_or(true);
        let format = match item.get("format") {
            Some(format) => format.choice(&[("raw", Format::Raw)])?,
            None => Format::Detected { hint: " (set format: raw if this is intended)" },
        };

        let variables = self.read_variables(&path, required, format)?;

        for (name, value) in &variables {
            template::check_value(value).map_err(|error| {
                path.error(format!("{}: {name}: {error}", path.str().unwrap_or_default()))
            })?;
        }
        Ok(variables)
    }

    /// Reads the variables from the file that `view` names.
    fn read_variables(
        &mut self,
        view: &View<'a>,
        required: bool,
        format: Format,
    ) -> Result<Vec<(String, String)>, Diagnostic> {
        let path = self.context.resolve_path(view.str()?);
        let display_path = path.display();

        let text = match self.context.read_text(&path) {
            Ok(text) => text,
            Err(error) if !required && error.kind() == io::ErrorKind::NotFound => {
                return Ok(Vec::new());
            }
            Err(error) => return Err(view.error(format!("failed to read {display_path}: {error}"))),
        };

        let lookup = |name: &str| self.context.env.get(name).cloned();
        let mut parsed = env_file::parse(&text, lookup);
        // Docker Swarm rejects `export A=b` and `A = b`, so such a file is written in the syntax of
        // Compose. If it is invalid there too, the first error is reported.
        if parsed.is_err()
            && format != Format::Raw
            && let Ok(file) = dotenv::parse(&text, &self.context.env)
        {
            parsed = Ok(from_dotenv(file, lookup));
        }
        let EnvFile { variables, warnings } =
            parsed.map_err(|error| view.error(format!("{display_path}: {error}")))?;

        if let Format::Detected { hint } = format {
            for warning in warnings {
                let message = format!("{display_path}: {warning}{hint}");
                self.report.warn(&view.node.position, &view.path, message);
            }
        }
        Ok(variables)
    }

    /// Returns the container labels. `labels` overrides `label_file`.
    pub fn container_labels(&mut self, service: &View<'a>) -> BTreeMap<String, String> {
        let mut labels = BTreeMap::new();
        for item in self.report.list_items(service, "label_file") {
            let entries = self.read_variables(&item, true, Format::Detected { hint: "" });
            let entries = self.report.ok_or_record(entries).unwrap_or_default();
            labels.extend(entries);
        }
        labels.extend(self.report.field_or_default(service, "labels", View::string_map));
        labels
    }
}

/// Converts a parsed `.env` file. A name without a value is resolved with `lookup`.
fn from_dotenv(file: Dotenv, lookup: impl Fn(&str) -> Option<String>) -> EnvFile {
    let mut variables = Vec::new();
    for (name, value) in file.entries {
        if let Some(value) = value.or_else(|| lookup(&name)) {
            variables.push((name, value));
        }
    }

    let warnings = file.warnings.into_iter().map(|(line, text)| format!("line {line}: {text}"));
    EnvFile { variables, warnings: warnings.collect() }
}
