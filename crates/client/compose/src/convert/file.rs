//! Conversion of top-level secrets and configs and of service references to them.

use swarm_api::service::defaults;
use swarm_api::{
    ConfigReference, ConfigSpec, EnvTarget, FileTarget, SecretReference, SecretSpec, limits, name,
};
use swarm_template as template;

use super::{Converter, ExternalConflict, ObjectMeta, file_mode};
use crate::diagnostic::Diagnostic;
use crate::node::Entry;
use crate::stack::{StackConfig, StackSecret};
use crate::view::View;

/// The key of a secret whose data is the output of a command.
pub const COMMAND_KEY: &str = "x-command";

/// Properties that differ between secrets and configs.
struct FileKind {
    /// Name of the top-level section.
    section: &'static str,
    /// Keys that can provide the data. An object must set exactly one.
    source_keys: &'static [&'static str],
    /// Exclusive upper bound on the data size, in bytes.
    size_limit: usize,
}

const SECRET: FileKind = FileKind {
    section: "secrets",
    source_keys: &["file", "environment", COMMAND_KEY],
    size_limit: limits::SECRET_SIZE_LIMIT,
};
const CONFIG: FileKind = FileKind {
    section: "configs",
    source_keys: &["file", "environment", "content"],
    size_limit: limits::CONFIG_SIZE_LIMIT,
};

/// A top-level secret or config with its data.
struct LoadedObject {
    key: String,
    meta: ObjectMeta,
    /// Empty if the object is external, or if its data is invalid or was not provided.
    data: Vec<u8>,
    template_driver: String,
}

impl<'a> Converter<'a> {
    /// Returns all secrets with their data, sorted by key.
    pub fn secrets(&mut self) -> Vec<StackSecret> {
        let mut secrets = Vec::new();
        for LoadedObject { key, meta, data, template_driver } in self.load_objects(&SECRET) {
            let sops = match self.top_level_object(SECRET.section, &key) {
                Some(view) if !data.is_empty() => self.sops_source(&view, &data),
                _ => None,
            };
            let spec =
                SecretSpec { annotations: Some(meta.annotations()), data, template_driver, sops };
            secrets.push(StackSecret { key, name: meta.name, external: meta.external, spec });
        }

        secrets.sort_by(|a, b| a.key.cmp(&b.key));
        secrets
    }

    /// Returns all configs with their data, sorted by key.
    pub fn configs(&mut self) -> Vec<StackConfig> {
        let mut configs = Vec::new();
        for LoadedObject { key, meta, data, template_driver } in self.load_objects(&CONFIG) {
            let spec = ConfigSpec { annotations: Some(meta.annotations()), data, template_driver };
            configs.push(StackConfig { key, name: meta.name, external: meta.external, spec });
        }

        configs.sort_by(|a, b| a.key.cmp(&b.key));
        configs
    }

    fn load_objects(&mut self, kind: &FileKind) -> Vec<LoadedObject> {
        let mut objects = Vec::new();
        for (entry, view) in self.report.map_entries(&self.root.clone(), kind.section) {
            let mut creation_only_keys = kind.source_keys.to_vec();
            creation_only_keys.extend(["labels", "template_driver", "x-sops", "x-sops-extract"]);
            let meta =
                self.object_meta(entry, &view, &creation_only_keys, ExternalConflict::Ignore);

            self.check_name(entry, &view, &meta, name::validate_secret_or_config);
            let data = if meta.external { Vec::new() } else { self.load_data(kind, entry, &view) };
            let template_driver = self.template_driver(&view, meta.external, &data);
            objects.push(LoadedObject { key: entry.key.clone(), meta, data, template_driver });
        }
        objects
    }

    /// Returns `golang` if the data is a template, otherwise an empty string.
    fn template_driver(&mut self, view: &View<'a>, external: bool, data: &[u8]) -> String {
        if external {
            return String::new();
        }
        let Some(driver) = view.get("template_driver") else { return String::new() };

        if self.report.ok_or_record(driver.choice(&[(template::DRIVER, ())])).is_some()
            && let Err(error) = template::check_data(data)
        {
            self.report.errors.push(driver.error(format!("invalid template: {error}")));
        }
        template::DRIVER.to_owned()
    }

    fn load_data(&mut self, kind: &FileKind, entry: &Entry, view: &View<'a>) -> Vec<u8> {
        let sources: Vec<&str> = kind
            .source_keys
            .iter()
            .copied()
            .filter(|key| view.get_even_if_empty(key).is_some())
            .collect();
        let [source] = sources.as_slice() else {
            let message =
                format!("expected exactly one of {}, external", kind.source_keys.join(", "));
            self.report_error(entry, view, message);
            return Vec::new();
        };

        let Some(value) = view.get_even_if_empty(source) else { return Vec::new() };
        if self.is_omitted(source, &value) {
            let name = match *source {
                COMMAND_KEY => "the output of the command",
                _ => value.str().unwrap_or_default(),
            };
            let message = format!("{name} was not provided, so the current data is kept");
            self.report.warn(&value.node.position, &value.path, message);
            return Vec::new();
        }

        let data = self.read_data(kind, source, &value);
        self.report.ok_or_record(data).unwrap_or_default()
    }

    /// Returns whether the data that `view` names is missing from a partial project.
    fn is_omitted(&self, source: &str, view: &View<'a>) -> bool {
        let Ok(name) = view.str() else { return false };
        self.context.access.may_omit_data()
            && match source {
                "file" => !self.context.access.exists(&self.context.resolve_path(name)),
                "environment" => self.context.variable(name, &view.node.position).is_none(),
                COMMAND_KEY => true,
                _ => false,
            }
    }

