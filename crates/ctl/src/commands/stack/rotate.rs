//! Rotates configs and secrets with data that changed since the last deployment. Stored data is immutable, so new data
//! is stored as a new version (`NAME-2`, `NAME-3`, ...). Services switch to it through a regular update, which can be
//! rolled back. The name in the Compose file does not change.

use std::collections::BTreeMap;

use anyhow::{Error, Result};
use swarm_api::object::Stored;
use swarm_api::{Annotations, ContainerSpec, Secret};
use swarm_compose::{Stack, StackSecret};
use tonic::Code;

use super::plan::ExistingObjects;
use super::requests;
use super::versions::{self, DeclaredNames};
use crate::client::Client;
use crate::dry_run::{self, Change};
use crate::error::DaemonError;

/// Maps original names to versioned names.
type RenameMap = BTreeMap<String, String>;

/// Points the stack at the config versions that match the data in the Compose file, allocating new versions as needed.
pub fn rotate_configs(stack: &mut Stack, existing: &ExistingObjects) {
    let mut renamed = RenameMap::new();
    let declared = DeclaredNames::new(stack.configs.iter().map(|config| &config.name));
    for config in stack.configs.iter_mut().filter(|c| !c.external) {
        let has_same_data = |stored: &swarm_api::Config| {
            stored.spec.as_ref().is_some_and(|spec| {
                let same_driver = spec.template_driver == config.spec.template_driver;
                spec.data == config.spec.data && same_driver
            })
        };
        let stored_versions = declared.versions(&existing.configs, &config.name);
        let matching = stored_versions
            .iter()
            .find(|(_, stored)| has_same_data(stored))
            .map(|(number, _)| *number);
        let number =
            matching.unwrap_or_else(|| declared.next_unused(&stored_versions, &config.name));
        rename_to_version(&mut renamed, &mut config.name, &mut config.spec.annotations, number);
    }
    for_each_container(stack, |container| {
        let names = container.configs.iter_mut().map(|reference| &mut reference.config_name);
        names.for_each(|name| apply_rename(&renamed, name));
    });
}

/// Like [`rotate_configs`], but for secrets.
///
/// Clients cannot read secret data, so a dry-run update asks the managers to compare the data. Only the newest version,
/// which the last deployment used, is compared. This takes one request per secret, regardless of the number of versions.
pub async fn rotate_secrets(
    client: &Client,
    stack: &mut Stack,
    existing: &ExistingObjects,
) -> Result<()> {
    let mut renamed = RenameMap::new();
    let declared = DeclaredNames::new(stack.secrets.iter().map(|secret| &secret.name));
    for secret in stack.secrets.iter_mut().filter(|s| !s.external) {
        let stored_versions = declared.versions(&existing.secrets, &secret.name);
        let number = match newest(&stored_versions) {
            Some((number, stored)) if has_same_data(client, stored, secret).await? => number,
            _ => declared.next_unused(&stored_versions, &secret.name),
        };
        rename_to_version(&mut renamed, &mut secret.name, &mut secret.spec.annotations, number);
    }
    for_each_container(stack, |container| {
        let names = container.secrets.iter_mut().map(|reference| &mut reference.secret_name);
        names.for_each(|name| apply_rename(&renamed, name));
    });
    Ok(())
}

/// Returns the most recently created version.
fn newest<'a>(versions: &BTreeMap<usize, &'a Secret>) -> Option<(usize, &'a Secret)> {
    let created = |secret: &Secret| secret.meta.as_ref().map_or(0, |meta| meta.created_index);
    versions
        .iter()
        .map(|(number, stored)| (*number, *stored))
        .max_by_key(|(_, stored)| created(stored))
}

