//! Legacy container links. On the default network, links are implemented as hosts file entries and
//! environment variables. On other networks, they are DNS records visible only to the linking
//! container.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/links/links.go>.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use swarm_dns::ZoneChange;
use swarm_engine::ContainerState;
use swarm_sandbox::network::Network;

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{
    ContainerSettings, Endpoint, NetworkMembership, NetworkMode, Protocol, parse_container_port,
};

/// Docker's error for a link from or to a container on the host network.
pub const HOST_NETWORK_LINK_CONFLICT: &str = "conflicting options: host type networking can't be \
    used with links. This would result in undefined behavior";
/// Environment variables of a linked container that are not exported.
const EXCLUDED_ENV: [&str; 2] = ["HOME", "PATH"];

/// A running link target and its alias.
pub(crate) struct LinkTarget {
    pub alias: String,
    pub address: Ipv4Addr,
    container: ContainerState,
    ports: BTreeSet<(u16, Protocol)>,
}

impl Containers {
    /// Replaces the link targets of a new container on the default network with container IDs, so
    /// that its links survive a rename. A target that shares another container's network stands for
    /// that container.
    pub(crate) fn resolve_links(&self, settings: &mut ContainerSettings) -> Result<()> {
        if !self.has_legacy_links(&settings.network, &settings.endpoints) {
            return Ok(());
        }

        for (reference, _) in &mut settings.links {
            *reference = self.resolve_link_target(reference.clone())?;
        }
        Ok(())
    }

    /// Follows `--network container:NAME` to the owner of the network, and returns its ID.
    fn resolve_link_target(&self, mut reference: String) -> Result<String> {
        let mut visited = BTreeSet::new();
        loop {
            let target = self.get_standalone(&reference).map_err(|error| {
                ContainersError::Invalid(format!(
                    "could not get container for {reference}: {error}"
                ))
            })?;

            match NetworkMembership::from_container(&target).network {
                NetworkMode::Container(owner) if visited.insert(target.id.clone()) => {
                    reference = owner
                }
                NetworkMode::Host => {
                    return Err(ContainersError::Invalid(HOST_NETWORK_LINK_CONFLICT.to_owned()));
                }
                _ => return Ok(target.id),
            }
        }
    }

    /// Returns whether links are implemented with the hosts file instead of DNS records.
    fn has_legacy_links(&self, mode: &NetworkMode, endpoints: &[Endpoint]) -> bool {
        *mode == NetworkMode::None
            || endpoints.iter().any(|endpoint| {
                self.network(&endpoint.network).is_ok_and(|network| network.is_default())
            })
    }

    /// Returns the target and alias of each link of a container on the default network. A link ends
    /// when its target is removed. Returns `None` on other networks, where links are DNS aliases.
    pub fn legacy_links(
        &self,
        container: &ContainerState,
    ) -> Option<Vec<(ContainerState, String)>> {
        let NetworkMembership { network, endpoints, links } =
            NetworkMembership::from_container(container);
        if !links.is_empty() && !self.has_legacy_links(&network, &endpoints) {
            return None;
        }

        let mut resolved = Vec::new();
        for (target, alias) in links {
            if let Ok(target) = self.get_standalone(&target) {
                resolved.push((target, alias));
            }
        }
        Some(resolved)
    }

    /// Returns the link targets of a container on the default network. Fails if a target is not
    /// running.
    pub(crate) async fn link_targets(&self, parent: &ContainerState) -> Result<Vec<LinkTarget>> {
        let name = &parent.name;
        let mut targets = Vec::new();
        for (container, alias) in self.legacy_links(parent).unwrap_or_default() {
            let endpoints = NetworkMembership::from_container(&container).endpoints;
            let Some(address) = endpoints.iter().find_map(|endpoint| endpoint.address) else {
                let target = &container.name;
                return Err(ContainersError::InvalidState(format!(
                    "Cannot link to a non running container: /{target} AS /{name}/{alias}"
                )));
            };

            let ports = self.exposed_ports(&container).await;
            targets.push(LinkTarget { alias, address, container, ports });
        }
        Ok(targets)
    }

