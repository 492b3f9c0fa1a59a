//! Compares what the services of a stack use with what its policy allows.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use swarm_access::error::ApiError;
use swarm_api::ingress::route::effective_routes;
use swarm_api::object::Stored;
use swarm_api::stack::policy::{ANY, Permission, PermissionKind};
use swarm_api::*;
use swarm_raft_store::View;
use swarm_spec::permission::{self, Need};
use swarm_spec::route::AuthResolver;
use swarm_spec::volume::claim::literal_prefix;

use super::volumes::VolumeOwnership;
use crate::operator::ownership::{named_volumes, stack_name};
use crate::operator::usage::may_roll_back;

/// Maximum number of missing permissions that are collected. More would not fit in a policy.
const MAX_MISSING: usize = super::change::MAX_PERMISSIONS + 1;
/// Maximum number of missing permissions in one error.
const MAX_REPORTED: usize = 20;

/// Collects the permissions that the services of one stack need, but its policy lacks.
pub(super) struct Compliance<'a> {
    view: &'a View,
    stack: &'a str,
    policy: &'a StackPolicy,
    /// Each missing permission, with a description of its first use.
    missing: BTreeMap<Permission, String>,
    /// Computed lazily because it scans every service and volume.
    volumes: OnceCell<VolumeOwnership<'a>>,
    /// Computed lazily because it scans every service.
    auth_resolver: OnceCell<AuthResolver<'a>>,
}

impl<'a> Compliance<'a> {
    pub(super) fn new(view: &'a View, stack: &'a str, policy: &'a StackPolicy) -> Self {
        Self {
            view,
            stack,
            policy,
            missing: BTreeMap::new(),
            volumes: OnceCell::new(),
            auth_resolver: OnceCell::new(),
        }
    }

    /// Adds the needs of a service. Fails if no permission could allow one of them.
    pub(super) fn add_service(&mut self, service: &Service) -> Result<(), ApiError> {
        if self.policy.has_host_access() {
            // Host access implies every permission, but does not lift the policy's requirements.
            if let Some(spec) = &service.spec {
                self.runtime_need(spec)?;
            }
            return Ok(());
        }

        let name = service.name();
        for need in self.needs(service)? {
            self.add(need, &format!("service {name}"));
        }

        // The orchestrator rolls back without an API call, so nothing else would check this spec.
        if let Some(restored) = after_rollback(self.view, service) {
            for need in self.needs(&restored)? {
                self.add(need, &format!("the spec to which service {name} can still roll back"));
            }
        }
        Ok(())
    }

    /// Returns whether the policy allows everything that the spec of `service` uses.
    pub(super) fn allows(&self, service: &Service) -> bool {
        self.policy.has_host_access()
            || self
                .needs(service)
                .is_ok_and(|needs| needs.iter().all(|need| self.policy.permits(&need.permission)))
    }

    /// Adds only the host access of a service.
    pub(super) fn add_host_access(&mut self, service: &Service) {
        if let Some(access) = service.task_spec().and_then(permission::first_host_access) {
            let need = Need::new(PermissionKind::HostAccess, access);
            self.add(need, &format!("service {}", service.name()));
        }
    }

    /// Adds the needs of a task that its service does not have: those of an earlier spec, and of the
    /// networks to which it was connected later.
    pub(super) fn add_task(&mut self, task: &Task) -> Result<(), ApiError> {
        if self.policy.has_host_access() {
            return Ok(());
        }

        let mut needs = match outdated_definition(self.view, task) {
            Some(old) => self.needs(&old)?,
            None => Vec::new(),
        };
        for attachment in task.networks.iter().filter(|attachment| attachment.dynamic) {
            // Only a route adds the ingress network, and the route has its own permission.
            let network = self.view.get::<Network>(attachment.network_id());
            let network = network.filter(|network| !network.is_ingress());
            needs
                .extend(network.and_then(|network| network_need(self.stack, self.policy, network)));
        }

        for need in needs {
            self.add(need, &format!("task {}", task.slot_name()));
        }
        Ok(())
    }

