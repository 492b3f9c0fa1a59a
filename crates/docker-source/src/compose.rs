//! Writes the Compose file of a stack whose specs came from Docker.
//!
//! The file is loaded again, and a comment lists the fields in which the result differs from the
//! specs. That keeps the list correct when either the loader or this module changes.

mod service;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use swarm_api::stack::{IMAGE_LABEL, NAMESPACE_LABEL};
use swarm_api::{ComposeFile, Driver, MigratedService, Mount, NetworkSpec, ServiceSpec};
use swarm_compose::{LoadOptions, effective_capabilities};
use swarm_spec::spec_diff;

/// The top-level sections that the services refer to.
#[derive(Default)]
struct Project<'a> {
    stack: &'a str,
    /// The networks that the file creates. All others are external.
    own_networks: Vec<&'a NetworkSpec>,
    networks: Map<String, Value>,
    volumes: Map<String, Value>,
    secrets: Map<String, Value>,
    configs: Map<String, Value>,
}

/// Returns the text of the file, or an empty string if there are no services.
pub fn export(stack: &str, services: &[MigratedService], networks: &[NetworkSpec]) -> String {
    let specs: Vec<&ServiceSpec> = services.iter().filter_map(|s| s.spec.as_ref()).collect();
    if specs.is_empty() {
        return String::new();
    }

    let own_networks = networks.iter().filter(|spec| {
        swarm_api::stack::namespace(spec.annotations.as_ref()) == stack
            && Driver::from_spec(Some(spec)) == Driver::Overlay
    });
    let mut project = Project { stack, own_networks: own_networks.collect(), ..Project::default() };
    let mut entries = Map::new();
    for spec in &specs {
        let key = project.key(spec.name());
        let entry = service::export(&mut project, &key, spec);
        entries.insert(key, entry);
    }

    let mut document = without_empty(json!({
        "services": entries,
        "networks": project.networks,
        "volumes": project.volumes,
        "secrets": project.secrets,
        "configs": project.configs,
    }));
    escape_dollar_signs(&mut document);
    let yaml = swarm_compose::to_yaml(&document);

    let mut text = format!("# Stack {}, as it ran on Docker Swarm.\n", single_line(stack));
    for note in project.differences(&yaml, &specs) {
        text += &format!("# {}\n", single_line(&note));
    }
    text + &yaml
}

impl Project<'_> {
    /// Returns the key of an object, which is its name without the stack's prefix.
    fn key(&self, name: &str) -> String {
        let key = name.strip_prefix(&format!("{}_", self.stack)).unwrap_or(name);
        key.replace(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c), "")
    }

    /// Declares a network, and returns its key and whether it is external.
    fn declare_network(&mut self, name: &str) -> (String, bool) {
        let own = self.own_networks.iter().find_map(|spec| {
            let annotations = spec.annotations.as_ref()?;
            (annotations.name == name).then_some((spec, annotations))
        });
        let Some((spec, annotations)) = own else {
            return (declare_external(&mut self.networks, name), true);
        };

        let subnets = spec.ipam.iter().map(|config| {
            let (subnet, gateway) = (&config.subnet, &config.gateway);
            without_empty(
                json!({"subnet": subnet, "ip_range": config.ip_range, "gateway": gateway}),
            )
        });
        let definition = without_empty(json!({
            "name": name,
            "driver_opts": spec.driver_opts,
            "internal": spec.internal,
            "attachable": spec.attachable,
            "enable_ipv6": spec.ipv6,
            "ipam": without_empty(json!({"config": subnets.collect::<Value>()})),
            "labels": user_labels(&annotations.labels),
        }));
        let key = self.key(name);
        (declare(&mut self.networks, &key, definition), false)
    }

    /// Declares the named volume of a mount, and returns its key.
    fn declare_volume(&mut self, mount: &Mount) -> String {
        let has_definition = !mount.volume_labels.is_empty()
            || !mount.volume_driver.is_empty()
            || !mount.volume_driver_opts.is_empty();
        let definition = without_empty(json!({
            "name": mount.source,
            "external": !has_definition,
            "driver": mount.volume_driver,
            "driver_opts": mount.volume_driver_opts,
            "labels": user_labels(&mount.volume_labels),
        }));
        let key = self.key(&mount.source);
        declare(&mut self.volumes, &key, definition)
    }

    /// Describes what a deployment of `yaml` would change.
    fn differences(&self, yaml: &str, specs: &[&ServiceSpec]) -> Vec<String> {
        let file =
            ComposeFile { name: "compose.yaml".into(), text: yaml.into(), ..Default::default() };
        let name = Some(self.stack.to_owned());
        let options = LoadOptions { name, ..LoadOptions::from_sources(&[file]) };
        let loaded = match swarm_compose::load(&options) {
            Ok(loaded) => loaded,
            Err(errors) => {
                return vec![format!("Correct this file before you deploy it: {errors}")];
            }
        };

        let mut notes = Vec::new();
        for spec in specs {
            let (name, key) = (spec.name(), self.key(spec.name()));
            let Some(result) = loaded.services.iter().find(|service| service.key == key) else {
                continue;
            };

            let changes = spec_diff::diff(&normalize(spec, &key), &normalize(&result.spec, &key));
            let mut paths: BTreeSet<String> =
                changes.into_iter().map(|change| change.path).collect();
            if paths.remove("annotations.name") {
                let new_name = result.spec.name();
                notes.push(format!("This file creates service {new_name}: remove {name} first."));
            }
            notes.extend(paths.iter().map(|path| format!("Not expressed for {name}: {path}")));
        }

        for spec in self.own_networks.iter().copied() {
            let name = spec.annotations.as_ref().map_or("", |annotations| &annotations.name);
            let result = loaded.networks.iter().find(|network| network.name == name);
            let changes = result.into_iter().flat_map(|result| spec_diff::diff(spec, &result.spec));
            notes
                .extend(changes.map(|change| format!("Not expressed for {name}: {}", change.path)));
        }
        notes
    }
}

