//! Builds the secret variables and the secret and config files of a task's container, expanding templates. Performs no I/O.

use std::collections::HashMap;
use std::path::PathBuf;

use swarm_api::{ContainerSpec, SecretReference, env_secret};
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
    /// Returns the secret files followed by the config files. Fails if a payload is missing, a template cannot be
    /// expanded, or a UID or GID is invalid.
    pub fn build(&self) -> Result<Vec<engine::SecretFile>, SpecError> {
        let values = self.template_values();
        let secrets = self.spec.secrets.iter().filter(|s| s.env.is_none()).map(|s| {
            let data = self.assignments.secrets.get(&s.secret_id);
            let data = self.expanded_data(&s.secret_id, data, &s.secret_name, &values)?;
            build_file(s.into(), data)
        });
        let configs = self.spec.configs.iter().map(|c| {
            let data = self.assignments.configs.get(&c.config_id);
            let data = self.expanded_data(&c.config_id, data, &c.config_name, &values)?;
            build_file(c.into(), data)
        });
        secrets.chain(configs).collect()
    }

    /// Returns the variables that secrets set. Fails if a payload is missing or cannot be the value of a variable.
    pub fn secret_env(&self) -> Result<engine::SecretEnv, SpecError> {
        let values = self.template_values();
        let mut payloads: HashMap<&str, Payload> = HashMap::new();
        for (secret, _) in env_secret::references(self.spec) {
            let (id, name) = (secret.secret_id.as_str(), &secret.secret_name);
            if !payloads.contains_key(id) {
                let data = self.assignments.secrets.get(id);
                let data = self.expanded_data(id, data, name, &values)?;
                let missing = || SpecError::MissingFile { kind: "secret", name: name.clone() };
                payloads.insert(id, data.ok_or_else(missing)?);
            }
        }
        let data = |secret: &SecretReference| {
            payloads.get(secret.secret_id.as_str()).map(|payload| payload.as_slice())
        };
        let variables = env_secret::resolve(self.spec, data)?;
        let entries = variables.into_iter().map(|(name, value)| [name, value].join("="));
        Ok(engine::SecretEnv(Zeroizing::new(entries.collect())))
    }

    /// Returns the data of a secret or config, expanded if it is a template.
    fn expanded_data(
        &self,
        id: &str,
        data: Option<&Payload>,
        name: &str,
        values: &TemplateValues<'_>,
    ) -> Result<Option<Payload>, SpecError> {
        let Some(data) = data.filter(|_| self.assignments.template_ids.contains(id)) else {
            return Ok(data.cloned());
        };
        let failed = |error| SpecError::FileTemplate { name: name.to_owned(), error };
        let text = std::str::from_utf8(data).map_err(|_| failed(TemplateError::InvalidUtf8))?;
        let expanded =
            self.expander.expand_file(text, &|source, key| values.get(&(source, key)).copied());
        Ok(Some(Payload::new(Zeroizing::new(expanded.map_err(failed)?.into_bytes()))))
    }

    /// Builds the value index. The last definition of a variable takes precedence.
    fn template_values(&self) -> TemplateValues<'a> {
        let (spec, assignments) = (self.spec, self.assignments);
        let env = self.env.iter().filter_map(|entry| entry.split_once('='));
        let env = env.map(|(name, value)| ((LookupSource::Env, name), value.as_bytes()));
        let secrets = spec.secrets.iter().filter_map(|secret| {
            let key = (LookupSource::Secret, secret.file.as_ref()?.name.as_str());
            Some((key, assignments.secrets.get(&secret.secret_id)?.as_slice()))
        });
        let configs = spec.configs.iter().filter_map(|config| {
            let key = (LookupSource::Config, config.file.as_ref()?.name.as_str());
            Some((key, assignments.configs.get(&config.config_id)?.as_slice()))
        });
        env.chain(secrets).chain(configs).collect()
    }
}

fn build_file(file: File<'_>, data: Option<Payload>) -> Result<engine::SecretFile, SpecError> {
    let data =
        data.ok_or_else(|| SpecError::MissingFile { kind: file.kind, name: file.name.to_owned() })?;
    let target = file.target.cloned().unwrap_or_default();
    let parse_id = |field: &'static str, text: &str| match text {
        "" => Ok(0),
        text => text.parse().map_err(|_| SpecError::Invalid { field, value: text.to_owned() }),
    };
    Ok(engine::SecretFile {
        target: PathBuf::from(file.path()),
        uid: parse_id("uid", &target.uid)?,
        gid: parse_id("gid", &target.gid)?,
        mode: target.mode,
        data: Zeroizing::new(data.to_vec()),
    })
}
