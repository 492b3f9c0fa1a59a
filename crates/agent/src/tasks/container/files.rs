//! Builds the secret variables and the secret and config files of a task's container, expanding
//! templates. Performs no I/O.

use std::collections::HashMap;
use std::path::PathBuf;

use swarm_api::container::env_secret;
use swarm_api::id::Id;
use swarm_api::{ConfigReference, ContainerSpec, Secret, SecretReference};
use swarm_engine::spec as engine;
use swarm_spec::file_target::File;
use swarm_template::{Expander, LookupSource, TemplateError};
use zeroize::Zeroizing;

use super::error::SpecError;
use crate::assignment::{Assignments, Payload};

/// Inputs for building the files.
pub struct FileBuilder<'a> {
    pub spec: &'a ContainerSpec,
    pub assignments: &'a Assignments,
    pub expander: &'a Expander<'a>,
    pub env: &'a [String],
}

/// Index of the values that templated files can refer to, by variable name or target.
type TemplateValues<'a> = HashMap<(LookupSource, &'a str), &'a [u8]>;

impl<'a> FileBuilder<'a> {
    /// Returns the secret files followed by the config files. Fails if a payload is missing, a
    /// template cannot be expanded, or a UID or GID is invalid.
    pub fn build(&self) -> Result<Vec<engine::SecretFile>, SpecError> {
        let values = self.template_values();
        let mut files = Vec::new();

        for secret in self.spec.secrets.iter().filter(|secret| secret.env.is_none()) {
            files.push(build_file(secret.into(), self.secret_data(secret, &values)?)?);
        }
        for config in &self.spec.configs {
            files.push(build_file(config.into(), self.config_data(config, &values)?)?);
        }

        Ok(files)
    }

    /// Returns the variables that secrets set. Fails if a payload is missing or cannot be the value
    /// of a variable.
    pub fn secret_env(&self) -> Result<engine::SecretEnv, SpecError> {
        let values = self.template_values();

        // Several variables may come from one secret, which is expanded only once.
        let mut payloads: HashMap<&Id<Secret>, Payload> = HashMap::new();
        for (secret, _) in env_secret::references(self.spec) {
            let id = secret.secret_id();
            if payloads.contains_key(id) {
                continue;
            }

            let Some(data) = self.secret_data(secret, &values)? else {
                return Err(SpecError::MissingFile {
                    kind: "secret",
                    name: secret.secret_name.clone(),
                });
            };
            payloads.insert(id, data);
        }

        let variables = env_secret::resolve(self.spec, |secret: &SecretReference| {
            payloads.get(secret.secret_id()).map(|payload| payload.as_slice())
        })?;
        let entries = variables.into_iter().map(|(name, value)| [name, value].join("="));
        Ok(engine::SecretEnv(Zeroizing::new(entries.collect())))
    }

    /// Returns the data of a secret, expanded if it is a template, or `None` if it is not assigned.
    fn secret_data(
        &self,
        secret: &SecretReference,
        values: &TemplateValues<'_>,
    ) -> Result<Option<Payload>, SpecError> {
        let id = secret.secret_id();
        match self.assignments.secrets.get(id) {
            Some(data) if self.assignments.secret_templates.contains(id) => {
                self.expand(data, &secret.secret_name, values).map(Some)
            }
            data => Ok(data.cloned()),
        }
    }

    /// Returns the data of a config, expanded if it is a template, or `None` if it is not assigned.
    fn config_data(
        &self,
        config: &ConfigReference,
        values: &TemplateValues<'_>,
    ) -> Result<Option<Payload>, SpecError> {
        let id = config.config_id();
        match self.assignments.configs.get(id) {
            Some(data) if self.assignments.config_templates.contains(id) => {
                self.expand(data, &config.config_name, values).map(Some)
            }
            data => Ok(data.cloned()),
        }
    }

    /// Expands the template `data` of the secret or config `name`.
    fn expand(
        &self,
        data: &Payload,
        name: &str,
        values: &TemplateValues<'_>,
    ) -> Result<Payload, SpecError> {
        let expanded = match std::str::from_utf8(data) {
            Ok(text) => {
                self.expander.expand_file(text, &|source, key| values.get(&(source, key)).copied())
            }
            Err(_) => Err(TemplateError::InvalidUtf8),
        };
        let expanded =
            expanded.map_err(|error| SpecError::FileTemplate { name: name.to_owned(), error })?;
        Ok(Payload::new(Zeroizing::new(expanded.into_bytes())))
    }

    /// Builds the value index. The last definition of a variable takes precedence.
    fn template_values(&self) -> TemplateValues<'a> {
        let mut values = TemplateValues::new();

        for (name, value) in self.env.iter().filter_map(|entry| entry.split_once('=')) {
            values.insert((LookupSource::Env, name), value.as_bytes());
        }
        for secret in &self.spec.secrets {
            if let Some(file) = &secret.file
                && let Some(data) = self.assignments.secrets.get(secret.secret_id())
            {
                values.insert((LookupSource::Secret, file.name.as_str()), data.as_slice());
            }
        }
        for config in &self.spec.configs {
            if let Some(file) = &config.file
                && let Some(data) = self.assignments.configs.get(config.config_id())
            {
                values.insert((LookupSource::Config, file.name.as_str()), data.as_slice());
            }
        }

        values
    }
}

fn build_file(file: File<'_>, data: Option<Payload>) -> Result<engine::SecretFile, SpecError> {
    let data =
        data.ok_or_else(|| SpecError::MissingFile { kind: file.kind, name: file.name.to_owned() })?;
    let target = file.target.cloned().unwrap_or_default();

    Ok(engine::SecretFile {
        target: PathBuf::from(file.path()),
        uid: parse_id("uid", &target.uid)?,
        gid: parse_id("gid", &target.gid)?,
        mode: target.mode,
        data: Zeroizing::new(data.to_vec()),
    })
}

/// Parses a UID or GID. An empty one means root.
fn parse_id(field: &'static str, text: &str) -> Result<u32, SpecError> {
    if text.is_empty() {
        return Ok(0);
    }
    text.parse().map_err(|_| SpecError::Invalid { field, value: text.to_owned() })
}
