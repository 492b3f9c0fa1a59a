//! Moves the declaration of a stack to another name. Pure.
//!
//! Every object that the stack declares gets the new prefix, also if its Compose file fixes its name.
//! External objects keep their names, and names that already have the new prefix do not change.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::container::mount::Type;
use swarm_api::stack::NAMESPACE_LABEL;
use swarm_api::{Annotations, ContainerSpec, HttpRoute, Mount, ServiceSpec, StackSpec};
use swarm_network_policy::{Rule, Selector};

/// A change of a stack's name.
#[derive(Clone, Copy)]
pub struct Renaming<'a> {
    pub from: &'a str,
    pub to: &'a str,
}

/// The names of the objects that a stack declares, before the renaming.
#[derive(Default)]
struct Declared {
    services: BTreeSet<String>,
    networks: BTreeSet<String>,
    secrets: BTreeSet<String>,
    configs: BTreeSet<String>,
}

impl Renaming<'_> {
    /// Returns the new name of an object of the stack.
    pub fn name(&self, old: &str) -> String {
        if is_scoped(old, self.to) {
            return old.to_owned();
        }
        let key = old.strip_prefix(self.from).and_then(|rest| rest.strip_prefix('_'));
        format!("{}_{}", self.to, key.unwrap_or(old))
    }

    /// Renames the stack, its objects, and the references to them.
    pub fn spec(&self, stack: &mut StackSpec) {
        self.to.clone_into(&mut stack.name);

        let mut declared = Declared::default();
        for network in stack.networks.iter_mut().filter(|network| !network.external) {
            let annotations = &mut network.spec.get_or_insert_default().annotations;
            declared.networks.insert(self.object(annotations));
        }
        for secret in stack.secrets.iter_mut().filter(|secret| !secret.external) {
            let annotations = &mut secret.spec.get_or_insert_default().annotations;
            declared.secrets.insert(self.object(annotations));
        }
        for config in stack.configs.iter_mut().filter(|config| !config.external) {
            let annotations = &mut config.spec.get_or_insert_default().annotations;
            declared.configs.insert(self.object(annotations));
        }
        for service in &mut stack.services {
            let annotations = &mut service.spec.get_or_insert_default().annotations;
            declared.services.insert(self.object(annotations));
        }

        for spec in stack.services.iter_mut().filter_map(|service| service.spec.as_mut()) {
            self.references(spec, &declared);
        }
    }

    /// Returns whether `mount` refers to a volume that the stack declares, under either name.
    pub fn owns_volume(&self, mount: &Mount) -> bool {
        let label = mount.volume_labels.get(NAMESPACE_LABEL);
        let is_labeled = label.is_some_and(|stack| stack == self.from || stack == self.to);
        mount.r#type() == Type::Volume && !mount.source.is_empty() && is_labeled
    }

    /// Replaces the stack's name in `labels`.
    pub fn labels(&self, labels: &mut BTreeMap<String, String>) {
        if let Some(stack) = labels.get_mut(NAMESPACE_LABEL) {
            self.to.clone_into(stack);
        }
    }

    /// Renames an object, and returns its old name.
    fn object(&self, annotations: &mut Option<Annotations>) -> String {
        let annotations = annotations.get_or_insert_default();
        self.labels(&mut annotations.labels);

        let new = self.name(&annotations.name);
        std::mem::replace(&mut annotations.name, new)
    }

    /// Renames a reference if it is among `declared`. Returns whether it is.
    fn reference(&self, name: &mut String, declared: &BTreeSet<String>) -> bool {
        let is_declared = declared.contains(name.as_str());
        if is_declared {
            *name = self.name(name);
        }
        is_declared
    }

    fn references(&self, spec: &mut ServiceSpec, declared: &Declared) {
        for dependency in &mut spec.depends_on {
            self.reference(&mut dependency.service, &declared.services);
        }
        for name in spec.routes.iter_mut().flat_map(HttpRoute::secret_names_mut) {
            self.reference(name, &declared.secrets);
        }
        if let Some(policy) = &mut spec.network_policy {
            for list in policy.ingress.iter_mut().chain(&mut policy.egress) {
                list.rules.iter_mut().for_each(|text| self.rule(text, declared));
            }
        }

        let Some(task) = &mut spec.task else { return };
        for attachment in &mut task.networks {
            self.reference(&mut attachment.target, &declared.networks);
        }
        if let Some(container) = &mut task.container {
            self.container(container, declared);
        }
    }

    fn container(&self, container: &mut ContainerSpec, declared: &Declared) {
        self.labels(&mut container.labels);

        for secret in &mut container.secrets {
            if self.reference(&mut secret.secret_name, &declared.secrets) {
                secret.secret_id.clear();
            }
        }
        for config in &mut container.configs {
            if self.reference(&mut config.config_name, &declared.configs) {
                config.config_id.clear();
            }
        }
        for mount in container.mounts.iter_mut().filter(|mount| self.owns_volume(mount)) {
            mount.source = self.name(&mount.source);
            self.labels(&mut mount.volume_labels);
        }

        if let Some(access) = &mut container.host_access {
            self.reference(&mut access.network_service, &declared.services);
            self.reference(&mut access.pid_service, &declared.services);
            self.reference(&mut access.ipc_service, &declared.services);
        }
    }

    /// Renames the peer of a rule of a network policy. The validation reports an invalid rule.
    fn rule(&self, text: &mut String, declared: &Declared) {
        let Ok(mut rule) = text.parse::<Rule>() else { return };
        match &mut rule.peer {
            Selector::Service(name) => {
                self.reference(name, &declared.services);
            }
            Selector::Stack(name) if name.as_str() == self.from => self.to.clone_into(name),
            _ => {}
        }
        *text = rule.to_string();
    }
}

/// Returns whether `name` has the prefix of `stack`, or is a template that starts with the name of a
/// service or a task, and therefore gets that prefix.
pub fn is_scoped(name: &str, stack: &str) -> bool {
    if let Some(action) = name.strip_prefix("{{") {
        let action = action.split_once("}}").map_or("", |(action, _)| action);
        return matches!(action.trim_matches(['-', ' ']), ".Service.Name" | ".Task.Name");
    }
    name.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_gets_the_new_prefix_once() {
        let renaming = Renaming { from: "shop", to: "copy" };
        for (old, new) in [
            ("shop_data", "copy_data"),
            ("pgdata", "copy_pgdata"),
            ("copy_data", "copy_data"),
            ("data-{{.Task.Slot}}", "copy_data-{{.Task.Slot}}"),
            ("{{ .Service.Name }}-data", "{{ .Service.Name }}-data"),
            ("{{.Service.Labels.data}}", "copy_{{.Service.Labels.data}}"),
        ] {
            assert_eq!(renaming.name(old), new);
        }
    }
}
