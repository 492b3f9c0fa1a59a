//! Replaces the bind mounts of relative paths, which no node has. Dokploy keeps the Compose file in
//! the directory `code`, and the template's files in `files` next to it.
//!
//! A file becomes a config. A directory becomes a named volume with the configs of its files on top,
//! or a tmpfs if it has files and no service writes to it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};
use swarm_compose::volume::parse_short;

use crate::Notes;
use crate::definition::Definition;
use crate::error::RenderError;
use crate::tree::{self, Object};
use crate::variables::Variables;

/// Files that templates mount to get the node's time zone, which is not worth host access.
const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];
/// Maximum length of a key without its number. The name of a config also contains the stack's.
const MAX_KEY_LEN: usize = 24;

/// The contents of the template's files, by location.
pub struct Files(BTreeMap<String, String>);

impl Files {
    pub fn new(
        definition: &Definition,
        variables: &mut Variables<'_>,
    ) -> Result<Self, RenderError> {
        let mut files = BTreeMap::new();
        for (path, content) in &definition.files {
            // Such an entry only creates a directory.
            if path.is_empty() || path.ends_with('/') {
                continue;
            }

            let path = variables.expand(path, "file")?;
            let location = locate(&format!("../files/{path}"));
            let location = location.filter(|location| location.starts_with("files/"));
            let outside = || RenderError::Definition(format!("{path} is outside the template"));
            files.insert(location.ok_or_else(outside)?, variables.expand(content, &path)?);
        }
        Ok(Self(files))
    }

    /// Returns the contents at a path in the Compose file.
    pub fn read(&self, path: &str) -> Option<&str> {
        self.0.get(&locate(path)?).map(String::as_str)
    }
}

/// Resolves a path in the Compose file to a location such as `files/app.conf`. Returns `None` if the
/// path is absolute or leaves the template.
pub fn locate(path: &str) -> Option<String> {
    if path.starts_with(['/', '~']) {
        return None;
    }

    let mut components = vec!["code"];
    for component in path.split('/') {
        match component {
            "" | "." => {}
            ".." => components.truncate(components.len().checked_sub(1)?),
            name => components.push(name),
        }
    }
    (!components.is_empty()).then(|| components.join("/"))
}

/// Returns the definition of a config.
pub fn config(content: &str) -> Object {
    // The data of a config cannot be empty.
    let content = if content.is_empty() { "\n" } else { content };
    Object::from_iter([("content".to_owned(), content.into())])
}

/// An item of a service's `volumes`.
struct Mount {
    source: String,
    target: String,
    is_read_only: bool,
}

impl Mount {
    fn parse(item: &Value) -> Option<Self> {
        if let Some(text) = item.as_str() {
            let volume = parse_short(text).ok()?;
            let is_read_only = volume.read_only;
            return Some(Self { source: volume.source, target: volume.target, is_read_only });
        }

        let field = |key: &str| item.get(key).and_then(Value::as_str).map(str::to_owned);
        let is_read_only = item.get("read_only") == Some(&Value::Bool(true));
        Some(Self { source: field("source")?, target: field("target")?, is_read_only })
    }

    fn is_relative(&self) -> bool {
        self.source.starts_with('.')
    }
}

/// The keys of a top-level section.
struct Keys {
    /// Includes those of the template itself.
    taken: BTreeSet<String>,
    /// The added keys, by location.
    added: BTreeMap<String, String>,
}

impl Keys {
    fn new(root: &Object, section: &str) -> Self {
        let existing = root.get(section).and_then(Value::as_object).into_iter().flatten();
        Self { taken: existing.map(|(key, _)| key.clone()).collect(), added: BTreeMap::new() }
    }

    /// Returns the key for a location, which is derived from its last component.
    fn get_or_add(&mut self, location: &str) -> String {
        if let Some(key) = self.added.get(location) {
            return key.clone();
        }

        let mut name = tree::slug(location.rsplit('/').next().unwrap_or_default(), "-");
        name.truncate(MAX_KEY_LEN);
        // In the short syntax, a single letter would be a drive of Windows.
        let name = if name.len() < 2 { "data" } else { name.trim_end_matches('-') };

        let key = tree::unique_name(name, '-', |key| self.taken.contains(key));
        self.taken.insert(key.clone());
        self.added.insert(location.to_owned(), key.clone());
        key
    }
}

struct Converter<'a> {
    files: &'a Files,
    /// The locations that any service mounts for writing.
    writable: BTreeSet<String>,
    volumes: Keys,
    configs: Keys,
    notes: &'a mut Notes,
}

