//! Preserves the [extension fields](crate::wire::value::Extension) of a service when a client omits
//! them in an update.

use std::collections::VecDeque;

use super::ServiceSpec;
use super::container::ContainerSpec;
use super::endpoint::{EndpointSpec, PortConfig};
use super::mount::Mount;
use super::task::NetworkAttachmentConfig;

impl ServiceSpec {
    /// Fills in the absent extension fields with the values from `stored`.
    pub fn inherit_extensions(&mut self, stored: Self) {
        for network in self.attachments_mut() {
            inherit_addresses(network, &stored);
        }

        self.canary.inherit(stored.canary);
        self.schedule.inherit(stored.schedule);
        self.autoscale.inherit(stored.autoscale);
        self.auto_update.inherit(stored.auto_update);
        self.depends_on.inherit(stored.depends_on);
        self.priority.inherit(stored.priority);
        self.routes.inherit(stored.routes);
        self.network_policy.inherit(stored.network_policy);

        let update = (&mut self.update_config, stored.update_config);
        let rollback = (&mut self.rollback_config, stored.rollback_config);
        for configs in [update, rollback] {
            if let (Some(config), Some(stored)) = configs {
                config.ready_timeout.inherit(stored.ready_timeout);
            }
        }

        if let (Some(task), Some(stored)) = (&mut self.task_template, stored.task_template) {
            task.singleton.inherit(stored.singleton);
            if let (Some(container), Some(stored)) = (&mut task.container, stored.container) {
                inherit_container(container, stored);
            }
        }

        if let (Some(endpoint), Some(stored)) = (&mut self.endpoint_spec, stored.endpoint_spec) {
            inherit_endpoint(endpoint, stored);
        }
    }

    /// Returns the network attachments in both of their locations.
    pub fn attachments_mut(&mut self) -> impl Iterator<Item = &mut NetworkAttachmentConfig> {
        let current = self.task_template.iter_mut().flat_map(|task| &mut task.networks);
        current.chain(&mut self.networks)
    }
}

fn inherit_addresses(network: &mut NetworkAttachmentConfig, stored: &ServiceSpec) {
    let in_template = stored.task_template.iter().flat_map(|task| &task.networks);
    let mut attachments = in_template.chain(&stored.networks);
    if let Some(stored) = attachments.find(|stored| stored.target == network.target) {
        network.ipv4_address.inherit(stored.ipv4_address.clone());
        network.ipv6_address.inherit(stored.ipv6_address.clone());
        network.interface.inherit(stored.interface.clone());
    }
}

fn inherit_container(container: &mut ContainerSpec, stored: ContainerSpec) {
    for mount in &mut container.mounts {
        inherit_volume_policies(mount, &stored.mounts);
    }

    container.userns.inherit(stored.userns);
    container.docker_socket.inherit(stored.docker_socket);
    container.post_start.inherit(stored.post_start);
    container.pre_stop.inherit(stored.pre_stop);
    container.checks.inherit(stored.checks);
    container.host_access.inherit(stored.host_access);
    container.domainname.inherit(stored.domainname);
    container.annotations.inherit(stored.annotations);
    container.cgroup.inherit(stored.cgroup);
    container.pull_policy.inherit(stored.pull_policy);
    container.ipc_mode.inherit(stored.ipc_mode);
    container.runtime.inherit(stored.runtime);

    // Clients send the AppArmor mode back, but drop the profile name.
    if let Some(stored) = stored.privileges.and_then(|privileges| privileges.apparmor)
        && let Some(apparmor) = container.privileges.as_mut().and_then(|p| p.apparmor.as_mut())
        && apparmor.mode == stored.mode
    {
        apparmor.profile.inherit(stored.profile);
    }
}

/// Keeps the backups and the standby copy of a volume. `docker stack deploy` drops `x-backup` and
/// `x-standby`, and `--mount-add` replaces all labels of a mount.
fn inherit_volume_policies(mount: &mut Mount, stored: &[Mount]) {
    let is_volume = mount.r#type.is_empty() || mount.r#type.eq_ignore_ascii_case("volume");
    if !is_volume || mount.read_only || mount.source.is_empty() {
        return;
    }

    let writable = || stored.iter().filter(|stored| !stored.read_only);
    let predecessor = writable()
        .find(|stored| stored.source == mount.source)
        .or_else(|| writable().find(|stored| stored.target == mount.target));
    let Some(old) = predecessor.and_then(|stored| stored.volume_options.as_ref()) else { return };

    // A client that sets any label of a policy, including `swarm.backup=off`, replaces all of them.
    for policy in ["swarm.backup", "swarm.standby"] {
        let prefix = format!("{policy}.");
        let mut requested = mount.volume_options.iter().flat_map(|options| options.labels.keys());
        if requested.any(|key| key == policy || key.starts_with(&prefix)) {
            continue;
        }

        for (key, value) in old.labels.iter().filter(|(key, _)| key.starts_with(&prefix)) {
            mount.volume_options.get_or_insert_default().labels.insert(key.clone(), value.clone());
        }
    }
}

fn inherit_endpoint(endpoint: &mut EndpointSpec, stored: EndpointSpec) {
    if endpoint.mode == stored.mode {
        endpoint.lb_policy.inherit(stored.lb_policy);
        endpoint.idle_timeout.inherit(stored.idle_timeout);
    }

    // Two ports may differ only in their host IP. If the client names the IP of one and omits that
    // of the other, the second could take the stored port of the first. So ports with an explicit
    // IP choose first, and each stored port is used once.
    let mut ports: Vec<&mut PortConfig> = endpoint.ports.iter_mut().collect();
    ports.sort_by_key(|port| port.host_ip.0.is_none());
    let mut added = Vec::new();
    // A range of ports usually keeps its order, so each match is at the front.
    let mut unmatched = VecDeque::from(stored.ports);
    for port in ports {
        let index = unmatched.iter().position(|stored| is_same_port(port, stored));
        if let Some(stored) = index.and_then(|index| unmatched.remove(index)) {
            port.host_ip.inherit(stored.host_ip);
            port.proxy.inherit(stored.proxy);
            port.allow.inherit(stored.allow);
        } else {
            added.push(port);
        }
    }

    // A Docker client cannot see the list of clients. If it changes one number or the mode of a
    // restricted port, that port must not become public.
    unmatched.retain(|removed| removed.allow.0.is_some());
    for port in added.into_iter().filter(|port| port.allow.0.is_none()) {
        if let Some(removed) = unmatched.iter().find(|removed| is_successor(port, removed)) {
            port.allow.clone_from(&removed.allow);
        }
    }
}

/// Returns whether an added port takes the place of a removed one.
fn is_successor(added: &PortConfig, removed: &PortConfig) -> bool {
    let has_same_number =
        added.published_port != 0 && added.published_port == removed.published_port;
    added.protocol == removed.protocol
        && (added.target_port == removed.target_port || has_same_number)
}

/// Returns whether a requested port corresponds to a stored one. An omitted host IP matches any.
fn is_same_port(requested: &PortConfig, stored: &PortConfig) -> bool {
    let stored_ip = stored.host_ip.0.as_deref().unwrap_or_default();
    requested.protocol == stored.protocol
        && requested.target_port == stored.target_port
        && requested.published_port == stored.published_port
        && is_host_mode(requested) == is_host_mode(stored)
        && requested.host_ip.0.as_deref().is_none_or(|ip| ip == stored_ip)
}

fn is_host_mode(port: &PortConfig) -> bool {
    port.publish_mode.eq_ignore_ascii_case("host")
}
