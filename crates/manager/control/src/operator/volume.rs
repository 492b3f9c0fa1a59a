//! Decides which volumes an operator may use.
//!
//! Many volumes exist only on a node and have no object in the store, so ownership follows from the
//! name: `shop_data` belongs to stack `shop`. In a service, the name can be a template such as
//! `shop_data{{.Task.Slot}}`, which is expanded later. The checks then rely on its *literal
//! prefix*, the text before the first `{{`, and must hold for every name that starts with it.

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

/// Whether a service already had access to a volume before the operator's change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MountKind {
    /// The service had the same mount before, possibly from an admin. Fewer checks apply.
    Existing,
    /// The mount was added or changed, or its template may now expand to another name.
    New,
}

impl OperatorAuthorizer<'_> {
    /// Rejects access to the data of a volume, unless the operator could mount it and run commands
    /// in its containers.
    pub(super) fn check_volume_access(&self, name: &str) -> Result<(), ApiError> {
        let volume = self.view.by_name::<Volume>(name);
        let stack = self.owning_stack(name, volume);
        if !stack.is_empty() && !self.client.may_change(stack) {
            let reason = format!("volume {name} belongs to stack {stack}");
            return Err(out_of_scope(self.client, &reason));
        }

        self.check_volume_name(stack, name, MountKind::New)?;

        // A service of another stack may mount this volume as `{{.Service.Name}}`.
        // `check_volume_name` misses that, because it ignores templates without a literal prefix.
        for service in self.view.all::<Service>() {
            if claim::find_mount(service, name).is_none() {
                continue;
            }
            if check_access(self.client, service).is_err() || has_host_access(service) {
                let reason = format!("volume {name} is used by service {}", service.name());
                return Err(admin_only(self.client, &reason));
            }
        }

        // During an update, tasks of an earlier spec may still mount the volume, and that spec may
        // have had host access. `check_task` is meant for changes of a task. Given the same task as
        // both states, it checks only the task's stack and host access.
        if let Some(volume) = volume {
            for task in bound_tasks(self.view, volume) {
                let before = Some(task);
                self.check_task(before, task)?;
            }
        }
        Ok(())
    }

    /// Returns the longest stack name that is a prefix of the volume's name, or an empty string.
    fn owning_stack<'s>(&'s self, name: &str, volume: Option<&'s Volume>) -> &'s str {
        let mut stacks: Vec<&str> = self.stacks().names().collect();
        // A removed stack is known only from the labels of its volumes.
        stacks.extend(volume.map(stack_name));

        stacks.retain(|stack| stack::strip_prefix(name, stack).is_some());
        stacks.into_iter().max_by_key(|stack| stack.len()).unwrap_or_default()
    }

    /// Checks that a service in `stack` may mount `source`, which is a name or a template.
    pub(super) fn check_volume_name(
        &self,
        stack: &str,
        source: &str,
        kind: MountKind,
    ) -> Result<(), ApiError> {
        if stack.is_empty() {
            let reason = format!("volume {source} belongs to no stack");
            return Err(admin_only(self.client, &reason));
        }

        if !self.belongs_to_stack(stack, source, kind) {
            let reason = format!("volume {source} does not belong to stack {stack}");
            return Err(out_of_scope(self.client, &reason));
        }

        // Suppose that an admin has given host access to another service of the stack. Its volume
        // could be a host directory, or contain programs that it runs. By mounting that volume, the
        // operator would gain the same access.
        if kind == MountKind::New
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
    fn belongs_to_stack(&self, stack: &str, source: &str, kind: MountKind) -> bool {
        if !source.starts_with(&format!("{stack}_")) {
            return false;
        }

        // `shop_db_data` and `shop_{{...}}` may be volumes of stack `shop_db` instead of `shop`.
        if self.stacks().nested_in(stack).any(|nested| may_have_prefix(source, nested)) {
            return false;
        }

        let protected = self.protected_volumes();
        if protected.foreign_mounts.find_overlap(source).is_some() {
            return false;
        }

        // After stack `shop_db` is removed, its volume `shop_db_data` remains. Stack `shop` must
        // not gain access to that data.
        kind == MountKind::Existing || protected.foreign_volumes.find_overlap(source).is_none()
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
    foreign_mounts: NameIndex<'a, &'a Service>,
    /// Mounts of the operator's services to which an admin has given host access.
    with_host_access: NameIndex<'a, &'a Service>,
    /// `Volume` objects of the stacks that the operator may not change. They outlive their
    /// services.
    foreign_volumes: NameIndex<'a, ()>,
}

impl<'a> ProtectedVolumes<'a> {
    fn new(client: &ApiClient, view: &'a View) -> Self {
        let mut volumes = Self::default();

        for service in view.all::<Service>() {
            let stack = stack_name(service);
            let is_foreign =
                stack.is_empty() || !client.may_change(stack) || stack::is_system(service.labels());
            let index = if is_foreign {
                &mut volumes.foreign_mounts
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
            // A volume's stack label comes from a mount, in which an operator can name any stack.
            // It is therefore trusted only if the volume's name has the prefix of that stack.
            let name = volume.name();
            let owner = stack_name(volume);
            if stack::strip_prefix(name, owner).is_some() && !client.may_change(owner) {
                volumes.foreign_volumes.insert(name, ());
            }
        }
        volumes
    }
}

/// Index keyed by volume name. A template name matches every name that starts with its literal
/// prefix.
struct NameIndex<'a, T> {
    /// All entries, keyed by the plain name or by the literal prefix of the template.
    literals: BTreeMap<&'a str, T>,
    /// The templates again, grouped by the length of their literal prefix. A search then needs one
    /// lookup for each length.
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

        // Look for the same name or, if `name` is a template, for one that it can expand to:
        // `db{{...}}` overlaps with `db1`. In sorted order, the keys that start with `literal` come
        // directly at or after it, so only the first key from there needs to be tested.
        let mut following = self.literals.range::<str, _>((Included(literal), Unbounded));
        if let Some((other, value)) = following.next()
            && (*other == literal || (is_template && other.starts_with(literal)))
        {
            return Some(*value);
        }

        // Look for a template that can expand to `name`: `db{{...}}` overlaps with `db1` and
        // `db1{{...}}`.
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