/// Converts the mounts of all services, and declares their volumes and configs.
pub fn convert(root: &mut Object, files: &Files, notes: &mut Notes) -> Result<(), RenderError> {
    let (volumes, configs) = (Keys::new(root, "volumes"), Keys::new(root, "configs"));
    let writable = writable_locations(root);
    let mut converter = Converter { files, writable, volumes, configs, notes };
    for (name, service) in tree::objects_mut(root, "services") {
        converter.service(name, service)?;
    }

    let volumes = converter.volumes.added.into_values().map(|key| (key, Value::Null));
    tree::extend_map(root, "volumes", volumes.collect());

    let mut configs = Object::new();
    for (location, key) in converter.configs.added {
        let content = files.0.get(&location).map_or("", String::as_str);
        configs.insert(key, Value::Object(config(content)));
    }
    tree::extend_map(root, "configs", configs);
    Ok(())
}

fn writable_locations(root: &mut Object) -> BTreeSet<String> {
    let mut locations = BTreeSet::new();
    for (_, service) in tree::objects_mut(root, "services") {
        let items = service.get("volumes").and_then(Value::as_array).into_iter().flatten();
        let mounts = items.filter_map(Mount::parse);
        let writable = mounts.filter(|mount| mount.is_relative() && !mount.is_read_only);
        locations.extend(writable.filter_map(|mount| locate(&mount.source)));
    }
    locations
}

impl Converter<'_> {
    fn service(&mut self, name: &str, service: &mut Object) -> Result<(), RenderError> {
        let path = format!("services.{name}.volumes");
        let mut volumes = Vec::new();
        // The keys of the configs, by target.
        let mut files = BTreeMap::new();

        for item in tree::take_items(service, "volumes") {
            match Mount::parse(&item) {
                Some(mount) if TIME_ZONE_FILES.contains(&mount.source.as_str()) => {
                    let note = "the mount of the node's time zone was removed: set TZ instead";
                    self.notes.insert(format!("{path}: {note}"));
                }
                Some(mount) if mount.is_relative() => {
                    volumes.extend(self.relative_mount(&path, &mount, &mut files)?);
                }
                _ => volumes.push(item),
            }
        }
        tree::put_items(service, "volumes", volumes);

        let mut configs = tree::take_items(service, "configs");
        configs.extend(files.iter().map(|(target, key)| json!({"source": key, "target": target})));
        tree::put_items(service, "configs", configs);
        Ok(())
    }

    /// Adds the configs of `mount` to `files`. Returns the item that replaces a directory.
    fn relative_mount(
        &mut self,
        path: &str,
        mount: &Mount,
        files: &mut BTreeMap<String, String>,
    ) -> Result<Option<Value>, RenderError> {
        let Mount { source, target, is_read_only } = mount;
        let Some(location) = locate(source) else {
            return Err(RenderError::unsupported(
                path,
                format!("{source} is outside the template"),
            ));
        };

        let mut has_files = false;
        for file in self.files.0.keys() {
            let rest = file.strip_prefix(&location);
            let Some(rest) = rest.filter(|rest| rest.is_empty() || rest.starts_with('/')) else {
                continue;
            };

            let file_target = format!("{}{rest}", target.trim_end_matches('/'));
            if !is_read_only {
                let note = "is a config, so the application cannot write to it";
                self.notes.insert(format!("{path}: {file_target} {note}"));
            }
            files.insert(file_target, self.configs.get_or_add(file));
            has_files = true;
        }

        if self.files.0.contains_key(&location) {
            return Ok(None);
        }
        // Like the bind mount, the tmpfs hides the files of the image.
        if has_files && !self.writable.contains(&location) {
            return Ok(Some(json!({"type": "tmpfs", "target": target})));
        }

        // The mount points of configs cannot be created in a read-only volume.
        let options = if has_files {
            ":nocopy"
        } else if *is_read_only {
            ":ro"
        } else {
            ""
        };
        let key = self.volume(path, &location)?;
        Ok(Some(format!("{key}:{target}{options}").into()))
    }

    fn volume(&mut self, path: &str, location: &str) -> Result<String, RenderError> {
        let is_nested = |other: &&String| {
            let (this, other) = (Path::new(location), Path::new(other.as_str()));
            this != other && (this.starts_with(other) || other.starts_with(this))
        };
        if let Some(other) = self.volumes.added.keys().find(is_nested) {
            let reason = format!("{location} and {other} overlap, so they cannot become volumes");
            return Err(RenderError::unsupported(path, reason));
        }
        Ok(self.volumes.get_or_add(location))
    }
}
