//! Garbage-collects unused versions of a stack's configs and secrets. Every data change creates a new version, and
//! managers keep all versions in memory.

use std::collections::BTreeSet;

use swarm_api::object::Stored;
use swarm_api::{
    ContainerSpec, ListServicesRequest, ListTasksRequest, RemoveConfigRequest, RemoveSecretRequest,
    Service, Task,
};
use swarm_compose::Stack;

use super::plan::ExistingObjects;
use super::stack_name;
use super::versions::DeclaredNames;
use crate::client::{Client, call};
use crate::error::{is_in_use, is_not_found};
use crate::output;

/// A version of a config or secret.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectVersion {
    kind: Kind,
    id: String,
    name: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Config,
    Secret,
}

/// Returns the versions created by earlier deployments. `stack` must still have the original names, before rotation adds
/// version suffixes.
pub fn existing_versions(stack: &Stack, existing: &ExistingObjects) -> Vec<ObjectVersion> {
    let configs = stack.configs.iter().filter(|c| !c.external).map(|c| &c.name);
    let secrets = stack.secrets.iter().filter(|s| !s.external).map(|s| &s.name);
    let mut all = versions_of_kind(Kind::Config, &stack.name, configs, &existing.configs);
    all.extend(versions_of_kind(Kind::Secret, &stack.name, secrets, &existing.secrets));
    all
}

fn versions_of_kind<'a, T: Stored>(
    kind: Kind,
    stack: &str,
    names: impl Iterator<Item = &'a String> + Clone,
    objects: &[T],
) -> Vec<ObjectVersion> {
    let declared = DeclaredNames::new(names.clone());
    let candidates = names.flat_map(|name| declared.versions(objects, name).into_values());
    let in_stack = candidates.filter(|object| stack_name(*object) == Some(stack));
    in_stack
        .map(|o| ObjectVersion { kind, id: o.id().to_owned(), name: o.name().to_owned() })
        .collect()
}

/// Removes the `versions` that are not referenced by `stack`, a service, a rollback target or an active task. Errors are
/// only printed, because the next deployment retries.
pub async fn remove_old_versions(client: &Client, stack: &Stack, mut versions: Vec<ObjectVersion>) {
    versions.retain(|version| match version.kind {
        Kind::Config => stack.configs.iter().all(|config| config.name != version.name),
        Kind::Secret => stack.secrets.iter().all(|secret| secret.name != version.name),
    });
    if versions.is_empty() {
        return;
    }
    if let Err(error) = remove_unused(client, stack, versions).await {
        output::diagnostic(format_args!(
            "failed to remove old config and secret versions: {error:#}"
        ));
    }
}

async fn remove_unused(
    client: &Client,
    stack: &Stack,
    mut versions: Vec<ObjectVersion>,
) -> anyhow::Result<()> {
    let services = call!(client, list_services, ListServicesRequest::default())?.services;
    retain_unused(&mut versions, services.iter().flat_map(service_references));
    let in_stack = services.iter().filter(|service| stack_name(*service) == Some(&stack.name));
    let service_ids: Vec<String> = in_stack.map(|service| service.id.clone()).collect();
    // An empty ID list would match the tasks of all services.
    if !versions.is_empty() && !service_ids.is_empty() {
        let request = ListTasksRequest { service_ids, ..ListTasksRequest::default() };
        let tasks = call!(client, list_tasks, request)?.tasks;
        retain_unused(&mut versions, tasks.iter().flat_map(task_references));
    }
    for ObjectVersion { kind, id, name } in versions {
        let result = match kind {
            Kind::Config => {
                call!(client, remove_config, RemoveConfigRequest { config: id }).map(drop)
            }
            Kind::Secret => {
                call!(client, remove_secret, RemoveSecretRequest { secret: id }).map(drop)
            }
        };
        match result {
            Ok(()) => {
                let kind = if kind == Kind::Config { "config" } else { "secret" };
                output::diagnostic(format_args!("Removed unused {kind} {name}"));
            }
            // Already removed, or in use again.
            Err(error) if is_not_found(&error) || is_in_use(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn retain_unused<'a>(versions: &mut Vec<ObjectVersion>, used: impl Iterator<Item = &'a str>) {
    let used: BTreeSet<&str> = used.collect();
    versions.retain(|version| !used.contains(version.id.as_str()));
}

/// Returns the secret and config IDs referenced by the service's current spec or any of its rollback targets.
fn service_references(service: &Service) -> impl Iterator<Item = &str> {
    let history = service.history.iter().filter_map(|revision| revision.spec.as_ref());
    let specs = service.spec.iter().chain(&service.previous_spec).chain(history);
    specs.filter_map(|spec| spec.task.as_ref()?.container.as_ref()).flat_map(container_references)
}

/// Returns the secret and config IDs referenced by a task, unless it has terminated.
fn task_references(task: &Task) -> impl Iterator<Item = &str> {
    let spec = task.spec.as_ref().filter(|_| !task.is_terminal());
    spec.and_then(|spec| spec.container.as_ref()).into_iter().flat_map(container_references)
}

fn container_references(container: &ContainerSpec) -> impl Iterator<Item = &str> {
    let configs = container.configs.iter().map(|reference| reference.config_id.as_str());
    configs.chain(container.secrets.iter().map(|reference| reference.secret_id.as_str()))
}

#[cfg(test)]
mod tests {
    use swarm_api::{
        ConfigReference, Revision, SecretReference, ServiceSpec, TaskSpec, TaskState, TaskStatus,
    };

    use super::*;

    /// Returns a task spec that references one config and one secret.
    fn task_spec(config: &str, secret: &str) -> TaskSpec {
        let config = ConfigReference { config_id: config.into(), ..ConfigReference::default() };
        let secret = SecretReference { secret_id: secret.into(), ..SecretReference::default() };
        let container = ContainerSpec {
            configs: vec![config],
            secrets: vec![secret],
            ..ContainerSpec::default()
        };
        TaskSpec { container: Some(container), ..TaskSpec::default() }
    }

    fn unused_ids<'a>(used: impl Iterator<Item = &'a str>) -> Vec<String> {
        let version = |id: usize| ObjectVersion {
            kind: if id.is_multiple_of(2) { Kind::Secret } else { Kind::Config },
            id: id.to_string(),
            name: String::new(),
        };
        let mut versions = (1..=8).map(version).collect();
        retain_unused(&mut versions, used);
        versions.into_iter().map(|version| version.id).collect()
    }

    #[test]
    fn keeps_versions_needed_for_rollback() {
        let spec = |config, secret| {
            Some(ServiceSpec { task: Some(task_spec(config, secret)), ..ServiceSpec::default() })
        };
        let service = Service {
            spec: spec("7", "8"),
            previous_spec: spec("5", "8"),
            history: vec![Revision { spec: spec("3", "4"), ..Revision::default() }],
            ..Service::default()
        };
        assert_eq!(unused_ids(service_references(&service)), ["1", "2", "6"]);
    }

    #[test]
    fn keeps_versions_until_task_terminates() {
        let task = |state: TaskState| Task {
            spec: Some(task_spec("1", "2").into()),
            status: Some(TaskStatus { state: state.into(), ..TaskStatus::default() }),
            ..Task::default()
        };
        assert_eq!(unused_ids(task_references(&task(TaskState::Running))).len(), 6);
        assert_eq!(unused_ids(task_references(&task(TaskState::Shutdown))).len(), 8);
    }
}
