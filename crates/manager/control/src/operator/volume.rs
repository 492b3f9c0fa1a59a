//! Volume ownership. Not every volume is a cluster object, so the name identifies the stack. In a
//! service, a name may be a template that is expanded on the node.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::*;
use swarm_raft_store::View;
use swarm_spec::grant;
use swarm_spec::volume::claim;

use super::ownership::{literal_prefix, may_have_prefix, named_volumes, stack_name};
use super::{OperatorAuthorizer, admin_only, check_access, out_of_scope};
use crate::in_use::bound_tasks;

impl OperatorAuthorizer<'_> {
    /// Rejects a volume unless every possible expansion of its name belongs to the service's stack.
    /// `is_new` is false for an existing mount.
    pub(super) fn check_volume(
        &self,
        service: &Service,
        mount: &Mount,
        is_new: bool,
    ) -> Result<(), ApiError> {
        self.check_volume_name(stack_name(service), &mount.source, is_new)
    }

    /// Rejects access to the data of a volume, unless the operator could mount it and run commands
    /// in its containers.
    pub(super) fn check_volume_access(&self, name: &str) -> Result<(), ApiError> {
        let volume = self.view.by_name::<Volume>(name);
        let stack = self.owning_stack(name, volume);
        if !stack.is_empty() && !self.client.may_change(stack) {
            let reason = format!("volume {name} belongs to stack {stack}");
            return Err(out_of_scope(self.client, &reason));
        }

        self.check_volume_name(stack, name, true)?;

        // The name check ignores templates without a literal prefix, such as `{{.Service.Name}}`,
        // although they can expand to this name.
        for service in self.view.all::<Service>() {
            if claim::find_mount(service, name).is_none() {
                continue;
            }
            if check_access(self.client, service).is_err() || has_host_access(service) {
                let reason = format!("volume {name} is used by service {}", service.name());
                return Err(admin_only(self.client, &reason));
            }
        }

        // During an update, tasks of an earlier spec may still mount the volume.
        if let Some(volume) = volume {
            for task in bound_tasks(self.view, volume) {
                self.check_task(Some(task), task)?;
            }
        }
        Ok(())
    }

    /// Returns the stack with the longest prefix of the volume's name, or an empty string.
    fn owning_stack<'s>(&'s self, name: &str, volume: Option<&'s Volume>) -> &'s str {
        let mut stacks: Vec<&str> = self.stacks().nested_in("").collect();
        // A removed stack is known only from the labels of its volumes.
        stacks.extend(volume.map(stack_name));

        stacks.retain(|stack| stack::strip_prefix(name, stack).is_some());
        stacks.into_iter().max_by_key(|stack| stack.len()).unwrap_or_default()
    }

    /// Checks that a service in `stack` may mount `source`, which is a name or a template.
    fn check_volume_name(&self, stack: &str, source: &str, is_new: bool) -> Result<(), ApiError> {
        if stack.is_empty() {
            let reason = format!("volume {source} belongs to no stack");
            return Err(admin_only(self.client, &reason));
        }

        if !self.belongs_to_stack(stack, source, is_new) {
            let reason = format!("volume {source} does not belong to stack {stack}");
            return Err(out_of_scope(self.client, &reason));
        }

        // A volume of a service with host access could be a host directory, or could contain files
        // that the service executes.
        if is_new
            && !self.client.has_grant(GrantKind::HostAccess)
            && let Some(other) = self.protected_volumes().with_host_access.find_overlap(source)
        {
            let access = other.task_spec().and_then(grant::first_host_access).unwrap_or_default();
            let reason =
                format!("volume {source} is used by service {} with {access}", other.name());
            return Err(admin_only(self.client, &reason));
        }
        Ok(())
    }

    /// Returns whether every expansion of `source` is a name of `stack` that is not used outside of
    /// the operator's stacks.
    fn belongs_to_stack(&self, stack: &str, source: &str, is_new: bool) -> bool {
        if !source.starts_with(&format!("{stack}_")) {
            return false;
        }

        // `shop_db_data` and `shop_{{...}}` may be volumes of stack `shop_db` instead of `shop`.
        if self.stacks().nested_in(stack).any(|nested| may_have_prefix(source, nested)) {
            return false;
        }

        let protected = self.protected_volumes();
        let is_mounted_by_other_stack = protected.foreign.find_overlap(source).is_some();
        let adopts_foreign_data =
            is_new && protected.foreign_managed.find_overlap(source).is_some();
        !is_mounted_by_other_stack && !adopts_foreign_data
    }

    fn protected_volumes(&self) -> &ProtectedVolumes<'_> {
        self.protected_volumes.get_or_init(|| ProtectedVolumes::new(self.client, self.view))
    }
}