    fn add(&mut self, Need { permission, setting }: Need, user: &str) {
        if self.missing.len() < MAX_MISSING && !self.policy.permits(&permission) {
            self.missing.entry(permission).or_insert_with(|| format!("{setting} in {user}"));
        }
    }

    /// Returns the missing permissions.
    pub(super) fn into_missing(self) -> Vec<Permission> {
        self.missing.into_keys().collect()
    }

    /// Fails if a permission is missing.
    pub(super) fn finish(mut self) -> Result<(), ApiError> {
        if self.missing.is_empty() {
            return Ok(());
        }

        // Host access implies the other permissions.
        if self.missing.contains_key(&PermissionKind::HostAccess.into()) {
            self.missing.retain(|needed, _| needed.kind == PermissionKind::HostAccess);
        }
        let (permissions, uses): (Vec<Permission>, Vec<String>) =
            self.missing.into_iter().take(MAX_REPORTED).unzip();
        Err(super::denial(super::holder(self.view, self.stack), &uses.join(", "), &permissions))
    }

    fn needs(&self, service: &Service) -> Result<Vec<Need>, ApiError> {
        let Some(spec) = &service.spec else { return Ok(Vec::new()) };

        let mut needs = permission::service_needs(spec);
        needs.extend(self.runtime_need(spec)?);
        needs.extend(self.file_needs(spec));
        needs.extend(self.route_needs(service));
        needs.extend(self.volume_needs(service)?);
        for attachment in spec.networks() {
            // Predefined networks are not stored objects.
            let Some(network) = self.view.get::<Network>(attachment.network_id()) else { continue };
            needs.extend(network_need(self.stack, self.policy, network));

            // Other stacks may trust an address on a network that they share.
            if stack_name(network) != self.stack
                && let Some(address) = attachment.static_addresses().next()
            {
                let setting = format!("address {address} on the shared network {}", network.name());
                needs.push(Need::new(PermissionKind::Addresses, setting));
            }
        }
        Ok(needs)
    }

    /// Fails if the policy requires another runtime. Without such a requirement, an external runtime
    /// is host access, because its tasks have no user namespace.
    fn runtime_need(&self, spec: &ServiceSpec) -> Result<Option<Need>, ApiError> {
        let Some(container) = spec.container() else { return Ok(None) };
        let (name, required) = (&container.runtime, &self.policy.runtime);

        if required.is_empty() {
            let need = || Need::new(PermissionKind::HostAccess, format!("runtime {name}"));
            return Ok(swarm_api::container::runtime::is_external(name).then(need));
        }
        if name != required {
            return Err(ApiError::Denied(format!(
                "the policy of stack {} requires runtime {required}: remove the runtime from the \
                 service, or wait until tasks with another runtime have stopped",
                self.stack
            )));
        }
        Ok(None)
    }

    fn file_needs(&self, spec: &ServiceSpec) -> Vec<Need> {
        let Some(container) = spec.container() else { return Vec::new() };

        let mut needs = Vec::new();
        for reference in &container.secrets {
            let Some(secret) = self.view.get::<Secret>(reference.secret_id()) else { continue };
            needs.extend(file_need(self.stack, PermissionKind::Secret, secret, &secret.version_of));
        }
        for reference in &container.configs {
            let Some(config) = self.view.get::<Config>(reference.config_id()) else { continue };
            needs.extend(file_need(self.stack, PermissionKind::Config, config, &config.version_of));
        }
        needs
    }

