//! Legacy container links. On the default network, links are implemented as hosts file entries and environment
//! variables. On other networks, they are DNS records visible only to the linking container.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use swarm_dns::ZoneChange;
use swarm_engine::ContainerState;
use swarm_sandbox::network::Network;

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{
    ContainerSettings, Endpoint, NetworkMembership, NetworkMode, PortRange, Protocol,
    parse_container_port,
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
    /// Replaces the link targets of a new container on the default network with container IDs, so that its links survive
    /// a rename. A target that shares another container's network stands for that container.
    pub(crate) fn resolve_links(&self, settings: &mut ContainerSettings) -> Result<()> {
        if !self.has_legacy_links(&settings.network, &settings.endpoints) {
            return Ok(());
        }
        for (reference, _) in &mut settings.links {
            let mut visited = BTreeSet::new();
            *reference = loop {
                let target = self.get_standalone(reference).map_err(|error| {
                    ContainersError::Invalid(format!(
                        "could not get container for {reference}: {error}"
                    ))
                })?;
                match NetworkMembership::from_container(&target).network {
                    NetworkMode::Container(owner) if visited.insert(target.id.clone()) => {
                        *reference = owner
                    }
                    NetworkMode::Host => {
                        return Err(ContainersError::Invalid(
                            HOST_NETWORK_LINK_CONFLICT.to_owned(),
                        ));
                    }
                    _ => break target.id,
                }
            };
        }
        Ok(())
    }

    /// Returns whether links are implemented with the hosts file instead of DNS records.
    fn has_legacy_links(&self, mode: &NetworkMode, endpoints: &[Endpoint]) -> bool {
        let is_default =
            |endpoint: &Endpoint| self.network(&endpoint.network).is_ok_and(|n| n.is_default());
        *mode == NetworkMode::None || endpoints.iter().any(is_default)
    }

    /// Returns the target and alias of each link of a container on the default network. A link ends when its target is
    /// removed. Returns `None` on other networks, where links are DNS aliases.
    pub fn legacy_links(
        &self,
        container: &ContainerState,
    ) -> Option<Vec<(ContainerState, String)>> {
        let NetworkMembership { network, endpoints, links } =
            NetworkMembership::from_container(container);
        let resolve =
            |(target, alias): (String, String)| Some((self.get_standalone(&target).ok()?, alias));
        (links.is_empty() || self.has_legacy_links(&network, &endpoints))
            .then(|| links.into_iter().filter_map(resolve).collect())
    }

    /// Returns the link targets of a container on the default network. Fails if a target is not running.
    pub(crate) async fn link_targets(&self, parent: &ContainerState) -> Result<Vec<LinkTarget>> {
        let (name, mut targets) = (&parent.name, Vec::new());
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
        let published =
            settings.ports.iter().map(|PortRange { target, protocol, .. }| (*target, *protocol));
        let container_ports = settings.exposed.iter().copied().chain(published);
        image_ports
            .keys()
            .filter_map(|text| parse_container_port(text))
            .chain(container_ports)
            .collect()
    }

    /// Removes the link with the specified alias. A running container keeps the link until it exits.
    pub async fn unlink(&self, reference: &str, alias: &str) -> Result<()> {
        let container = self.get_standalone(reference)?;
        if !ContainerSettings::from_container(&container)
            .links
            .iter()
            .any(|(_, name)| name == alias)
        {
            let message = format!("container {} has no link named {alias}", container.name);
            return Err(ContainersError::Invalid(message));
        }
        let entry = self.entry(&container.id);
        let _guard = entry.op_lock.lock().await;
        let remove_link =
            |settings: &mut ContainerSettings| settings.links.retain(|(_, name)| name != alias);
        self.update_settings(&container.id, remove_link).await.map(drop)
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
        let (alias, address) = (&self.alias, self.address);
        let prefix = alias.to_uppercase().replace('-', "_");
        let url =
            |(port, protocol): &(u16, Protocol)| format!("{}://{address}:{port}", protocol.name());
        let mut env = vec![format!("{prefix}_NAME=/{name}/{alias}")];
        env.extend(self.ports.first().map(|port| format!("{prefix}_PORT={}", url(port))));
        for exposed in &self.ports {
            let (port, protocol) = (exposed.0, exposed.1.name());
            let key = format!("{prefix}_PORT_{port}_{}", protocol.to_uppercase());
            env.push(format!("{key}={}", url(exposed)));
            env.push(format!("{key}_ADDR={address}"));
            env.push(format!("{key}_PORT={port}"));
            env.push(format!("{key}_PROTO={protocol}"));
        }
        let target_env = self.container.spec().env.iter().filter_map(|entry| entry.split_once('='));
        let target_env = target_env.filter(|(name, _)| !EXCLUDED_ENV.contains(name));
        env.extend(target_env.map(|(name, value)| format!("{prefix}_ENV_{name}={value}")));
        env
    }
}

/// Returns the DNS records for the container's links in `network`, which are visible only to that container.
pub(crate) fn link_records(
    network: &Network,
    container: &ContainerState,
    endpoint: &Endpoint,
    members: &[(ContainerState, Endpoint)],
) -> ZoneChange {
    let settings = NetworkMembership::from_container(container);
    let links = endpoint.links.iter().chain(&settings.links);
    let link_record = |(target, alias): &(String, String)| {
        let is_target = |(member, _): &&(ContainerState, Endpoint)| {
            member.name == *target || member.id.starts_with(target.as_str())
        };
        let (_, target_endpoint) = members.iter().find(is_target)?;
        Some((swarm_dns::normalize_name(alias), Some(target_endpoint.addresses(network))))
    };
    ZoneChange { names: links.filter_map(link_record).collect(), ..ZoneChange::default() }
}
