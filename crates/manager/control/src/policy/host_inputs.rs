//! Keeps what operators can write away from services with host access.
//!
//! A stack with operators has no such service itself. But a service of another stack could mount
//! its config or volume, or run its image, and thereby execute an operator's code on the host.

use std::net::IpAddr;

use swarm_access::error::ApiError;
use swarm_api::image::image_access::owns_repository;
use swarm_api::object::Stored;
use swarm_api::stack::policy::{ANY, Permission, PermissionKind};
use swarm_api::*;
use swarm_orchestrator::DYNAMIC_PORTS;
use swarm_raft_store::View;
use swarm_reference::ImageRef;
use swarm_spec::permission;
use swarm_spec::volume::claim::{self, literal_prefix};

use super::compliance::after_rollback;
use crate::operator::ownership::{named_volumes, stack_name};

/// The stacks that operators can write, or could write in the past.
pub(super) struct HostInputs<'a> {
    view: &'a View,
    operated: Vec<(&'a str, &'a StackPolicy)>,
}

impl<'a> HostInputs<'a> {
    pub(super) fn new(view: &'a View) -> Self {
        let policies = view.cluster().into_iter().flat_map(|cluster| &cluster.stack_policies);
        let operated = policies.filter(|(_, policy)| policy.had_operators);
        Self { view, operated: operated.map(|(name, policy)| (name.as_str(), policy)).collect() }
    }

    /// Rejects a service that has host access and an input that operators can write.
    pub(super) fn check(&self, service: &Service) -> Result<(), ApiError> {
        if self.operated.is_empty() {
            return Ok(());
        }

        let restored = after_rollback(self.view, service);
        for version in [service].into_iter().chain(&restored) {
            let Some(access) = version.task_spec().and_then(permission::first_host_access) else {
                continue;
            };

            // `compliance` reports host access in the stack itself, with a better remedy.
            let others = self.operated.iter().filter(|(stack, _)| *stack != stack_name(version));
            for &(stack, policy) in others {
                if let Some(input) = self.find_input(version, stack, policy) {
                    return Err(ApiError::Denied(format!(
                        "service {} has {access}, and uses {input}, which the operators of stack \
                         {stack} can write: use a copy outside of that stack",
                        service.name()
                    )));
                }
            }
        }
        Ok(())
    }

    /// Describes the first input of `service` that the operators of `stack` can write.
    fn find_input(&self, service: &Service, stack: &str, policy: &StackPolicy) -> Option<String> {
        let container = service.container()?;
        for reference in &container.secrets {
            let secret = self.view.get::<Secret>(reference.secret_id());
            if secret.is_some_and(|secret| stack_name(secret) == stack) {
                return Some(format!("secret {}", reference.secret_name));
            }
        }
        for reference in &container.configs {
            let config = self.view.get::<Config>(reference.config_id());
            if config.is_some_and(|config| stack_name(config) == stack) {
                return Some(format!("config {}", reference.config_name));
            }
        }

        // The operators of `shop` may have filled `shop_db_data` before the stack `shop_db` existed.
        // Its names are trusted once an admin has confirmed its host access.
        let own_stack = stack_name(service);
        let is_confirmed_nested = own_stack.len() > stack.len()
            && super::stored(self.view, own_stack).is_some_and(StackPolicy::has_host_access);
        let trusted_stack = if is_confirmed_nested { own_stack } else { "" };

        for mount in named_volumes(service) {
            // `{{.Service.Name}}_data` has no literal prefix, but a known one.
            let source = &mount.source;
            let expanded = claim::volume_name(service, mount, 1);
            let name = expanded.as_deref().unwrap_or(source);
            let (literal, _) = literal_prefix(name);

            let has_prefix = stack::strip_prefix(literal, stack).is_some()
                && stack::strip_prefix(literal, trusted_stack).is_none();
            if has_prefix || policy.permits(&Permission::new(PermissionKind::Volume, name)) {
                return Some(format!("volume {source}"));
            }
        }

        for name in container.images() {
            let Ok(image) = ImageRef::parse(name) else { continue };
            let is_writable = match self.pushed_repository(&image, policy) {
                Some(repository) => {
                    owns_repository(stack, &repository)
                        && !owns_repository(trusted_stack, &repository)
                }
                None => {
                    image.has_registry_host()
                        && may_serve_registry(self.view, policy, &image.registry)
                }
            };
            if is_writable {
                return Some(format!("image {name}"));
            }
        }
        None
    }

    /// Returns the repository of `image` if it is in a place where the builds of a stack with
    /// `policy` are stored: the cluster registry, or the nodes.
    fn pushed_repository(&self, image: &ImageRef, policy: &StackPolicy) -> Option<String> {
        let registry = self.view.cluster().and_then(|cluster| cluster.registry.as_ref());
        if registry.is_some_and(|registry| registry.hosts.contains(&image.registry)) {
            return Some(image.repository.clone());
        }

        let may_be_local = !image.has_registry_host() && policy.allows(PermissionKind::Builds);
        may_be_local.then(|| image.familiar_name())
    }
}

/// Returns whether a stack with `policy` could run its own registry at `registry`, which has the
/// form `HOST[:PORT]`.
fn may_serve_registry(view: &View, policy: &StackPolicy, registry: &str) -> bool {
    let with_port =
        registry.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u32>().ok()?)));
    let (host, ports) = match with_port {
        Some((host, port)) => (host, vec![port]),
        None => (registry, vec![80, 443]),
    };

    // A route even gets a valid certificate. `domain=*` does not make foreign domains resolve to the
    // cluster, so only the named ones count.
    let domains = policy.values(PermissionKind::Domain).filter(|domain| *domain != ANY);
    let named: StackPolicy =
        domains.map(|domain| Permission::new(PermissionKind::Domain, domain)).collect();
    if named.permits(&Permission::new(PermissionKind::Domain, host.to_ascii_lowercase())) {
        return true;
    }

    // Every published port is reachable at the loopback addresses, which need no certificate, and at
    // those of the nodes, which need none if they are configured as insecure registries.
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_local = host.eq_ignore_ascii_case("localhost")
        || address.is_ok_and(|address| address.is_loopback() || address.is_unspecified())
        || view.all::<Node>().any(|node| is_name_of(node, host));
    let may_publish = |port: &u32| {
        DYNAMIC_PORTS.contains(port)
            || policy.permits(&Permission::new(PermissionKind::Port, port.to_string()))
    };
    is_local && ports.iter().any(may_publish)
}

/// Returns whether `host` is the name or the address of `node`.
fn is_name_of(node: &Node, host: &str) -> bool {
    let address = node.status.as_ref().map_or("", |status| status.addr.as_str());
    node.trusted_name().eq_ignore_ascii_case(host) || address == host.trim_matches(['[', ']'])
}
