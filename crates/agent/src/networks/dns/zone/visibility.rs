//! Determines which of a service's names are resolvable by containers outside its stack.

use std::collections::BTreeSet;

use swarm_api::{EndpointAssignment, NetworkAssignment, stack};
use swarm_dns::normalize_name;

/// The visibility of a service's names on one network.
pub struct Visibility<'a> {
    endpoint: &'a EndpointAssignment,
    /// Normalized exported names of a scoped service, or the aliases of an unscoped service.
    public_names: BTreeSet<String>,
    /// Whether the network and the service belong to the same stack, or both to none.
    is_own_network: bool,
}

impl<'a> Visibility<'a> {
    pub fn new(endpoint: &'a EndpointAssignment, network: &NetworkAssignment) -> Self {
        let names = if endpoint.dns_scoped { &endpoint.exported_names } else { &endpoint.aliases };
        let annotations = network.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
        Self {
            endpoint,
            public_names: names.iter().map(|name| normalize_name(name)).collect(),
            is_own_network: stack::namespace(annotations) == endpoint.stack,
        }
    }

    /// Whether every container on the network resolves this service name, alias or hostname.
    pub fn is_exported(&self, name: &str) -> bool {
        let name = normalize_name(name);
        // A hostname that contains dots is hidden from other stacks, because it could shadow an
        // external host.
        let is_safe_name = self.endpoint.stack.is_empty() || !name.contains('.');
        self.public_names.contains(&name) || (!self.endpoint.dns_scoped && is_safe_name)
    }

    /// Returns whether a name that is not exported may still be resolved as a last resort, by
    /// containers that an admin attached to the stack's own network. Such a name must not look like
    /// an external host or a name from another stack.
    pub fn is_fallback(&self, name: &str) -> bool {
        let may_be_foreign =
            name.contains('.') || (name.contains('_') && !self.endpoint.stack.is_empty());
        self.is_own_network && !may_be_foreign && !self.is_exported(name)
    }
}