    fn read_data(
        &self,
        kind: &FileKind,
        source: &str,
        view: &View<'a>,
    ) -> Result<Vec<u8>, Diagnostic> {
        let text = view.str()?;
        let data = match source {
            "file" => {
                let path = self.context.resolve_path(text);
                self.context.read_bytes(&path, kind.size_limit).map_err(|error| {
                    view.error(format!("failed to read {}: {error}", path.display()))
                })?
            }
            "environment" => match self.context.variable(text, &view.node.position) {
                Some(value) => value.clone().into_bytes(),
                None => return Err(view.error(format!("variable {text} is not set"))),
            },
            COMMAND_KEY => {
                let dir = &self.context.base_dir;
                let output = self.context.access.run(text, dir, kind.size_limit);
                without_line_end(&output.map_err(|error| view.error(error))?).to_vec()
            }
            // `content` holds the data itself.
            _ => text.as_bytes().to_vec(),
        };

        if (1..kind.size_limit).contains(&data.len()) {
            Ok(data)
        } else {
            Err(view.error(format!(
                "invalid data size of {} bytes: must be larger than 0 and less than {}",
                data.len(),
                kind.size_limit
            )))
        }
    }

    /// Returns the service's secret references, sorted by file name.
    pub fn secret_references(&mut self, service: &View<'a>) -> Vec<SecretReference> {
        self.references(service, &SECRET)
            .into_iter()
            .map(|(secret_name, file)| {
                let mut secret =
                    SecretReference { secret_name, file: Some(file), ..Default::default() };
                // `reference` encodes an `x-env` target as a file name.
                secret.decode_env_target();
                secret
            })
            .collect()
    }

    /// Returns the service's config references, sorted by file name.
    pub fn config_references(&mut self, service: &View<'a>) -> Vec<ConfigReference> {
        self.references(service, &CONFIG)
            .into_iter()
            .map(|(config_name, file)| ConfigReference {
                config_id: String::new(),
                config_name,
                file: Some(file),
            })
            .collect()
    }

    fn references(&mut self, service: &View<'a>, kind: &FileKind) -> Vec<(String, FileTarget)> {
        let mut references: Vec<(String, FileTarget)> = Vec::new();
        for item in self.report.list_items(service, kind.section) {
            let reference = self.reference(&item, kind);
            let Some((name, file)) = self.report.ok_or_record(reference) else { continue };
            if references.iter().any(|(_, other)| other.name == file.name) {
                let message = format!("duplicate target \"{}\"", file.name);
                self.report.errors.push(item.error(message));
            }
            references.push((name, file));
        }
        references.sort_by(|a, b| a.1.name.cmp(&b.1.name));
        references
    }

    /// Returns the name of the secret or config `key` in the top-level `section`. Errors are
    /// reported at `source`.
    pub fn object_name(
        &self,
        section: &str,
        key: &str,
        source: &View<'a>,
    ) -> Result<String, Diagnostic> {
        let singular = section.trim_end_matches('s');
        let object = self.top_level_object(section, key);
        let object = object.ok_or_else(|| {
            let hint = format!("declare it in the top-level {section} section");
            source.error(format!("undefined {singular} \"{key}\": {hint}"))
        })?;

        let explicit_name = object.parse_optional("name", View::string)?;
        let external = object.parse_or_default("external", View::boolean)?;
        Ok(if external {
            explicit_name.unwrap_or_else(|| key.to_owned())
        } else {
            super::scoped_name(self.stack, key, explicit_name.as_deref())
        })
    }

    fn reference(
        &mut self,
        item: &View<'a>,
        kind: &FileKind,
    ) -> Result<(String, FileTarget), Diagnostic> {
        item.entries()?;
        let source = item.required("source")?;
        let key = source.str()?;
        let name = self.object_name(kind.section, key, &source)?;

        if kind.section == SECRET.section
            && let Some(variable) = item.get("x-env")
        {
            let target = env_target(item, &variable)?.to_file_name();
            return Ok((name, FileTarget { name: target, ..FileTarget::default() }));
        }

        let target = self.report.parse_field(item, "target", View::string);
        let mode = self.report.parse_field(item, "mode", file_mode::parse);
        let uid = self.report.parse_field(item, "uid", View::string);
        let gid = self.report.parse_field(item, "gid", View::string);
        // As in Docker, the file is named after the key and owned by root by default.
        let file = FileTarget {
            name: target.unwrap_or_else(|| key.to_owned()),
            uid: uid.unwrap_or_else(|| "0".into()),
            gid: gid.unwrap_or_else(|| "0".into()),
            mode: mode.unwrap_or(defaults::FILE_MODE),
        };
        file_mode::report_if_decimal(item, self.report);
        Ok((name, file))
    }
}

/// Removes the line end that a command prints after a password. A key of several lines needs its last
/// line end, and binary data can end with any byte.
fn without_line_end(output: &[u8]) -> &[u8] {
    let Ok(text) = str::from_utf8(output) else { return output };
    let mut lines = text.lines();
    match (lines.next(), lines.next()) {
        (Some(only), None) => only.as_bytes(),
        _ => output,
    }
}

/// Parses the `x-env` key of the secret reference `item`.
fn env_target(item: &View<'_>, variable: &View<'_>) -> Result<EnvTarget, Diagnostic> {
    if let Some(other) = ["target", "uid", "gid", "mode"].into_iter().find_map(|key| item.get(key))
    {
        return Err(
            other.error("cannot be used with x-env: list the secret again to also mount it")
        );
    }

    let target = EnvTarget { name: variable.string()?, from_dotenv: false };
    target.check_name().map_err(|error| variable.error(error))?;
    Ok(target)
}
