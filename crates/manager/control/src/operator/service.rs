//! Authorizes operator writes to services and tasks, including required grants and referenced
//! objects.

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::*;
use swarm_spec::grant;

use super::ownership::{literal_prefix, named_volumes, stack_name};
use super::update::{changes_tasks, only_scales_or_restarts};
use super::volume::MountKind;
use super::{OperatorAuthorizer, admin_only, check_access, missing_grant, out_of_scope};

impl OperatorAuthorizer<'_> {
    /// Checks the creation or update of a service in one of the operator's stacks.
    pub(super) fn check_service(
        &self,
        before: Option<&Service>,
        after: &Service,
    ) -> Result<(), ApiError> {
        let Some(spec) = &after.spec else { return Ok(()) };
        let old_spec = before.and_then(|before| before.spec.as_ref());
        if let (Some(before), Some(old_spec)) = (before, old_spec) {
            // Scaling and restarting are always allowed, even if the service has host access.
            if only_scales_or_restarts(old_spec, spec)
                && before.registry_auth == after.registry_auth
            {
                return Ok(());
            }

            if !self.client.has_grant(GrantKind::HostAccess)
                && let Some(access) = self.describe_host_access(before)
            {
                let name = before.name();
                let reason = format!(
                    "service {name} has {access}, and the update does more than scale or restart it"
                );
                return Err(missing_grant(self.client, GrantKind::HostAccess, &reason));
            }
        }

        self.check_grants(old_spec, spec)?;
        self.check_ports(before, after)?;
        self.check_static_addresses(before, after)?;

        // If the tasks and the stack stay the same, the networks, secrets, configs and volumes that
        // the service refers to were approved earlier, possibly by an admin.
        let changes_stack = before.map(stack_name) != Some(stack_name(after));
        let changes_tasks_or_stack = changes_tasks(old_spec, spec) || changes_stack;
        if changes_tasks_or_stack {
            self.check_references(spec)?;
        }

        // A templated volume name can depend on the labels of the service.
        let labels_changed = before.map(Service::labels) != Some(after.labels());
        for mount in named_volumes(after) {
            let (_, is_template) = literal_prefix(&mount.source);
            let name_may_change = is_template && labels_changed;
            if !changes_tasks_or_stack && !name_may_change {
                continue;
            }

            let was_mounted = before.into_iter().flat_map(named_volumes).any(|old| old == mount);
            let kind =
                if was_mounted && !name_may_change { MountKind::Existing } else { MountKind::New };
            self.check_volume_name(stack_name(after), &mount.source, kind)?;
        }
        Ok(())
    }

    /// Describes the host access of a service or of any of its remaining tasks. Tasks of an earlier
    /// spec count too, because during an update they are restarted with the service's current
    /// labels.
    fn describe_host_access(&self, service: &Service) -> Option<String> {
        let mut tasks: Vec<&Task> = self
            .view
            .tasks_by_service(service.id())
            .filter(|task| task.should_run() || !task.is_terminal())
            .collect();
        tasks.dedup_by_key(|task| task.spec_version);

        let task_specs = tasks.into_iter().filter_map(|task| task.spec.as_deref());
        service.task_spec().into_iter().chain(task_specs).find_map(grant::first_host_access)
    }

    /// Denies a setting that requires a grant, unless the operator has that grant or the service
    /// already had the setting.
    fn check_grants(
        &self,
        before: Option<&ServiceSpec>,
        after: &ServiceSpec,
    ) -> Result<(), ApiError> {
        let already_granted = before.map(grant::service_grants).unwrap_or_default();

        for needed in grant::service_grants(after) {
            let is_approved = self.client.has_grant(needed.kind())
                || already_granted.iter().any(|grant| grant.covers(&needed));
            if !is_approved {
                let reason = format!("service {} requests {needed}", after.name());
                return Err(missing_grant(self.client, needed.kind(), &reason));
            }
        }
        Ok(())
    }

    /// Denies a new ingress port on which a host process is listening, because the service would
    /// intercept that process's connections.
    fn check_ports(&self, before: Option<&Service>, after: &Service) -> Result<(), ApiError> {
        let old_ports = before.map(Service::ports).unwrap_or_default();

        for port in after.ports() {
            if !port.is_ingress() || old_ports.contains(port) {
                continue;
            }

            let mut owners = self.view.all::<Node>().flat_map(Node::port_owners);
            if let Some(owner) = owners.find(|owner| owner.overlaps(port)) {
                let reason = format!("port {} is used by {} on a node", port.published, owner.name);
                return Err(admin_only(self.client, &reason));
            }
        }
        Ok(())
    }

    /// Denies a new static address on a shared network, where other stacks may trust that address.
    fn check_static_addresses(
        &self,
        before: Option<&Service>,
        after: &Service,
    ) -> Result<(), ApiError> {
        let old_spec = before.and_then(Service::task_spec);
        for config in after.networks() {
            let old_config = old_spec.and_then(|spec| spec.static_attachment(&config.target));
            let old_addresses: Vec<_> =
                old_config.into_iter().flat_map(|old| old.static_addresses()).collect();
            let new_address =
                config.static_addresses().find(|address| !old_addresses.contains(address));

            if let Some(address) = new_address
                && let Some(network) = self.view.get::<Network>(config.network_id())
                && check_access(self.client, network).is_err()
            {
                let service = after.name();
                let network = network.name();
                let reason = format!(
                    "service {service} requests address {address} in the shared network {network}"
                );
                return Err(admin_only(self.client, &reason));
            }
        }
        Ok(())
    }

    fn check_references(&self, spec: &ServiceSpec) -> Result<(), ApiError> {
        for network in spec.networks() {
            self.check_network_use(network.network_id())?;
        }

        let Some(container) = spec.container() else { return Ok(()) };
        for reference in &container.secrets {
            if let Some(secret) = self.view.get::<Secret>(reference.secret_id()) {
                check_access(self.client, secret)?;
            }
        }
        for reference in &container.configs {
            if let Some(config) = self.view.get::<Config>(reference.config_id()) {
                check_access(self.client, config)?;
            }
        }
        Ok(())
    }

    /// Checks that the operator may use a network. Networks without a stack are shared by all
    /// stacks, and predefined networks are not stored objects.
    fn check_network_use(&self, id: &Id<Network>) -> Result<(), ApiError> {
        let Some(network) = self.view.get::<Network>(id) else { return Ok(()) };

        let is_shared = stack_name(network).is_empty() && !stack::is_system(network.labels());
        if is_shared { Ok(()) } else { check_access(self.client, network) }
    }

    /// Checks that a running task may be connected to or disconnected from a network.
    pub(super) fn check_task(&self, before: Option<&Task>, task: &Task) -> Result<(), ApiError> {
        let name = task.slot_name();
        if !self.client.may_change_object(task.service_annotations.as_ref()) {
            return Err(out_of_scope(
                self.client,
                &format!("task {name} belongs to another stack"),
            ));
        }

        if let Some(access) = task.spec.as_deref().and_then(grant::first_host_access) {
            return Err(admin_only(self.client, &format!("task {name} has {access}")));
        }

        let old_attachments = before.map_or(&[][..], |task| &task.networks);
        for attachment in &task.networks {
            if !old_attachments.iter().any(|old| old.network_id == attachment.network_id) {
                self.check_network_use(attachment.network_id())?;
            }
        }
        Ok(())
    }
}