    /// Returns all ports exposed by the container or its image.
    pub(crate) async fn exposed_ports(
        &self,
        container: &ContainerState,
    ) -> BTreeSet<(u16, Protocol)> {
        let settings = ContainerSettings::from_container(container);
        let image = self.inner.engine.images().get(&container.image_id).await.ok();
        let image_ports = image.map(|image| image.config.exposed_ports).unwrap_or_default();

        let mut ports = BTreeSet::new();
        ports.extend(image_ports.keys().filter_map(|text| parse_container_port(text)));
        ports.extend(settings.exposed);
        ports.extend(settings.ports.iter().map(|range| (range.target, range.protocol)));
        ports
    }

    /// Removes the link with the specified alias. A running container keeps the link until it
    /// exits.
    pub async fn unlink(&self, reference: &str, alias: &str) -> Result<()> {
        let container = self.get_standalone(reference)?;
        let links = ContainerSettings::from_container(&container).links;
        if !links.iter().any(|(_, name)| name == alias) {
            let message = format!("container {} has no link named {alias}", container.name);
            return Err(ContainersError::Invalid(message));
        }

        let entry = self.entry(&container.id);
        let _guard = entry.op_lock.lock().await;
        self.update_settings(&container.id, |settings| {
            settings.links.retain(|(_, name)| name != alias)
        })
        .await?;
        Ok(())
    }
}

impl LinkTarget {
    /// Returns the hosts file entry for this link: the alias, the target's hostname and its name.
    pub fn hosts_entry(&self) -> (IpAddr, String) {
        let mut names = format!("{} {}", self.alias, self.container.plan().hostname);
        if self.alias != self.container.name {
            names = format!("{names} {}", self.container.name);
        }
        (IpAddr::V4(self.address), names)
    }

    /// Returns the Docker-compatible link environment variables for the container called `name`.
    pub fn environment(&self, name: &str) -> Vec<String> {
        let Self { alias, address, .. } = self;
        let prefix = alias.to_uppercase().replace('-', "_");
        let mut env = vec![format!("{prefix}_NAME=/{name}/{alias}")];

        if let Some((port, protocol)) = self.ports.first() {
            env.push(format!("{prefix}_PORT={}://{address}:{port}", protocol.name()));
        }
        for (port, protocol) in &self.ports {
            let protocol = protocol.name();
            let key = format!("{prefix}_PORT_{port}_{}", protocol.to_uppercase());
            env.push(format!("{key}={protocol}://{address}:{port}"));
            env.push(format!("{key}_ADDR={address}"));
            env.push(format!("{key}_PORT={port}"));
            env.push(format!("{key}_PROTO={protocol}"));
        }

        for entry in &self.container.spec().env {
            if let Some((variable, value)) = entry.split_once('=')
                && !EXCLUDED_ENV.contains(&variable)
            {
                env.push(format!("{prefix}_ENV_{variable}={value}"));
            }
        }
        env
    }
}

/// Returns the DNS records for the container's links in `network`, which are visible only to that
/// container.
pub(crate) fn link_records(
    network: &Network,
    container: &ContainerState,
    endpoint: &Endpoint,
    members: &[(ContainerState, Endpoint)],
) -> ZoneChange {
    let settings = NetworkMembership::from_container(container);

    let mut change = ZoneChange::default();
    for (target, alias) in endpoint.links.iter().chain(&settings.links) {
        // A name such as `db` can also be a prefix of another member's ID.
        let by_name = members.iter().find(|(member, _)| member.name == *target);
        let by_id = members.iter().find(|(member, _)| member.id.starts_with(target.as_str()));
        if let Some((_, target_endpoint)) = by_name.or(by_id) {
            let addresses = target_endpoint.addresses(network);
            change.names.push((swarm_dns::normalize_name(alias), Some(addresses)));
        }
    }
    change
}
