//! Reads and changes the everyday settings of a service in the text of its Compose file, for the
//! forms of the web UI. Values are not interpolated, so `${TAG}` stays `${TAG}`.
//!
//! An edit touches only the text of one value. The result is parsed again, and is rejected
//! unless that value is the only difference. For example, an edit below an anchor that another
//! service uses would change both services.

mod text;

use std::collections::BTreeMap;

use crate::convert::service_name;
use crate::diagnostic::Diagnostic;
use crate::node::{Node, Scalar, Value};
use crate::yaml::parse_documents;

/// Prefix of the settings that are environment variables, as in `environment.LOG_LEVEL`.
pub const ENVIRONMENT_PREFIX: &str = "environment.";

/// The places of each other setting within a service. The first is the default.
const PLACES: [(&str, &[&str]); 5] = [
    ("image", &["image"]),
    ("replicas", &["deploy.replicas", "scale"]),
    ("cpus", &["deploy.resources.limits.cpus", "cpus"]),
    ("memory", &["deploy.resources.limits.memory", "mem_limit"]),
    (
        "domain",
        &[
            "x-http",
            "x-http.host",
            "x-http.0",
            "x-http.0.host",
            "deploy.x-http",
            "deploy.x-http.host",
            "deploy.x-http.0",
            "deploy.x-http.0.host",
        ],
    ),
];

/// Values by name: `image`, `replicas`, `cpus`, `memory`, `domain` (of the first route), and the
/// environment variables. A setting that the file omits is absent.
pub type Settings = BTreeMap<String, String>;

/// The scalars of a document by path, with `None` for null. The key of a list item is its index, or
/// its name in an `environment` list.
type Leaves = BTreeMap<Vec<String>, Option<String>>;

/// The reason why a form cannot change a service.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("{0}")]
    Syntax(Diagnostic),
    #[error("the Compose files do not define service {0}: add the service in the editor")]
    Undefined(String),
    #[error(
        "service {0} is merged from several files or documents, or uses extends: change the \
         service in the editor"
    )]
    Merged(String),
    #[error(
        "cannot change only {setting} in {file}, for example because the value comes from a YAML \
         anchor: make this change in the editor"
    )]
    Ambiguous { setting: String, file: String },
}

/// The only Compose file that defines a service.
pub struct ServiceFile {
    /// File name.
    pub name: String,
    pub text: String,
    /// Key of the service in `services`.
    key: String,
    leaves: Leaves,
}

impl ServiceFile {
    /// Finds the definition of `service`, such as `shop_web`, among the texts of `files` by name.
    pub fn find(
        files: &BTreeMap<String, String>,
        stack: &str,
        service: &str,
    ) -> Result<Self, SettingsError> {
        let mut found = None;
        for (name, text) in files {
            let mut documents =
                parse_documents(&name.as_str().into(), text).map_err(SettingsError::Syntax)?;
            let leaves = leaves_of(&documents);
            let has_several = documents.len() > 1;

            let entries = documents.iter_mut().flat_map(|root| &*root.children_mut("services"));
            for entry in entries.filter(|entry| service_name(stack, &entry.key) == service) {
                if found.is_some() || has_several || entry.node.get("extends").is_some() {
                    return Err(SettingsError::Merged(service.to_owned()));
                }
                found = Some(Self {
                    name: name.clone(),
                    text: text.clone(),
                    key: entry.key.clone(),
                    leaves: leaves.clone(),
                });
            }
        }
        found.ok_or_else(|| SettingsError::Undefined(service.to_owned()))
    }

    /// Returns the settings. An environment variable without a value has an empty one.
    pub fn settings(&self) -> Settings {
        let mut settings = Settings::new();
        for (name, _) in PLACES {
            if let Some(Some(value)) = self.leaves.get(&self.path(name)) {
                settings.insert(name.to_owned(), value.clone());
            }
        }

        let environment = self.path_below(["environment"]);
        for (path, value) in &self.leaves {
            if let Some([name]) = path.strip_prefix(environment.as_slice()) {
                let value = value.clone().unwrap_or_default();
                settings.insert(format!("{ENVIRONMENT_PREFIX}{name}"), value);
            }
        }
        settings
    }

