//! Conversion of environment variables and container labels. Values in the Compose file override values from env files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use swarm_api::SecretReference;
use swarm_template as template;

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::dotenv::{self, Dotenv};
use crate::env_file::{self, EnvFile};
use crate::view::View;

impl<'a> Converter<'a> {
    /// Returns sorted `KEY=value` entries. A variable without a value is returned as `KEY`. Adds the variables of encrypted
    /// env files to `secrets`.
    pub fn environment(
        &mut self,
        service: &View<'a>,
        secrets: &mut Vec<SecretReference>,
    ) -> Vec<String> {
        let (mut variables, mut encrypted) = self.env_files(service);
        let targets = secrets.iter().filter_map(|secret| secret.env.as_ref());
        let secret_names: BTreeSet<String> = targets.map(|target| target.name.clone()).collect();
        variables.retain(|name, _| !secret_names.contains(name));
        encrypted.retain(|name, _| !secret_names.contains(name));
        for (entry, view) in self.report.map_entries(service, "environment") {
            encrypted.remove(&entry.key);
            if secret_names.contains(&entry.key) {
                self.report.errors.push(view.error("the variable is also set by a secret's x-env"));
            }
            let value = if entry.node.is_null() {
                self.context.env.get(&entry.key).cloned()
            } else {
                self.report.ok_or_record(view.string())
            };
            match &value {
                Some(value) => {
                    if let Err(error) = template::check_value(value) {
                        self.report.errors.push(view.error(error));
                    }
                }
                None if entry.node.is_null() => {
                    let message = format!(
                        "variable {} is not set and is not passed to containers",
                        entry.key
                    );
                    self.report.warn(&entry.position, &view.path, message);
                }
                None => {}
            }
            variables.insert(entry.key.clone(), value);
        }
        let line = |(key, value): (String, Option<String>)| match value {
            Some(value) => format!("{key}={value}"),
            None => key,
        };
        secrets.extend(encrypted.into_values());
        variables.into_iter().map(line).collect()
    }

    /// Returns the variables of the plain and of the encrypted env files. The last file that defines a name takes precedence.
    fn env_files(
        &mut self,
        service: &View<'a>,
    ) -> (BTreeMap<String, Option<String>>, BTreeMap<String, SecretReference>) {
        let (mut variables, mut encrypted) = (BTreeMap::new(), BTreeMap::<String, _>::new());
        for (index, item) in self.report.list_items(service, "env_file").iter().enumerate() {
            let references = self.encrypted_env_file(service, item, index);
            match self.report.ok_or_record(references) {
                Some(Some(references)) => {
                    variables.retain(|name: &String, _| !references.contains_key(name));
                    encrypted.extend(references);
                }
                Some(None) => {
                    let file = self.load_env_file(item);
                    for (name, value) in self.report.ok_or_record(file).unwrap_or_default() {
                        encrypted.remove(&name);
                        variables.insert(name, Some(value));
                    }
                }
                None => {}
            }
        }
        (variables, encrypted)
    }

    fn load_env_file(&mut self, item: &View<'a>) -> Result<Vec<(String, String)>, Diagnostic> {
        item.entries()?;
        let path = item.get("path").ok_or_else(|| item.error("path is required"))?;
        let required = item.get("required").map(|r| r.boolean()).transpose()?.unwrap_or(true);
        let raw = item.get("format").map(|f| f.choice(&[("raw", ())])).transpose()?.is_some();
        let warning_hint = (!raw).then_some(" (set format: raw if this is intended)");
        let variables = self.read_variables(&path, required, warning_hint)?;
        for (name, value) in &variables {
            template::check_value(value).map_err(|error| {
                path.error(format!("{}: {name}: {error}", path.str().unwrap_or_default()))
            })?;
        }
        Ok(variables)
    }

    /// Reads the variables from an env file. Warnings about suspicious lines are emitted with `warning_hint` appended,
    /// or suppressed if it is `None`.
    fn read_variables(
        &mut self,
        view: &View<'a>,
        required: bool,
        warning_hint: Option<&str>,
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
        // Docker Swarm rejects `export A=b` and `A = b`, so such a file is written in the syntax of Compose.
        let parse_dotenv = |error| match dotenv::parse(&text, &self.context.env) {
            Ok(file) if warning_hint.is_some() => Ok(from_dotenv(file, lookup)),
            _ => Err(error),
        };
        let EnvFile { variables, warnings } = env_file::parse(&text, lookup)
            .or_else(parse_dotenv)
            .map_err(|error| view.error(format!("{display_path}: {error}")))?;
        for (warning, hint) in
            warnings.iter().flat_map(|warning| warning_hint.map(|hint| (warning, hint)))
        {
            self.report.warn(
                &view.node.position,
                &view.path,
                format!("{display_path}: {warning}{hint}"),
            );
        }
        Ok(variables)
    }

    /// Returns the container labels. `labels` overrides `label_file`.
    pub fn container_labels(&mut self, service: &View<'a>) -> BTreeMap<String, String> {
        let mut labels = BTreeMap::new();
        for item in self.report.list_items(service, "label_file") {
            let entries = self.read_variables(&item, true, Some(""));
            let entries = self.report.ok_or_record(entries).unwrap_or_default();
            labels.extend(entries);
        }
        labels.extend(
            self.report.parse_field(service, "labels", View::string_map).unwrap_or_default(),
        );
        labels
    }
}

/// Converts a parsed `.env` file. A name without a value is resolved with `lookup`.
fn from_dotenv(file: Dotenv, lookup: impl Fn(&str) -> Option<String>) -> EnvFile {
    let resolve = |(name, value): (String, Option<String>)| {
        let value = value.or_else(|| lookup(&name))?;
        Some((name, value))
    };
    let warnings = file.warnings.into_iter().map(|(line, text)| format!("line {line}: {text}"));
    EnvFile {
        variables: file.entries.into_iter().filter_map(resolve).collect(),
        warnings: warnings.collect(),
    }
}