fn has_host_access(service: &Service) -> bool {
    service.task_spec().and_then(grant::first_host_access).is_some()
}

/// The volumes that an operator may not mount.
#[derive(Default)]
pub(super) struct ProtectedVolumes<'a> {
    /// Mounts of the services that the operator may not change.
    foreign: NameIndex<'a, &'a Service>,
    /// Mounts of the operator's services to which an admin has given host access.
    with_host_access: NameIndex<'a, &'a Service>,
    /// Managed volumes of other stacks, which outlive their services.
    foreign_managed: NameIndex<'a, ()>,
}

impl<'a> ProtectedVolumes<'a> {
    fn new(client: &ApiClient, view: &'a View) -> Self {
        let mut volumes = Self::default();

        for service in view.all::<Service>() {
            let stack = stack_name(service);
            let is_foreign =
                stack.is_empty() || !client.may_change(stack) || stack::is_system(service.labels());
            let index = if is_foreign {
                &mut volumes.foreign
            } else if has_host_access(service) {
                &mut volumes.with_host_access
            } else {
                continue;
            };

            for mount in named_volumes(service) {
                index.insert(&mount.source, service);
            }
        }

        for volume in view.all::<Volume>() {
            // Operators choose the labels, so a label counts only if it matches the name.
            let name = volume.name();
            let owner = stack_name(volume);
            if stack::strip_prefix(name, owner).is_some() && !client.may_change(owner) {
                volumes.foreign_managed.insert(name, ());
            }
        }
        volumes
    }
}

/// Index keyed by volume name. A template name matches every name that starts with its literal
/// prefix.
struct NameIndex<'a, T> {
    /// Entries keyed by plain name or literal prefix.
    literals: BTreeMap<&'a str, T>,
    /// Template entries keyed by prefix length, then by prefix.
    templates: BTreeMap<usize, BTreeMap<&'a str, T>>,
}

impl<T> Default for NameIndex<'_, T> {
    fn default() -> Self {
        Self { literals: BTreeMap::new(), templates: BTreeMap::new() }
    }
}

impl<'a, T: Copy> NameIndex<'a, T> {
    /// Adds an entry. Names that start with a template action are ignored, because they could
    /// expand to any name and would block every volume.
    fn insert(&mut self, name: &'a str, value: T) {
        let (literal, is_template) = literal_prefix(name);
        if literal.is_empty() {
            return;
        }

        self.literals.insert(literal, value);
        if is_template {
            self.templates.entry(literal.len()).or_default().insert(literal, value);
        }
    }

    /// Returns the value of an entry that can expand to the same name as `name`.
    fn find_overlap(&self, name: &str) -> Option<T> {
        let (literal, is_template) = literal_prefix(name);

        // If an entry equals `literal` or starts with it, the first entry from `literal` on does.
        let mut following = self.literals.range::<str, _>((Included(literal), Unbounded));
        if let Some((other, value)) = following.next()
            && (*other == literal || (is_template && other.starts_with(literal)))
        {
            return Some(*value);
        }

        // Otherwise, look for a template whose literal prefix is a prefix of `literal`.
        for (&length, templates) in self.templates.range(..=literal.len()) {
            if let Some(prefix) = literal.get(..length)
                && let Some(value) = templates.get(prefix)
            {
                return Some(*value);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overlap(name: &str, other: &str) -> bool {
        let mut index = NameIndex::default();
        for name in ["a", "{{.Node.ID}}", "shoq{{.Node.ID}}", other] {
            index.insert(name, ());
        }
        index.find_overlap(name).is_some()
    }

    #[test]
    fn template_overlaps_all_possible_expansions() {
        for (first, second, expected) in [
            ("shop_data", "shop_data", true),
            ("shop_data", "shop_data2", false),
            ("shop_{{.Task.Slot}}", "shop_db_data", true),
            ("shop_ {{- .Task.Slot}}", "shop_db_data", true),
            ("shop_data-{{.Task.Slot}}", "shop_db_data", false),
            ("shop_d{{.Task.Slot}}", "shop_db_{{.Node.ID}}", true),
        ] {
            assert_eq!(overlap(first, second), expected, "{first} {second}");
            assert_eq!(overlap(second, first), expected, "{second} {first}");
        }
    }
}
