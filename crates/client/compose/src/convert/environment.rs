//! Conversion of environment variables and container labels. Values in the Compose file override
//! values from env files.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::SecretReference;
use swarm_template as template;

use super::Converter;
use super::variable_file::{Format, VariableFile};
use crate::diagnostic::Diagnostic;
use crate::files::Variables;
use crate::view::View;

const ENV_FILE_REMEDY: &str = "set \"format: compose\" for this file to read it like .env, or \
                               \"format: raw\" to keep the values as they are written";
/// The items of `label_file` have no `format`.
const LABEL_FILE_REMEDY: &str = "start the line with \"export\" to read the file like .env, or \
                                 move the label to labels";

impl<'a> Converter<'a> {
    /// Returns sorted `KEY=value` entries. A variable without a value is returned as `KEY`. Adds
    /// the variables of encrypted env files to `secrets`.
    pub fn environment(
        &mut self,
        service: &View<'a>,
        secrets: &mut Vec<SecretReference>,
    ) -> Vec<String> {
        let (from_files, mut encrypted) = self.env_files(service);
        let mut variables: BTreeMap<String, Option<String>> =
            from_files.into_iter().map(|(name, value)| (name, Some(value))).collect();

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
                self.context.lookup(&entry.key).cloned()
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
    fn env_files(&mut self, service: &View<'a>) -> (Variables, BTreeMap<String, SecretReference>) {
        let mut variables = Variables::new();
        let mut encrypted = BTreeMap::<String, _>::new();

        for (index, item) in self.report.list_items(service, "env_file").iter().enumerate() {
            match self.encrypted_env_file(service, item, index) {
                Ok(Some(references)) => {
                    variables.retain(|name, _| !references.contains_key(name));
                    encrypted.extend(references);
                }
                // The file is not encrypted.
                Ok(None) => {
                    let file = self.load_env_file(service, item, &variables);
                    for (name, value) in self.report.ok_or_record(file).unwrap_or_default() {
                        encrypted.remove(&name);
                        variables.insert(name, value);
                    }
                }
                Err(error) => self.report.errors.push(error),
            }
        }
        (variables, encrypted)
    }

    fn load_env_file(
        &mut self,
        service: &View<'a>,
        item: &View<'a>,
        earlier: &Variables,
    ) -> Result<Vec<(String, String)>, Diagnostic> {
        item.entries()?;
        let path = item.required("path")?;
        let required = item.parse_optional("required", View::boolean)?.unwrap_or(true);
        let format = match item.get("format") {
            Some(format) => format.choice(&[("raw", Format::Raw), ("compose", Format::Compose)])?,
            None => Format::Undeclared { remedy: ENV_FILE_REMEDY },
        };

        let fixed = &self.fixed_variables(service);
        let variables =
            self.read_variables(&VariableFile { path: &path, required, format, fixed, earlier })?;

        for (name, value) in &variables {
            template::check_value(value).map_err(|error| {
                path.error(format!("{}: {name}: {error}", path.str().unwrap_or_default()))
            })?;
        }
        Ok(variables)
    }

    /// Returns the variables that outrank the lines of the env files of `service` in references. As
    /// in Compose, these are the project's, and then those of the service's `environment`.
    fn fixed_variables(&mut self, service: &View<'a>) -> Variables {
        let mut variables = self.context.env.clone();
        for (entry, _) in self.report.map_entries(service, "environment") {
            if let Some(value) = entry.node.scalar() {
                variables.entry(entry.key.clone()).or_insert_with(|| value.to_owned());
            }
        }
        variables
    }

    /// Returns the container labels. `labels` overrides `label_file`.
    pub fn container_labels(&mut self, service: &View<'a>) -> BTreeMap<String, String> {
        let context = self.context;
        let mut labels = BTreeMap::new();
        for item in self.report.list_items(service, "label_file") {
            let entries = self.read_variables(&VariableFile {
                path: &item,
                required: true,
                format: Format::Undeclared { remedy: LABEL_FILE_REMEDY },
                fixed: &context.env,
                earlier: &labels,
            });
            labels.extend(self.report.ok_or_record(entries).unwrap_or_default());
        }
        labels.extend(self.report.field_or_default(service, "labels", View::string_map));
        labels
    }
}
