//! Converts the secrets and configs of a stack, and makes its services refer to them by name.

use std::collections::BTreeMap;
use std::mem::take;

use swarm_api::{Annotations, ConfigSpec, ContainerSpec, SecretSpec};
use swarm_docker_types::wire::decode::decode;
use swarm_docker_types::wire::{Mirror, StringMap};

use super::finding::Findings;
use super::{Context, Draft, SourceSecret};
use crate::snapshot::SourceFile;

/// Returns the stack's secrets, sorted by name.
pub fn secrets(context: Context<'_>, draft: &mut Draft<'_>) -> Vec<SourceSecret> {
    let references = containers(draft).flat_map(|container| &mut container.secrets);
    let ids: BTreeMap<String, String> = references
        .map(|secret| (secret.secret_name.clone(), take(&mut secret.secret_id)))
        .collect();

    let mut secrets = Vec::new();
    for (name, docker_id) in ids {
        let object = format!("secret {name}");
        let findings = &mut draft.findings;
        let Some(source) = find(&context.snapshot.secrets, &docker_id, &object, findings) else {
            continue;
        };

        let remedy = "create a secret with this name in this cluster";
        if context.target.existing_secrets.contains(&name) {
            findings.difference(&object, "exists in this cluster, and keeps its data", "");
        } else if let Some(driver) = source.spec["Driver"]["Name"].as_str() {
            findings.blocker(&object, format!("secret driver {driver} is not supported"), remedy);
        } else if source.spec["Templating"]["Name"].is_string() {
            findings.blocker(&object, "is a template, whose source Docker never returns", remedy);
        }

        let labels: StringMap = decode(source.spec["Labels"].clone()).unwrap_or_default();
        let annotations = Some(Annotations { name, labels });
        let spec = SecretSpec { annotations, ..SecretSpec::default() };
        secrets.push(SourceSecret { docker_id, spec });
    }
    secrets
}

/// Returns the stack's configs, sorted by name.
pub fn configs(context: Context<'_>, draft: &mut Draft<'_>) -> Vec<ConfigSpec> {
    let references = containers(draft).flat_map(|container| &mut container.configs);
    let ids: BTreeMap<String, String> = references
        .map(|config| (config.config_name.clone(), take(&mut config.config_id)))
        .collect();

    let mut configs = Vec::new();
    for (name, docker_id) in ids {
        let object = format!("config {name}");
        let findings = &mut draft.findings;
        let Some(source) = find(&context.snapshot.configs, &docker_id, &object, findings) else {
            continue;
        };

        let json = decode::<swarm_docker_types::config::ConfigSpec>(source.spec.clone());
        match json.and_then(Mirror::into_api) {
            Ok(spec) => configs.push(spec),
            Err(error) => findings.blocker(&object, error, "replace the config on Docker"),
        }
    }
    configs
}

fn containers<'d>(draft: &'d mut Draft<'_>) -> impl Iterator<Item = &'d mut ContainerSpec> {
    draft.services.iter_mut().filter_map(|service| service.spec.task.as_mut()?.container.as_mut())
}

fn find<'a>(
    files: &'a [SourceFile],
    id: &str,
    object: &str,
    findings: &mut Findings,
) -> Option<&'a SourceFile> {
    let file = files.iter().find(|file| file.id == id);
    if file.is_none() {
        findings.blocker(object, "does not exist on Docker", "remove it from the services");
    }
    file
}