    /// Returns the needs of the effective routes, so that labels allow no more than the spec.
    fn route_needs(&self, service: &Service) -> Vec<Need> {
        let mut needs = Vec::new();
        for route in effective_routes(service) {
            needs.push(permission::route_need(route));

            for secret in route.secret_names().filter_map(|name| self.view.by_name::<Secret>(name))
            {
                let kind = PermissionKind::RouteSecret;
                needs.extend(file_need(self.stack, kind, secret, &secret.version_of));
            }

            let Some(auth) = route.forward_auth() else { continue };
            let view = self.view;
            let resolver = self.auth_resolver.get_or_init(|| AuthResolver::new(view.all()));
            if let Ok(target) = resolver.find(service, &auth.address)
                && stack_name(target.service) != self.stack
            {
                needs.push(Need::named(PermissionKind::AuthTarget, target.service.name()));
            }
        }
        needs
    }

    fn volume_needs(&self, service: &Service) -> Result<Vec<Need>, ApiError> {
        let mut needs = Vec::new();
        for Mount { source, .. } in named_volumes(service) {
            let volumes = self.volumes.get_or_init(|| VolumeOwnership::new(self.view, self.stack));
            if volumes.owns(source) {
                continue;
            }

            // A template can depend on labels, with which an operator could select any volume.
            let (_, is_template) = literal_prefix(source);
            if is_template {
                let stack = self.stack;
                return Err(ApiError::Denied(format!(
                    "service {}: volume {source} can expand to a name that does not belong to stack \
                     {stack}: start it with {stack}_ and a name that no other stack uses",
                    service.name()
                )));
            }
            needs.push(Need::named(PermissionKind::Volume, source));
        }
        Ok(needs)
    }
}

/// Returns the service as a pending automatic rollback would leave it.
pub(super) fn after_rollback(view: &View, service: &Service) -> Option<Service> {
    if may_roll_back(view, service) { previous_definition(service) } else { None }
}

/// Returns the service with its previous spec, if it has one.
pub(super) fn previous_definition(service: &Service) -> Option<Service> {
    let spec = Some(service.previous_spec.clone()?);
    Some(Service { id: service.id.clone(), spec, ..Service::default() })
}

/// Returns the definition with which a task runs, if its service was changed or removed since.
pub(super) fn outdated_definition(view: &View, task: &Task) -> Option<Service> {
    let service = view.get::<Service>(task.service_id());
    if service.is_some_and(|service| service.spec_version == task.spec_version) {
        return None;
    }

    // Ingress ports and routes follow the service at once. Only ports in host mode stay with a task.
    let mut endpoint = task.endpoint.as_ref().and_then(|endpoint| endpoint.spec.clone());
    if let Some(endpoint) = &mut endpoint {
        endpoint.ports.retain(|port| !port.is_ingress());
    }

    let spec = ServiceSpec {
        annotations: task.service_annotations.clone(),
        task: task.spec.as_deref().cloned(),
        endpoint,
        ..ServiceSpec::default()
    };
    Some(Service { spec: Some(spec), ..Service::default() })
}

/// Returns what `stack` needs to use a secret or config. `version_of` is the field of that name.
pub(super) fn file_need<T: Stored>(
    stack: &str,
    kind: PermissionKind,
    file: &T,
    version_of: &str,
) -> Option<Need> {
    if stack::is_system(file.labels()) {
        let setting = format!("the system {} {}", T::NOUN, file.name());
        return Some(Need::new(PermissionKind::HostAccess, setting));
    }

    // A permission covers all versions, so that it outlasts an update of the data.
    let name = if version_of.is_empty() { file.name() } else { version_of };
    (stack_name(file) != stack).then(|| Need::named(kind, name))
}

/// Returns what `stack` needs to attach a task to `network`.
pub(super) fn network_need(stack: &str, policy: &StackPolicy, network: &Network) -> Option<Need> {
    let owner = stack_name(network);
    let is_shared = owner.is_empty()
        && !stack::is_system(network.labels())
        && policy.permits(&Permission::new(PermissionKind::Network, ANY));

    // Other drivers connect a task to the LAN or to the node, even if the stack owns the network.
    let is_implied = network.driver() == Driver::Overlay && (owner == stack || is_shared);
    (!is_implied).then(|| Need::named(PermissionKind::Network, network.name()))
}
