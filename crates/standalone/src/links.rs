//! Legacy container links. On the default network, links are implemented as hosts file entries and environment
//! variables. On other networks, they are DNS records visible only to the linking container.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use swarm_dns::ZoneChange;
use swarm_engine::{ContainerState, Phase};
use swarm_sandbox::network::Network;
use tokio::time::{Instant, timeout_at};

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{
    ContainerSettings, Endpoint, NetworkMode, PortRange, Protocol, parse_container_port,
};

/// Environment variables of a linked container that are not exported.
const EXCLUDED_ENV: [&str; 2] = ["HOME", "PATH"];
/// Maximum time that a container waits for its link targets at daemon startup.
const LINK_WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// A running link target and its alias.
pub(crate) struct LinkTarget {
    pub alias: String,
    pub address: Ipv4Addr,
    container: ContainerState,
    ports: BTreeSet<(u16, Protocol)>,
}

impl Containers {
    /// Returns the link targets of a container on the default network. Fails if a target is not running.
    pub(crate) async fn link_targets(
        &self,
        name: &str,
        settings: &ContainerSettings,
    ) -> Result<Vec<LinkTarget>> {
        let mut targets = Vec::new();
        for (reference, alias) in self.default_network_links(settings) {
            let container = self.get_standalone(&reference)?;
            let endpoints = ContainerSettings::from_container(&container).endpoints;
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

    /// Returns the container's links if it is on the default network, where links are not DNS records.
    fn default_network_links(&self, settings: &ContainerSettings) -> Vec<(String, String)> {
        let is_default =
            |endpoint: &Endpoint| self.network(&endpoint.network).is_ok_and(|n| n.is_default());
        if settings.network == NetworkMode::Private && settings.endpoints.iter().any(is_default) {
            settings.links.clone()
        } else {
            Vec::new()
        }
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

    /// Waits briefly for the container's link targets, which are being started concurrently.
    pub(crate) async fn wait_for_link_targets(&self, container: &ContainerState) {
        let mut events = self.inner.engine.subscribe_events();
        let deadline = Instant::now() + LINK_WAIT_TIMEOUT;
        let links = self.default_network_links(&ContainerSettings::from_container(container));
        let is_running = |(target, _): &(String, String)| {
            self.get_standalone(target).map_or(true, |target| target.phase == Phase::Running)
        };
        while !links.iter().all(is_running) {
            if !matches!(timeout_at(deadline, events.recv()).await, Ok(Ok(_))) {
                return;
            }
        }
    }
}

impl LinkTarget {
    /// Returns the hosts file entries for this link.
    pub fn hosts_entries(&self) -> impl Iterator<Item = (IpAddr, String)> {
        let names: BTreeSet<String> = [self.alias.clone(), self.container.name.clone()].into();
        let address = IpAddr::V4(self.address);
        names.into_iter().map(move |name| (address, name))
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
    let settings = ContainerSettings::from_container(container);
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
