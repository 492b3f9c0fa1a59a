//! Secrets and configs: their own sections, and the references of services.

use swarm_api::{
    ConfigReference, ConfigSpec, FileTarget, SecretReference, SecretSpec, defaults, limits, name,
    template,
};

use super::{Beside, Converter, Named, mode};
use crate::node::Entry;
use crate::problem::Problem;
use crate::stack::{StackConfig, StackSecret};
use crate::view::View;

/// Differences between secrets and configs.
struct Kind {
    /// Its section.
    section: &'static str,
    /// The keys that name its data; an object has one of them.
    origins: &'static [&'static str],
    /// The data has fewer bytes than this.
    limit: usize,
}

const SECRET: Kind =
    Kind { section: "secrets", origins: &["file", "environment"], limit: limits::SECRET_BYTES };
const CONFIG: Kind = Kind {
    section: "configs",
    origins: &["file", "environment", "content"],
    limit: limits::CONFIG_BYTES,
};

impl<'a> Converter<'a> {
    /// All secrets with their data, sorted by key.
    pub fn secrets(&mut self) -> Vec<StackSecret> {
        let mut secrets: Vec<_> = self
            .objects(&SECRET)
            .into_iter()
            .map(|(key, named, data, template_driver)| {
                let annotations = Some(named.annotations());
                let spec = SecretSpec { annotations, data, template_driver };
                StackSecret { key, name: named.name, external: named.external, spec }
            })
            .collect();
        secrets.sort_by(|a, b| a.key.cmp(&b.key));
        secrets
    }

    /// All configs with their data, sorted by key.
    pub fn configs(&mut self) -> Vec<StackConfig> {
        let mut configs: Vec<_> = self
            .objects(&CONFIG)
            .into_iter()
            .map(|(key, named, data, template_driver)| {
                let annotations = Some(named.annotations());
                let spec = ConfigSpec { annotations, data, template_driver };
                StackConfig { key, name: named.name, external: named.external, spec }
            })
            .collect();
        configs.sort_by(|a, b| a.key.cmp(&b.key));
        configs
    }

    /// All objects of this kind, with their data and the driver that fills in templates.
    fn objects(&mut self, kind: &Kind) -> Vec<(String, Named, Vec<u8>, String)> {
        let mut objects = Vec::new();
        for (entry, view) in self.report.map(&self.root.clone(), kind.section) {
            let mut own = kind.origins.to_vec();
            own.extend(["labels", "template_driver"]);
            let named = self.named(entry, &view, &own, Beside::Ignored);
            self.check_name(entry, &view, &named, name::file);
            let data = if named.external { Vec::new() } else { self.data(kind, entry, &view) };
            let driver = self.template_driver(&view, named.external, &data);
            objects.push((entry.key.clone(), named, data, driver));
        }
        objects
    }

    /// `golang`, or nothing where the data is no template.
    fn template_driver(&mut self, view: &View<'a>, external: bool, data: &[u8]) -> String {
        let driver = view.get("template_driver").filter(|_| !external);
        let Some(driver) = driver else { return String::new() };
        if self.report.keep(driver.choice(&[(template::DRIVER, ())])).is_some()
            && let Err(error) = template::check_data(data)
        {
            self.report.problems.push(driver.problem(format!("the data is no template: {error}")));
        }
        template::DRIVER.to_owned()
    }

    fn data(&mut self, kind: &Kind, entry: &Entry, view: &View<'a>) -> Vec<u8> {
        let origins: Vec<&str> =
            kind.origins.iter().copied().filter(|key| view.get(key).is_some()).collect();
        let [origin] = origins.as_slice() else {
            let message = format!("want exactly one of {}, external", kind.origins.join(", "));
            self.wrong(entry, view, message);
            return Vec::new();
        };
        let read = |origin_view: &View<'a>| self.read(kind, origin, origin_view);
        let data = view.get(origin).map(|view| read(&view));
        data.and_then(|data| self.report.keep(data)).unwrap_or_default()
    }

    fn read(&self, kind: &Kind, origin: &str, view: &View<'a>) -> Result<Vec<u8>, Problem> {
        let text = view.str()?;
        let data = match origin {
            "file" => {
                let path = self.place.path(text);
                self.place.read_bytes(&path, kind.limit).map_err(|error| {
                    view.problem(format!("cannot read {}: {error}", path.display()))
                })?
            }
            "environment" => match self.place.env.get(text) {
                Some(value) => value.clone().into_bytes(),
                None => return Err(view.problem(format!("the variable {text} is not set"))),
            },
            _ => text.as_bytes().to_vec(),
        };
        if (1..kind.limit).contains(&data.len()) {
            Ok(data)
        } else {
            Err(view.problem(format!(
                "the data has {} bytes: must be larger than 0 and less than {}",
                data.len(),
                kind.limit
            )))
        }
    }

    /// A service's secrets, sorted by file name.
    pub fn secret_references(&mut self, service: &View<'a>) -> Vec<SecretReference> {
        self.references(service, &SECRET)
            .into_iter()
            .map(|(secret_name, file)| SecretReference {
                secret_id: String::new(),
                secret_name,
                file: Some(file),
            })
            .collect()
    }

    /// A service's configs, sorted by file name.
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

    fn references(&mut self, service: &View<'a>, kind: &Kind) -> Vec<(String, FileTarget)> {
        let mut references: Vec<(String, FileTarget)> = Vec::new();
        for item in self.report.list(service, kind.section) {
            let reference = self.reference(&item, kind);
            let Some((name, file)) = self.report.keep(reference) else { continue };
            if references.iter().any(|(_, other)| other.name == file.name) {
                let message = format!("two of them have the target \"{}\"", file.name);
                self.report.problems.push(item.problem(message));
            }
            references.push((name, file));
        }
        references.sort_by(|a, b| a.1.name.cmp(&b.1.name));
        references
    }

    fn reference(&mut self, item: &View<'a>, kind: &Kind) -> Result<(String, FileTarget), Problem> {
        item.entries()?;
        let source = item.get("source").ok_or_else(|| item.problem("source is required"))?;
        let key = source.str()?;
        let singular = kind.section.trim_end_matches('s');
        let object = self.top(kind.section, key);
        let object = object.ok_or_else(|| {
            let remedy = format!("declare it under {} at the top", kind.section);
            source.problem(format!("undefined {singular} \"{key}\": {remedy}"))
        })?;
        let own = object.get("name").map(|name| name.text()).transpose()?;
        let external = object.get("external").map(|e| e.boolean()).transpose()?.unwrap_or(false);
        let name = if external {
            own.unwrap_or_else(|| key.to_owned())
        } else {
            super::scoped_name(self.stack, key, own.as_deref())
        };
        let target = self.report.field(item, "target", View::text);
        let mode = self.report.field(item, "mode", mode::parse);
        let mut owner =
            |key| self.report.field(item, key, View::text).unwrap_or_else(|| "0".into());
        let file = FileTarget {
            name: target.unwrap_or_else(|| key.to_owned()),
            uid: owner("uid"),
            gid: owner("gid"),
            mode: mode.unwrap_or(defaults::FILE_MODE),
        };
        mode::warn_if_decimal(item, self.report);
        Ok((name, file))
    }
}