    /// Edits the text so that the service has the settings `wanted`, and no others.
    pub fn change(&mut self, wanted: &Settings) -> Result<(), SettingsError> {
        // Additions come first, so that a renamed variable does not leave its section empty.
        let current = self.settings();
        for (name, value) in wanted {
            if current.get(name) != Some(value) {
                self.set(name, Some(value))?;
            }
        }
        for name in current.keys().filter(|name| !wanted.contains_key(*name)) {
            self.set(name, None)?;
        }
        Ok(())
    }

    /// Sets or removes one setting, and verifies the result.
    fn set(&mut self, setting: &str, value: Option<&str>) -> Result<(), SettingsError> {
        let mut path = self.path(setting);
        // A route cannot exist without its host.
        if setting == "domain" && value.is_none() {
            path.pop_if(|key| key == "host");
        }

        let mut expected = self.leaves.clone();
        expected.retain(|other, _| !other.starts_with(&path) && !path.starts_with(other));
        expected.extend(value.map(|value| (path.clone(), Some(value.to_owned()))));

        let is_number = ["replicas", "cpus", "memory"].contains(&setting);
        let scalar = value.map(|value| Scalar { text: value.to_owned(), quoted: !is_number });
        let edited = text::edit(&self.text, &path, scalar.as_ref()).filter(|text| {
            let documents = parse_documents(&self.name.as_str().into(), text);
            documents.is_ok_and(|documents| leaves_of(&documents) == expected)
        });

        self.text = edited.ok_or_else(|| SettingsError::Ambiguous {
            setting: setting.to_owned(),
            file: self.name.clone(),
        })?;
        self.leaves = expected;
        Ok(())
    }

    /// Returns the path at which the file has `setting`, or else its default place.
    fn path(&self, setting: &str) -> Vec<String> {
        let Some((_, places)) = PLACES.iter().find(|(name, _)| *name == setting) else {
            let name = setting.strip_prefix(ENVIRONMENT_PREFIX).unwrap_or(setting);
            return self.path_below(["environment", name]);
        };

        let mut paths = places.iter().map(|place| self.path_below(place.split('.')));
        let default = paths.next().unwrap_or_default();
        paths.find(|path| self.leaves.contains_key(path)).unwrap_or(default)
    }

    fn path_below<'a>(&'a self, keys: impl IntoIterator<Item = &'a str>) -> Vec<String> {
        ["services", self.key.as_str()].into_iter().chain(keys).map(str::to_owned).collect()
    }
}

fn leaves_of(documents: &[Node]) -> Leaves {
    let mut leaves = Leaves::new();
    for document in documents {
        add_leaves(document, &[], &mut leaves);
    }
    leaves
}

fn add_leaves(node: &Node, path: &[String], leaves: &mut Leaves) {
    let child = |key: &str| [path, &[key.to_owned()]].concat();
    match &node.value {
        Value::Null | Value::Scalar(_) => {
            leaves.insert(path.to_vec(), node.scalar().map(str::to_owned));
        }
        Value::Map(entries) => {
            for entry in entries {
                add_leaves(&entry.node, &child(&entry.key), leaves);
            }
        }
        Value::List(items) if path.last().is_some_and(|key| key == "environment") => {
            for item in items.iter().filter_map(Node::scalar) {
                let (name, value) = split_variable(item);
                leaves.insert(child(name), value.map(str::to_owned));
            }
        }
        Value::List(items) => {
            for (index, item) in items.iter().enumerate() {
                add_leaves(item, &child(&index.to_string()), leaves);
            }
        }
    }
}

/// Splits an item of an `environment` list, which is `NAME=VALUE` or `NAME`.
fn split_variable(item: &str) -> (&str, Option<&str>) {
    item.split_once('=').map_or((item, None), |(name, value)| (name, Some(value)))
}

#[cfg(test)]
mod tests;
