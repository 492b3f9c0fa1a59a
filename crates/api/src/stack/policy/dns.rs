//! The DNS names of a service that other stacks can resolve, which are called *exported*.
//!
//! A service *declares* a name by having it as its name, an alias or its hostname. As in Docker, an
//! unrestricted service exports all of them. A restricted one exports only the names that its stack
//! owns or that its policy allows, and nodes keep the others private to the stack. All names are in
//! lowercase.

use std::collections::BTreeSet;

use super::{Permission, PermissionKind};
use crate::{NetworkAttachmentConfig, Service, ServiceSpec, stack};

impl ServiceSpec {
    /// Returns the names that the spec declares on one of its networks.
    pub fn declared_names(&self, network: &NetworkAttachmentConfig) -> Vec<String> {
        // A hostname that is a template has no value until it is expanded for a task.
        let hostname = self.container().map(|container| container.hostname.as_str());
        let hostname = hostname.filter(|name| !name.is_empty() && !name.contains("{{"));

        let aliases = network.aliases.iter().map(String::as_str);
        aliases.chain([self.name()]).chain(hostname).map(normalize).collect()
    }
}

impl Service {
    /// Returns the names that other stacks can resolve on any of the service's networks.
    pub fn exported_names(&self) -> BTreeSet<String> {
        let Some(policy) = &self.restrictions else { return declared_names(self.spec.iter()) };

        // Tasks of the previous spec run during an update, and a rollback restores it.
        let mut names = declared_names(self.spec.iter().chain(&self.previous_spec));
        names.insert(normalize(self.spec_name()));
        names.retain(|name| {
            self.owns_name(name) || policy.permits(&Permission::new(PermissionKind::Alias, name))
        });
        names
    }

    /// Returns whether the prefix of the service's stack reserves the DNS name for it.
    pub fn owns_name(&self, name: &str) -> bool {
        let Some(suffix) = stack::strip_prefix(name, stack::stack_of(self)) else { return false };

        // `shop_db_pg` could belong to stack `shop` or to a future stack `shop_db`. Creating a stack
        // checks for this conflict with service names, but not with aliases.
        name.eq_ignore_ascii_case(self.spec_name()) || !suffix.contains(['_', '.'])
    }
}

fn declared_names<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for spec in specs {
        names.extend(spec.networks().iter().flat_map(|network| spec.declared_names(network)));
    }
    names
}

fn normalize(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}