/// Returns whether `stored` has the same data as `secret`. Secret data is immutable, so the managers reject a simulated
/// update with different data.
async fn has_same_data(client: &Client, stored: &Secret, secret: &StackSecret) -> Result<bool> {
    let mut candidate = secret.clone();
    stored.name().clone_into(&mut candidate.spec.annotations.get_or_insert_default().name);
    let update = Change::UpdateSecret(requests::update_secret(&candidate, stored));
    match dry_run::validate_change(client, update).await {
        Ok(()) => Ok(true),
        Err(error) if is_invalid_argument(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

fn is_invalid_argument(error: &Error) -> bool {
    error
        .downcast_ref::<DaemonError>()
        .is_some_and(|rejection| rejection.code == Code::InvalidArgument)
}

/// Changes `name` and the name in `annotations` to version `number`, and records the change in `renamed`.
fn rename_to_version(
    renamed: &mut RenameMap,
    name: &mut String,
    annotations: &mut Option<Annotations>,
    number: usize,
) {
    let new = versions::version_name(name, number);
    annotations.get_or_insert_default().name.clone_from(&new);
    renamed.insert(std::mem::replace(name, new.clone()), new);
}

fn apply_rename(renamed: &RenameMap, name: &mut String) {
    if let Some(new) = renamed.get(name) {
        name.clone_from(new);
    }
}

fn for_each_container(stack: &mut Stack, update: impl Fn(&mut ContainerSpec)) {
    let tasks = stack.services.iter_mut().filter_map(|service| service.spec.task.as_mut());
    tasks.filter_map(|task| task.container.as_mut()).for_each(update);
}

#[cfg(test)]
mod tests {
    use swarm_api::{Config, ConfigReference, ConfigSpec, Meta, ServiceSpec, TaskSpec};
    use swarm_compose::{StackConfig, StackService};

    use super::*;

    fn spec(name: &str, data: &str) -> ConfigSpec {
        let annotations = Some(Annotations { name: name.into(), ..Annotations::default() });
        ConfigSpec { annotations, data: data.into(), ..ConfigSpec::default() }
    }

    fn stack(data: &str) -> Stack {
        let reference = ConfigReference { config_name: "s_conf".into(), ..Default::default() };
        let container = ContainerSpec { configs: vec![reference], ..ContainerSpec::default() };
        let task = TaskSpec { container: Some(container), ..TaskSpec::default() };
        Stack {
            name: "s".into(),
            networks: Vec::new(),
            secrets: Vec::new(),
            configs: vec![StackConfig {
                key: "conf".into(),
                name: "s_conf".into(),
                external: false,
                spec: spec("s_conf", data),
            }],
            services: vec![StackService {
                key: "web".into(),
                spec: ServiceSpec { task: Some(task), ..ServiceSpec::default() },
                build: None,
            }],
            positions: BTreeMap::new(),
            warnings: Vec::new(),
        }
    }

    #[test]
    fn newest_version_is_selected_by_creation_index() {
        let secret = |created_index| Secret {
            meta: Some(Meta { created_index, ..Meta::default() }),
            ..Secret::default()
        };
        // Version number 1 was reused for the most recent secret.
        let (last, first, second) = (secret(30), secret(10), secret(20));
        let versions = BTreeMap::from([(1, &last), (2, &first), (3, &second)]);
        assert_eq!(newest(&versions), Some((1, &last)));
        assert_eq!(newest(&BTreeMap::new()), None);
    }

    #[test]
    fn changed_data_creates_version_and_updates_references() {
        let stored = |name, data| Config { spec: Some(spec(name, data)), ..Config::default() };
        let configs = vec![stored("s_conf", "one"), stored("s_conf-2", "two")];
        let existing = ExistingObjects { configs, ..ExistingObjects::default() };
        for (data, expected) in [("one", "s_conf"), ("two", "s_conf-2"), ("three", "s_conf-3")] {
            let mut stack = stack(data);
            super::rotate_configs(&mut stack, &existing);
            assert_eq!(stack.configs[0].name, expected);
            assert_eq!(stack.configs[0].spec.annotations.as_ref().unwrap().name, expected);
            let task = stack.services[0].spec.task.as_ref().unwrap();
            assert_eq!(task.container.as_ref().unwrap().configs[0].config_name, expected);
        }
        // The version in use keeps its name after the unused first version is removed.
        let existing = ExistingObjects {
            configs: existing.configs[1..].to_vec(),
            ..ExistingObjects::default()
        };
        let mut after_gc = stack("two");
        super::rotate_configs(&mut after_gc, &existing);
        assert_eq!(after_gc.configs[0].name, "s_conf-2");
        let mut first = stack("one");
        super::rotate_configs(&mut first, &ExistingObjects::default());
        assert_eq!(first, stack("one"));
    }
}