/// Adds a definition to a section, and returns its key, which is `key` unless that is taken.
fn declare(section: &mut Map<String, Value>, key: &str, definition: Value) -> String {
    let mut key = key.to_owned();
    while key.is_empty() || section.get(&key).is_some_and(|other| *other != definition) {
        key.push('_');
    }
    section.insert(key.clone(), definition);
    key
}

fn declare_external(section: &mut Map<String, Value>, name: &str) -> String {
    declare(section, name, json!({"name": name, "external": true}))
}

/// Returns the labels except for those that the loader adds.
fn user_labels(labels: &BTreeMap<String, String>) -> Value {
    let mut labels = labels.clone();
    labels.retain(|key, _| key != NAMESPACE_LABEL && key != IMAGE_LABEL);
    json!(labels)
}

/// Removes the fields of an object that have zero values, which are the defaults of most keys.
fn without_empty(mut object: Value) -> Value {
    let empty = [json!(null), json!(false), json!(0), json!(""), json!([]), json!({})];
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !empty.contains(value));
    }
    object
}

/// Protects the values from interpolation, which does not apply to keys.
fn escape_dollar_signs(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace('$', "$$"),
        Value::Array(items) => items.iter_mut().for_each(escape_dollar_signs),
        Value::Object(fields) => fields.values_mut().for_each(escape_dollar_signs),
        _ => {}
    }
}

fn single_line(text: &str) -> String {
    swarm_api::text::sanitize::escape_single_line(text).into_owned()
}

/// Removes the differences between specs that have no effect on their tasks. `key` is the service's
/// key in the file, which the loader adds as an alias.
fn normalize(spec: &ServiceSpec, key: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { legacy_networks: false, ..spec.clone() };
    spec.fill_defaults();
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    labels.retain(|key, _| key != NAMESPACE_LABEL && key != IMAGE_LABEL);
    let ports = &mut spec.endpoint.get_or_insert_default().ports;
    ports.sort_by_key(|port| (port.target, port.published, port.protocol, port.mode));

    let task = spec.task.get_or_insert_default();
    task.force_update = 0;
    // Docker's client derives the platforms from the image, as each deployment does.
    task.placement.get_or_insert_default().platforms.clear();
    for network in &mut task.networks {
        network.aliases.retain(|alias| alias != key);
    }

    let container = task.container.get_or_insert_default();
    container.labels.remove(NAMESPACE_LABEL);
    container.init.take_if(|init| !*init);
    (container.cap_add, container.cap_drop) =
        effective_capabilities(&container.cap_add, &container.cap_drop);
    container.ulimits.sort_by_key(|ulimit| ulimit.name.clone());
    container.secrets.sort_by_key(|secret| secret.file.clone().map(|file| file.name));
    container.configs.sort_by_key(|config| config.file.clone().map(|file| file.name));
    container.mounts.sort_by_key(|mount| mount.target.clone());
    for mount in &mut container.mounts {
        mount.volume_labels.remove(NAMESPACE_LABEL);
    }
    spec
}
